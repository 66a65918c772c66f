//! Validates the options of a process that serves pulls, before anything is bound or written.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_api::embedded_secrets::has_secret;
use roadstead_base::config::OidcClient;
use roadstead_base::http_exchange::ForbiddenAddress;
use roadstead_base::http_server::ServerCertificate;
use roadstead_base::secrets::encryption::{Keyring, SealError};
use roadstead_cli_common::own_secrets::is_token;
use roadstead_cli_common::text_forms::{DurationText, STORE_SIZE_MIN, SizeText};
use roadstead_https::{Proxies, ProxyError};
use roadstead_proto::configuration::identity_provider::{WebUrl, WebUrlError};
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::limits;
use roadstead_upstream::transport::connection_settings::{Certificates, PemError, Transport};
use roadstead_upstream::transport::private_addresses::NetworkPolicy;

use super::oidc::OidcError;
use super::options::PullOptions;
use super::precedence::FileError;
use super::secret_reference::Variable;
use super::storage::{self, StorageSettings, StorageSettingsError};
use super::tls::TlsError;
use super::token_strength::{RANDOM_TOKEN, is_random_token};
use super::upstream_connections::{self, ConnectionError};
use super::upstreams::{self, InitialUpstream, UpstreamError};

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

#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("the public url `{text}` {source}; write it as https://images.example.com")]
    PublicUrl { text: String, source: WebUrlError },
    #[error("[cluster] and [cluster_tls] are for `roadstead gateway`; start that with this file, or remove them")]
    Cluster,
    #[error(transparent)]
    Upstreams(#[from] UpstreamError),
    #[error(transparent)]
    Storage(#[from] StorageSettingsError),
    #[error("--listen and --admin-listen are both {0}; set --admin-listen to another port, or to 0 for a free one")]
    SameAddress(SocketAddr),
    #[error("--data-dir is empty; set it to the directory for all data")]
    NoDataDir,
    #[error("cannot read the certificates of --upstream-ca from {}", path.display())]
    UpstreamCa { path: PathBuf, source: std::io::Error },
    #[error("the certificates of --upstream-ca, {}: {source}", path.display())]
    UpstreamCaContent { path: PathBuf, source: PemError },
    /// A configured upstream has an address in a network that the server is not allowed to connect to.
    #[error("upstream `{name}` cannot be used: {source}")]
    UpstreamNetwork { name: String, source: ForbiddenAddress },
    #[error("prefetch is {0}; at most {max} blobs are prefetched at a time, and 0 disables it", max = PREFETCH_MAX)]
    Prefetch(usize),
    #[error("the storage budget is {0}; write at least {min}, such as 200GB, or remove it", min = SizeText(STORE_SIZE_MIN))]
    StorageBudget(SizeText),
    #[error(transparent)]
    Oidc(#[from] OidcError),
    #[error(transparent)]
    Connections(#[from] ConnectionError),
    #[error(transparent)]
    Proxies(#[from] ProxyError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    MetricsToken(#[from] MetricsTokenError),
    #[error(
        "{ADMIN_TOKEN_VARIABLE} does not contain a token; set it to {RANDOM_TOKEN}, or unset it to use a generated token"
    )]
    AdminToken,
    #[error("{SECRET_KEY_VARIABLE} cannot be used: {0}; set it to such a key, or unset it to use a generated one")]
    SecretKey(SealError),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum MetricsTokenError {
    #[error("cannot read --metrics-token-file from {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("--metrics-token-file, {}, does not contain a random token: write {RANDOM_TOKEN} into it", .0.display())]
    NoToken(PathBuf),
}

/// Defaults that differ between `roadstead serve` and `roadstead gateway`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RoleDefaults {
    pub(crate) data_dir: &'static str,
    /// How long new connections are accepted after the stop signal.
    pub(crate) drain_delay: DurationText,
}

/// Validates the options, and reads the files and variables that they name.
pub(crate) fn resolve(
    mut options: PullOptions,
    role: RoleDefaults,
    variable: Variable<'_>,
) -> Result<Settings, SettingsError> {
    if options.cluster.is_some() || options.cluster_tls.is_some() {
        return Err(SettingsError::Cluster);
    }
    let data_dir = options.data_dir.get_or_insert_with(|| role.data_dir.into()).clone();
    let drain_delay = options.drain_delay.get_or_insert(role.drain_delay).0;
    let has_configured_upstreams = !options.upstreams.is_empty();
    if !has_configured_upstreams {
        options.upstreams = upstreams::defaults();
    }
    if options.listen == options.admin_listen && options.listen.port() != 0 {
        return Err(SettingsError::SameAddress(options.listen));
    }
    if data_dir.as_os_str().is_empty() {
        return Err(SettingsError::NoDataDir);
    }
    if options.prefetch > PREFETCH_MAX {
        return Err(SettingsError::Prefetch(options.prefetch));
    }
    if let Some(budget) = options.storage_budget.filter(|budget| budget.0 < STORE_SIZE_MIN) {
        return Err(SettingsError::StorageBudget(budget));
    }
    let settings = Settings {
        upstreams: upstreams::resolve(&options.upstreams, options.cache_validity.0, variable)?,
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
    for InitialUpstream { settings: UpstreamSettings { name, url, .. }, credentials } in &settings.upstreams {
        let allowed = settings.transport.network.check_url(&url.api(""));
        allowed.map_err(|source| SettingsError::UpstreamNetwork { name: name.clone(), source })?;
        let is_own = |password: &Secret| {
            settings.own_secrets().into_iter().any(|own| has_secret(password.expose(), own.expose()))
        };
        if credentials.as_ref().is_some_and(|credentials| is_own(&credentials.password)) {
            return Err(UpstreamError::OwnSecret(name.clone()).into());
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
pub(crate) fn read_transport(options: &PullOptions) -> Result<Transport, SettingsError> {
    Ok(Transport {
        authorities: options.upstream_ca.clone().map(read_certificates).transpose()?,
        connections: upstream_connections::read(&options.upstream_connections)?,
        network: NetworkPolicy::opening(options.allow_upstream_networks.iter().map(|network| network.0).collect()),
        ..Transport::default()
    })
}

fn public_url(text: String) -> Result<WebUrl, SettingsError> {
    text.parse().map_err(|source| SettingsError::PublicUrl { text, source })
}

fn read_certificates(path: PathBuf) -> Result<Certificates, SettingsError> {
    match std::fs::read(&path) {
        Ok(pem) => Certificates::from_pem(&pem).map_err(|source| SettingsError::UpstreamCaContent { path, source }),
        Err(source) => Err(SettingsError::UpstreamCa { path, source }),
    }
}

fn admin_token(text: OsString) -> Result<Secret, SettingsError> {
    text.into_string().ok().map(Secret::new).filter(is_token).ok_or(SettingsError::AdminToken)
}

/// Reads the token that `/metrics` requires.
pub(crate) fn metrics_token(path: Option<&Path>) -> Result<Option<Secret>, MetricsTokenError> {
    let Some(path) = path else { return Ok(None) };
    let read = std::fs::read_to_string(path);
    let text = read.map_err(|source| MetricsTokenError::Read { path: path.to_owned(), source })?;
    let token = Secret::new(text.trim());
    if is_token(&token) && is_random_token(&token) {
        Ok(Some(token))
    } else {
        Err(MetricsTokenError::NoToken(path.to_owned()))
    }
}

fn secret_key(text: OsString) -> Result<Secret, SettingsError> {
    let text = text.into_string().map_err(|_| SettingsError::SecretKey(SealError::Key))?;
    Keyring::from_hex(&text).map(|keyring| keyring.to_hex()).map_err(SettingsError::SecretKey)
}

impl Settings {
    /// The virtual registry that serves pulls whose path has no registry prefix, such as those of Docker to its mirror.
    /// `None` if the setting is 0.
    pub(crate) fn mirror_registry(&self) -> Option<RegistryId> {
        Some(self.options.mirror_registry).filter(|number| *number > 0).map(RegistryId)
    }
}

#[cfg(test)]
#[path = "validate_tests.rs"]
mod tests;
