//! Starts a one-member node, a local directory and a gateway in this process.
//!
//! The order matters. Listeners are bound before this runs. The directory is locked before anything in it is read. The
//! secret key is checked against the stored passwords before anything new is stored. No upstream is called.

use std::path::PathBuf;
use std::sync::Arc;

use roadstead_base::telemetry::{Telemetry, TelemetryError};
use roadstead_gateway::{Components, Gateway};
use roadstead_node::Node;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::query::Consistency;
use roadstead_rpc::Dialer;
use roadstead_ui::{SignInLink, WebInterface};
use roadstead_upstream::{ReplaceableExchange, ReqwestExchange};
use tokio_util::sync::CancellationToken;

use super::sign_in_link;
use crate::directory::{
    AdminToken, AdminTokenError, Directory, DirectoryError, SecretKey, SecretKeyError, admin_token, secret_key,
};
use crate::settings::Settings;
use crate::settings::anonymous_pull::anonymous_pull_at;
use crate::startup::banner::Banner;
use crate::startup::certificate_reload::Certificates;
use crate::startup::configure::{self, ConfigureError, Configured};
use crate::startup::gateway_config::{self, GatewayDirectories};
use crate::startup::listen::Listeners;
use crate::startup::open_buckets::{self, BlobsError};
use crate::startup::restore::{RestoreError, Source, Wanted};
use crate::startup::{first_start, process_metrics};

/// Everything that is validated before the start.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) settings: Settings,
    /// The backup to start from.
    pub(super) restore: Option<Wanted>,
    pub(super) exchange: ReqwestExchange,
    pub(super) identities: ReqwestExchange,
}

