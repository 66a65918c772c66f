//! Validates the upstreams that the first start of a server creates, and reads their passwords.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use roadstead_api::spec::{self, FieldError};
use roadstead_api::{KNOWN_REGISTRIES, UpstreamDefaults, check_auth};
use roadstead_cli_common::own_secrets;
use roadstead_cli_common::upstream_table::{UpstreamTable, valid_password};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::{UpstreamSettings, UpstreamUrl, UpstreamUrlError};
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
    /// What `settings` has for those of these settings that the configuration omits.
    pub(crate) defaults: UpstreamDefaults,
}

impl InitialUpstream {
    fn is_public_and_gets_all_names(&self) -> bool {
        self.settings.is_public() && self.settings.is_searched()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UpstreamPassword {
    pub(crate) username: String,
    pub(crate) password: Secret,
}

/// Validates the upstreams. `ttl`, if given, is the TTL for upstreams that set none themselves.
pub(crate) fn resolve(
    tables: &[UpstreamTable],
    ttl: Option<Duration>,
    variable: Variable<'_>,
) -> Result<Vec<InitialUpstream>> {
    if tables.len() > limits::UPSTREAMS_PER_REGISTRY {
        bail!(
            "{} upstreams are configured, but a new server can have at most {}; add the others with `roadstead apply`",
            tables.len(),
            limits::UPSTREAMS_PER_REGISTRY
        );
    }

    let mut upstreams: Vec<InitialUpstream> = Vec::new();
    for (number, table) in (1..).zip(tables) {
        let upstream = resolve_one(number, table, &upstreams, ttl, variable)?;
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
    earlier: &[InitialUpstream],
    ttl: Option<Duration>,
    variable: Variable<'_>,
) -> Result<InitialUpstream> {
    let name = table.name.trim().to_owned();
    if spec::name(&name).is_err() {
        // The message does not quote the upstream, because its URL may contain a password.
        bail!(
            "upstream number {number} has no valid name; write --upstream as a host, or as NAME=URL, such as \
             quay=https://quay.io, with a name of 1 to {} characters without line breaks",
            limits::NAME_MAX
        );
    }

    table.url.parse::<UpstreamUrl>().map_err(|source| match source {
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
    spec.common.name = Some(name.clone());
    spec.common.connection.url = Some(table.url.clone());
    spec.common.connection.username.clone_from(&table.username);
    let common_ttl = if spec.ttl_seconds.is_none() { ttl } else { None };

    // The settings are validated with the admin role, because they come from the operator who starts the server.
    let invalid = |reason: FieldError| anyhow!("upstream `{name}`: {reason}");
    let defaults = UpstreamDefaults::of(&spec, Role::Admin).map_err(invalid)?;

    // The operator has listed these upstreams as the lookup order. Without them, a server with
    // `--upstream quay=https://quay.io` would have no upstream for names without a host. An upstream is taken out of
    // that order only if a public registry would learn its private names, and could serve other images under them.
    let given = spec.clone().with_defaults(Role::Admin).new_settings(Role::Admin).map_err(invalid)?;
    let has_private_names = credentials.is_some() || given.has_account() || !given.is_public();
    let is_exposed = has_private_names && earlier.iter().any(InitialUpstream::is_public_and_gets_all_names);
    let defaults = UpstreamDefaults { host_only: defaults.host_only && is_exposed, ..defaults };
    spec.host_only.get_or_insert(defaults.host_only);

    let mut settings = spec.with_defaults(Role::Admin).new_settings(Role::Admin).map_err(invalid)?;
    settings.ttl = common_ttl.unwrap_or(settings.ttl);
    check_auth(None, &settings, Role::Admin).map_err(invalid)?;

    Ok(InitialUpstream { settings, credentials, defaults })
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
        Some(content) => Some(valid_password(content, format!("the file or variable of upstream `{name}`"))?),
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
