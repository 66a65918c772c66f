//! The disk of a member is full: writes stop, reads go on, and the member recovers without a restart.
//!
//! The clock is real: a write waits for space on a thread, which keeps a paused clock from advancing.

use std::path::Path;
use std::sync::Arc;

use roadstead_node::testing::cluster::{Cluster, TEST_TIMEOUT};
use roadstead_node::testing::full_disk::FullDisk;
use roadstead_node::{Components, Config, Node, Role, StartError};
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::fleet::{Registration, Report};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{Leases, MetaError};
use tempfile::TempDir;
use tokio::time::{Instant, timeout};

use crate::member_fixture::{bootstrap, names, put_token, put_tokens, tokens};

async fn start(directory: &Path, disk: &FullDisk) -> Result<Node, StartError> {
    let components = Components { file_access: Arc::new(disk.clone()), ..Components::default() };
    Node::start(Config::alone(directory), components).await
}

/// A member with ten tokens.
async fn member(directory: &Path, disk: &FullDisk) -> Node {
    let node = start(directory, disk).await.expect("the member starts");
    node.ready().await.expect("the member is ready");
    bootstrap(&node.meta()).await;
    put_tokens(&node.meta(), 0..10).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_fail_and_reads_succeed_until_there_is_space() {
    let directory = TempDir::new().expect("a temporary directory");
    let disk = FullDisk::default();
    let node = member(directory.path(), &disk).await;
    let meta = node.meta();
    let registration = Registration::alone(GatewayId("gateway".into()), RegionId::default_region());
    let session = meta.open_session(&registration).await.expect("a session");

    disk.set_full(true);
    for name in ["first", "second"] {
        let began = Instant::now();
        let refused = put_token(&meta, name).await.expect_err("the disk is full");
        assert!(matches!(&refused, MetaError::Unavailable(reason) if reason.contains("disk")), "{refused}");
        assert!(began.elapsed() < node_timeout(), "it does not wait for a quorum");
    }
    assert!(node.status().is_disk_full);
    assert!(meta.keep_alive(session, &Report::default()).await.is_err(), "a gateway learns that it gets no leases");
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        assert_eq!(tokens(&meta, consistency).await.1, names(0..10));
    }

    disk.set_full(false);
    let written = async { while put_token(&meta, "third").await.is_err() {} };
    timeout(TEST_TIMEOUT, written).await.expect("writes succeed again without a restart");
    meta.keep_alive(session, &Report::default()).await.expect("the session continues");
    node.shutdown().await.expect("an orderly stop");

    let node = start(directory.path(), &disk).await.expect("the member starts");
    node.ready().await.expect("the member is ready");
    let (_, stored) = tokens(&node.meta(), Consistency::Linearizable).await;
    // The outcome of the write that found the disk full is unknown to its caller. The second one was never begun.
    let mut expected = names(0..10);
    expected.extend(["first", "third"].map(str::to_owned));
    assert_eq!(stored, expected);
}

fn node_timeout() -> std::time::Duration {
    roadstead_node::Timing::default().quorum_timeout
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_does_not_wait_for_space_and_loses_nothing() {
    let directory = TempDir::new().expect("a temporary directory");
    let disk = FullDisk::default();
    let node = member(directory.path(), &disk).await;
    disk.set_full(true);
    put_token(&node.meta(), "refused").await.expect_err("the disk is full");
    let began = Instant::now();
    node.shutdown().await.expect_err("the state could not be synced");
    assert!(began.elapsed() < node_timeout(), "{:?}", began.elapsed());
    drop(node);

    let refused = start(directory.path(), &disk).await.err().expect("the disk is still full");
    assert!(matches!(refused, StartError::DiskFull { .. }), "{refused}");

    disk.set_full(false);
    let node = start(directory.path(), &disk).await.expect("there is space");
    node.ready().await.expect("the member is ready");
    assert_eq!(tokens(&node.meta(), Consistency::Linearizable).await.1, names(0..10));
}

#[tokio::test(flavor = "multi_thread")]
async fn another_member_leads_while_the_disk_of_the_leader_is_full() {
    let root = TempDir::new().expect("a temporary directory");
    let cluster = Cluster::start(root.path(), 3).await;
    let first = cluster.leader_of(&[1, 2, 3]).await;
    let full = cluster.node(first);
    bootstrap(&full.meta()).await;
    put_tokens(&full.meta(), 0..10).await;

    cluster.set_disk_full(first, true);
    // The other members may store it.
    let _ = put_token(&full.meta(), "a").await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != first).collect();
    let second = cluster.leader_of(&others).await;
    let leader = cluster.node(second).meta();
    put_token(&leader, "b").await.expect("two of three are a quorum");
    assert_eq!(put_token(&full.meta(), "c").await, Err(MetaError::NotLeader { leader: None }));
    assert!(tokens(&full.meta(), Consistency::Local).await.1.len() >= 10, "local reads still work");
    let yields = async {
        while full.status().role == Role::Leader {
            tokio::task::yield_now().await;
        }
    };
    timeout(TEST_TIMEOUT, yields).await.expect("it does not claim to lead");

    cluster.set_disk_full(first, false);
    let (revision, expected) = tokens(&leader, Consistency::Linearizable).await;
    cluster.applied(first, revision.0).await;
    assert_eq!(tokens(&full.meta(), Consistency::Local).await.1, expected, "it caught up without a restart");
    assert!(!full.status().is_disk_full);
}
