//! Validates the upstreams that the first start of a server creates, and reads their passwords.

use std::time::Duration;

use roadstead_api::spec::{self, FieldError};
use roadstead_api::{KNOWN_REGISTRIES, check_auth};
use roadstead_cli_common::own_secrets;
use roadstead_cli_common::upstream_table::{InvalidPassword, InvalidSetting, UpstreamTable, parse_password};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::{UpstreamSettings, UpstreamUrlError};
use roadstead_proto::limits;

use super::secret_reference::{SecretError, SecretReference, Variable};

/// The upstreams that a new server gets if none is configured, in the order in which a pull tries them.
pub(crate) fn defaults() -> Vec<UpstreamTable> {
    KNOWN_REGISTRIES.iter().filter(|known| !known.is_cloud() && !known.hardened).map(UpstreamTable::from).collect()
}

/// An upstream from the settings, which is created only on the first start of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InitialUpstream {
    /// The upstream's settings, without the credentials. `UpstreamSettings` can hold only an encrypted password, and
    /// the encryption key is not yet available, so the credentials are in a separate field.
    pub(crate) settings: UpstreamSettings,
    pub(crate) credentials: Option<UpstreamPassword>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UpstreamPassword {
    pub(crate) username: String,
    pub(crate) password: Secret,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UpstreamError {
    /// The upstream at this position has no valid name. The message does not quote the upstream, because its URL may
    /// contain a password.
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
    #[error(transparent)]
    Setting(#[from] InvalidSetting),
    #[error("upstream `{name}`: {reason}")]
    Field { name: String, reason: FieldError },
    /// The upstream names another group than `default`, the only group that the first start creates.
    #[error("upstream `{0}` has another `group` than `default`, which is the only one that the first start creates")]
    Group(String),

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

    #[error(transparent)]
    InvalidPassword(#[from] InvalidPassword),
}

/// Validates the upstreams. `validity` is the tag TTL for upstreams that set none themselves.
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
        if upstreams.iter().any(|other| other.settings.name == upstream.settings.name) {
            return Err(UpstreamError::Twice(upstream.settings.name));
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
    if spec::name(&name).is_err() {
        return Err(UpstreamError::Name(number));
    }
    let url = table.url.parse().map_err(|source| match source {
        UpstreamUrlError::Extra => UpstreamError::UrlExtra(name.clone()),
        source => UpstreamError::Url { name: name.clone(), source },
    })?;
    if table.group.as_ref().is_some_and(|group| group != "default" && group != "1") {
        return Err(UpstreamError::Group(name));
    }
    let credentials = credentials(&name, table, variable)?;
    let mut spec = table.settings()?;
    spec.common.connection.username.clone_from(&table.username);
    let mut settings = UpstreamSettings { validity, ..UpstreamSettings::new(&*name, url) };
    // The settings are validated with the admin role, because they come from the operator who starts the server.
    spec.apply(&mut settings, Role::Admin)
        .and_then(|()| check_auth(None, &settings, Role::Admin))
        .map_err(|reason| UpstreamError::Field { name, reason })?;
    Ok(InitialUpstream { settings, credentials })
}

fn credentials(
    name: &str,
    table: &UpstreamTable,
    variable: Variable<'_>,
) -> Result<Option<UpstreamPassword>, UpstreamError> {
    let password = SecretReference {
        table: &format!("upstream `{name}`"),
        key: "password",
        is_in_configuration: table.has_password,
        file: table.password_file.as_deref(),
        env: table.password_env.as_deref(),
    };
    let is_own_file = table.password_file.as_ref().is_some_and(|path| own_secrets::is_own_file(path, &variable));
    if is_own_file || table.password_env.as_ref().is_some_and(|name| own_secrets::is_own_variable(name)) {
        return Err(UpstreamError::OwnSecret(name.to_owned()));
    }
    let parse = |content| parse_password(content, format!("the file or variable of upstream `{name}`"));
    let (username, password) = match (
        table.username.as_ref().filter(|username| !username.is_empty()),
        password.content(variable)?.map(parse).transpose()?,
    ) {
        (None, None) => return Ok(None),
        (Some(_), None) => return Err(UpstreamError::NoPassword(name.to_owned())),
        (None, Some(_)) => return Err(UpstreamError::NoUsername(name.to_owned())),
        (Some(_), Some(password)) if own_secrets::is_own_secret(&password, &variable) => {
            return Err(UpstreamError::OwnSecret(name.to_owned()));
        }
        (Some(username), Some(password)) => (username.clone(), password),
    };

    Ok(Some(UpstreamPassword { username, password }))
}

#[cfg(test)]
#[path = "upstreams_tests.rs"]
mod tests;
