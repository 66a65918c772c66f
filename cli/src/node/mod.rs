//! `roadstead node`: a member of the raft group that stores the metadata.

mod banner;
mod help;
mod probes;
mod settings;

use std::io::{self, Write as _};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow};
use banner::Banner;
use roadstead_base::http_server::{self, ListenerTransport};
use roadstead_base::metrics::Running;
use roadstead_base::telemetry::Telemetry;
use roadstead_node::{Compaction, Components, Config, Formation, Node, StartError, Timing, grpc};
use roadstead_proto::limits;
use roadstead_rpc::{Dialer, ProcessRole};
use tokio_util::sync::CancellationToken;

use crate::directory;
use crate::settings::Overrides;
use crate::startup::certificate_reload::Certificates;
use crate::startup::error::{CLOSE_FAILED, NODE_FAILED, member_failed};
use crate::startup::{listen, process, process_metrics};
pub(crate) use help::{AFTER_LONG_HELP, LONG_ABOUT};
use probes::Probes;
pub(crate) use settings::{NodeOptions, Settings};

/// Reads and validates the settings. Writes nothing.
pub(crate) fn plan(options: Overrides<NodeOptions>) -> Result<Settings> {
    settings::resolve(options.merge()?)
}

/// Serves until a signal ends it.
pub(crate) fn run(settings: Settings) -> Result<()> {
    process::run("node", settings.options.log_format, |shutdown| serve(settings, shutdown))
}

async fn serve(settings: Settings, shutdown: CancellationToken) -> Result<()> {
    let Settings { options, identity, certificate, metrics_token } = settings;
    let (listener, listens_at) = listen::bind(options.listen, "--listen").await?;
    let (admin, admin_at) = listen::bind(options.admin_listen, "--admin-listen").await?;
    let address = options.address.clone().unwrap_or_else(|| listens_at.into());

    let telemetry = Telemetry::new()?.with_token(metrics_token);
    process_metrics::observe(&telemetry.meter(), "node");

    let config = Config {
        data_dir: options.data_dir.clone(),
        node_id: options.node_id,
        address: address.to_string(),
        formation: Formation::Wait,
        timing: Timing::default(),
        compaction: Compaction::default(),
    };
    let components = Components { dialer: Dialer::new(identity.clone()), ..Components::default() };
    let unusable = |source| StartError::Storage { directory: options.data_dir.clone(), source };
    directory::prepare(&options.data_dir).map_err(unusable).context(NODE_FAILED)?;
    let started = Node::start(config, components).await;
    let node = Arc::new(started.map_err(|error| member_failed(error, &options.data_dir, options.node_id, &address))?);

    let admin_has_tls = certificate.is_some();
    let admin_stop = CancellationToken::new();
    Certificates::default()
        .with_cluster(&options.cluster_tls, ProcessRole::Node, identity.as_ref())
        .with_server(&options.server_tls(), certificate.as_ref())
        .watch(telemetry.expiries(), admin_stop.clone());
    let probes = Arc::new(Probes::new(Arc::clone(&node), telemetry));
    let admin = tokio::spawn(http_server::serve(
        Box::new(admin),
        ListenerTransport::of(certificate),
        probes.clone(),
        Running::default(),
        admin_stop.clone(),
        limits::LAST_REQUEST_TIMEOUT,
    ));

    let banner = Banner {
        node: options.node_id,
        listen: listens_at,
        address,
        admin: admin_at,
        admin_has_tls,
        // The banner shows the absolute path, because operators may not know the working directory of a service.
        data_dir: options.data_dir.canonicalize().unwrap_or(options.data_dir),
        cluster: node.cluster().map(str::to_owned),
        tls: identity.is_some(),
    };
    // An error in printing the start-up banner is ignored: a closed standard output is no reason to stop the server.
    let _ = write!(io::stdout(), "{banner}");
    tracing::info!(node = banner.node, listen = %banner.listen, address = %banner.address, "serving");

    let served = {
        let serving = grpc::serve(Arc::clone(&node), listener, identity, shutdown.clone());
        tokio::pin!(serving);
        let ending = async {
            shutdown.cancelled().await;
            probes.end();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            served = &mut serving => served.context("cannot serve nodes and gateways"),
            () = ending => Ok(()),
            reason = node.stopped() => {
                shutdown.cancel();
                // The result of the gRPC server is ignored, because the reason why the node stopped is the error to
                // report.
                let _ = serving.await;
                Err(anyhow!("node {} stopped: {reason}", banner.node))
            }
        }
    };

    let closed = node.shutdown().await.context(CLOSE_FAILED);
    admin_stop.cancel();
    // An error of the metrics and probe server is ignored at shutdown, because it loses no data.
    let _ = admin.await;
    tracing::info!("ended");
    served.and(closed)
}
