//! Generates `docs/reference/endpoints.md` as an index of the OpenAPI document of a running server.

use std::collections::BTreeMap;

use roadstead_testkit::documentation::{assert_generated, row};
use serde_json::Value;

use crate::test_env::TestEnv;

const INTRODUCTION: &str = r#"# Endpoints

This page is an index of the management API. For authentication, pagination and errors, see
[API conventions](api.md).

The parameters, defaults and responses of each request are in the OpenAPI 3.1 document, which every server provides
without a token. Open it in an OpenAPI viewer, generate a client from it, or query it with `jq`. For example, these
commands show the parameters of a request and the fields of its response:

```console
$ curl -fsS "$ROADSTEAD_URL/api/openapi.json" -o openapi.json
$ jq '.paths["/api/v1/audit/events"].get.parameters' openapi.json
$ jq '.components.schemas.AuditEvents' openapi.json
```

The tables give the [role](../start/concepts.md#tokens-roles-and-teams) that a request requires; `worker` means the
token of a check worker. A request is stable unless it is marked as unstable, in which case any release may change or
remove it.
"#;

/// The tag of each part of the API, and its heading.
const PARTS: [(&str, &str); 2] = [("v1", "Roadstead's API"), ("v4", "GitLab-compatible API")];

fn members(object: &Value) -> BTreeMap<&String, &Value> {
    object.as_object().into_iter().flatten().collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The role that the description of an operation names.
fn role(operation: &Value) -> &str {
    let description = text(&operation["description"]);
    if description.starts_with("Requires a worker token.") {
        return "worker";
    }

    let named = description.strip_prefix("Requires the ").and_then(|rest| rest.split_once(" role."));
    named.unwrap_or_else(|| panic!("no role in `{description}`")).0
}

fn endpoint_row(method: &str, path: &str, operation: &Value) -> String {
    let stability = if operation["x-unstable"] == true { " **Unstable.**" } else { "" };
    let purpose = format!("{}.{stability}", text(&operation["summary"]));
    row(&[&format!("`{} {path}`", method.to_uppercase()), role(operation), &purpose])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reference_pages_are_current() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let response = env.client.get(format!("{}/api/openapi.json", roadstead.url)).send().await.unwrap();
    let document: Value = response.text().await.unwrap().parse().unwrap();

    let mut page = INTRODUCTION.to_owned();
    for (tag, heading) in PARTS {
        page += &format!("\n## {heading}\n\n| Request | Role | Purpose |\n|---|---|---|\n");
        for (path, methods) in members(&document["paths"]) {
            for (method, operation) in members(methods) {
                if operation["tags"][0] == tag {
                    page += &endpoint_row(method, path, operation);
                }
            }
        }
    }
    assert_generated("reference/endpoints", &page);
}
