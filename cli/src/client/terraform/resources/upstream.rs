//! `roadstead_upstream`, with its rules.

use async_trait::async_trait;
use reqwest::Method;
use roadstead_gateway::api::{Effect, OnError, OnNotFound, Rule};
use roadstead_https::Certificates;
use roadstead_proto::domain::counterpart::CounterpartExceptions;
use roadstead_proto::domain::limits::{STALE_IF_ERROR_DEFAULT, TAG_VALIDITY_DEFAULT};
use roadstead_proto::domain::namespace::Namespace;
use roadstead_proto::domain::rule::OwnedImages;
use roadstead_proto::domain::text::DisplayName;
use roadstead_proto::domain::upstream::UpstreamUrl;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::super::failure::Failure;
use super::super::resource::{Resource, Server};
use super::super::schema::{Attribute, Schema, Type, empty_as_null, parse, parses};
use super::super::values::{Object, Values, field};

const ALL: &str = "/api/v1/upstreams";
/// A change of one of these attributes sends the password.
const BOUND_TO_PASSWORD: [&str; 4] = ["url", "token_host", "username", "password_wo_version"];

pub(super) struct Upstream;

pub(super) fn data_source() -> Schema {
    Schema {
        name: "upstream",
        description: "Finds an upstream that exists, such as one that another group shares.",
        attributes: vec![
            Attribute::required("group_id", Type::Id("group"), "The group it belongs to."),
            Attribute::required("name", Type::Text, "Its name."),
            Attribute::id("The ID of the upstream."),
        ],
    }
}

fn attributes() -> Vec<Attribute> {
    let rule = vec![
        Attribute::required("effect", Type::one_of(Effect::ALL, Effect::name), "Whether it allows or denies."),
        Attribute::required(
            "image",
            Type::Text,
            "A pattern of repository names, such as `library/*`. `**` also matches slashes.",
        ),
        Attribute::optional("tag", Type::Text, "A pattern of tags. Default: all tags and digests."),
        Attribute::optional("instead", Type::Text, "The image to use instead, shown when a pull is denied."),
        Attribute::optional("reason", Type::Text, "The reason, shown when a pull is denied."),
    ];
    vec![
        Attribute::required("group_id", Type::Id("group"), "The group it belongs to.").replaces(),
        Attribute::required("name", Type::Text, "Its name.").parser(parses::<DisplayName>),
        Attribute::required("url", Type::Text, "The address of the registry. A change empties the cache of the upstream.").parser(|url| Ok(parse::<UpstreamUrl>(url)?.as_str().into())),
        Attribute::optional("description", Type::Text, "Free text.").parser(empty_as_null),
        Attribute::optional("username", Type::Text, "The user name for the registry. Default: no credentials.").parser(empty_as_null),
        Attribute::write_only("password_wo", "The password of `username`. It is sent for a new upstream, and when `url`, `token_host`, `username` or `password_wo_version` changes."),
        Attribute::optional("password_wo_version", Type::Number, "Change this number to send a new password."),
        Attribute::optional("token_host", Type::Text, "A host on another domain that may get the credentials as its token endpoint.").parser(parse_host),
        Attribute::optional("validity_seconds", Type::Number, "Seconds that a tag stays fresh. 0 means forever.").default(TAG_VALIDITY_DEFAULT.as_secs()),
        Attribute::optional("stale_if_error_seconds", Type::Number, "Further seconds that a tag is served if the upstream fails.").default(STALE_IF_ERROR_DEFAULT.as_secs()),
        Attribute::optional("on_not_found", Type::one_of(OnNotFound::ALL, OnNotFound::name), "Whether a cached tag is served for another day after the upstream answers 404.").default(OnNotFound::default().name()),
        Attribute::optional("on_error", Type::one_of(OnError::ALL, OnError::name), "Whether a pull fails or asks the next upstream if this one fails.").default(OnError::default().name()),
        Attribute::optional("stands_for", Type::Text, "The registry that it is a mirror of, such as `docker.io`.").parser(parse_registry),
        Attribute::optional("ca", Type::Text, "Certificate authorities (PEM) to trust for this upstream, besides those of the system.").parser(parse_authorities),
        Attribute::optional("owns", Type::list_of(Type::Text), "Patterns of the images that come only from this upstream, such as `platform/**`. It is then asked for no others.").default(json!([])).parser(parse_owns),
        Attribute::optional("hardened", Type::Bool, "Whether its images count as hardened in the adoption report.").default(false),
        Attribute::optional("counterparts", Type::list_of(Type::Text), "At most 200 exceptions that name the images here that replace others, such as `golang:* = golang:1.25-dev`.").default(json!([])).parser(parse_counterparts),
        Attribute::optional("rules", Type::Objects(rule), "At most 50 rules that allow or deny images. The most specific one decides, and one `allow` rule denies everything else.").default(json!([])).parser(parse_rules),
        Attribute::id("The ID of the upstream."),
    ]
}

fn parse_registry(name: &Value) -> Result<Value, String> {
    let name = name.as_str().filter(|name| !name.is_empty()).map(Namespace::host).transpose();
    Ok(name.map_err(|error| error.to_string())?.map(|name| name.to_string()).into())
}

