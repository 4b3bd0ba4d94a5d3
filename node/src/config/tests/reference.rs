//! Generates docs/reference/node-config.md from the doc comments of the `Raw*` structs.
//!
//! A field's comment ends with a line `Default: VALUE.` unless the key is required. A value in
//! backticks is a TOML literal, and is checked against the parser's real default.
#![expect(clippy::disallowed_methods, reason = "the test reads and rewrites a page of the manual")]

use super::GOOD;
use crate::config::Config;
use std::path::Path;

const SOURCE: &str = include_str!("../../config.rs");

const INTRODUCTION: &str = "\
# Node configuration

<!-- Generated from node/src/config.rs. To update it, run
     FARSHORE_BLESS=1 cargo test -p farshore-node --lib config -->

A node reads its configuration from a TOML file, usually `node.toml`. Unknown keys are errors.
Durations are strings such as `\"300ms\"`, `\"15m\"` or `\"14d\"`. Sizes are strings such as `\"64M\"`,
in powers of 1024.

## Top-level keys
";

/// A field of a `Raw*` struct.
struct Field {
    name: &'static str,
    rust_type: &'static str,
    meaning: String,
    default: Option<&'static str>,
}

impl Field {
    /// The fields of the TOML table that this field stands for. Empty for a plain key.
    fn children(&self) -> Vec<Field> {
        let table = self.rust_type.split(['<', '>', ',']).find(|name| name.starts_with("Raw"));
        table.map(fields_of).unwrap_or_default()
    }
}

/// The fields of a struct in `config.rs`, in declaration order.
fn fields_of(name: &str) -> Vec<Field> {
    let (_, body) = SOURCE.split_once(&format!("struct {name} {{\n")).expect("the struct exists");
    let mut fields = vec![];
    let mut comment = vec![];
    let mut default = None;
    let mut has_serde_default = false;
    for line in body.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(value) = line.strip_prefix("/// Default: ") {
            default = value.strip_suffix('.');
        } else if let Some(text) = line.strip_prefix("/// ") {
            comment.push(text);
        } else if line == "#[serde(default)]" {
            has_serde_default = true;
        } else {
            let (name, rust_type) = line.split_once(": ").unwrap_or_else(|| panic!("not a field: {line}"));
            let meaning = std::mem::take(&mut comment).join(" ");
            assert!(!meaning.is_empty(), "`{name}` needs a doc comment");
            let is_optional = std::mem::take(&mut has_serde_default) || rust_type.starts_with("Option<");
            let field = Field { name, rust_type, meaning, default: default.take() };
            let needs_default = is_optional && field.children().is_empty();
            assert_eq!(field.default.is_some(), needs_default, "the `Default:` line of `{name}`");
            fields.push(field);
        }
    }
    fields
}

/// A Markdown table of the plain keys among `fields`.
fn key_table(fields: &[Field]) -> String {
    let mut table = "\n| Key | Default | Meaning |\n|---|---|---|\n".to_owned();
    for key in fields.iter().filter(|field| field.children().is_empty()) {
        table += &format!("| `{}` | {} | {} |\n", key.name, key.default.unwrap_or("required"), key.meaning);
    }
    table
}

fn render() -> String {
    let fields = fields_of("RawConfig");
    let mut page = INTRODUCTION.to_owned() + &key_table(&fields);
    for table in fields.iter().filter(|field| !field.children().is_empty()) {
        let is_array = table.rust_type.starts_with("Vec<");
        let name = if is_array { format!("[{}]", table.name) } else { table.name.to_owned() };
        page += &format!("\n## `[{name}]`\n\n{}\n{}", table.meaning, key_table(&table.children()));
    }
    page
}

#[test]
fn the_reference_page_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/node-config.md");
    if std::env::var_os("FARSHORE_BLESS").is_some_and(|value| value == "1") {
        std::fs::write(&path, render()).unwrap();
    }
    let page = std::fs::read_to_string(&path).unwrap();
    assert!(page == render(), "{} is out of date; rerun with FARSHORE_BLESS=1", path.display());
}

#[test]
fn documented_defaults_are_the_real_ones() {
    let minimal = GOOD.replace("grace = \"20s\"", "") + "[raft]\n[cache]\n[store]\nurl = \"s3://b\"\n";
    let expected = Config::parse(&minimal).unwrap();
    let assignment = |key: &Field| {
        let literal = key.default?.strip_prefix('`')?.strip_suffix('`')?;
        Some(format!("{} = {literal}\n", key.name))
    };
    for field in fields_of("RawConfig") {
        let header = format!("[{}]\n", field.name);
        let keys: String = field.children().iter().filter_map(assignment).collect();
        assert!(keys.is_empty() || minimal.contains(&header), "add {header} to the minimal file");
        let text =
            assignment(&field).unwrap_or_default() + &minimal.replace(&header, &format!("{header}{keys}"));
        assert_eq!(Config::parse(&text).as_ref(), Ok(&expected), "{}", field.name);
    }
}
