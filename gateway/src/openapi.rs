//! Describes the route table as an OpenAPI 3.1 document.

use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use crate::problem::Problem;
use crate::route::{Output, Right, Route, has_body};

pub(crate) fn document(table: &[Route]) -> Value {
    // With `for_serialize`, "null" and "missing" stay different.
    let settings = SchemaSettings::draft2020_12().for_serialize();
    let mut types =
        settings.with(|it| it.definitions_path = "/components/schemas".into()).into_generator();
    let as_json = |description: &str, schema| json!({ "description": description, "content": { "application/json": { "schema": schema } } });
    let problem = as_json("The request has failed.", types.subschema_for::<Problem>());
    let operation = |path: &str, summary: &str, query: Vec<Value>, answer: Value| {
        let parameters: Vec<Value> = path_parameters(path).chain(query).collect();
        let responses = json!({ "200": answer, "default": problem });
        json!({ "summary": summary, "parameters": parameters, "responses": responses })
    };
    let mut paths = json!({});
    let as_bytes = |kinds: &[&str]| {
        let content = Value::from_iter(kinds.iter().map(|kind| (*kind, json!({}))));
        json!({ "description": "The content.", "content": content })
    };
    for route in table {
        let query = route.query.map(|it| query_parameters(it().as_value())).unwrap_or_default();
        let answer = match route.output {
            Output::Json(schema) => as_json("Success.", schema(&mut types)),
            Output::Other(kinds) => as_bytes(kinds),
        };
        let mut described = operation(route.path, route.summary, query, answer);
        if route.right == Right::Download {
            described["responses"]["206"] = described["responses"]["200"].clone();
        }
        if has_body(&route.method) {
            let json = route.body.map(|schema| as_json("An empty body counts as `{}`.", schema()));
            described["requestBody"] =
                json.unwrap_or_else(|| as_bytes(&["application/octet-stream"]));
        }
        if route.right == Right::Open {
            described["security"] = json!([]);
        }
        paths[route.path.replace('*', "")][route.method.as_str().to_lowercase()] = described;
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Remuda", "version": env!("CARGO_PKG_VERSION") },
        "servers": [{ "url": "." }],
        "security": [{ "login": [] }],
        "paths": paths,
        "components": {
            "schemas": types.take_definitions(true),
            "securitySchemes": { "login": { "type": "http", "scheme": "bearer" } },
        },
    })
}

fn path_parameters(path: &str) -> impl Iterator<Item = Value> {
    path.split('/').filter(|it| it.starts_with('{')).map(|part| {
        let name = part.trim_matches(['{', '*', '}']);
        let schema = match name {
            "task" | "addr" => json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX }),
            "job" => json!({ "type": "string", "description": "A UUID, a prefix of one, a name, or `last`." }),
            "file" | "node" => json!({ "type": "string", "format": "uuid" }),
            _ => json!({ "type": "string" }),
        };
        json!({ "name": name, "in": "path", "required": true, "schema": schema })
    })
}

/// A query cannot express null, so an optional field becomes an optional parameter.
fn query_parameters(object: &Value) -> Vec<Value> {
    let fields = object["properties"].as_object().into_iter().flatten();
    let parameter = |(name, field): (&String, &Value)| {
        let mut schema = field["anyOf"].get(0).unwrap_or(field).clone();
        if let Some(kind) = schema["type"].get(0).cloned() {
            schema["type"] = kind;
        }
        json!({ "name": name, "in": "query", "description": field["description"], "schema": schema })
    };
    fields.map(parameter).collect()
}
