//! Exporting the metadata to a file, and restoring a new group from it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_node::{Formation, RestoreError, restore};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::lease::{AcquireRequest, Acquired, GatewayId, LeaseKey};
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::registry::{RegionId, RegistryId, TokenId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::fleet::{Registration, Report};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{Leases as _, MetaError, MetaStore as _};
use roadstead_proto::time::Timestamp;
use roadstead_rpc::pb::admin::v1 as pb;

use crate::grpc_cluster::GrpcCluster;
use crate::member_fixture::{bootstrap, names, put_token, put_tokens, tokens};

fn open(file: &Path) -> std::fs::File {
    std::fs::File::open(file).expect("a file")
}

async fn export(cluster: &GrpcCluster) -> PathBuf {
    let mut pieces = cluster.admin(1).snapshot(pb::SnapshotRequest::default()).await.expect("a snapshot").into_inner();
    let mut bytes = Vec::new();
    while let Some(piece) = pieces.message().await.expect("a piece") {
        bytes.extend(piece.data);
    }
    let file = cluster.root().join("exported");
    std::fs::write(&file, bytes).expect("a file");
    file
}

#[tokio::test(start_paused = true)]
async fn a_group_is_restored_from_a_snapshot_of_another_and_grows() {
    let cluster = GrpcCluster::group(1).await;
    bootstrap(&cluster.meta(1)).await;
    put_tokens(&cluster.meta(1), 0..700).await;
    let file = export(&cluster).await;
    // These writes are lost by restoring the copy.
    put_tokens(&cluster.meta(1), 700..720).await;
    let old = cluster.node(1).status().applied.expect("something is applied");

    let mut new = GrpcCluster::new();
    let cluster_name =
        restore(&new.directory(5), &open(&file), 5, "somewhere:1", SystemClock.now()).expect("it is restored");
    assert_ne!(Some(cluster_name.as_str()), cluster.node(1).cluster(), "the new group has its own name");

    new.start(5).await;
    new.node(5).ready().await.expect("it leads");
    assert_eq!(new.node(5).cluster(), Some(cluster_name.as_str()));
    assert_eq!(tokens(&new.meta(5), Consistency::Linearizable).await.1, names(0..700));
    // A watcher that has seen a later revision of the old group than the copy contains has to read everything again.
    assert!(new.node(5).status().applied > Some(old));
    assert_eq!(new.meta(5).watch(Revision(old)).await.err(), Some(MetaError::Compacted));
    put_token(&new.meta(5), "new").await.expect("a write");

    new.start(6).await;
    new.add(5, 6, true).await.expect("it grows");
    new.until("the new member has caught up", || new.node(6).status().applied >= new.node(5).status().applied).await;
    let expected = tokens(&new.meta(5), Consistency::Local).await.1;
    assert_eq!(tokens(&new.meta(6), Consistency::Local).await.1, expected);

    new.stop(5).await;
    new.start_as(5, Formation::Wait).await;
    new.leader(&[5, 6]).await;
    assert_eq!(tokens(&new.meta(5), Consistency::Local).await.1, expected);
}

#[tokio::test(start_paused = true)]
async fn a_used_directory_and_an_incomplete_snapshot_are_refused() {
    let cluster = GrpcCluster::group(1).await;
    bootstrap(&cluster.meta(1)).await;
    let file = export(&cluster).await;
    let used = restore(&cluster.directory(1), &open(&file), 1, "somewhere:1", SystemClock.now());
    assert!(matches!(used, Err(RestoreError::NotEmpty { .. })), "{used:?}");
    let whole = std::fs::read(&file).expect("the file");
    for length in [0, 1, whole.len() / 2, whole.len() - 1] {
        std::fs::write(&file, &whole[..length]).expect("a shorter file");
        let truncated = restore(&cluster.directory(9), &open(&file), 9, "somewhere:1", SystemClock.now());
        assert!(matches!(truncated, Err(RestoreError::Snapshot(_))), "{length}: {truncated:?}");
        assert!(!cluster.directory(9).exists());
    }
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    std::fs::write(&file, damaged).expect("a damaged file");
    assert!(restore(&cluster.directory(9), &open(&file), 9, "somewhere:1", SystemClock.now()).is_err());
}

/// A running group whose only member, node 1, was restored at this time.
async fn restored(file: &Path, now: Timestamp) -> GrpcCluster {
    let mut cluster = GrpcCluster::new();
    restore(&cluster.directory(1), &open(file), 1, "somewhere:1", now).expect("it is restored");
    cluster.start(1).await;
    cluster.node(1).ready().await.expect("it leads");
    cluster
}

/// Creates a token. Returns its id, and the revision afterwards.
async fn new_token(cluster: &GrpcCluster) -> (TokenId, Revision) {
    put_token(&cluster.meta(1), "new").await.expect("a write");
    let configuration = cluster.meta(1).configuration(Consistency::Linearizable).await.expect("a read");
    (configuration.tokens.last().expect("a token").id, configuration.revision)
}

#[tokio::test(start_paused = true)]
async fn no_id_and_no_revision_is_assigned_again_after_one_restore_or_two() {
    let cluster = GrpcCluster::group(1).await;
    bootstrap(&cluster.meta(1)).await;
    let file = export(&cluster).await;
    let now = SystemClock.now();
    let lost = new_token(&cluster).await;
    let first = new_token(&restored(&file, now).await).await;
    assert!(first.0 > lost.0 && first.1 > lost.1, "{first:?} after {lost:?}");
    let second = new_token(&restored(&file, now.after(Duration::from_secs(10))).await).await;
    assert!(second.0 > first.0 && second.1 > first.1, "{second:?} after {first:?}");
    let without_clock = new_token(&restored(&file, Timestamp(0)).await).await;
    assert!(without_clock.0 > lost.0 && without_clock.1 > lost.1, "{without_clock:?} after {lost:?}");
}

#[tokio::test(start_paused = true)]
async fn the_sessions_and_leases_of_a_snapshot_are_not_restored() {
    let cluster = GrpcCluster::group(1).await;
    bootstrap(&cluster.meta(1)).await;
    let settings = UpstreamSettings::new("hub", "https://hub.example".parse().expect("a URL"));
    cluster
        .meta(1)
        .propose(Command::CreateUpstream { registry: RegistryId(1), settings, at_most: 1 })
        .await
        .expect("an upstream");
    let upstream = cluster.meta(1).configuration(Consistency::Linearizable).await.expect("a read").upstreams.remove(0);
    let repository = "a".parse().expect("a name");
    let entry = EntryRef { upstream: upstream.id, repository, reference: Reference::Tag("1".parse().expect("a tag")) };

    let acquire = async |cluster: &GrpcCluster, gateway: &str| {
        let gateway = GatewayId(gateway.to_owned());
        let region = RegionId::default_region();
        let registration =
            Registration { gateway, region: region.clone(), address: String::new(), version: String::new() };
        let session = cluster.meta(1).open_session(&registration).await.expect("a session");
        let key = LeaseKey::Manifest(entry.clone());
        let entry = entry.clone();
        let request = AcquireRequest { session, key, entry, upstream_epoch: upstream.epoch, region, unreadable: None };
        (session, cluster.meta(1).acquire(request).await.expect("an answer"))
    };

    let (session, _) = acquire(&cluster, "a").await;

    let new = restored(&export(&cluster).await, SystemClock.now()).await;
    assert_eq!(new.meta(1).keep_alive(session, &Report::default()).await.err(), Some(Refusal::NoSession.into()));
    let (_, acquired) = acquire(&new, "b").await;
    assert!(matches!(acquired, Acquired::Granted(_)), "{acquired:?}");
}
