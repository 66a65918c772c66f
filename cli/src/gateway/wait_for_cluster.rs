//! Waits for the cluster, and stores the first configuration there.

use std::time::Duration;

use roadstead_base::secrets::encryption::Keyring;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::directory::{SecretKeyError, secret_key};
use crate::settings::Settings;
use crate::startup::configure::{self, ConfigureError, Configured};
use crate::startup::first_start;

/// Pause before the next attempt.
const PAUSE: Duration = Duration::from_millis(500);
/// Interval of log messages while waiting.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error(transparent)]
    SecretKey(#[from] SecretKeyError),
    #[error(transparent)]
    Configure(#[from] ConfigureError),
}

/// Settings and secrets of this gateway.
pub(crate) struct JoinCredentials<'a> {
    /// Ignored where they differ from the stored configuration.
    pub(crate) settings: &'a Settings,
    /// Has to open the stored passwords.
    pub(crate) keyring: &'a Keyring,
    /// Source of the key, for messages.
    pub(crate) key_origin: &'a str,
    /// Stored as the admin token, if there is one.
    pub(crate) token: Option<&'a Secret>,
}

/// Returns once a node has answered and a registry exists, or `None` if `stop` is cancelled before.
pub(crate) async fn join(
    meta: &dyn MetaStore,
    credentials: &JoinCredentials<'_>,
    stop: &CancellationToken,
) -> Result<Option<Configured>, JoinError> {
    let mut last_warning: Option<Instant> = None;
    loop {
        let Some(attempt) = stop.run_until_cancelled(attempt(meta, credentials)).await else { return Ok(None) };
        let error = match attempt {
            Err(JoinError::Configure(ConfigureError::Metadata(
                error @ (MetaError::Unavailable(_) | MetaError::NotLeader { .. }),
            ))) => error,
            other => return other.map(Some),
        };
        if last_warning.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            last_warning = Some(Instant::now());
            tracing::warn!(%error, "waiting for the nodes: not ready until one answers");
        }
        if stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await.is_none() {
            return Ok(None);
        }
    }
}

async fn attempt(meta: &dyn MetaStore, credentials: &JoinCredentials<'_>) -> Result<Configured, JoinError> {
    match meta.configuration(Consistency::Linearizable).await {
        Ok(stored) => with_quorum(meta, credentials, stored).await,
        Err(error) => without_quorum(meta, credentials, error).await,
    }
}

async fn with_quorum(
    meta: &dyn MetaStore,
    credentials: &JoinCredentials<'_>,
    stored: Configuration,
) -> Result<Configured, JoinError> {
    secret_key::prove(credentials.keyring, &stored, || credentials.key_origin.to_owned())?;
    let JoinCredentials { settings, keyring, token, .. } = credentials;
    let mut configured = configure::configure(meta, &stored, settings, keyring, *token).await?;
    // Another gateway may have stored the first configuration in the meantime.
    secret_key::prove(credentials.keyring, &configured.configuration, || credentials.key_origin.to_owned())?;
    if let Some(token) = credentials.token {
        let replaces = configure::has_other_admin_token(&configured.configuration, token).then(|| {
            "the admin token of this gateway has replaced the stored one, which is never accepted again: set the new one on all \
             gateways".to_owned()
        });
        configured.warnings.extend(configure::put_admin_token(meta, token).await?.or(replaces));
    }
    Ok(configured)
}

/// The local state of one node is enough to serve pulls: a gateway that restarts without a quorum must not wait for it.
async fn without_quorum(
    meta: &dyn MetaStore,
    credentials: &JoinCredentials<'_>,
    error: MetaError,
) -> Result<Configured, JoinError> {
    let local = meta.configuration(Consistency::Local).await;
    let Ok(configuration) = local else { return Err(ConfigureError::from(error).into()) };
    if first_start::first_registry(&configuration).is_none() {
        return Err(ConfigureError::from(error).into());
    }
    secret_key::prove(credentials.keyring, &configuration, || credentials.key_origin.to_owned())?;
    let mut warnings = vec![format!(
        "the nodes have no quorum ({error}): this gateway uses the configuration of one node, and changes nothing"
    )];
    if credentials.token.is_some_and(|token| configure::has_other_admin_token(&configuration, token)) {
        let warning = "the admin token of this gateway is not the stored one, and is not accepted: if it is a new one, restart this \
                       gateway when the nodes have a quorum";
        warnings.push(warning.to_owned());
    }
    warnings.extend(configure::settings_without_effect(credentials.settings, &configuration));
    Ok(Configured { configuration, warnings })
}
