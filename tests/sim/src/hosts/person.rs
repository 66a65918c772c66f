//! An administrator who changes the configuration and reads it at the end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata::GrpcMeta;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::object::ObjectsQuery;
use roadstead_proto::configuration::registry::{GroupId, RegionId, UpstreamId};
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::command::{Bootstrap, Command, PutToken};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::pb::admin::v1::{AddNodeRequest, InitRequest};
use roadstead_rpc::{Dialer, ProcessRole as Peer};

use super::{NODE_PORT, node_name, nodes_client, pause};
use crate::content::REPOSITORY;
use crate::context::SimContext;
use crate::history::{EventKind, Recorder};
use crate::net::Network;
use crate::sabotage::Sabotage;

/// The address of the upstream. It is never resolved, because the simulation replaces the transport.
const UPSTREAM: &str = "https://upstream.example";
/// The number of attempts to create the first configuration, and to read the last one.
const MAX_ATTEMPTS: u64 = 120;

/// Only a restored cluster has revisions beyond this one, because it derives its first revision from the clock.
const RESTORED_REVISIONS: u64 = 1 << 32;

/// Forms the group and creates the first configuration.
pub(crate) async fn found(context: SimContext) -> turmoil::Result {
    let address = |id| format!("{}:{NODE_PORT}", node_name(id));
    let first = Dialer::through(Arc::new(Network)).channel(&address(1), Peer::Node)?;
    let mut admin = AdminClient::new(first);
    while admin.init(InitRequest {}).await.is_err() {
        pause(200).await;
    }
    for node in 2..=context.nodes {
        let new = AddNodeRequest { node, address: address(node), voter: node <= context.nodes - context.learners };
        while admin.add_node(new.clone()).await.is_err() {
            pause(200).await;
        }
    }
    bootstrap(context).await
}

async fn bootstrap(context: SimContext) -> turmoil::Result {
    let meta = nodes_client(context.nodes);
    let bootstrap = Bootstrap {
        group_path: "default".into(),
        registry_name: "default".into(),
        upstreams: vec![UpstreamSettings::new("upstream", UPSTREAM.parse().expect("a url"))],
        auto_upstreams: false,
    };
    for _ in 0..MAX_ATTEMPTS {
        if meta.propose(Command::Bootstrap(bootstrap.clone())).await.is_ok() {
            return Ok(());
        }
        pause(500).await;
    }
    Err("the initial configuration was not acknowledged".into())
}

/// Replaces tokens under a few names, one change at a time, until `until`. After a restore, each change gets a name of
/// its own, so that a later change cannot hide its loss.
pub(crate) async fn change(context: SimContext, number: u64, until: Duration) -> turmoil::Result {
    let recorder = context.history.of(format!("person-{number}"));
    let mut meta = nodes_client(context.nodes);
    let draw = context.draw(recorder.host());
    let mut has_reached_restore = false;
    let mut value = 0;
    while turmoil::sim_elapsed().unwrap_or_default() < until {
        value += 1;
        let name = format!("token-{number}-{}", if has_reached_restore { value } else { value % 5 });
        put(&meta, &recorder, name, value).await;

        if context.learners > 0 && !has_reached_restore && is_restored(&meta).await {
            has_reached_restore = true;
            recorder.record(EventKind::RestoreReached);
        }
        if context.sabotage == Some(Sabotage::ForgottenRestore) {
            meta = nodes_client(context.nodes);
        }
        tokio::time::sleep(draw.millis(50, 400)).await;
    }
    Ok(())
}

async fn is_restored(meta: &GrpcMeta) -> bool {
    let configuration = meta.configuration(Consistency::Local).await;
    configuration.is_ok_and(|configuration| configuration.revision.0 > RESTORED_REVISIONS)
}

