//! Validates the upstreams that the first start of a server creates, and reads their passwords.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use roadstead_api::spec::{self};
use roadstead_api::{KNOWN_REGISTRIES, check_auth};
use roadstead_cli_common::own_secrets;
use roadstead_cli_common::upstream_table::{UpstreamTable, parse_password};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::{UpstreamSettings, UpstreamUrlError};
use roadstead_proto::limits;

use super::secret_reference::{SecretReference, Variable};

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

/// Validates the upstreams. `validity` is the tag TTL for upstreams that set none themselves.
pub(crate) fn resolve(
    tables: &[UpstreamTable],
    validity: Duration,
    variable: Variable<'_>,
) -> Result<Vec<InitialUpstream>> {
    if tables.len() > limits::UPSTREAMS_PER_REGISTRY {
        bail!(
            "{} upstreams are configured, but a registry can have at most {}",
            tables.len(),
            limits::UPSTREAMS_PER_REGISTRY
        );
    }

    let mut upstreams: Vec<InitialUpstream> = Vec::new();
    for (number, table) in (1..).zip(tables) {
        let upstream = resolve_one(number, table, validity, variable)?;
        if upstreams.iter().any(|other| other.settings.name == upstream.settings.name) {
            bail!("two upstreams have the name `{}`; give each a unique one", upstream.settings.name);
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
) -> Result<InitialUpstream> {
    let name = table.name.trim().to_owned();
    if spec::name(&name).is_err() {
        // The message does not quote the upstream, because its URL may contain a password.
        bail!(
            "upstream number {number} has no valid name; write --upstream as NAME=URL, such as \
             quay=https://quay.io, with a name of 1 to {} characters without line breaks",
            limits::NAME_MAX
        );
    }

    let url = table.url.parse().map_err(|source| match source {
        UpstreamUrlError::Extra => anyhow!(
            "the url of upstream `{name}` must not contain credentials, a query or a fragment; set `username`, and \
             `password_file` or `password_env`, in the configuration file"
        ),
        source => anyhow!(
            "the url of upstream `{name}` cannot be used: {source}; write it as https://host or \
             https://host:port/path"
        ),
    })?;

    if table.group.as_ref().is_some_and(|group| group != "default" && group != "1") {
        bail!(
            "upstream `{name}` has a `group` other than `default`, which is the only group that a server's \
             configuration file can set up; remove `group`, or create the upstream with `roadstead apply`"
        );
    }

    let credentials = credentials(&name, table, variable)?;
    let mut spec = table.settings()?;
    spec.common.connection.username.clone_from(&table.username);
    let mut settings = UpstreamSettings { validity, ..UpstreamSettings::new(&*name, url) };

    // The settings are validated with the admin role, because they come from the operator who starts the server.
    spec.apply(&mut settings, Role::Admin)
        .and_then(|()| check_auth(None, &settings, Role::Admin))
        .map_err(|reason| anyhow!("upstream `{name}`: {reason}"))?;
    Ok(InitialUpstream { settings, credentials })
}

pub(super) fn own_secret_error(name: &str) -> anyhow::Error {
    anyhow!(
        "the password of upstream `{name}` is one of Roadstead's own secrets, which must not be sent to another \
         server; keep the password in a separate variable or file"
    )
}

fn credentials(name: &str, table: &UpstreamTable, variable: Variable<'_>) -> Result<Option<UpstreamPassword>> {
    let password = SecretReference {
        table: &format!("upstream `{name}`"),
        key: "password",
        is_in_configuration: table.has_password,
        file: table.password_file.as_deref(),
        env: table.password_env.as_deref(),
    };
    let is_own_file = table.password_file.as_ref().is_some_and(|path| own_secrets::is_own_file(path, &variable));
    if is_own_file || table.password_env.as_ref().is_some_and(|name| own_secrets::is_own_variable(name)) {
        return Err(own_secret_error(name));
    }

    let password = match password.content(variable)? {
        Some(content) => Some(parse_password(content, format!("the file or variable of upstream `{name}`"))?),
        None => None,
    };
    let username = table.username.as_ref().filter(|username| !username.is_empty());

    let (username, password) = match (username, password) {
        (None, None) => return Ok(None),
        (Some(_), None) => {
            bail!("upstream `{name}` has a user name but no password; add `password_file` or `password_env`")
        }
        (None, Some(_)) => bail!("upstream `{name}` has a password but no user name; add `username`"),
        (Some(_), Some(password)) if own_secrets::is_own_secret(&password, &variable) => {
            return Err(own_secret_error(name));
        }
        (Some(username), Some(password)) => (username.clone(), password),
    };

    Ok(Some(UpstreamPassword { username, password }))
}

#[cfg(test)]
#[path = "upstreams_tests.rs"]
mod tests;
