//! Validates the upstreams of the first start, and reads their passwords.

use std::time::Duration;

use roadstead_gateway::api::Rule;
use roadstead_proto::domain::counterpart::{CounterpartExceptions, ExceptionsError};
use roadstead_proto::domain::limits;
use roadstead_proto::domain::namespace::{Namespace, NamespaceError};
use roadstead_proto::domain::rule::{OwnedImages, OwnedImagesError, Rules};
use roadstead_proto::domain::secret::Secret;
use roadstead_proto::domain::text::Description;
use roadstead_proto::domain::upstream::{OnError, OnNotFound, UpstreamUrl, UpstreamUrlError};

use super::secret_reference::{SecretError, SecretReference, Variable};
use crate::own_secrets;
use crate::upstream_table::{CaError, InvalidPassword, UpstreamTable, parse_password};

/// The upstreams if none is configured, in lookup order.
pub(crate) const DEFAULTS: [&str; 3] =
    ["docker-hub=https://registry-1.docker.io", "mcr=https://mcr.microsoft.com", "quay=https://quay.io"];

/// An upstream of the first start: the settings that the metadata stores, with the password in plain text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InitialUpstream {
    pub(crate) name: String,
    pub(crate) url: UpstreamUrl,
    pub(crate) description: Option<String>,
    pub(crate) credentials: Option<UpstreamPassword>,
    pub(crate) token_host: Option<Namespace>,
    /// How long a tag is fresh. Zero: for ever.
    pub(crate) validity: Duration,
    /// How long a stale tag is served while the upstream fails.
    pub(crate) stale_if_error: Duration,
    /// What happens to a cached tag when the upstream answers 404.
    pub(crate) on_not_found: OnNotFound,
    /// How the upstream lookup continues when this upstream fails.
    pub(crate) on_error: OnError,
    /// Which images may be pulled through it.
    pub(crate) rules: Rules,
    /// Images for which only this upstream is asked.
    pub(crate) owns: OwnedImages,
    /// Certificate authorities (PEM) that are trusted for it in addition.
    pub(crate) ca: Option<String>,
    /// The registry that it is a mirror of.
    pub(crate) stands_for: Option<Namespace>,
    pub(crate) hardened: bool,
    pub(crate) counterparts: CounterpartExceptions,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UpstreamPassword {
    pub(crate) username: String,
    pub(crate) password: Secret,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UpstreamError {
    /// Omits the text, because a URL may contain a password.
    #[error(
        "upstream number {0} has no valid name; write --upstream as NAME=URL, such as quay=https://quay.io, with a name of 1 to {max} \
         characters without line breaks",
        max = limits::NAME_MAX
    )]
    Name(usize),
    #[error("two upstreams have the name `{0}`; give each a unique one")]
    Twice(String),
    #[error("{0} upstreams are configured; a registry has at most {max}", max = limits::UPSTREAMS_PER_REGISTRY)]
    Many(usize),
    #[error("`rules` of upstream `{name}`: {reason}")]
    Rules { name: String, reason: String },
    #[error("the description of upstream `{0}` is too long (maximum is {max} characters)", max = limits::DESCRIPTION_MAX)]
    Description(String),
    /// The first start creates a single group.
    #[error("upstream `{0}` has another `group` than `default`, which is the only one that the first start creates")]
    Group(String),
    #[error("`owns` of upstream `{name}` is invalid: {source}")]
    Owns { name: String, source: OwnedImagesError },
    #[error("`{key}` of upstream `{name}` {reason}")]
    Host { key: &'static str, name: String, reason: NamespaceError },
    #[error("`counterparts` of upstream `{name}`: {reason}")]
    Counterparts { name: String, reason: ExceptionsError },
    #[error("`ca` of upstream `{name}` cannot be used")]
    Ca { name: String, source: CaError },
    #[error(
        "the url of upstream `{name}` cannot be used: {source}; write it as https://host or https://host:port/path"
    )]
    Url { name: String, source: UpstreamUrlError },
    #[error(
        "the url of upstream `{0}` must not contain credentials, a query or a fragment; set `username`, and `password_file` or \
         `password_env`, in the configuration file"
    )]
    UrlExtra(String),
    #[error(transparent)]
    Password(#[from] SecretError),
    #[error(
        "the password of upstream `{0}` is a secret of Roadstead itself, which must not be sent to another server; keep the \
         password in a variable or file of its own"
    )]
    OwnSecret(String),
    #[error("upstream `{0}` has a user name but no password; add `password_file` or `password_env`")]
    NoPassword(String),
    #[error("upstream `{0}` has a password but no user name; add `username`")]
    NoUsername(String),
    #[error("the user name of upstream `{name}` has {length} bytes; it must have 1 to {max}", max = limits::CREDENTIAL_MAX)]
    UsernameLength { name: String, length: usize },
    #[error(transparent)]
    InvalidPassword(#[from] InvalidPassword),
}

