//! Builds the error message for a 404 of the management API. The response has only the code `not_found`, so the kind and
//! the ID of the missing object are taken from the request.

use roadstead_api::endpoints::Arguments;

use crate::text_forms::shown;

/// A kind of API object, such as registry or upstream: how to find its ID in a request, and how the user can list
/// existing ones.
struct ObjectKind {
    name: &'static str,
    /// The URL path segment that precedes the object's ID, such as `registries` in `/registries/{id}`.
    collection: &'static str,
    /// The name of the request parameter that can carry the object's ID, if there is one.
    parameter: Option<&'static str>,
    /// The `roadstead` subcommand that lists objects of this kind.
    list: &'static str,
}

const KINDS: [ObjectKind; 6] = [
    ObjectKind { name: "group", collection: "groups", parameter: Some("group_id"), list: "group list" },
    ObjectKind { name: "registry", collection: "registries", parameter: Some("registry_id"), list: "registry list" },
    ObjectKind { name: "upstream", collection: "upstreams", parameter: Some("upstream_id"), list: "upstream list" },
    ObjectKind { name: "link", collection: "registry_upstreams", parameter: None, list: "registry show REGISTRY" },
    ObjectKind { name: "token", collection: "tokens", parameter: None, list: "token list" },
    ObjectKind { name: "signing key", collection: "signing_keys", parameter: None, list: "key list" },
];

/// Builds the message for a 404. It names the requested objects, and suggests commands to list the existing ones.
/// `path` is the endpoint's path template, which contains `{id}`.
pub(super) fn describe(path: &str, arguments: &Arguments) -> String {
    let mut objects = Vec::new();
    let mut lists = Vec::new();
    for kind in &KINDS {
        if let Some(id) = requested_id(kind, path, arguments) {
            objects.push(format!("{} `{}`", kind.name, shown(&id)));
            lists.push(format!("`roadstead {}`", kind.list));
        }
    }

    if objects.is_empty() {
        return format!("the server has nothing at {}", shown(path));
    }

    format!("{} does not exist, or the token has no access to it; see {}", objects.join(" or "), lists.join(" and "))
}

/// The ID of the object of this kind that the request names, in its path or in a parameter.
fn requested_id(kind: &ObjectKind, path: &str, arguments: &Arguments) -> Option<String> {
    if path.contains(&format!("/{}/{{id}}", kind.collection)) {
        return Some(arguments.id.clone());
    }

    let (_, id) = arguments.fields.iter().find(|(name, _)| Some(name.as_str()) == kind.parameter)?;
    match id.as_str() {
        Some(text) => Some(text.to_owned()),
        None => Some(id.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use roadstead_api::{Request, v1};
    use serde_json::json;

    use super::*;

    fn missing<T>(request: Request<T>) -> String {
        describe(request.operation.path, &request.arguments)
    }

    #[test]
    fn objects_are_found_in_path_query_and_body() {
        let link = json!({ "registry_id": 2, "upstream_id": 3 });
        for (text, beginning) in [
            (missing(v1::SHOW_GROUP.id("a/b".into())), "group `a/b` does not"),
            (missing(v1::LIST_FILTERS.id(7)), "upstream `7` does not exist"),
            (missing(v1::LIST_TOKENS.unchecked_fields(json!({ "group_id": "b" }))), "group `b` does not exist"),
            (missing(v1::CREATE_LINK.unchecked_fields(link)), "registry `2` or upstream `3`"),
            (missing(v1::LIST_EXPIRIES), "the server has nothing at /api/v1/expiries"),
        ] {
            assert!(text.starts_with(beginning), "{text}");
        }
    }
}
