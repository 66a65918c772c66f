//! Validates the options of a process that serves pulls, before anything is bound or written.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use roadstead_api::embedded_secrets::has_secret;
use roadstead_base::config::OidcClient;
use roadstead_base::http_server::ServerCertificate;
use roadstead_base::secrets::encryption::{Keyring, SealError};
use roadstead_cli_common::own_secrets::is_token;
use roadstead_cli_common::text_forms::{DurationText, STORE_SIZE_MIN, SizeText};
use roadstead_https::Proxies;
use roadstead_proto::configuration::identity_provider::WebUrl;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::limits;
use roadstead_proto::text_file;
use roadstead_upstream::transport::connection_settings::{Certificates, Transport};
use roadstead_upstream::transport::private_addresses::NetworkPolicy;

use super::options::PullOptions;
use super::secret_reference::Variable;
use super::storage::{self, StorageSettings};
use super::token_strength::{RANDOM_TOKEN, is_random_token};
use super::upstream_connections;
use super::upstreams::{self, InitialUpstream};

/// The highest allowed value of the `prefetch` setting, which is the number of blobs to download in parallel before a
/// client asks for them. A higher value would have no effect: the server starts no such download once this many
/// downloads are running.
const PREFETCH_MAX: usize = limits::PREFETCH_BUSY;

pub(crate) const ADMIN_TOKEN_VARIABLE: &str = "ROADSTEAD_ADMIN_TOKEN";
pub(crate) const SECRET_KEY_VARIABLE: &str = "ROADSTEAD_SECRET_KEY";

/// Validated settings of a process that serves pulls.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// All options, with the defaults of `serve` or `gateway` filled in.
    pub(crate) options: PullOptions,
    pub(crate) data_dir: PathBuf,
    /// How long new connections are accepted after the stop signal.
    pub(crate) drain_delay: Duration,
    /// The upstreams that the first start creates, in the order in which a pull tries them.
    pub(crate) upstreams: Vec<InitialUpstream>,
    /// Whether the operator configured `upstreams`, as opposed to using the built-in defaults. If so, the server warns
    /// at start-up when they differ from the upstreams in the metadata.
    pub(crate) has_configured_upstreams: bool,
    /// URL at which clients reach this server.
    pub(crate) public_url: Option<WebUrl>,
    /// Settings for connections to upstreams.
    pub(crate) transport: Transport,
    pub(crate) proxies: Proxies,
    pub(crate) storage: StorageSettings,
    pub(crate) oidc_client: Option<OidcClient>,
    /// The admin token from the environment, if one is set there.
    pub(crate) admin_token: Option<Secret>,
    /// The secret key in hexadecimal, if the environment contains one.
    pub(crate) secret_key: Option<Secret>,
    /// The TLS certificate of the HTTP listeners. `None` if they use plain HTTP.
    pub(crate) certificate: Option<ServerCertificate>,
    /// The token that `/metrics` requires.
    pub(crate) metrics_token: Option<Secret>,
}

/// Defaults that differ between `roadstead serve` and `roadstead gateway`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RoleDefaults {
    pub(crate) data_dir: &'static str,
    /// How long new connections are accepted after the stop signal.
    pub(crate) drain_delay: DurationText,
}

/// Validates the options, and reads the files and variables that they name.
pub(crate) fn resolve(mut options: PullOptions, role: RoleDefaults, variable: Variable<'_>) -> Result<Settings> {
    if options.cluster.is_some() || options.cluster_tls.is_some() {
        bail!(
            "[cluster] and [cluster_tls] apply only to `roadstead gateway`; run that command with this file, or \
             remove them"
        );
    }

    let data_dir = options.data_dir.get_or_insert_with(|| role.data_dir.into()).clone();
    let drain_delay = options.drain_delay.get_or_insert(role.drain_delay).0;
    let has_configured_upstreams = !options.upstreams.is_empty();
    if !has_configured_upstreams {
        options.upstreams = upstreams::defaults();
    }

    if options.listen == options.admin_listen && options.listen.port() != 0 {
        bail!(
            "--listen and --admin-listen are both {}; set --admin-listen to another port, or to 0 for a free one",
            options.listen
        );
    }
    if data_dir.as_os_str().is_empty() {
        bail!("--data-dir is empty; set it to the directory for all data");
    }
    if options.prefetch > PREFETCH_MAX {
        bail!(
            "prefetch is {}, but at most {PREFETCH_MAX} blobs can be prefetched at a time; use 0 to turn prefetching \
             off",
            options.prefetch
        );
    }
    if let Some(budget) = options.storage_budget.filter(|budget| budget.0 < STORE_SIZE_MIN) {
        bail!(
            "the storage budget is {budget}; set it to at least {}, such as 200GB, or remove it",
            SizeText(STORE_SIZE_MIN)
        );
    }

    let settings = Settings {
        upstreams: upstreams::resolve(&options.upstreams, options.ttl.map(|ttl| ttl.0), variable)?,
        has_configured_upstreams,
        public_url: options.public_url.clone().map(public_url).transpose()?,
        transport: read_transport(&options)?,
        proxies: Proxies::from_environment(variable)?,
        storage: storage::resolve(&options.storage, variable)?,
        oidc_client: options.oidc.client(variable)?,
        admin_token: variable(ADMIN_TOKEN_VARIABLE).map(admin_token).transpose()?,
        secret_key: variable(SECRET_KEY_VARIABLE).map(secret_key).transpose()?,
        certificate: options.server_tls().certificate()?,
        metrics_token: metrics_token(options.metrics_token_file.as_deref())?,
        data_dir,
        drain_delay,
        options,
    };

    for InitialUpstream { settings: UpstreamSettings { name, url, .. }, credentials, .. } in &settings.upstreams {
        let allowed = settings.transport.network.check_url(&url.api(""));
        allowed.map_err(|source| anyhow!("upstream `{name}` cannot be used: {source}"))?;

        if let Some(credentials) = credentials
            && settings.own_secrets().into_iter().any(|own| has_secret(credentials.password.expose(), own.expose()))
        {
            return Err(upstreams::own_secret_error(name));
        }
    }

    Ok(settings)
}

