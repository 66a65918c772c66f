//! Generates `docs/reference/endpoints.md` from the OpenAPI document of a running server.

use std::collections::BTreeMap;

use roadstead_testkit::documentation::{assert_generated, row};
use serde_json::Value;

use crate::test_env::TestEnv;

const INTRODUCTION: &str = "# Endpoints

This page lists the requests of the management API, followed by [the types that they return](#response-types). For
authentication, pagination and errors, see [API conventions](api.md). The complete schemas are in the OpenAPI document,
which every server provides at `/api/openapi.json`.
";

fn members(object: &Value) -> BTreeMap<&String, &Value> {
    object.as_object().into_iter().flatten().collect()
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The type of a schema in words, with links to named types.
fn type_of(schema: &Value) -> String {
    if let Some((_, name)) = text(&schema["$ref"]).rsplit_once('/') {
        return format!("[{name}](#{})", name.to_lowercase());
    }
    if let Some(items) = schema.get("items") {
        return format!("list of {}", type_of(items));
    }
    let values = elements(&schema["enum"]).chain(schema.get("const")).map(|value| format!("`{value}`"));
    let mut choices: Vec<_> =
        values.chain(["anyOf", "oneOf"].iter().flat_map(|key| elements(&schema[key])).map(type_of)).collect();
    if choices.is_empty() {
        let names = elements(&schema["type"]).chain([&schema["type"]]);
        choices.extend(names.filter_map(Value::as_str).map(str::to_owned));
    }
    choices.dedup();
    choices.join(" or ")
}

fn field(name: &str, is_required: bool, schema: &Value, description: &Value) -> String {
    row(&[&format!("`{name}`{}", if is_required { " (required)" } else { "" }), &type_of(schema), text(description)])
}

fn table(first_column: &str, rows: &str) -> String {
    if rows.is_empty() {
        String::new()
    } else {
        format!("\n| {first_column} | Type | Meaning |\n|---|---|---|\n{rows}")
    }
}

fn endpoint(operation: &Value) -> String {
    let mut rows = String::new();
    for parameter in elements(&operation["parameters"]) {
        rows += &field(
            text(&parameter["name"]),
            parameter["required"] == true,
            &parameter["schema"],
            &parameter["description"],
        );
    }
    let body = &operation["requestBody"]["content"]["application/json"]["schema"];
    for (name, schema) in members(&body["properties"]) {
        rows +=
            &field(name, elements(&body["required"]).any(|required| required == name), schema, &schema["description"]);
    }
    let (status, success) = members(&operation["responses"]).pop_first().unwrap();
    let content = members(&success["content"]).pop_first().map(|(_, media)| format!(": {}", type_of(&media["schema"])));
    format!(
        "{}. {} Returns {status}{}.\n{}",
        text(&operation["summary"]),
        text(&operation["description"]),
        content.unwrap_or_default(),
        table("Parameter", &rows)
    )
}

fn named_type(schema: &Value) -> String {
    let mut rows = String::new();
    for variant in [schema].into_iter().chain(elements(&schema["oneOf"])) {
        // The tag of an enum has no description, and selects the fields of another type.
        let selected = variant.get("$ref").map(|_| Value::from(format!("Adds the fields of {}.", type_of(variant))));
        for (name, schema) in members(&variant["properties"]) {
            rows += &field(name, false, schema, selected.as_ref().unwrap_or(&schema["description"]));
        }
    }
    if rows.is_empty() { format!("\n{}\n", type_of(schema)) } else { table("Field", &rows) }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reference_pages_are_current() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let response = env.client.get(format!("{}/api/openapi.json", roadstead.url)).send().await.unwrap();
    let document: Value = response.text().await.unwrap().parse().unwrap();

    let mut page = format!("{INTRODUCTION}\n## Requests\n");
    for (path, methods) in members(&document["paths"]) {
        for (method, operation) in members(methods) {
            page += &format!("\n### `{} {path}`\n\n{}", method.to_uppercase(), endpoint(operation));
        }
    }
    page += "\n## Response types\n";
    for (name, schema) in members(&document["components"]["schemas"]) {
        page += &format!("\n### {name}\n{}", named_type(schema));
    }
    assert_generated("reference/endpoints", &page);
}