/// The running components.
pub(crate) struct Started {
    pub(crate) node: Node,
    pub(crate) gateway: Gateway,
    pub(crate) banner: Banner,
    /// Keeps the lock until the process ends.
    pub(crate) directory: Directory,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("the metadata cannot be opened")]
    Node(#[from] roadstead_node::StartError),
    #[error("{} belongs to a cluster of several nodes; start `roadstead node` and `roadstead gateway`, and disable `serve`", .0.display())]
    Grown(PathBuf),
    /// The metadata node stopped during the start.
    #[error(transparent)]
    NodeStopped(#[from] roadstead_node::Stopped),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Blobs(#[from] BlobsError),
    #[error(transparent)]
    Configure(#[from] ConfigureError),
    #[error(transparent)]
    SecretKey(#[from] SecretKeyError),
    #[error(transparent)]
    AdminToken(#[from] AdminTokenError),
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
    #[error("the gateway cannot start")]
    Gateway(#[from] roadstead_gateway::StartError),
}

pub(crate) async fn start(plan: Plan, listeners: &Listeners, stop: &CancellationToken) -> Result<Started, StartError> {
    let Plan { settings, restore, exchange, identities } = plan;
    let directory = Directory::open(&settings.data_dir)?.with_blobs()?;
    let telemetry = Telemetry::new()?.with_token(settings.metrics_token.clone());
    process_metrics::observe(&telemetry.meter(), "serve");
    let clock = Arc::new(SystemClock);

    let node_config = roadstead_node::Config::alone(directory.node());
    let restore_warning = match restore {
        Some(wanted) => restore_if_new(wanted, &settings, &directory, &node_config).await?,
        None => None,
    };
    let node_components = roadstead_node::Components { clock: clock.clone(), ..Default::default() };
    let meter = telemetry.meter();
    let id = node_config.node_id;
    let node = Node::start(node_config, node_components).await?;
    let [exchange, identities] = [exchange, identities].map(|exchange| Arc::new(ReplaceableExchange::new(exchange)));
    Certificates::default().with_pulls(&settings, &exchange, &identities).watch(telemetry.expiries(), stop.clone());
    if node.status().voters.iter().any(|voter| *voter != id) {
        return Err(StartError::Grown(directory.node()));
    }
    node.ready().await?;
    let meta = node.meta();

    // A disk with room for the first writes may be full for the next ones. Reads then time out without that reason.
    let explained = |error| if node.status().is_disk_full { node.disk_full().into() } else { error };
    let stored = meta.configuration(Consistency::Linearizable).await;
    let stored = stored.map_err(|error| explained(StartError::Configure(error.into())))?;
    let key = secret_key::obtain(&directory.secret_key(), settings.secret_key.as_ref(), &stored)?;
    let checksum_keys = open_buckets::checksum_keys(&key.keyring);
    // Opened before the first configuration is stored, because the start ends here if there is no such bucket.
    let storage =
        open_buckets::blobs(&settings, directory.blobs(), directory.disk_tier(), &checksum_keys, &meter).await?;
    let Secured { configuration, token, warnings } =
        secure(&*meta, &stored, &key, &settings, &directory).await.map_err(explained)?;
    let anonymous_pull = anonymous_pull_at(&settings, listeners.pulls_at);
    let directories = GatewayDirectories {
        gateway: directory.gateway_id()?,
        region: RegionId::default_region(),
        peer_address: None,
        anonymous_pull,
        blobs_dir: directory.blobs(),
        spool_dir: directory.spool(),
        audit_dir: directory.audit(),
    };
    let regions = open_buckets::regions(&settings, &directories.region, &checksum_keys, &meter)?;
    let of_registry = Banner::of(first_start::first_registry(&configuration));
    let link = sign_in_link::create(&stored, &settings, listeners.pulls_at, &token.token);
    let mut banner = Banner {
        listen: listeners.pulls_at,
        public_url: settings.public_url.clone(),
        admin: listeners.admin_at,
        has_tls: settings.certificate.is_some(),
        data_dir: directory.path().to_owned(),
        anonymous_pull: anonymous_pull.is_possible() || of_registry.anonymous_pull,
        token: Some((token.token, token.origin)),
        sign_in_link: link.as_ref().map(SignInLink::target),
        warnings,
        ..of_registry
    };
    let components = Components {
        meta: meta.clone(),
        nodes: None,
        leases: meta,
        store: storage.store,
        segments: storage.segments,
        cluster_objects: storage.cluster_objects,
        regions,
        exchange,
        identities,
        clock,
        keyring: Arc::new(key.keyring),
        telemetry,
        dialer: Dialer::new(None),
        certificate: settings.certificate.clone(),
    };
    let gateway = Gateway::start(gateway_config::config(&settings, directories), components).await?;
    let gateway = gateway.with_web_interface(|backend| WebInterface::with_link(backend, link));
    banner.warnings.extend(restore_warning.into_iter().chain(gateway.check_owner().await));
    Ok(Started { node, gateway, banner, directory })
}

/// Restores a backup, unless the data directory has metadata. Returns a warning for the operator.
async fn restore_if_new(
    wanted: Wanted,
    settings: &Settings,
    directory: &Directory,
    node: &roadstead_node::Config,
) -> Result<Option<String>, RestoreError> {
    if !roadstead_node::is_unused(&node.data_dir).map_err(RestoreError::Directory)? {
        let path = node.data_dir.display();
        return Ok(Some(format!(
            "--restore has no effect, because {path} has metadata: remove the flag, or move that folder away to restore"
        )));
    }
    let key = settings.secret_key.as_ref();
    let source = Source::new(settings.storage.bucket.clone(), directory.blobs(), key, directory.secret_key())?;
    let (snapshot, backup) = source.download(wanted, directory.path()).await?;
    roadstead_node::restore(&node.data_dir, &snapshot, node.node_id, &node.address, SystemClock.now())?;
    tracing::info!(%backup, "restored a backup of the metadata");
    Ok(Some(format!("the backup {backup} is restored; the admin token named here replaces the one in that backup")))
}

/// The stored configuration and the admin token of this server.
struct Secured {
    configuration: Configuration,
    token: AdminToken,
    warnings: Vec<String>,
}

/// Reads or generates the admin token, and stores the first configuration and the token.
async fn secure(
    meta: &dyn MetaStore,
    stored: &Configuration,
    key: &SecretKey,
    settings: &Settings,
    directory: &Directory,
) -> Result<Secured, StartError> {
    let Configured { configuration, warnings: of_configuration } =
        configure::configure(meta, stored, settings, &key.keyring, settings.admin_token.as_ref()).await?;
    let mut token = admin_token::obtain(&directory.admin_token(), settings.admin_token.as_ref())?;
    token.warnings.extend(configure::put_admin_token(meta, &token.token).await?);
    let mut warnings = Vec::from_iter(key.warning.clone());
    warnings.extend(of_configuration);
    warnings.append(&mut token.warnings);
    Ok(Secured { configuration, token, warnings })
}
