//! Refuses a change of a stable endpoint that would break a client of a recorded release.

use std::collections::BTreeSet;

use roadstead_testkit::formats::recorded_releases;
use serde_json::{Map, Value};

use super::unpacked;

/// The keys of an OpenAPI document that are only for people.
const PROSE: [&str; 6] = ["description", "summary", "title", "examples", "info", "tags"];

/// The stable endpoints that were removed on purpose, as a path and a method. The changelog gives the upgrade step for each.
const REMOVED: [(&str, &str); 1] = [("/api/v1/audit", "get")];

/// Each value of a document with its path. The order of a list does not matter, and a parameter is known by its name.
fn facts(path: &str, value: &Value) -> BTreeSet<String> {
    match value {
        Value::Object(members) => {
            let is_fact = |(key, _): &(&String, _)| path.ends_with(" properties") || !PROSE.contains(&key.as_str());
            members.iter().filter(is_fact).flat_map(|(key, value)| facts(&format!("{path} {key}"), value)).collect()
        }
        Value::Array(items) => {
            let name = |item: &Value| item["name"].as_str().map(|name| format!(" {name}")).unwrap_or_default();
            items.iter().flat_map(|item| facts(&format!("{path}{}", name(item)), item)).collect()
        }
        value => [format!("{path} = {value}")].into(),
    }
}

/// A document without its unstable endpoints, and without the schemas that only they refer to.
fn stable_part(document: &Value) -> Value {
    let mut stable = document.clone();
    for methods in stable["paths"].as_object_mut().unwrap().values_mut() {
        methods.as_object_mut().unwrap().retain(|_, operation| operation["x-unstable"] != true);
    }

    let mut unvisited = vec![stable["paths"].to_string()];
    let mut schemas = Map::new();
    while let Some(text) = unvisited.pop() {
        for reference in text.split("#/components/schemas/").skip(1) {
            let (name, _) = reference.split_once('"').unwrap();
            let schema = &document["components"]["schemas"][name];
            if schemas.insert(name.to_owned(), schema.clone()).is_none() {
                unvisited.push(schema.to_string());
            }
        }
    }

    stable["components"]["schemas"] = schemas.into();
    stable
}

/// All that was true must stay so. No request that existed may demand more, and no field that existed may get a first
/// limit or another type. Of the changed limits, only a higher one on the length of a text in a request is accepted.
fn incompatibilities(old: &Value, new: &Value) -> Vec<String> {
    let [before, now] = [&stable_part(old), new].map(|document| facts("", document));
    let had = |start: String| before.range(start.clone()..).next().is_some_and(|fact| fact.starts_with(&start));
    let demands_more = |fact: &&String| {
        let (path, value) = fact.split_once(" = ").unwrap();
        let (field, key) = path.rsplit_once(' ').unwrap();
        match (key, &path.split(' ').collect::<Vec<_>>()[..]) {
            ("required", [_, "paths", url, method, part, ..]) => {
                value != "false" && *part != "responses" && had(format!(" paths {url} {method} "))
            }
            ("enum", _) => had(format!("{field} ")) && !had(format!("{path} ")),
            _ => {
                had(format!("{field} "))
                    && (["type", "pattern"].contains(&key) || ["min", "max"].iter().any(|start| key.starts_with(start)))
            }
        }
    };
    let length = |facts: &BTreeSet<String>, start: &str| {
        facts.range(start.to_owned()..).next()?.strip_prefix(start)?.parse::<u64>().ok()
    };
    let accepts_more = |fact: &&String| {
        let start = fact.trim_end_matches(|char: char| char.is_ascii_digit());
        let is_of_request = start.contains(" requestBody ") && start.ends_with(" maxLength = ");
        is_of_request && length(&before, start).is_some_and(|old| length(&now, start) > Some(old))
    };
    let gone = before.difference(&now).filter(|fact| !accepts_more(fact)).map(|fact| format!("no longer:{fact}"));
    gone.chain(
        now.difference(&before)
            .filter(|fact| demands_more(fact) && !accepts_more(fact))
            .map(|fact| format!("now:{fact}")),
    )
    .collect()
}

/// A release's document without the [`REMOVED`] endpoints. Their schemas stay frozen if another stable endpoint has them.
fn without_removed(mut document: Value) -> Value {
    for (path, method) in REMOVED {
        if let Some(methods) = document["paths"].get_mut(path).and_then(Value::as_object_mut) {
            methods.remove(method);
        }
    }
    document
}

async fn current() -> Value {
    super::record::openapi(&super::Console::new().await).await.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_is_compatible() {
    let current = current().await;
    for release in recorded_releases() {
        let frozen = std::fs::read_to_string(unpacked(&release).await.path("openapi.json")).unwrap().parse().unwrap();
        assert_eq!(incompatibilities(&without_removed(frozen), &current), [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_endpoint_is_gone_and_has_an_upgrade_step() {
    let current = current().await;
    let changelog = include_str!("../../../../../CHANGELOG.md");
    for (path, method) in REMOVED {
        assert_eq!(current["paths"][path][method], Value::Null, "{path}");
        assert!(changelog.contains(&format!("`{} {path}`", method.to_uppercase())), "the changelog lacks {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stable_endpoints_get_only_additions() {
    let old = current().await;
    let request = "/paths/~1api~1v1~1tokens/post/requestBody/content/application~1json/schema";
    for (pointer, key, value, is_compatible) in [
        ("/paths", "/api/v1/new", old["paths"]["/api/v1/tokens"].clone(), true),
        ("/components/schemas/Token/properties", "new", serde_json::json!({ "type": "string" }), true),
        ("/components/schemas/Token/properties/id", "description", "Other words.".into(), true),
        ("/paths", "/api/v1/attention", Value::Null, true),
        ("/components/schemas/AttentionItem", "properties", Value::Null, true),
        ("/paths", "/api/v1/tokens", Value::Null, false),
        ("/paths/~1api~1v1~1tokens/post", "x-unstable", true.into(), false),
        ("/components/schemas/Role", "type", "integer".into(), false),
        ("/components/schemas/Token/properties/id", "type", "string".into(), false),
        ("/components/schemas/Token/properties/id", "type", ["integer", "null"].into(), false),
        (&format!("{request}/properties/name"), "minLength", 10.into(), false),
        (&format!("{request}/properties/check"), "maxLength", 39.into(), false),
        (&format!("{request}/properties/check"), "maxLength", 41.into(), true),
        (request, "required", ["name", "group_id", "role", "check"].into(), false),
    ] {
        let mut new = old.clone();
        new.pointer_mut(pointer).unwrap()[key] = value;
        assert_eq!(incompatibilities(&old, &new).is_empty(), is_compatible, "{pointer} {key}");
    }
}
