//! Keeps generated files in `docs/` equal to what the code generates.
//!
//! `FARSHORE_BLESS=1 cargo test --lib` rewrites them.

use schemars::JsonSchema;
use std::fs;
use std::path::Path;

/// Asserts that `docs/json/NAME.schema.json` is the schema of `T`.
pub fn assert_schema<T: JsonSchema>(name: &str) {
    let mut schema = super::schema::<T>();
    schema["title"] = name.into();
    assert_generated(&format!("docs/json/{name}.schema.json"), &format!("{schema:#}\n"));
}

/// Asserts that a file, given relative to the repository's root, contains exactly `expected`.
pub fn assert_generated(path: &str, expected: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    if std::env::var_os("FARSHORE_BLESS").is_some_and(|value| value == "1") {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, expected).unwrap();
    }
    assert!(
        fs::read_to_string(&file).is_ok_and(|found| found == expected),
        "{path} is out of date; regenerate it with FARSHORE_BLESS=1 cargo test --lib"
    );
}
