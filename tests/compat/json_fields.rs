//! No JSON field of a release disappears. The fields are read from the schemas in `docs/json`, and
//! `tests/contracts.py` holds the program to those.

use super::released::assert_still_offered;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// Schemas by file name.
struct Schemas(BTreeMap<String, Value>);

/// A part of a schema, with the name of the file that its references are relative to.
type Part<'a> = (&'a str, &'a Value);

impl Schemas {
    fn read() -> Self {
        let entries = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/json")).unwrap();
        let files =
            entries.map(Result::unwrap).map(|entry| (entry.file_name().into_string().unwrap(), entry.path()));
        let parse = |(name, path)| (name, serde_json::from_slice(&fs::read(path).unwrap()).unwrap());
        Schemas(files.filter(|(name, _)| name.ends_with(".schema.json")).map(parse).collect())
    }

    /// A schema and those that it refers to, all of which hold for one value.
    fn resolve<'a>(&'a self, (file, schema): Part<'a>) -> Vec<Part<'a>> {
        let mut parts = vec![(file, schema)];
        if let Some(reference) = schema["$ref"].as_str() {
            let (other, pointer) = reference.split_once('#').unwrap_or((reference, ""));
            let file = if other.is_empty() { file } else { other };
            parts.extend(self.resolve((file, self.0[file].pointer(pointer).unwrap())));
        }
        parts
    }

    /// Adds a line for each field, and another if it is always there. `{kind}` is a `message_type`.
    fn list(&self, part: Part<'_>, path: &str, lines: &mut BTreeSet<String>) {
        let parts = self.resolve(part);
        let kind =
            parts.iter().find_map(|(_, schema)| schema["properties"]["message_type"]["const"].as_str());
        let path = kind.map_or(path.into(), |kind| format!("{path}{{{kind}}}"));
        for (file, schema) in parts {
            let array = |key: &str| schema[key].as_array().into_iter().flatten();
            lines.extend(array("required").map(|name| format!("{path}.{} always", name.as_str().unwrap())));
            for (name, field) in schema["properties"].as_object().into_iter().flatten() {
                lines.insert(format!("{path}.{name}"));
                self.list((file, field), &format!("{path}.{name}"), lines);
            }
            array("oneOf").chain(array("anyOf")).for_each(|choice| self.list((file, choice), &path, lines));
            for (key, step) in [("items", "[]"), ("additionalProperties", ".*")] {
                if schema[key].is_object() {
                    self.list((file, &schema[key]), &format!("{path}{step}"), lines);
                }
            }
        }
    }
}

#[test]
fn released_json_fields_are_still_there() {
    let schemas = Schemas::read();
    let mut lines = BTreeSet::new();
    for (file, schema) in &schemas.0 {
        schemas.list((file, schema), file.trim_end_matches(".schema.json"), &mut lines);
    }
    assert_still_offered(include_str!("40afb746/json.txt"), &lines);
}