fn parse_host(host: &Value) -> Result<Value, String> {
    let host = Namespace::optional(host.as_str().unwrap_or_default()).map_err(|error| error.to_string())?;
    Ok(host.map(|host| host.to_string()).into())
}

fn parse_authorities(pem: &Value) -> Result<Value, String> {
    let pem = pem.as_str().filter(|pem| !pem.trim().is_empty());
    let certificates = pem.map(|pem| Certificates::from_pem(pem.as_bytes())).transpose();
    Ok(certificates.map_err(|error| error.to_string())?.map(|certificates| certificates.to_pem()).into())
}

fn parse_owns(patterns: &Value) -> Result<Value, String> {
    let texts = Vec::<String>::deserialize(patterns).map_err(|error| error.to_string())?;
    OwnedImages::parse(&texts).map(|_| patterns.clone()).map_err(|error| error.to_string())
}

fn parse_counterparts(exceptions: &Value) -> Result<Value, String> {
    let texts = Vec::<String>::deserialize(exceptions).map_err(|error| error.to_string())?;
    Ok(CounterpartExceptions::parse(&texts).map_err(|error| error.to_string())?.texts().into())
}

fn parse_rules(rules: &Value) -> Result<Value, String> {
    let rules = Vec::<Rule>::deserialize(rules).map_err(|error| error.to_string())?;
    Ok(json!(Rule::list(&Rule::parse(&rules)?)))
}

fn has_username(settings: &Object) -> bool {
    field(settings, "username").as_str().is_some_and(|username| !username.is_empty())
}

/// The server removes the stored password with a new address, and never returns it for a comparison.
fn sends_password(prior: Option<&Object>, settings: &Object) -> bool {
    let is_unchanged = |prior| BOUND_TO_PASSWORD.iter().all(|name| field(prior, name) == field(settings, name));
    has_username(settings) && !prior.is_some_and(is_unchanged)
}

/// The fields of a request. The API keeps a field that is null, and clears one that is empty.
fn fields(prior: Option<&Object>, settings: &Object) -> Object {
    let mut fields = settings.clone();
    let password = fields.remove("password_wo").unwrap_or_default();
    fields.remove("password_wo_version");
    for name in ["description", "stands_for", "token_host", "ca"].into_iter().filter(|name| settings[*name].is_null()) {
        fields.insert(name.to_owned(), "".into());
    }
    if sends_password(prior, settings) {
        fields.insert("password".to_owned(), password);
    } else if has_username(settings) {
        // If one of them was changed by hand after the plan, sending it would remove the password or give it to another user.
        fields.remove("url");
        fields.remove("token_host");
        fields.remove("username");
    } else {
        fields.extend(["username", "password"].map(|name| (name.to_owned(), "".into())));
    }
    fields
}

#[async_trait]
impl Resource for Upstream {
    fn schema(&self) -> Schema {
        Schema {
            name: "upstream",
            description: "A registry that images are fetched from, with its credentials and rules. Virtual registries use it by their `upstream_ids`. Its cache is deleted with it.",
            attributes: attributes(),
        }
    }

    fn path(&self, id: u64) -> String {
        format!("{ALL}/{id}")
    }

    fn check_plan(&self, prior: Option<&Object>, planned: &Values, config: &Values) -> Result<(), Failure> {
        // Terraform plans again when the values are known.
        if BOUND_TO_PASSWORD.iter().any(|name| planned.unknown.contains_key(*name)) {
            return Ok(());
        }
        if config.has("password_wo") && !has_username(&planned.known) {
            return Err(Failure::invalid("password_wo", "needs a username"));
        }
        if !config.has("password_wo") && sends_password(prior, &planned.known) {
            let reason = "is missing: it is sent for a new upstream, and when url, token_host, username or password_wo_version changes";
            return Err(Failure::invalid("password_wo", reason));
        }
        Ok(())
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        server.get_pages(ALL).await
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        server.send(Method::POST, ALL, &fields(None, settings)).await
    }

    async fn update(&self, server: &Server<'_>, id: u64, prior: &Object, settings: &Object) -> Result<Object, Failure> {
        let mut fields = fields(Some(prior), settings);
        fields.remove("group_id");
        server.send(Method::PATCH, &self.path(id), &fields).await
    }

    /// Terraform deletes an upstream before it changes the registries that used it, and that change may fail.
    async fn delete(&self, server: &Server<'_>, id: u64) -> Result<(), Failure> {
        let upstream = self.read(server, id).await?.unwrap_or_default();
        let registry = &field(&upstream, "registry_upstreams")[0]["registry_id"];
        if !registry.is_null() && *field(&upstream, "owns") != json!([]) {
            return Err(Failure::new(format!(
                "cannot {}: registry {registry} still uses it, and would ask other upstreams for the images that it owns; remove it \
                 from upstream_ids first, in an apply of its own",
                server.action
            )));
        }
        server.delete(&format!("/api/v4/virtual_registries/container/upstreams/{id}")).await
    }
}