async fn put(meta: &Arc<GrpcMeta>, recorder: &Recorder, name: String, value: u64) {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&value.to_be_bytes());
    let put =
        PutToken { name: name.clone(), hash: TokenHash(hash), group: GroupId(1), role: Role::Reader, expires_at: None };
    recorder.record(EventKind::Proposed { name: name.clone(), value });
    recorder.record(match meta.propose(Command::PutToken(put)).await {
        Ok(_) => EventKind::Acknowledged { name, value },
        Err(error) => EventKind::Unacknowledged { name, value, reason: error.to_string() },
    });
}

/// Purges the upstream or single images until `until`, while they are pulled.
pub(crate) async fn purge(context: SimContext, until: Duration) -> turmoil::Result {
    let recorder = context.history.of("purger");
    let meta = nodes_client(context.nodes);
    let draw = context.draw(recorder.host());
    while turmoil::sim_elapsed().unwrap_or_default() < until {
        tokio::time::sleep(draw.millis(1_000, 6_000)).await;
        let image = &context.images[usize::try_from(draw.any()).unwrap_or(0) % context.images.len()];
        let repository: RepositoryName = REPOSITORY.parse().expect("a repository");
        let purge = if draw.percent(50) {
            Command::PurgeUpstream(UpstreamId(1))
        } else {
            let reference = Reference::Digest(image.id().parse().expect("a digest"));
            Command::PurgeEntry(EntryRef { upstream: UpstreamId(1), repository, reference })
        };
        recorder.record(EventKind::Removed("purged"));
        let _ = meta.propose(purge).await;
        recorder.record(EventKind::Removed("purged"));
    }
    Ok(())
}

/// Compares the bucket with the metadata at the end. Gateways delete what is no longer needed within a minute or two.
pub(crate) async fn compare(context: SimContext) -> turmoil::Result {
    let recorder = context.history.of("auditor");
    let meta = nodes_client(context.nodes);
    // What the last purge removed is retired by then.
    pause(10_000).await;
    let mut difference = (Vec::new(), Vec::new());
    for _ in 0..MAX_ATTEMPTS * 2 {
        if let Ok(named) = named_objects(&meta).await {
            let stored = context.bucket.objects().await;
            let only =
                |these: &BTreeSet<String>, others: &BTreeSet<String>| these.difference(others).cloned().collect();
            difference = (only(&stored, &named), only(&named, &stored));
            if difference == Default::default() {
                break;
            }
        }
        pause(1_000).await;
    }
    let (unknown, missing) = difference;
    recorder.record(EventKind::FinalStore { unknown, missing });
    Ok(())
}

/// The paths of all objects that the metadata names.
async fn named_objects(meta: &GrpcMeta) -> Result<BTreeSet<String>, MetaError> {
    let mut named = BTreeSet::new();
    let mut after = None;
    loop {
        let query = ObjectsQuery { after, ..ObjectsQuery::all(RegionId::default_region()) };
        let page = meta.query(&query, Consistency::Linearizable).await?;
        named.extend(page.objects.iter().map(|object| object.object.to_string()));
        match page.next {
            Some(next) => after = Some(next),
            None => return Ok(named),
        }
    }
}

/// Reads the configuration at the end, after all faults are removed.
pub(crate) async fn read(context: SimContext) -> turmoil::Result {
    let recorder = context.history.of("auditor");
    let meta = nodes_client(context.nodes);
    for _ in 0..MAX_ATTEMPTS {
        meta.find_newest_restore().await;
        if let Ok(configuration) = meta.configuration(Consistency::Linearizable).await {
            let value = |hash: &TokenHash| u64::from_be_bytes(hash.0[..8].try_into().expect("eight bytes"));
            let values = configuration.tokens.iter().map(|token| (token.name.clone(), value(&token.hash))).collect();
            recorder.record(EventKind::FinalConfiguration { values });
            return Ok(());
        }
        pause(500).await;
    }
    recorder.record(EventKind::FinalReadFailed("the configuration could not be read at the end".to_owned()));
    Ok(())
}
