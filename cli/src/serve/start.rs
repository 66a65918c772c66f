//! Starts `roadstead serve`: a single-member raft node for the metadata, the blob store, and the gateway that serves
//! pulls, all in this process.
//!
//! The order matters. Listeners are bound before this runs. The data directory is locked before anything in it is read.
//! The secret key is checked against the stored passwords before anything new is stored. No upstream is called.

use std::sync::Arc;

use anyhow::{Context as _, Error, Result, bail};
use roadstead_base::telemetry::Telemetry;
use roadstead_gateway::{Components, Gateway};
use roadstead_node::Node;
use roadstead_proto::clock::SystemClock;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::query::Consistency;
use roadstead_rpc::Dialer;
use roadstead_ui::{SignInLink, WebInterface};
use tokio_util::sync::CancellationToken;

use super::sign_in_link;
use crate::directory::{AdminToken, DataDirectory, SecretKey, admin_token, secret_key};
use crate::settings::Settings;
use crate::startup::admin_token::put_admin_token;
use crate::startup::banner::Banner;
use crate::startup::bootstrap::{ConfigureError, Configured, configure};
use crate::startup::certificate_reload::Certificates;
use crate::startup::error::{GATEWAY_FAILED, NODE_FAILED, server_failed};
use crate::startup::first_start::FirstStart;
use crate::startup::http_clients::HttpClients;
use crate::startup::listen::Listeners;
use crate::startup::restore::{BackupSelector, restore_if_new};
use crate::startup::{blob_stores, gateway_config, process_metrics};

/// The validated settings and the HTTP clients from which `roadstead serve` is started.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) settings: Settings,
    /// The metadata backup that `--restore` selects, if that flag is set.
    pub(super) restore: Option<BackupSelector>,
    /// The value of `--start-afresh`.
    pub(super) afresh_code: Option<String>,
    pub(super) clients: HttpClients,
}

/// The parts of `roadstead serve` after a successful start.
pub(crate) struct Started {
    pub(crate) node: Node,
    pub(crate) gateway: Gateway,
    pub(crate) banner: Banner,
    /// Holds the lock on the data directory until the process ends.
    pub(crate) directory: DataDirectory,
}

pub(crate) async fn start(plan: Plan, listeners: &Listeners, stop: &CancellationToken) -> Result<Started> {
    let Plan { settings, restore, afresh_code, clients } = plan;
    let directory = DataDirectory::open(&settings.data_dir)?.with_blobs()?;
    let telemetry = Telemetry::new()?.with_token(settings.metrics_token.clone());
    process_metrics::observe(&telemetry.meter(), "serve");
    let clock = Arc::new(SystemClock);

    let node_config = roadstead_node::Config::alone(directory.node());
    let restore_warning = match restore {
        Some(wanted) => restore_if_new(wanted, &settings, &directory, &node_config).await?,
        None => None,
    };

    // A new server checks its store before the node creates its files, because they would make a later `--restore` do
    // nothing. The node itself reports a directory that cannot be read.
    let first_start = FirstStart { settings: &settings, directory: &directory, afresh_code: afresh_code.as_deref() };
    let mut clearance = None;
    if roadstead_node::is_unused(&node_config.data_dir).unwrap_or(false) {
        clearance = Some(first_start.check("start again with --restore, or ROADSTEAD_RESTORE=newest").await?);
    }

    let node_components = roadstead_node::Components { clock: clock.clone(), ..Default::default() };
    let meter = telemetry.meter();
    let id = node_config.node_id;
    let node =
        Node::start(node_config, node_components).await.map_err(|error| server_failed(error, &directory.node()))?;
    Certificates::default().with_pulls(&settings, &clients).watch(telemetry.expiries(), stop.clone());

    if node.status().voters.iter().any(|voter| *voter != id) {
        bail!(
            "{} belongs to a multi-node cluster; run `roadstead node` and `roadstead gateway` instead of `serve`",
            directory.node().display()
        );
    }

    node.ready().await?;
    let meta = node.meta();

    // The disk may fill up after the node has started. Reads then fail with a timeout that does not mention the disk,
    // so the error is replaced by one that does.
    let explained = |error: Error| {
        if node.status().is_disk_full { Error::new(node.disk_full()).context(NODE_FAILED) } else { error }
    };
    let stored = meta.configuration(Consistency::Linearizable).await;
    let stored = stored.map_err(|error| explained(ConfigureError::from(error).into()))?;

    // An earlier start may have created the node and then failed, before it had the right store.
    if clearance.is_none() && stored.groups.is_empty() {
        let how_to_restore = format!("remove {} and start again with --restore", directory.node().display());
        clearance = Some(first_start.check(&how_to_restore).await?);
    }

    let key = secret_key::obtain(&directory.secret_key(), settings.secret_key.as_ref(), &stored)?;

    // The blob store is opened before the initial configuration is stored, so that a start with a wrong directory fails
    // without storing anything.
    let region = RegionId::default_region();
    let (storage, regions) = blob_stores::open(&settings, &directory, &region, &key.keyring, &meter).await?;

    let (Configured { configuration, warnings }, token) =
        store_configuration(&*meta, &stored, &key, &settings, &directory).await.map_err(explained)?;
    let afresh_warning = first_start.finish(clearance, &storage.cluster_objects, &configuration, &region).await?;

    let config = gateway_config::config(&settings, &directory, directory.gateway_id()?, listeners.pulls_at);
    let link = sign_in_link::create(&stored, &settings, listeners.pulls_at, &token.token);
    let mut banner = Banner {
        token: Some(token.origin),
        sign_in_link: link.as_ref().map(SignInLink::target),
        warnings: key.warning.into_iter().chain(warnings).collect(),
        ..Banner::new(&settings, &configuration, &directory, listeners.pulls_at, listeners.admin_at)
    };

    let components = Components {
        meta: meta.clone(),
        nodes: None,
        leases: meta,
        store: storage.store,
        disk: storage.disk,
        segments: storage.segments,
        cluster_objects: storage.cluster_objects,
        regions,
        exchange: clients.upstreams,
        identities: clients.identities,
        clock,
        keyring: Arc::new(key.keyring),
        telemetry,
        dialer: Dialer::new(None),
        certificate: settings.certificate.clone(),
    };

    let gateway = Gateway::start(config, components).await.context(GATEWAY_FAILED)?.with_no_other_gateway();
    let ui_banner = settings.options.ui_banner.as_deref();
    let gateway = gateway.with_web_interface(|backend| WebInterface::with_link(backend, link).with_banner(ui_banner));
    banner.warnings.extend(restore_warning.into_iter().chain(afresh_warning).chain(gateway.store_warning()));
    Ok(Started { node, gateway, banner, directory })
}

/// Stores the initial group, registry and upstreams if the server is new. Then reads or generates the admin token, and
/// stores it in the metadata.
async fn store_configuration(
    meta: &dyn MetaStore,
    stored: &Configuration,
    key: &SecretKey,
    settings: &Settings,
    directory: &DataDirectory,
) -> Result<(Configured, AdminToken)> {
    let mut configured = configure(meta, stored, settings, &key.keyring, settings.admin_token.as_ref()).await?;
    let token = admin_token::obtain(&directory.admin_token(), settings.admin_token.as_ref())?;
    configured.warnings.extend(token.warning.clone());
    configured.warnings.extend(put_admin_token(meta, &token.token).await?);
    Ok((configured, token))
}
