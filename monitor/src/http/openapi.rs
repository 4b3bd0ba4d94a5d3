//! Builds the OpenAPI description from the routes and the types of their responses.

use super::json::{Accepted, ErrorBody};
use crate::output::json;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The description of one route. A path has at most one parameter.
pub(crate) struct Endpoint {
    pub method: &'static str,
    pub path: &'static str,
    pub summary: &'static str,
    /// The body of a successful response. `None` for plain text.
    pub body: Option<Body>,
}

/// A JSON response body: its name among the components, and the generator of its schema.
#[derive(Clone, Copy)]
pub(crate) struct Body {
    name: &'static str,
    schema: fn() -> Value,
}

impl Body {
    pub(crate) const fn of<T: JsonSchema>(name: &'static str) -> Self {
        Body { name, schema: json::schema::<T> }
    }
}

const ERROR: Body = Body::of::<ErrorBody>("error");
const ACCEPTED: Body = Body::of::<Accepted>("begun");

#[derive(Serialize)]
pub(crate) struct Document {
    openapi: &'static str,
    info: Info,
    /// By path, then by method.
    paths: BTreeMap<&'static str, BTreeMap<&'static str, Operation>>,
    pub components: Components,
}

#[derive(Serialize)]
struct Info {
    title: &'static str,
    version: &'static str,
}

#[derive(Serialize)]
pub(crate) struct Components {
    pub schemas: BTreeMap<&'static str, Value>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Operation {
    summary: &'static str,
    operation_id: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parameters: Vec<Parameter>,
    /// By status code.
    responses: BTreeMap<&'static str, Response>,
}

#[derive(Serialize)]
struct Parameter {
    name: &'static str,
    r#in: &'static str,
    required: bool,
    schema: Schema,
}

#[derive(Serialize)]
struct Response {
    description: &'static str,
    /// By media type.
    content: BTreeMap<&'static str, Media>,
}

#[derive(Serialize)]
struct Media {
    schema: Schema,
}

#[derive(Serialize)]
enum Schema {
    #[serde(rename = "type")]
    Type(&'static str),
    #[serde(rename = "$ref")]
    Reference(String),
}

/// Describes these routes.
pub(crate) fn describe<'a>(endpoints: impl Iterator<Item = &'a Endpoint> + Clone) -> Document {
    let mut paths = BTreeMap::<_, BTreeMap<_, _>>::new();
    for endpoint in endpoints.clone() {
        paths.entry(endpoint.path).or_default().insert(endpoint.method, operation(endpoint));
    }
    let bodies = endpoints.filter_map(|endpoint| endpoint.body).chain([ERROR, ACCEPTED]);
    Document {
        openapi: "3.1.0",
        info: Info { title: "Farshore node", version: env!("CARGO_PKG_VERSION") },
        paths,
        components: Components { schemas: bodies.map(|body| (body.name, component(body))).collect() },
    }
}

/// A body's schema, without the keywords of a standalone document.
fn component(body: Body) -> Value {
    let mut schema = (body.schema)();
    if let Some(keywords) = schema.as_object_mut() {
        keywords.retain(|keyword, _| keyword != "$schema" && keyword != "title");
    }
    schema
}

fn operation(endpoint: &Endpoint) -> Operation {
    let mut responses = BTreeMap::from([
        ("200", response(endpoint.summary, endpoint.body)),
        ("403", response("The caller lacks the required role", Some(ERROR))),
        ("503", response("The cluster is unavailable", Some(ERROR))),
    ]);
    let mut parameters = Vec::new();
    if endpoint.path.contains('{') {
        parameters.push(Parameter {
            name: "name",
            r#in: "path",
            required: true,
            schema: Schema::Type("string"),
        });
        responses.insert("400", response("The name is not valid", Some(ERROR)));
        responses.insert("404", response("No repository has this name", Some(ERROR)));
    }
    if endpoint.path == "/v1/catalogue/export" {
        responses.insert("202", response("The export continues in the background", Some(ACCEPTED)));
    }
    let operation_id = endpoint.path.trim_matches('/').replace(['/', '{', '}', '.'], "-");
    Operation { summary: endpoint.summary, operation_id, parameters, responses }
}

fn response(description: &'static str, body: Option<Body>) -> Response {
    let (media_type, schema) = match body {
        Some(body) => ("application/json", Schema::Reference(format!("#/components/schemas/{}", body.name))),
        None => ("text/plain", Schema::Type("string")),
    };
    Response { description, content: BTreeMap::from([(media_type, Media { schema })]) }
}
