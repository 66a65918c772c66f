//! Waits at the start of a gateway until a node answers, and creates the initial configuration if the cluster has none.

use std::time::Duration;

use anyhow::Result;
use roadstead_cli_common::time_limits::POLL_EVERY;
use roadstead_metadata::GrpcMeta;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_storage::object::ClusterObjects;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::directory::SecretKey;
use crate::settings::Settings;
use crate::startup::admin_token::{has_other_admin_token, put_admin_token};
use crate::startup::bootstrap::{ConfigureError, Configured, configure, settings_without_effect};
use crate::startup::first_start::FirstStart;
use crate::startup::seed;

/// How often a warning is logged while the gateway waits for a metadata node to answer.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// The settings and secrets that a gateway needs to join a cluster at start-up.
pub(crate) struct JoinCredentials<'a> {
    /// The gateway's settings. The upstreams that they list are used only if the cluster has no configuration yet.
    pub(crate) settings: &'a Settings,
    /// The secret key, which must be able to decrypt the stored secrets.
    pub(crate) key: &'a SecretKey,
    /// The gateway's admin token, if it has one. It replaces the admin token that the cluster has stored.
    pub(crate) token: Option<&'a Secret>,
    /// Finds out whether an empty cluster is new or has lost its metadata.
    pub(crate) first_start: FirstStart<'a>,
    /// The object store of `region`, which the gateway takes over if it starts afresh.
    pub(crate) store: &'a ClusterObjects,
    pub(crate) region: &'a RegionId,
}

/// Waits until a metadata node answers, and returns the cluster's configuration. Creates the initial configuration if
/// there is none. Returns `None` if `stop` is cancelled first.
pub(crate) async fn join(
    meta: &GrpcMeta,
    credentials: &JoinCredentials<'_>,
    stop: &CancellationToken,
) -> Result<Option<Configured>> {
    let mut last_warning: Option<Instant> = None;
    loop {
        let Some(attempt) = stop.run_until_cancelled(try_join(meta, credentials)).await else { return Ok(None) };
        let error = match attempt.as_ref().err().and_then(|error| error.downcast_ref::<ConfigureError>()) {
            Some(ConfigureError::Metadata(error @ (MetaError::Unavailable(_) | MetaError::NotLeader { .. }))) => error,
            _ => return attempt.map(Some),
        };

        if last_warning.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            last_warning = Some(Instant::now());
            tracing::warn!(%error, "waiting for the nodes: not ready until one responds");
        }
        if stop.run_until_cancelled(tokio::time::sleep(POLL_EVERY)).await.is_none() {
            return Ok(None);
        }
    }
}

async fn try_join(meta: &GrpcMeta, credentials: &JoinCredentials<'_>) -> Result<Configured> {
    // Nodes from before a restore may answer first, and would bring back what has been revoked or recalled since.
    meta.find_newest_restore().await;

    match meta.configuration(Consistency::Linearizable).await {
        Ok(stored) => join_with_quorum(meta, credentials, stored).await,
        Err(error) => join_without_quorum(meta, credentials, error).await,
    }
}

async fn join_with_quorum(
    meta: &dyn MetaStore,
    credentials: &JoinCredentials<'_>,
    mut stored: Configuration,
) -> Result<Configured> {
    credentials.key.prove(&stored)?;
    let JoinCredentials { settings, key, token, first_start, store, region } = credentials;

    let mut clearance = None;
    if stored.groups.is_empty() {
        let how_to_restore = "stop the nodes, empty their data directories, and run `roadstead cluster restore`";
        let checked = first_start.check(how_to_restore).await;

        // The owner that the check has found may be this very cluster, if another gateway has just initialised it.
        stored = meta.configuration(Consistency::Linearizable).await.map_err(ConfigureError::from)?;
        if stored.groups.is_empty() {
            clearance = Some(checked?);
        }
    }

    let mut configured = configure(meta, &stored, settings, &key.keyring, *token).await?;
    configured.warnings.extend(first_start.finish(clearance, store, &configured.configuration, region).await?);
    // Checks a second time that this gateway's key decrypts the stored secrets. Another gateway may have stored the
    // initial configuration meanwhile, with a different key.
    credentials.key.prove(&configured.configuration)?;

    if let Some(token) = credentials.token {
        let replaces = has_other_admin_token(&configured.configuration, token).then(|| {
            "this gateway's admin token has replaced the stored one, which will never be accepted again: set the new \
             token on all gateways"
                .to_owned()
        });
        configured.warnings.extend(put_admin_token(meta, token).await?.or(replaces));
    }
    Ok(configured)
}

/// Reads the configuration from a single raft node, whose copy may be stale. That is enough to serve pulls, so a
/// gateway can restart even while the nodes have no quorum.
async fn join_without_quorum(
    meta: &dyn MetaStore,
    credentials: &JoinCredentials<'_>,
    error: MetaError,
) -> Result<Configured> {
    let local = meta.configuration(Consistency::Local).await;
    let Ok(configuration) = local else { return Err(ConfigureError::from(error).into()) };
    if seed::first_registry(&configuration).is_none() {
        return Err(ConfigureError::from(error).into());
    }
    credentials.key.prove(&configuration)?;

    let mut warnings = vec![format!(
        "the nodes have no quorum ({error}): this gateway is using the configuration from a single node, and cannot \
         make changes"
    )];
    if credentials.token.is_some_and(|token| has_other_admin_token(&configuration, token)) {
        let warning = "this gateway's admin token differs from the stored one and is not accepted: if the token is \
                       new, restart this gateway once the nodes have a quorum";
        warnings.push(warning.to_owned());
    }

    warnings.extend(settings_without_effect(credentials.settings, &configuration));
    Ok(Configured { configuration, warnings })
}
