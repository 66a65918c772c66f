//! Starts a gateway, the process that serves pulls in a cluster.
//!
//! The listeners are bound, the data directory is locked and the blob store is opened before any metadata node is
//! called. Until a node has answered, the pull and admin listeners report that the gateway is not ready.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use roadstead_base::http_server::{self, ListenerTransport};
use roadstead_base::metrics::Running;
use roadstead_base::telemetry::Telemetry;
use roadstead_gateway::{Components, Gateway};
use roadstead_metadata::GrpcMeta;
use roadstead_proto::clock::SystemClock;
use roadstead_proto::limits;
use roadstead_rpc::{Dialer, ProcessRole};
use roadstead_ui::WebInterface;
use tokio_util::sync::CancellationToken;

use super::join::{self, JoinCredentials};
use super::secrets;
use super::settings::ClusterSettings;
use crate::directory::DataDirectory;
use crate::settings::Settings;
use crate::startup::banner::Banner;
use crate::startup::bootstrap::Configured;
use crate::startup::certificate_reload::Certificates;
use crate::startup::error::GATEWAY_FAILED;
use crate::startup::first_start::FirstStart;
use crate::startup::http_clients::HttpClients;
use crate::startup::listen::{self, Listeners};
use crate::startup::probes::{SharedListener, StartingProbes};
use crate::startup::{blob_stores, gateway_config, process_metrics};

/// The validated settings and the HTTP clients from which a gateway is started.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) settings: Settings,
    pub(super) cluster: ClusterSettings,
    /// The value of `--start-afresh`.
    pub(super) afresh_code: Option<String>,
    pub(super) clients: HttpClients,
}

/// The parts of a gateway that has started and is ready to serve.
pub(crate) struct Started {
    pub(crate) gateway: Gateway,
    pub(crate) pulls: SharedListener,
    pub(crate) admin: SharedListener,
    pub(crate) banner: Banner,
    /// Holds the lock on the data directory until the process ends.
    pub(crate) directory: DataDirectory,
}

/// Starts the gateway, and waits until a metadata node answers. Returns `None` if `stop` is cancelled first.
pub(crate) async fn start(plan: Plan, stop: &CancellationToken) -> Result<Option<Started>> {
    let Plan { settings, cluster, afresh_code, clients } = plan;
    let Listeners { pulls, pulls_at, admin, admin_at } = Listeners::bind(&settings).await?;
    let (peers, peers_at) = listen::bind(cluster.options.peer_listen, "--peer-listen").await?;

    let directory = DataDirectory::open(&settings.data_dir)?;
    let gateway_id = match &cluster.gateway {
        Some(id) => id.clone(),
        None => directory.gateway_id()?,
    };
    let key =
        secrets::key(settings.secret_key.as_ref(), cluster.options.secret_key_file.as_deref(), directory.secret_key())?;
    let token = secrets::admin_token(settings.admin_token.as_ref(), cluster.options.admin_token_file.as_deref())?;

    let telemetry = Telemetry::new()?.with_token(settings.metrics_token.clone());
    process_metrics::observe(&telemetry.meter(), "gateway");
    Certificates::default()
        .with_cluster(&cluster.tls, ProcessRole::Gateway, cluster.identity.as_ref())
        .with_pulls(&settings, &clients)
        .watch(telemetry.expiries(), stop.clone());

    let (storage, regions) =
        blob_stores::open(&settings, &directory, &cluster.region, &key.keyring, &telemetry.meter()).await?;

    let dialer = Dialer::new(cluster.identity.clone());
    let nodes: Vec<String> = cluster.options.nodes.iter().map(ToString::to_string).collect();
    let meta = Arc::new(GrpcMeta::new(nodes.clone(), dialer.clone()));
    let credentials = JoinCredentials {
        settings: &settings,
        key: &key,
        token: token.as_ref().map(|(token, _)| token),
        first_start: FirstStart { settings: &settings, directory: &directory, afresh_code: afresh_code.as_deref() },
        store: &storage.cluster_objects,
        region: &cluster.region,
    };

    let pulls = SharedListener::from(pulls);
    let admin = SharedListener::from(admin);
    let joining = join::join(&meta, &credentials, stop);
    let joined = not_ready_during(joining, [&pulls, &admin], &settings).await;
    let Some(Configured { configuration, warnings }) = joined? else { return Ok(None) };

    let peer_address = cluster.options.peer_address.clone().unwrap_or_else(|| peers_at.into()).to_string();
    let mut banner = Banner {
        token: token.map(|(_, origin)| origin),
        details: vec![
            ("Gateway", format!("{} in region {}", gateway_id.0, cluster.region)),
            ("Nodes", nodes.join(", ")),
            ("Peers", peer_address.clone()),
        ],
        warnings,
        ..Banner::new(&settings, &configuration, &directory, pulls_at, admin_at)
    };
    banner.warnings.extend(key.warning);

    let mut config = gateway_config::config(&settings, &directory, gateway_id, pulls_at);
    config.region = cluster.region;
    config.peer_address = Some(peer_address);
    config.token_grace_period = cluster.options.token_grace_period.0;
    let components = Components {
        meta: meta.clone(),
        nodes: Some(GrpcMeta::clone(&meta)),
        leases: meta,
        store: storage.store,
        disk: storage.disk,
        segments: storage.segments,
        cluster_objects: storage.cluster_objects,
        regions,
        exchange: clients.upstreams,
        identities: clients.identities,
        clock: Arc::new(SystemClock),
        keyring: Arc::new(key.keyring),
        telemetry,
        dialer,
        certificate: settings.certificate.clone(),
    };

    let gateway = Gateway::start(config, components).await.context(GATEWAY_FAILED)?;
    let ui_banner = settings.options.ui_banner.as_deref();
    let gateway =
        gateway.with_peers(peers).with_web_interface(|backend| WebInterface::new(backend).with_banner(ui_banner));
    banner.warnings.extend(gateway.store_warning());
    Ok(Some(Started { gateway, pulls, admin, banner, directory }))
}

/// Answers "not ready" on the listeners until `work` ends. Afterwards the gateway can take them over.
async fn not_ready_during<F: Future>(work: F, listeners: [&SharedListener; 2], settings: &Settings) -> F::Output {
    let stop = CancellationToken::new();
    let servers = listeners.map(|listener| {
        tokio::spawn(http_server::serve(
            Box::new(listener.clone()),
            ListenerTransport::of(settings.certificate.clone()),
            Arc::new(StartingProbes),
            Running::default(),
            stop.clone(),
            limits::LAST_REQUEST_TIMEOUT,
        ))
    });

    let output = work.await;
    stop.cancel();
    for server in servers {
        // A join error is ignored, because a task that panicked has released its listener too.
        let _ = server.await;
    }
    output
}
