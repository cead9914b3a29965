//! Generates `web/api.d.ts`, against which the browser code is checked. `UPDATE_EXPECT=1` rewrites it.

use serde_json::Value;

use crate::{openapi, routes};

fn declarations() -> String {
    let document = openapi::document(&routes::table());
    let mut text =
        "// Generated from the views, by `UPDATE_EXPECT=1 make test-rust TESTS=typescript`.\n"
            .to_owned();
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        text += &format!("export type {name} = {};\n", kind(schema));
    }
    text
}

fn kind(schema: &Value) -> String {
    let list = |name: &str| schema[name].as_array().into_iter().flatten();
    let name = |name: &str| match name {
        "integer" => "number".to_owned(),
        "array" => format!("Array<{}>", kind(&schema["items"])),
        "object" if schema["properties"].is_null() => "Record<string, unknown>".to_owned(),
        "object" => {
            let field = |(name, field): (&String, &Value)| {
                let mark = if list("required").any(|it| it == name) { "" } else { "?" };
                format!("  {name}{mark}: {};\n", kind(field))
            };
            format!(
                "{{\n{}}}",
                schema["properties"].as_object().unwrap().iter().map(field).collect::<String>()
            )
        }
        other => other.to_owned(),
    };
    let mut kinds: Vec<String> =
        list("enum").chain(schema.get("const")).map(Value::to_string).collect();
    if kinds.is_empty() {
        kinds.extend(list("type").chain([&schema["type"]]).filter_map(Value::as_str).map(name));
    }
    kinds.extend(schema["$ref"].as_str().and_then(|it| it.rsplit('/').next()).map(str::to_owned));
    kinds.extend(list("oneOf").chain(list("anyOf")).map(kind));
    kinds.join(" | ")
}

#[test]
fn the_declarations_are_up_to_date() {
    expect_test::expect_file!["../web/api.d.ts"].assert_eq(&declarations());
}
