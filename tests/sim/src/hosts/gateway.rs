//! The real gateway, with a recording metadata client and the simulated bucket and upstream.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::config::{AnonymousPull, Config, Limits, SpaceSettings, StorageLimit};
use roadstead_base::http_exchange::HttpExchange;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::Telemetry;
use roadstead_gateway::{Components, Gateway};
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::metadata::{Leases, MetaStore};
use roadstead_rpc::Dialer;
use roadstead_storage::ChecksumKeys;
use roadstead_storage::config::DiskConfig;
use roadstead_storage::object::{ObjectTier, ObjectTierOptions};
use roadstead_storage::open::OpenedStorage;
use roadstead_storage::testing::faulty::FaultyStore;
use tokio_util::sync::CancellationToken;

use super::{ADMIN_PORT, GATEWAY_PORT, PEER_PORT, gateway_name, nodes_client, pause};
use crate::context::SimContext;
use crate::history::EventKind;
use crate::net::{GatewayListener, Network, incoming};
use crate::recording::Recording;
use crate::sabotage::Sabotage;
use crate::upstream::Exchange;

const KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
/// The size of an upload part. It is small, so that layers consist of several parts.
const PART_BYTES: usize = 256 * 1024;
/// Age from which an object that nothing refers to is deleted. Longer than an upload takes.
const UNKNOWN_AFTER: Duration = Duration::from_secs(30);
/// The memory for checksums.
const CHECKSUM_BYTES: u64 = 1 << 20;

/// Runs a gateway until its host crashes.
pub(crate) async fn run(context: SimContext, number: u64) -> turmoil::Result {
    let name = gateway_name(number);
    let recorder = context.history.of(&name);
    recorder.record(EventKind::Started(context.started(&name)));
    loop {
        // A gateway does not start without the nodes or the bucket. It is then started again, as by a supervisor.
        if let Some(gateway) = start(&context, &name).await {
            let corrupts = context.sabotage == Some(Sabotage::WrongBytes);
            let public = GatewayListener::on(GATEWAY_PORT, corrupts).await?;
            let admin = GatewayListener::on(ADMIN_PORT, false).await?;
            let gateway = gateway.with_peers_through(incoming(PEER_PORT).await?);
            gateway.serve(public, admin, CancellationToken::new()).await;
            return Ok(());
        }
        pause(500).await;
    }
}

async fn start(context: &SimContext, name: &str) -> Option<Gateway> {
    let recorder = context.history.of(name);
    let meta = Arc::new(Recording::new(
        nodes_client(context.nodes),
        recorder.clone(),
        context.calls.clone(),
        context.sabotage,
    ));
    let exchange: Arc<dyn HttpExchange> = Arc::new(Exchange { upstream: Arc::clone(&context.upstream), recorder });
    let clock = Arc::new(context.clock(name));
    let dialer = Dialer::through(Arc::new(Network));
    let components = components(name, &context.bucket, meta, exchange, clock, dialer).await?;
    let storage = SpaceSettings {
        limit: context.budget.map_or(StorageLimit::Unlimited, StorageLimit::Budget),
        // The remains of a crash are deleted before the end of a run.
        unknown_after: UNKNOWN_AFTER,
        ..SpaceSettings::default()
    };
    match Gateway::start(config(name, storage), components).await {
        Ok(gateway) => Some(gateway),
        Err(error) => {
            tracing::debug!(%error, "cannot start the gateway");
            None
        }
    }
}

/// The parts of a gateway. `None` if the bucket is unavailable.
pub(crate) async fn components(
    name: &str,
    bucket: &Arc<FaultyStore>,
    meta: Arc<impl MetaStore + Leases>,
    exchange: Arc<dyn HttpExchange>,
    clock: Arc<dyn Clock>,
    dialer: Dialer,
) -> Option<Components> {
    let telemetry = Telemetry::new().expect("telemetry needs no settings");
    let mut storage = roadstead_storage::config::Config::local("unused");
    // Most reads miss the memory. The disk evicts nothing, because its order after a restart depends on real times of files.
    storage.memory_bytes = 2 << 20;
    storage.disk = Some(DiskConfig { path: Path::new(name).join("cache"), max_bytes: Some(256 << 20) });
    let options =
        ObjectTierOptions { part_bytes: PART_BYTES, ..ObjectTierOptions::cloud(storage.upload_bytes, CHECKSUM_BYTES) };
    let keys = ChecksumKeys::new(&[1; 32], &[]);
    let objects = match ObjectTier::open(Arc::clone(bucket) as _, Some(Arc::clone(bucket) as _), &keys, options).await {
        Ok(objects) => objects,
        Err(error) => {
            tracing::debug!(%error, "cannot open the bucket");
            return None;
        }
    };
    let OpenedStorage { store, disk, segments, cluster_objects, .. } =
        roadstead_storage::open::stack(objects, &storage, &telemetry.meter()).await;
    Some(Components {
        nodes: None,
        meta: Arc::clone(&meta) as Arc<_>,
        leases: meta,
        store,
        disk,
        segments,
        cluster_objects,
        regions: HashMap::new(),
        identities: Arc::clone(&exchange),
        exchange,
        clock,
        keyring: Arc::new(Keyring::from_hex(KEY).expect("a key")),
        telemetry,
        dialer,
        certificate: None,
    })
}

/// The settings of a gateway.
pub(crate) fn config(name: &str, space: SpaceSettings) -> Config {
    Config {
        peer_address: Some(format!("{name}:{PEER_PORT}")),
        anonymous_pull: AnonymousPull::On,
        limits: Limits { manifest_memory: 1 << 20, smallest_range: Some(32 << 10), ..Limits::default() },
        mirror_registry: Some(RegistryId(1)),
        space,
        drain_timeout: Duration::from_secs(10),
        ..Config::new(GatewayId(name.to_owned()), Path::new(name))
    }
}
