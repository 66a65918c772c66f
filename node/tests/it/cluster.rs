//! Three members in one process: failover, restart, and catching up by log and by snapshot.

use std::sync::Arc;
use std::time::Duration;

use roadstead_node::testing::cluster::{Cluster, TEST_TIMEOUT, next_poll};
use roadstead_node::{Compaction, Role};
use roadstead_proto::cache::lease::{GatewayId, SESSION_TTL};
use roadstead_proto::clock::{ManualClock, SystemClock};
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::fleet::{Registration, Report};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{Leases, MetaError, MetaStore};
use roadstead_proto::time::Timestamp;
use tempfile::TempDir;

use crate::member_fixture::{bootstrap, names, put_token, put_tokens, tokens};

const SECOND: Duration = Duration::from_secs(1);

fn root() -> TempDir {
    TempDir::new().expect("a temporary directory")
}

fn others(of: u64) -> Vec<u64> {
    (1..=3).filter(|id| *id != of).collect()
}

async fn three(root: &TempDir) -> (Cluster, u64) {
    let cluster = Cluster::start(root.path(), 3).await;
    let leader = cluster.leader_of(&[1, 2, 3]).await;
    bootstrap(&cluster.node(leader).meta()).await;
    (cluster, leader)
}

#[tokio::test(start_paused = true)]
async fn a_follower_names_the_leader() {
    let root = root();
    let (cluster, leader) = three(&root).await;
    let follower = cluster.node(others(leader)[0]).meta();
    let expected = MetaError::NotLeader { leader: Some(format!("member-{leader}:1")) };
    assert_eq!(put_token(&follower, "x").await, Err(expected.clone()));
    assert_eq!(follower.configuration(Consistency::Linearizable).await, Err(expected.clone()));
    assert_eq!(follower.close_session(roadstead_proto::cache::lease::SessionId(1)).await, Err(expected));
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_refuses_writes_and_does_not_append_them() {
    let root = root();
    let (cluster, first) = three(&root).await;
    let meta = cluster.node(first).meta();
    for id in others(first) {
        cluster.isolate(id);
    }
    // The leader accepted this write before it detected its isolation. The write waits for a quorum, and its outcome is
    // unknown.
    put_token(&meta, "early").await.expect_err("there is no quorum");
    let log = cluster.node(first).status().last_log;
    // If the write had waited for the quorum, the error would say that its outcome is unknown.
    assert_eq!(
        put_token(&meta, "late").await,
        Err(MetaError::NotLeader { leader: None }),
        "the write can be retried at another member"
    );
    assert_eq!(cluster.node(first).status().last_log, log);
}

#[tokio::test(start_paused = true)]
async fn only_the_current_leader_accepts_keep_alives() {
    let root = root();
    let (cluster, first) = three(&root).await;
    let gateway = GatewayId("gateway".into());
    let region = RegionId::default_region();
    let leader = cluster.node(first).meta();
    let session = leader.open_session(&Registration::alone(gateway, region)).await.expect("a session");
    let fleet = leader.keep_alive(session, &Report::default()).await.expect("the session is open");
    assert_eq!(fleet.gateways.iter().map(|member| member.session).collect::<Vec<_>>(), [session]);
    let follower = cluster.node(others(first)[0]).meta();
    assert!(matches!(follower.keep_alive(session, &Report::default()).await, Err(MetaError::NotLeader { .. })));
    cluster.isolate(first);
    let second = cluster.leader_of(&others(first)).await;
    assert!(leader.keep_alive(session, &Report::default()).await.is_err(), "a deposed leader accepts no keep-alive");
    assert!(cluster.node(second).meta().keep_alive(session, &Report::default()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_leader_ends_no_session_for_keep_alives_missed_without_a_quorum() {
    let root = root();
    let clock = Arc::new(ManualClock::at(Timestamp(1_000_000)));
    let cluster = Cluster::start_with(root.path(), 2, Compaction::default(), Arc::<ManualClock>::clone(&clock)).await;
    let first = cluster.leader_of(&[1, 2]).await;
    let leader = cluster.node(first).meta();
    bootstrap(&leader).await;
    let end_expired = async || leader.end_expired_sessions().await.expect("a step of the job");

    for outage in [2 * SECOND, 5 * SECOND] {
        let registration = Registration::alone(GatewayId("gateway".into()), RegionId::default_region());
        let session = leader.open_session(&registration).await.expect("a session");
        assert_eq!(end_expired().await, []);

        cluster.isolate(3 - first);
        // The write waits longer for a quorum than the election timeout. The other member lacks the entry and cannot
        // become leader.
        assert!(put_token(&leader, "x").await.is_err());
        for _ in 0..outage.as_secs() {
            clock.advance(SECOND);
            assert_eq!(end_expired().await, [], "no keep-alive could arrive");
        }

        cluster.heal();
        // On a busy machine a second may pass without a heartbeat. The leader then restarts its count, so the session
        // ends later, but never earlier.
        let mut waited = Duration::ZERO;
        let deadline = std::time::Instant::now() + TEST_TIMEOUT;
        loop {
            assert_eq!(cluster.leader_of(&[1, 2]).await, first);
            let ended = end_expired().await;
            if ended == [session] {
                break;
            }
            assert_eq!(ended, []);
            assert!(std::time::Instant::now() < deadline, "the session did not end in time");
            clock.advance(SECOND);
            waited += SECOND;
        }
        assert!(waited >= SESSION_TTL, "ended {waited:?} after an outage of {outage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_leadership_is_transferred_on_request() {
    let root = root();
    let (cluster, first) = three(&root).await;
    let next = others(first)[0];
    cluster.transfer(first, next).await;
    while cluster.leader_of(&[1, 2, 3]).await != next {
        next_poll().await;
    }
    put_token(&cluster.node(next).meta(), "x").await.expect("it leads");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lacks_purged_entries_catches_up_by_a_snapshot() {
    let root = root();
    let compaction = Compaction::every(50, 5);
    let mut cluster = Cluster::start_with(root.path(), 3, compaction, Arc::new(SystemClock)).await;
    let leader = cluster.leader_of(&[1, 2, 3]).await;
    bootstrap(&cluster.node(leader).meta()).await;
    let isolated = others(leader)[0];
    let watcher = cluster.node(isolated).meta();
    cluster.isolate(isolated);
    put_tokens(&cluster.node(leader).meta(), 0..120).await;
    cluster.compacted(leader, 90).await;
    let (revision, expected) = tokens(&cluster.node(leader).meta(), Consistency::Linearizable).await;

    let (behind, _) = tokens(&watcher, Consistency::Local).await;
    let mut watch = watcher.watch(behind).await.expect("a watch");
    cluster.heal();
    cluster.applied(isolated, revision.0).await;
    assert_eq!(tokens(&watcher, Consistency::Local).await.1, expected);
    assert!(cluster.node(isolated).status().snapshot.is_some(), "it received a snapshot");
    // It may still send the changes that were in its log before it was isolated.
    let ended = async { while watch.next_change().await.is_ok() {} };
    tokio::time::timeout(TEST_TIMEOUT, ended).await.expect("a watch ends at a snapshot");
    assert_eq!(watcher.watch(behind).await.err(), Some(MetaError::Compacted));

    cluster.crash(isolated).await;
    cluster.start_member(isolated).await;
    cluster.applied(isolated, revision.0).await;
    assert_eq!(tokens(&cluster.node(isolated).meta(), Consistency::Local).await.1, expected);
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_snapshot_installation_is_completed_at_the_next_start() {
    let root = root();
    let compaction = Compaction::every(50, 5);
    let mut cluster = Cluster::start_with(root.path(), 3, compaction, Arc::new(SystemClock)).await;
    let leader = cluster.leader_of(&[1, 2, 3]).await;
    bootstrap(&cluster.node(leader).meta()).await;

    let isolated = others(leader)[0];
    cluster.stop(isolated).await;
    put_tokens(&cluster.node(leader).meta(), 0..120).await;
    cluster.compacted(leader, 90).await;
    let covered = cluster.node(leader).status().snapshot;

    // The state after a crash between the installation of the snapshot file and that of the state.
    let snapshot = |id| cluster.directory(id).join("snapshot");
    std::fs::copy(snapshot(leader), snapshot(isolated)).expect("the snapshot");
    cluster.isolate(isolated);
    cluster.start_member(isolated).await;

    let status = cluster.node(isolated).status();
    assert!(status.applied >= covered && status.snapshot == covered, "{status:?}");

    let (revision, expected) = tokens(&cluster.node(leader).meta(), Consistency::Linearizable).await;
    cluster.heal();
    cluster.applied(isolated, revision.0).await;
    assert_eq!(tokens(&cluster.node(isolated).meta(), Consistency::Local).await.1, expected);
}

#[tokio::test(start_paused = true)]
async fn a_member_without_a_quorum_serves_local_reads_only() {
    let root = root();
    let (mut cluster, leader) = three(&root).await;
    put_tokens(&cluster.node(leader).meta(), 0..30).await;
    let rest = others(leader);
    for id in &rest {
        cluster.stop(*id).await;
    }
    cluster.stop(leader).await;
    cluster.start_member(leader).await;
    let meta = cluster.node(leader).meta();
    assert_eq!(tokens(&meta, Consistency::Local).await.1, names(0..30));
    assert_ne!(cluster.node(leader).status().role, Role::Leader);
    assert!(put_token(&meta, "x").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_group_of_one_grows() {
    let root = root();
    let mut cluster = Cluster::start(root.path(), 1).await;
    bootstrap(&cluster.node(1).meta()).await;
    put_tokens(&cluster.node(1).meta(), 0..10).await;
    cluster.start_member(2).await;
    cluster.add_learner(1, 2).await;
    let (revision, expected) = tokens(&cluster.node(1).meta(), Consistency::Linearizable).await;
    cluster.applied(2, revision.0).await;
    assert_eq!(tokens(&cluster.node(2).meta(), Consistency::Local).await.1, expected);
    assert_eq!(cluster.node(2).status().role, Role::Learner);
    assert_eq!(cluster.node(2).cluster(), cluster.node(1).cluster());
}
