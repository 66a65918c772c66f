//! Names the objects that a 404 is about. The API answers "404 Not found" for all of them, so the names come from the request.

use serde_json::Value;

use crate::written::shown;

/// A kind of object that requests name.
struct ObjectKind {
    name: &'static str,
    /// The path segment before its ID.
    collection: &'static str,
    /// The parameter with its ID.
    parameter: Option<&'static str>,
    /// The command that lists them.
    list: &'static str,
}

const KINDS: [ObjectKind; 6] = [
    ObjectKind { name: "group", collection: "groups", parameter: Some("group_id"), list: "group list" },
    ObjectKind { name: "registry", collection: "registries", parameter: Some("registry_id"), list: "registry list" },
    ObjectKind { name: "upstream", collection: "upstreams", parameter: Some("upstream_id"), list: "upstream list" },
    ObjectKind { name: "link", collection: "registry_upstreams", parameter: None, list: "registry show REGISTRY" },
    ObjectKind { name: "token", collection: "tokens", parameter: None, list: "token list" },
    ObjectKind { name: "signing key", collection: "signing_keys", parameter: None, list: "key signing" },
];

/// What is missing, and how to find what exists. `body` is JSON, or empty.
pub(super) fn describe(path: &str, query: &[(&str, &str)], body: &[u8]) -> String {
    let fields: Value = serde_json::from_slice(body).unwrap_or_default();
    let id = |kind: &ObjectKind| {
        let in_path = path.split('/').skip_while(|segment| *segment != kind.collection).nth(1);
        let in_query = || query.iter().find(|(name, _)| Some(*name) == kind.parameter).map(|(_, id)| (*id).to_owned());
        let in_body = || match fields.get(kind.parameter?)? {
            Value::String(id) => Some(id.clone()),
            id => id.is_number().then(|| id.to_string()),
        };
        in_path.map(|id| id.replace("%2F", "/")).or_else(in_query).or_else(in_body)
    };
    let (objects, lists): (Vec<String>, Vec<String>) = KINDS
        .iter()
        .filter_map(|kind| {
            Some((format!("{} `{}`", kind.name, shown(&id(kind)?)), format!("`roadstead {}`", kind.list)))
        })
        .unzip();
    if objects.is_empty() {
        return format!("the server has nothing at {}; check that it has the version of this program", shown(path));
    }
    format!("{} does not exist, or the token has no access to it; see {}", objects.join(" or "), lists.join(" and "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_found_in_path_query_and_body() {
        for (path, query, body, beginning) in [
            ("/api/v4/groups/a%2Fb/-/virtual_registries/container/registries", &[][..], "", "group `a/b` does not"),
            ("/api/v1/upstreams/7/rules", &[], "", "upstream `7` does not exist"),
            ("/api/v1/tokens", &[("group_id", "b")], "", "group `b` does not exist"),
            ("/api/v1/tokens", &[], r#"{"group_id": "b"}"#, "group `b` does not exist"),
            (
                "/api/v1/registry_upstreams",
                &[],
                r#"{"registry_id": 2, "upstream_id": 3}"#,
                "registry `2` or upstream `3`",
            ),
            ("/api/v1/expiries", &[], "", "the server has nothing at /api/v1/expiries"),
        ] {
            let text = describe(path, query, body.as_bytes());
            assert!(text.starts_with(beginning), "{text}");
        }
    }
}
