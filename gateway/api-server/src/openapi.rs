//! The OpenAPI document (3.1), generated from the same values as the routes, so that it always matches them.

use http::StatusCode;
use roadstead_api as api;
use roadstead_api::endpoints::{Operation, Parameter, ParameterLocation};
use roadstead_api::error::ErrorBody;
use roadstead_api::schema::UnknownKeys;
use roadstead_proto::configuration::token::Role;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

/// The path of the document, which needs no credentials.
pub(super) const PATH: &str = "/api/openapi.json";

/// Generates the document for these endpoints.
pub fn document(endpoints: &[Operation]) -> Value {
    let settings = SchemaSettings::draft2020_12().for_serialize().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut answers = settings.into_generator();

    let mut paths = Map::new();
    for endpoint in endpoints {
        let path = endpoint.path.replace("{*", "{");
        let methods = paths.entry(path).or_insert_with(|| json!({}));
        let method = endpoint.method.as_str().to_ascii_lowercase();
        methods[method] = operation(endpoint, &mut answers);
    }

    let mut schemas = answers.take_definitions(true);
    schemas.extend(errors());
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Roadstead management API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "`/api/v4` is compatible with GitLab's container virtual registry API. `/api/v1` is \
                            Roadstead's own API.",
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": "/" }],
        "tags": [
            { "name": "v4", "description": "The API of GitLab's container virtual registry." },
            { "name": "v1", "description": "Roadstead's own API." },
        ],
        "security": [
            { "private_token": [] },
            { "bearer": [] },
            { "job_token": [] },
            { "private_token_parameter": [] },
            { "access_token_parameter": [] },
            { "job_token_parameter": [] },
        ],
        "paths": paths,
        "components": { "schemas": schemas, "securitySchemes": security_schemes() },
    })
}

fn security_schemes() -> Value {
    let key = |place: &str, name: &str| json!({ "type": "apiKey", "in": place, "name": name });
    json!({
        "private_token": key("header", "PRIVATE-TOKEN"),
        "bearer": { "type": "http", "scheme": "bearer" },
        "job_token": key("header", "JOB-TOKEN"),
        "private_token_parameter": key("query", "private_token"),
        "access_token_parameter": key("query", "access_token"),
        "job_token_parameter": key("query", "job_token"),
    })
}

/// The schemas of error bodies in GitLab's format.
fn errors() -> Map<String, Value> {
    let object = |name: &str, of: Value| json!({ "type": "object", "properties": { name: of }, "required": [name] });
    let reasons =
        json!({ "type": "object", "additionalProperties": { "type": "array", "items": { "type": "string" } } });
    [
        ("Message".to_owned(), object("message", json!({ "type": "string" }))),
        ("Malformed".to_owned(), object("error", json!({ "type": "string" }))),
        ("Refused".to_owned(), object("message", reasons)),
    ]
    .into_iter()
    .collect()
}

fn is_gitlab(endpoint: &Operation) -> bool {
    endpoint.path.starts_with("/api/v4")
}

fn operation(endpoint: &Operation, answers: &mut SchemaGenerator) -> Value {
    let tag = if is_gitlab(endpoint) { "v4" } else { "v1" };
    let role = api::Role::from(endpoint.role);
    let mut description = if endpoint.is_for_workers {
        "Requires a worker token.".to_owned()
    } else {
        format!("Requires the {role} role.")
    };
    if endpoint.is_unstable {
        description += " **Unstable:** any release may change or remove it.";
    }

    let mut operation = json!({
        "operationId": endpoint.id,
        "summary": endpoint.summary,
        "description": description,
        "tags": [tag],
        "x-unstable": endpoint.is_unstable,
        "responses": responses(endpoint, answers),
    });

    let (in_body, outside): (Vec<Parameter>, Vec<Parameter>) =
        endpoint.parameters().into_iter().partition(|parameter| parameter.location == ParameterLocation::Body);
    if !outside.is_empty() {
        operation["parameters"] = outside.into_iter().map(parameter).collect();
    }
    if endpoint.takes_body() {
        operation["requestBody"] = body(in_body, endpoint.unknown_parameters());
    }
    operation
}

fn parameter(parameter: Parameter) -> Value {
    let Parameter { name, location, required, mut schema } = parameter;
    let description = schema.as_object_mut().and_then(|schema| schema.remove("description"));
    json!({
        "name": name,
        "in": if location == ParameterLocation::Path { "path" } else { "query" },
        "required": required,
        "description": description,
        "schema": schema,
    })
}