impl Settings {
    /// The server's own secrets, which must never be sent to an upstream as its password.
    pub(crate) fn own_secrets(&self) -> Vec<&Secret> {
        let tokens = [&self.admin_token, &self.secret_key, &self.metrics_token];
        let buckets = self.storage.bucket.iter().chain(self.storage.regions.values());
        let client_secret = self.oidc_client.as_ref().and_then(|client| client.secret.as_ref());

        tokens
            .into_iter()
            .flatten()
            .chain(client_secret)
            .chain(buckets.filter_map(|bucket| bucket.service.secret()))
            .collect()
    }
}

/// The settings for connections to upstreams, with the content of their certificate files.
pub(crate) fn read_transport(options: &PullOptions) -> Result<Transport> {
    Ok(Transport {
        authorities: options.upstream_ca.clone().map(read_certificates).transpose()?,
        connections: upstream_connections::read(&options.upstream_connections)?,
        network: NetworkPolicy::opening(options.allow_upstream_networks.iter().map(|network| network.0).collect()),
        ..Transport::default()
    })
}

fn public_url(text: String) -> Result<WebUrl> {
    text.parse().map_err(|source| anyhow!("the public url `{text}` {source}; write it as https://images.example.com"))
}

fn read_certificates(path: PathBuf) -> Result<Certificates> {
    let pem = text_file::COMMENTED
        .open(&path)
        .context(format!("cannot read the certificates of --upstream-ca from {}", path.display()))?;
    Certificates::from_pem(pem.as_bytes())
        .map_err(|source| anyhow!("the certificates of --upstream-ca, {}: {source}", path.display()))
}

fn admin_token(text: OsString) -> Result<Secret> {
    let token = text_file::secret(text.as_encoded_bytes()).ok().filter(is_token);
    let Some(token) = token else {
        bail!(
            "{ADMIN_TOKEN_VARIABLE} does not contain a token; set it to {RANDOM_TOKEN}, or unset it to use a generated token"
        );
    };
    Ok(token)
}

/// Reads the token that `/metrics` requires.
pub(crate) fn metrics_token(path: Option<&Path>) -> Result<Option<Secret>> {
    let Some(path) = path else { return Ok(None) };
    let token =
        text_file::secret_in(path).context(format!("cannot read --metrics-token-file from {}", path.display()))?;

    if is_token(&token) && is_random_token(&token) {
        Ok(Some(token))
    } else {
        bail!("--metrics-token-file, {}, does not contain a random token: write {RANDOM_TOKEN} into it", path.display())
    }
}

fn secret_key(text: OsString) -> Result<Secret> {
    let key = text_file::secret(text.as_encoded_bytes()).map_err(|_| SealError::Key);
    match key.and_then(|key| Keyring::from_hex(key.expose())) {
        Ok(keyring) => Ok(keyring.to_hex()),
        Err(error) => bail!(
            "{SECRET_KEY_VARIABLE} is invalid: {error}; set it to a valid key, or unset it to use a generated one"
        ),
    }
}

impl Settings {
    /// The virtual registry that serves pulls whose path has no registry prefix, such as those of Docker to its mirror.
    /// `None` if the setting is 0.
    pub(crate) fn mirror_registry(&self) -> Option<RegistryId> {
        match self.options.mirror_registry {
            0 => None,
            id => Some(RegistryId(id)),
        }
    }
}

#[cfg(test)]
#[path = "validate_tests.rs"]
mod tests;
