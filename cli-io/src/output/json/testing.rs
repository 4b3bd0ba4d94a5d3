//! Keeps generated files in `docs/` equal to what the code generates.
//!
//! `FARSHORE_BLESS=1 cargo test --workspace --lib` rewrites them.

use schemars::JsonSchema;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// Asserts that `docs/json/NAME.schema.json` is the schema of `T`.
pub fn assert_schema<T: JsonSchema>(name: &str) {
    let mut schema = super::schema::<T>();
    schema["title"] = name.into();
    assert_generated(&format!("docs/json/{name}.schema.json"), &format!("{schema:#}\n"));
}

/// Like [`assert_schema`], for a command whose kinds of line are separate types.
pub fn assert_lines(name: &str, description: &str, lines: &[Value]) {
    let variants = |line: &Value| line["oneOf"].as_array().cloned().unwrap_or_else(|| vec![line.clone()]);
    let mut schema = match &lines.iter().flat_map(variants).collect::<Vec<_>>()[..] {
        [line] => line.clone(),
        lines => json!({"oneOf": lines}),
    };
    schema["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
    schema["title"] = name.into();
    schema["description"] = description.into();
    assert_generated(&format!("docs/json/{name}.schema.json"), &format!("{schema:#}\n"));
}

/// The schema of a line that is an enum, or has no `message_type`.
pub fn untagged<T: JsonSchema>() -> Value {
    let mut schema = super::schema::<T>();
    schema.as_object_mut().unwrap().retain(|key, _| key != "$schema" && key != "title");
    schema
}

/// The schema of a struct with `#[serde(tag = "message_type")]`, which schemars omits on structs.
pub fn tagged<T: JsonSchema>() -> Value {
    let mut schema = untagged::<T>();
    schema["properties"]["message_type"] =
        json!({"const": T::schema_name(), "description": "Identifies the kind of object.", "type": "string"});
    schema["required"].as_array_mut().unwrap().insert(0, "message_type".into());
    schema
}

/// Asserts that a file, given relative to the repository's root, contains exactly `expected`.
pub fn assert_generated(path: &str, expected: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    if std::env::var_os("FARSHORE_BLESS").is_some_and(|value| value == "1") {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, expected).unwrap();
    }
    assert!(
        fs::read_to_string(&file).is_ok_and(|found| found == expected),
        "{path} is out of date; regenerate it with FARSHORE_BLESS=1 cargo test --workspace --lib"
    );
}