fn body(fields: Vec<Parameter>, unknown: UnknownKeys) -> Value {
    let required: Vec<String> = fields.iter().filter(|field| field.required).map(|field| field.name.clone()).collect();
    let is_required = !required.is_empty();
    let properties: Map<String, Value> = fields.into_iter().map(|field| (field.name, field.schema)).collect();
    let schema = json!({
        "type": "object",
        "properties": properties,
        "required": required,
        "additionalProperties": unknown == UnknownKeys::Ignore,
    });
    json!({
        "required": is_required,
        "content": {
            "application/json": { "schema": schema },
            "application/x-www-form-urlencoded": { "schema": schema },
            "multipart/form-data": { "schema": schema },
        },
    })
}

/// Builds an endpoint's OpenAPI `responses` object: each status that it can return, with the schema of the body.
fn responses(endpoint: &Operation, answers: &mut SchemaGenerator) -> Value {
    let mut responses = Map::new();
    let mut put = |status: StatusCode, answer: Value| responses.insert(status.as_str().to_owned(), answer);

    let mut success = json!({ "description": endpoint.success.canonical_reason().unwrap_or_default() });
    if endpoint.success != StatusCode::NO_CONTENT {
        let schema = (endpoint.answer)(answers).to_value();
        let of_media_type = |media_type: &&'static str| {
            let schema = if *media_type == "application/json" { schema.clone() } else { json!({ "type": "string" }) };
            ((*media_type).to_owned(), json!({ "schema": schema }))
        };
        success["content"] = Value::Object(endpoint.media_types.iter().map(of_media_type).collect());
    }
    if endpoint.paginated {
        success["headers"] = page_headers();
    }
    put(endpoint.success, success);

    let reference = |name: &str| json!({ "$ref": format!("#/components/schemas/{name}") });
    let refused = |description: &str, schema: Value| json!({ "description": description, "content": { "application/json": { "schema": schema } } });
    let code = answers.subschema_for::<ErrorBody>().to_value();
    let with_code = |schema: Value| if is_gitlab(endpoint) { schema } else { json!({ "allOf": [code, schema] }) };
    let message = |description: &str| refused(description, with_code(reference("Message")));
    let either = with_code(json!({ "anyOf": [reference("Malformed"), reference("Refused")] }));
    put(StatusCode::BAD_REQUEST, refused("A parameter is missing, malformed, unknown or not allowed", either));
    put(StatusCode::UNAUTHORIZED, message("Missing or invalid credentials"));
    if endpoint.role > Role::Reader || endpoint.is_for_workers {
        put(StatusCode::FORBIDDEN, message("The caller's role does not allow this operation"));
    }
    if endpoint.may_be_missing() {
        put(StatusCode::NOT_FOUND, message("The object does not exist, or belongs to another group"));
    }
    // A new admin token and a transaction can have hazards too, although they cannot be previewed.
    let others = [api::v1::CREATE_TOKEN.operation.id, api::v1::CREATE_TRANSACTION.operation.id];
    let may_have_hazards = endpoint.can_be_previewed() || others.contains(&endpoint.id);
    if may_have_hazards && !is_gitlab(endpoint) {
        put(StatusCode::CONFLICT, message("The change has hazards that the header `X-Accept-Hazards` does not list"));
    }
    if endpoint.takes_body() {
        put(StatusCode::PAYLOAD_TOO_LARGE, message("The body is too long"));
        put(StatusCode::UNSUPPORTED_MEDIA_TYPE, message("The body is neither JSON nor a form"));
    }

    // The HTTP server sends 414 and 431 before any handler runs, so these responses have no body.
    put(StatusCode::URI_TOO_LONG, json!({ "description": "The URL is longer than 64 KiB" }));
    put(
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        json!({ "description": "The URL and the headers together are longer than 32 KiB" }),
    );
    put(StatusCode::INTERNAL_SERVER_ERROR, message("Internal error; the gateway's log has the cause"));
    put(
        StatusCode::SERVICE_UNAVAILABLE,
        message("The metadata nodes are unavailable; `Retry-After` says when to retry"),
    );
    Value::Object(responses)
}

