//! Prints `--json` output from `Serialize` types.
//!
//! A line is a struct with `#[serde(tag = "message_type", rename = "KIND")]`, or a variant of an
//! enum with that tag. The type also derives `JsonSchema`, and a test generates the command's file
//! in `docs/json` from it. Doc comments become the descriptions there, so every field needs one
//! that names its unit.

#[cfg(any(test, feature = "testing"))]
pub mod testing;

use farshore_core::units::rfc3339;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

/// A time in RFC 3339 form, in UTC.
#[derive(Clone, Serialize, JsonSchema)]
#[schemars(extend("pattern" = r"^-?\d{4,}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3,9}Z$"))]
pub struct Time(pub String);

impl Time {
    /// Formats Unix milliseconds.
    pub fn from_ms(unix_ms: u64) -> Self {
        Time(rfc3339(unix_ms))
    }
}

/// An id in lower-case hexadecimal digits.
#[derive(Serialize, JsonSchema)]
#[schemars(extend("pattern" = "^[0-9a-f]{16,64}$"))]
pub struct Id(String);

impl Id {
    /// Formats any of the id types.
    pub fn new(id: impl ToString) -> Self {
        Id(id.to_string())
    }
}

/// Converts an output type to a JSON value, which displays as one line with sorted keys.
pub fn to_value(value: &impl Serialize) -> Value {
    serde_json::to_value(value).expect("output types have only string keys")
}

/// Prints one line of JSON to standard output.
pub fn print(value: &impl Serialize) {
    println!("{}", to_value(value));
}

/// Prints one line of JSON to standard error.
pub(crate) fn eprint(value: &impl Serialize) {
    eprintln!("{}", to_value(value));
}

/// Generates a self-contained schema of what `T` serializes to.
///
/// Every field is required unless it has `skip_serializing_if`, and every object is closed.
pub fn schema<T: JsonSchema>() -> Value {
    let settings = schemars::generate::SchemaSettings::draft2020_12()
        .for_serialize()
        .with(|settings| settings.inline_subschemas = true)
        .with_transform(schemars::transform::RecursiveTransform(normalize));
    settings.into_generator().into_root_schema_for::<T>().to_value()
}

/// Brings one subschema into the style that `tests/contracts.py` checks.
fn normalize(schema: &mut schemars::Schema) {
    let Some(schema) = schema.as_object_mut() else { return };
    // Formats such as `uint64` are Rust's types, and no part of JSON Schema.
    schema.remove("format");
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    }
    let Some(Value::Object(properties)) = schema.get_mut("properties") else { return };
    // The tag of an enum has no doc comment.
    for tag in properties.values_mut().filter_map(Value::as_object_mut) {
        if tag.contains_key("const") {
            tag.entry("description").or_insert("Identifies the kind of object.".into());
        }
    }
    let has_variants = schema.contains_key("oneOf") || schema.contains_key("anyOf");
    assert!(!has_variants, "a flattened enum cannot be closed; put the shared fields into each variant");
    schema.entry("additionalProperties").or_insert(false.into());
}
