//! Watches on a running state machine.

use std::time::Duration;

use roadstead_node::testing::cluster::TEST_TIMEOUT;
use roadstead_proto::epoch::Revision;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::{Change, WatchEvent};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, Watch};

use crate::grpc_cluster::{GrpcCluster, others};
use crate::member_fixture::{MemberFixture, bootstrap, put_tokens, tokens};

async fn next(watch: &mut Watch) -> Change {
    let change = tokio::time::timeout(TEST_TIMEOUT, watch.next_change()).await;
    change.expect("a change in time").expect("a change")
}

#[tokio::test(start_paused = true)]
async fn a_published_change_is_readable() {
    let member = MemberFixture::start().await;
    let meta = member.meta();
    let (revision, _) = tokens(&meta, Consistency::Linearizable).await;
    let mut watch = meta.watch(revision).await.expect("a watch");
    let writer = tokio::spawn({
        let meta = member.meta();
        async move { put_tokens(&meta, 0..50).await }
    });
    let mut last = revision;
    for number in 0..50 {
        let change = next(&mut watch).await;
        assert!(change.revision > last, "{change:?} after {last:?}");
        last = change.revision;
        let (now, found) = tokens(&meta, Consistency::Local).await;
        assert!(now >= change.revision && found.len() > number, "{change:?} is not in {now:?}");
    }
    writer.await.expect("the writer");
}

#[tokio::test(start_paused = true)]
async fn a_watch_resumes_where_it_ended() {
    let member = MemberFixture::start().await;
    let meta = member.meta();
    let (revision, _) = tokens(&meta, Consistency::Linearizable).await;
    put_tokens(&meta, 0..10).await;

    let mut first = meta.watch(revision).await.expect("a watch");
    let mut seen = Vec::new();
    for _ in 0..4 {
        seen.push(next(&mut first).await);
    }
    drop(first);

    let mut second = meta.watch(seen[3].revision).await.expect("it resumes");
    for _ in 4..10 {
        seen.push(next(&mut second).await);
    }

    let mut whole = meta.watch(revision).await.expect("a watch");
    for change in seen {
        assert_eq!(next(&mut whole).await, change);
    }
}

#[tokio::test(start_paused = true)]
async fn changes_from_before_a_restart_are_compacted() {
    let mut member = MemberFixture::start().await;
    let (before, _) = tokens(&member.meta(), Consistency::Linearizable).await;
    put_tokens(&member.meta(), 0..3).await;
    member.restart().await;
    let meta = member.meta();
    assert_eq!(meta.watch(before).await.err(), Some(MetaError::Compacted));
    let (now, _) = tokens(&meta, Consistency::Local).await;
    let mut watch = meta.watch(now).await.expect("a watch from the current revision");
    put_tokens(&meta, 3..4).await;
    assert!(next(&mut watch).await.revision > now);
}

#[tokio::test(start_paused = true)]
async fn a_member_behind_the_requested_revision_refuses_a_watch_after_the_timeout() {
    // The short timeout is set only now, because the first start may take longer.
    let mut member = MemberFixture::start().await;
    member.config.timing.quorum_timeout = Duration::from_millis(50);
    member.restart().await;
    let meta = member.meta();
    let future = Revision(1_000_000);
    assert!(matches!(meta.watch(future).await, Err(MetaError::Unavailable(_))));
}

async fn heartbeat(watch: &mut Watch) {
    let beat = async { while !matches!(watch.next().await, Ok(WatchEvent::Progress(_))) {} };
    tokio::time::timeout(TEST_TIMEOUT, beat).await.expect("a progress event");
}

/// Waits until the watch has been silent for as long as a watcher tolerates.
async fn silence(watch: &mut Watch) {
    let events = async { while tokio::time::timeout(limits::WATCH_SILENCE_MAX, watch.next()).await.is_ok() {} };
    tokio::time::timeout(TEST_TIMEOUT, events).await.expect("the events stop");
}

#[tokio::test(start_paused = true)]
async fn a_member_without_a_quorum_sends_no_progress_events() {
    let cluster = GrpcCluster::group(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    bootstrap(&cluster.meta(leader)).await;

    // First a follower, so that the leader stays the same.
    for isolated in [others(leader)[0], leader] {
        let open = async |id: u64| {
            cluster.meta(id).watch(Revision(cluster.node(id).status().applied.unwrap_or(0))).await.expect("a watch")
        };
        let mut isolated_watch = open(isolated).await;
        let mut other_watch = open(others(leader)[1]).await;
        heartbeat(&mut isolated_watch).await;

        cluster.isolate(isolated);
        silence(&mut isolated_watch).await;
        // A new watch would start with the revision of the member.
        let refused = cluster.watch(isolated).await.expect_err("there is no quorum");
        assert!(refused.message().contains("cannot reach a quorum"), "{refused}");
        heartbeat(&mut other_watch).await;
        cluster.watch(others(leader)[1]).await.expect("the others are a quorum");

        cluster.heal();
        heartbeat(&mut isolated_watch).await;
    }
}
