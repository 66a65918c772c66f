//! Starts a gateway of a cluster.
//!
//! The order matters: listeners are bound, the directory is locked and blobs are opened before any node is called.
//! Until the cluster has answered, both listeners report that this gateway is not ready.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::http_server::{self, ListenerTransport, ServerCertificate};
use roadstead_base::metadata::GrpcMeta;
use roadstead_base::metrics::load::Load;
use roadstead_base::telemetry::{Telemetry, TelemetryError};
use roadstead_cli_common::text_forms::HostPort;
use roadstead_gateway::{Components, Gateway};
use roadstead_proto::clock::SystemClock;
use roadstead_proto::configuration::secret::Secret;
use roadstead_rpc::{Dialer, ProcessRole};
use roadstead_ui::WebInterface;
use roadstead_upstream::{ReplaceableExchange, ReqwestExchange};
use tokio_util::sync::CancellationToken;

use super::secrets::{self, SharedKey, SharedKeyError};
use super::settings::ClusterSettings;
use super::wait_for_cluster::{self, JoinCredentials, JoinError};
use crate::directory::{AdminTokenError, AdminTokenSource, Directory, DirectoryError};
use crate::settings::Settings;
use crate::settings::anonymous_pull::anonymous_pull_at;
use crate::settings::cluster_options::ClusterOptions;
use crate::startup::banner::Banner;
use crate::startup::certificate_reload::Certificates;
use crate::startup::configure::Configured;
use crate::startup::gateway_config;
use crate::startup::listen::{self, ListenError, Listeners};
use crate::startup::open_buckets::{self, BlobsError};
use crate::startup::probes::{SharedListener, StartingProbes};
use crate::startup::{first_start, process_metrics};

/// Everything that is validated before the start.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) settings: Settings,
    pub(super) cluster: ClusterSettings,
    pub(super) exchange: ReqwestExchange,
    pub(super) identities: ReqwestExchange,
}

/// Time limit for open requests when the listeners are handed over to the gateway.
const LAST_QUESTION: Duration = Duration::from_secs(1);

