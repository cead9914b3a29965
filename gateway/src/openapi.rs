//! Describes the route table as an OpenAPI 3.1 document.

use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use crate::downloads;
use crate::problem::Problem;
use crate::route::{Right, Route, has_body};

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
    let bytes =
        json!({ "description": "The file.", "content": { "application/octet-stream": {} } });
    let ticket = json!({ "name": "ticket", "in": "query", "schema": { "type": "string" } });
    paths[downloads::PATH.replace('*', "")]["get"] =
        operation(downloads::PATH, "Download an output of a task", vec![ticket], bytes);
    for route in table {
        let (input, has_body) = ((route.input)(), has_body(&route.method));
        let query = if has_body { Vec::new() } else { query_parameters(input.as_value()) };
        let answer = as_json("Success.", (route.output)(&mut types));
        let mut described = operation(route.path, route.summary, query, answer);
        if has_body {
            described["requestBody"] = as_json("An empty body counts as `{}`.", input);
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
