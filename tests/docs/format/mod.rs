//! The specification's generated pages match the code, and the independent reader has followed them.

mod types;
mod vectors;

use farshore_cli::output::json::testing::assert_generated;
use farshore_core::level::FEATURE_LEVEL;

#[test]
fn the_stored_types_and_the_test_vectors_are_those_of_the_code() {
    assert_generated("docs/reference/format/types.md", &types::render());
    assert_generated("docs/reference/format/vectors.md", &vectors::render());
}

#[test]
fn the_reader_has_followed_the_last_change_of_the_format() {
    let reader =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/reader/farshore_reader.py")).unwrap();
    let pages = blake3::hash((types::render() + &vectors::render()).as_bytes());
    for line in [format!("FORMAT = \"{}\"", &pages.to_hex()[..16]), format!("LEVEL_MAX = {FEATURE_LEVEL}")] {
        assert!(
            reader.lines().any(|found| found.split("  #").next() == Some(&line)),
            "bring docs/reference/format/reading.md and the reader up to date, and then give the reader {line}"
        );
    }
}