fn page_headers() -> Value {
    let header = |description: &str| json!({ "description": description, "schema": { "type": "string" } });
    json!({
        "X-Page": header("The page number."),
        "X-Per-Page": header("Entries per page."),
        "X-Next-Page": header("The next page; empty on the last one."),
        "X-Prev-Page": header("The previous page; empty on the first one."),
        "X-Total": header("Number of entries, if known."),
        "X-Total-Pages": header("Number of pages, if known."),
        "Link": header("Links to other pages."),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints;

    /// The endpoints of GitLab's container virtual registry API: method, path below `/api/v4`, and success status.
    const CONTRACT: [(&str, &str, u16); 24] = [
        ("get", "/groups/{id}/-/virtual_registries/container/registries", 200),
        ("post", "/groups/{id}/-/virtual_registries/container/registries", 201),
        ("get", "/virtual_registries/container/registries/{id}", 200),
        ("patch", "/virtual_registries/container/registries/{id}", 200),
        ("delete", "/virtual_registries/container/registries/{id}", 204),
        ("delete", "/virtual_registries/container/registries/{id}/cache", 204),
        ("get", "/groups/{id}/-/virtual_registries/container/upstreams", 200),
        ("post", "/groups/{id}/-/virtual_registries/container/upstreams/test", 200),
        ("get", "/virtual_registries/container/registries/{id}/upstreams", 200),
        ("post", "/virtual_registries/container/registries/{id}/upstreams", 201),
        ("get", "/virtual_registries/container/upstreams/{id}", 200),
        ("patch", "/virtual_registries/container/upstreams/{id}", 200),
        ("delete", "/virtual_registries/container/upstreams/{id}", 204),
        ("delete", "/virtual_registries/container/upstreams/{id}/cache", 204),
        ("post", "/virtual_registries/container/upstreams/{id}/test", 200),
        ("post", "/virtual_registries/container/registry_upstreams", 201),
        ("patch", "/virtual_registries/container/registry_upstreams/{id}", 200),
        ("delete", "/virtual_registries/container/registry_upstreams/{id}", 204),
        ("get", "/virtual_registries/container/upstreams/{id}/cache_entries", 200),
        ("delete", "/virtual_registries/container/cache_entries/{id}", 204),
        ("get", "/groups/{id}/-/virtual_registries/cleanup/policy", 200),
        ("post", "/groups/{id}/-/virtual_registries/cleanup/policy", 201),
        ("patch", "/groups/{id}/-/virtual_registries/cleanup/policy", 200),
        ("delete", "/groups/{id}/-/virtual_registries/cleanup/policy", 204),
    ];

    #[test]
    fn every_row_of_the_contract_is_in_it() {
        let document = document(&endpoints());
        for (method, path, status) in CONTRACT {
            let operation = &document["paths"][format!("/api/v4{path}")][method];
            assert!(operation["responses"][status.to_string()].is_object(), "{method} {path} {status}");
        }
    }

    /// Every reference resolves, every operation has its own name, and every name in braces is a parameter.
    #[test]
    fn it_holds_together() {
        let document = document(&endpoints());

        let mut names = std::collections::HashSet::new();
        for (path, methods) in document["paths"].as_object().unwrap() {
            for (method, operation) in methods.as_object().unwrap() {
                assert!(names.insert(operation["operationId"].as_str().unwrap().to_owned()), "{method} {path}");
                let named = path.split('{').skip(1).map(|rest| rest.split('}').next().unwrap());
                for name in named {
                    let parameters = operation["parameters"].as_array().unwrap();
                    let is_it = |parameter: &&Value| parameter["in"] == "path" && parameter["name"] == name;
                    let parameter = parameters.iter().find(is_it).unwrap_or_else(|| panic!("{path}: {name}"));
                    assert_eq!(parameter["required"], true);
                }
            }
        }

        let text = document.to_string();
        for (at, _) in text.match_indices("#/components/schemas/") {
            let name = text[at..].trim_start_matches("#/components/schemas/").split('"').next().unwrap();
            assert!(document["components"]["schemas"][name].is_object(), "{name}");
        }
        assert!(!text.contains("#/$defs"));
    }

    #[test]
    fn the_hazard_of_an_admin_token_is_documented() {
        let document = document(&endpoints());
        assert!(document["paths"]["/api/v1/tokens"]["post"]["responses"]["409"].is_object());
    }

    #[test]
    fn no_answer_has_a_password() {
        let document = document(&endpoints());
        for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
            // That of a task is a login token of the caller, and no stored password.
            assert!(schema["properties"]["password"].is_null() || name == "CheckTask", "{name}");
        }
    }
}
