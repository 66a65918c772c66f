//! The `provider` block: which server and token the provider uses.

use std::ffi::OsString;

use roadstead_api::hazard::{AcceptedHazards, HazardKind};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::connection::{
    CA_VARIABLE, Connection, ServerAccess, ServerAccessError, TOKEN_VARIABLE, TokenSource,
};
use roadstead_https::Certificates;
use serde_json::Value;

use crate::failure::Failure;
use crate::schema::{Attribute, Schema, Type};
use crate::values::{Object, field};

const ACCEPT_HAZARDS: &str = "accept_hazards";
const ACCEPT_HAZARDS_VARIABLE: &str = "ROADSTEAD_ACCEPT_HAZARDS";

pub(super) fn schema() -> Schema {
    Schema {
        name: "provider",
        description: "Manages the groups, virtual registries, upstreams and tokens of a Roadstead server.",
        attributes: vec![
            Attribute::optional(
                "url",
                Type::Text,
                "The URL of the server. Defaults to `ROADSTEAD_URL`, or `http://127.0.0.1:8080` if that is not set.",
            ),
            Attribute::optional(
                "token",
                Type::Text,
                "An admin token, or a maintainer token to manage a single group. Defaults to `ROADSTEAD_TOKEN`, or \
                 the token saved by `roadstead login`.",
            )
            .sensitive(),
            Attribute::optional(
                "ca",
                Type::Text,
                "Additional CA certificates (PEM) to trust when connecting to the server. Defaults to the file that \
                 `ROADSTEAD_CA` points to.",
            ),
            Attribute::optional(
                ACCEPT_HAZARDS,
                Type::List(Box::new(Type::OneOf(HazardKind::ALL.iter().map(|kind| kind.name()).collect()))),
                "The kinds of hazard to accept. A change with any other hazard fails, and the error names its kind. \
                 Defaults to the comma-separated list in `ROADSTEAD_ACCEPT_HAZARDS`, or none.",
            ),
        ],
    }
}

/// Creates the API client from the `provider` block. Omitted attributes have the same defaults as on the command line.
pub(super) fn connect(config: &Object) -> Result<Api, Failure> {
    let text = |name| field(config, name).as_str().filter(|text| !text.is_empty());
    let access = ServerAccess { url: text("url").map(str::to_owned), ..ServerAccess::default() };
    let variable = |name: &str| match name {
        TOKEN_VARIABLE if let Some(token) = text("token") => Some(OsString::from(token)),
        CA_VARIABLE if text("ca").is_some() => None,
        _ => std::env::var_os(name),
    };

    let mut connection = Connection::find(access, variable).map_err(|error| match error {
        ServerAccessError::NoToken(_) if text("token").is_some() => {
            Failure::invalid("token", "must consist of ASCII characters without spaces")
        }
        ServerAccessError::Url { .. } if text("url").is_some() => Failure::of_command(&error).about("url"),
        _ => Failure::of_command(&error),
    })?;

    if text("token").is_some() {
        connection.origin = TokenSource::ProviderBlock;
    }
    if let Some(pem) = text("ca") {
        connection.authorities =
            Some(Certificates::from_pem(pem.as_bytes()).map_err(|error| Failure::invalid("ca", error))?);
    }
    // Terraform changes one resource at a time, and may delete an upstream before it creates its replacement.
    Ok(Api::new(connection)?.accepting(accepted_hazards(config)?).keeping_sources())
}

fn accepted_hazards(config: &Object) -> Result<AcceptedHazards, Failure> {
    let kinds = match field(config, ACCEPT_HAZARDS).as_array() {
        Some(kinds) => kinds.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(","),
        None => std::env::var(ACCEPT_HAZARDS_VARIABLE).unwrap_or_default(),
    };
    kinds.parse::<AcceptedHazards>().map_err(|reason| Failure::invalid(ACCEPT_HAZARDS, reason))
}