/// The running components.
pub(crate) struct Started {
    pub(crate) gateway: Gateway,
    pub(crate) pulls: SharedListener,
    pub(crate) admin: SharedListener,
    pub(crate) banner: Banner,
    /// Keeps the lock until the process ends.
    pub(crate) directory: Directory,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Blobs(#[from] BlobsError),
    #[error(transparent)]
    SharedKey(#[from] SharedKeyError),
    #[error(transparent)]
    AdminToken(#[from] AdminTokenError),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
    #[error("the gateway cannot start")]
    Gateway(#[from] roadstead_gateway::StartError),
}

/// Starts everything; `None` if `stop` is cancelled before the cluster has answered.
pub(crate) async fn start(plan: Plan, stop: &CancellationToken) -> Result<Option<Started>, StartError> {
    let Plan { settings, cluster, exchange, identities } = plan;
    let Listeners { pulls, pulls_at, admin, admin_at } = Listeners::bind(&settings).await?;
    let (peers, peers_at) = listen::bind(cluster.options.peer_listen, "--peer-listen").await?;
    let directory = Directory::open(&settings.data_dir)?;
    let gateway_id = cluster.gateway.clone().map_or_else(|| directory.gateway_id(), Ok)?;
    let key =
        secrets::key(settings.secret_key.as_ref(), cluster.options.secret_key_file.as_deref(), directory.secret_key())?;
    let token = secrets::admin_token(settings.admin_token.as_ref(), cluster.options.admin_token_file.as_deref())?;
    let telemetry = Telemetry::new()?.with_token(settings.metrics_token.clone());
    process_metrics::observe(&telemetry.meter(), "gateway");
    // Without a bucket there is a shared directory: the settings were validated for that.
    let blobs = cluster.options.shared_directory.clone().unwrap_or_else(|| directory.blobs());
    let [exchange, identities] = [exchange, identities].map(|exchange| Arc::new(ReplaceableExchange::new(exchange)));
    Certificates::default()
        .with_cluster(&cluster.tls, ProcessRole::Gateway, cluster.identity.as_ref())
        .with_pulls(&settings, &exchange, &identities)
        .watch(telemetry.expiries(), stop.clone());
    let checksum_keys = open_buckets::checksum_keys(&key.keyring);
    let storage =
        open_buckets::blobs(&settings, blobs.clone(), directory.disk_tier(), &checksum_keys, &telemetry.meter())
            .await?;
    let regions = open_buckets::regions(&settings, &cluster.region, &checksum_keys, &telemetry.meter())?;

    let dialer = Dialer::new(cluster.identity.clone());
    let nodes = cluster.options.nodes.iter().map(ToString::to_string).collect();
    let meta = Arc::new(GrpcMeta::new(nodes, dialer.clone()));
    let credentials = JoinCredentials {
        settings: &settings,
        keyring: &key.keyring,
        key_origin: &key.origin,
        token: token.as_ref().map(|(token, _)| token),
    };
    let pulls = SharedListener::from(pulls);
    let admin = SharedListener::from(admin);
    let waiting = StartingListeners::serve([pulls.clone(), admin.clone()], settings.certificate.as_ref());
    let joined = wait_for_cluster::join(&*meta, &credentials, stop).await;
    waiting.end().await;
    let Some(configured) = joined? else { return Ok(None) };

    let anonymous_pull = anonymous_pull_at(&settings, pulls_at);
    let peer_address = cluster.options.peer_address.clone().unwrap_or_else(|| peers_at.into());
    let at = ListenAddresses { pulls: pulls_at, admin: admin_at, peers: peer_address.clone() };
    let SharedKey { keyring, warning, .. } = key;
    let mut banner = banner(&directory, &cluster.options, configured, token, &at);
    banner.details.insert(0, ("Gateway", format!("{} in region {}", gateway_id.0, cluster.region)));
    banner.anonymous_pull |= anonymous_pull.is_possible();
    banner.public_url.clone_from(&settings.public_url);
    banner.has_tls = settings.certificate.is_some();
    banner.warnings.extend(warning);
    let of_gateway = gateway_config::GatewayDirectories {
        gateway: gateway_id,
        region: cluster.region.clone(),
        peer_address: Some(peer_address.to_string()),
        anonymous_pull,
        blobs_dir: blobs,
        spool_dir: directory.spool(),
        audit_dir: directory.audit(),
    };
    let components = Components {
        meta: meta.clone(),
        nodes: Some(GrpcMeta::clone(&meta)),
        leases: meta,
        store: storage.store,
        segments: storage.segments,
        cluster_objects: storage.cluster_objects,
        regions,
        exchange,
        identities,
        clock: Arc::new(SystemClock),
        keyring: Arc::new(keyring),
        telemetry,
        dialer,
        certificate: settings.certificate.clone(),
    };
    let gateway = Gateway::start(gateway_config::config(&settings, of_gateway), components)
        .await?
        .with_peers(peers)
        .with_web_interface(WebInterface::new);
    banner.warnings.extend(gateway.check_owner().await);
    Ok(Some(Started { gateway, pulls, admin, banner, directory }))
}

/// Addresses of the bound listeners.
struct ListenAddresses {
    pulls: SocketAddr,
    admin: SocketAddr,
    peers: HostPort,
}

fn banner(
    directory: &Directory,
    cluster: &ClusterOptions,
    configured: Configured,
    token: Option<(Secret, AdminTokenSource)>,
    at: &ListenAddresses,
) -> Banner {
    let Configured { configuration, warnings } = configured;
    let nodes: Vec<String> = cluster.nodes.iter().map(ToString::to_string).collect();
    Banner {
        listen: at.pulls,
        admin: at.admin,
        data_dir: directory.path().to_owned(),
        token,
        details: vec![("Nodes", nodes.join(", ")), ("Peers", at.peers.to_string())],
        warnings,
        ..Banner::of(first_start::first_registry(&configuration))
    }
}

/// Reports on both listeners that this gateway is not ready.
struct StartingListeners {
    stop: CancellationToken,
    servers: Vec<tokio::task::JoinHandle<()>>,
}

impl StartingListeners {
    fn serve(listeners: [SharedListener; 2], certificate: Option<&ServerCertificate>) -> Self {
        const WHY: StartingProbes = StartingProbes("no node has answered yet");
        let stop = CancellationToken::new();
        let serve = |listener: SharedListener| {
            let transport = ListenerTransport::of(certificate.cloned());
            let load = Load::default();
            tokio::spawn(http_server::serve(
                Box::new(listener),
                transport,
                Arc::new(WHY),
                load,
                stop.clone(),
                LAST_QUESTION,
            ))
        };
        Self { servers: listeners.into_iter().map(serve).collect(), stop }
    }

    /// Stops serving. Afterwards the gateway uses the listeners.
    async fn end(self) {
        self.stop.cancel();
        for server in self.servers {
            // A task that panicked has released its listener as well.
            let _ = server.await;
        }
    }
}