/// Validates the upstreams. `validity` is for those without one of their own.
pub(crate) fn resolve(
    tables: &[UpstreamTable],
    validity: Duration,
    variable: Variable<'_>,
) -> Result<Vec<InitialUpstream>, UpstreamError> {
    if tables.len() > limits::UPSTREAMS_PER_REGISTRY {
        return Err(UpstreamError::Many(tables.len()));
    }
    let mut upstreams: Vec<InitialUpstream> = Vec::new();
    for (number, table) in (1..).zip(tables) {
        let upstream = resolve_one(number, table, validity, variable)?;
        if upstreams.iter().any(|other| other.name == upstream.name) {
            return Err(UpstreamError::Twice(upstream.name));
        }
        upstreams.push(upstream);
    }
    Ok(upstreams)
}

fn resolve_one(
    number: usize,
    table: &UpstreamTable,
    validity: Duration,
    variable: Variable<'_>,
) -> Result<InitialUpstream, UpstreamError> {
    let name = table.name.trim().to_owned();
    if !(1..=limits::NAME_MAX).contains(&name.len()) || name.contains(char::is_control) {
        return Err(UpstreamError::Name(number));
    }
    let url = table.url.parse().map_err(|source| match source {
        UpstreamUrlError::Extra => UpstreamError::UrlExtra(name.clone()),
        source => UpstreamError::Url { name: name.clone(), source },
    })?;
    if table.group.as_ref().is_some_and(|group| group != "default" && group != "1") {
        return Err(UpstreamError::Group(name));
    }
    let description = table.description.clone().filter(|text| !text.is_empty());
    if description.as_ref().is_some_and(|text| text.parse::<Description>().is_err()) {
        return Err(UpstreamError::Description(name));
    }
    Ok(InitialUpstream {
        url,
        description,
        credentials: credentials(&name, table, variable)?,
        token_host: Namespace::optional(table.token_host.as_deref().unwrap_or_default())
            .map_err(|reason| UpstreamError::Host { key: "token_host", name: name.clone(), reason })?,
        validity: table.cache_validity.map_or(validity, |validity| validity.0),
        stale_if_error: table.stale_if_error.map_or(limits::STALE_IF_ERROR_DEFAULT, |duration| duration.0),
        on_not_found: table.on_not_found.unwrap_or_default().into(),
        on_error: table.on_error.unwrap_or_default().into(),
        rules: Rule::parse(table.rules.as_deref().unwrap_or_default())
            .map_err(|reason| UpstreamError::Rules { name: name.clone(), reason })?,
        owns: OwnedImages::parse(table.owns.as_deref().unwrap_or_default())
            .map_err(|source| UpstreamError::Owns { name: name.clone(), source })?,
        ca: table
            .read_ca()
            .map_err(|source| UpstreamError::Ca { name: name.clone(), source })?
            .filter(|pem| !pem.is_empty()),
        stands_for: table.namespace().map_err(|reason| UpstreamError::Host {
            key: "stands_for",
            name: name.clone(),
            reason,
        })?,
        hardened: table.hardened.unwrap_or_default(),
        counterparts: CounterpartExceptions::parse(table.counterparts.as_deref().unwrap_or_default())
            .map_err(|reason| UpstreamError::Counterparts { name: name.clone(), reason })?,
        name,
    })
}

fn credentials(
    name: &str,
    table: &UpstreamTable,
    variable: Variable<'_>,
) -> Result<Option<UpstreamPassword>, UpstreamError> {
    let password = SecretReference {
        table: &format!("upstream `{name}`"),
        key: "password",
        is_in_configuration: table.password.is_some(),
        file: table.password_file.as_deref(),
        env: table.password_env.as_deref(),
    };
    let is_own_file = table.password_file.as_ref().is_some_and(|path| own_secrets::is_own_file(path, &variable));
    if is_own_file || table.password_env.as_ref().is_some_and(|name| own_secrets::is_own_variable(name)) {
        return Err(UpstreamError::OwnSecret(name.to_owned()));
    }
    let parse = |content| parse_password(content, format!("the file or variable of upstream `{name}`"));
    let (username, password) = match (&table.username, password.content(variable)?.map(parse).transpose()?) {
        (None, None) => return Ok(None),
        (Some(_), None) => return Err(UpstreamError::NoPassword(name.to_owned())),
        (None, Some(_)) => return Err(UpstreamError::NoUsername(name.to_owned())),
        (Some(_), Some(password)) if own_secrets::is_own_secret(&password, &variable) => {
            return Err(UpstreamError::OwnSecret(name.to_owned()));
        }
        (Some(username), Some(password)) => (username.clone(), password),
    };
    if !(1..=limits::CREDENTIAL_MAX).contains(&username.len()) {
        return Err(UpstreamError::UsernameLength { name: name.to_owned(), length: username.len() });
    }
    Ok(Some(UpstreamPassword { username, password }))
}

#[cfg(test)]
#[path = "upstreams_tests.rs"]
mod tests;
