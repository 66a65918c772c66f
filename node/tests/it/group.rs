//! Three members over gRPC: forming a group, writing, losing and regaining members.

use std::sync::Arc;
use std::time::Duration;

use roadstead_node::testing::cluster::{TEST_TIMEOUT, next_poll};
use roadstead_node::{Role, Timing};
use roadstead_proto::clock::ManualClock;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore as _};
use roadstead_proto::time::Timestamp;
use roadstead_rpc::pb::admin::v1 as pb;

use crate::grpc_cluster::{GrpcCluster, others};
use crate::member_fixture::{bootstrap, names, put_token, put_tokens, tokens};

async fn three() -> (GrpcCluster, u64) {
    let cluster = GrpcCluster::group(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    bootstrap(&cluster.meta(leader)).await;
    (cluster, leader)
}

/// Waits until the member has these tokens.
async fn wait_for_tokens(cluster: &GrpcCluster, id: u64, expected: &[String]) {
    let wait = async {
        while tokens(&cluster.meta(id), Consistency::Local).await.1 != expected {
            next_poll().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.expect("the member catches up");
}

#[tokio::test(start_paused = true)]
async fn a_write_reaches_every_member() {
    let (cluster, leader) = three().await;
    put_tokens(&cluster.meta(leader), 0..10).await;
    for id in 1..=3 {
        wait_for_tokens(&cluster, id, &names(0..10)).await;
        assert_eq!(cluster.node(id).cluster(), cluster.node(leader).cluster());
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_reports_a_member_whose_clock_differs() {
    const NOW: Timestamp = Timestamp(1_000_000);
    let mut cluster = GrpcCluster::new();
    let clocks = [1, 2, 3].map(|id| (id, Arc::new(ManualClock::at(NOW))));
    cluster.clocks = clocks.iter().map(|(id, clock)| (*id, Arc::clone(clock) as _)).collect();
    cluster.form(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;

    let (member, wrong) = clocks.iter().find(|(id, _)| *id != leader).expect("each member has a clock");
    wrong.set(NOW.after(Duration::from_secs(300 * 24 * 3600)));
    let reported = async {
        loop {
            let status =
                cluster.admin(leader).status(pb::StatusRequest { local: false }).await.expect("a status").into_inner();
            if let Some(clock) = status.fleet.and_then(|mut fleet| fleet.wrong_clocks.pop()) {
                return (clock.owner, clock.compared_with);
            }
            next_poll().await;
        }
    };

    let reported = tokio::time::timeout(TEST_TIMEOUT, reported).await.expect("the next heartbeat tells the time");
    assert_eq!(reported, (format!("node {member}"), format!("node {leader}")));
}

#[tokio::test(start_paused = true)]
async fn the_status_shows_every_member_and_why_one_is_unreachable() {
    let (mut cluster, leader) = three().await;
    let follower = others(leader)[0];

    let status =
        cluster.admin(follower).status(pb::StatusRequest { local: false }).await.expect("a status").into_inner();
    assert_eq!(status.leader, leader);
    assert_eq!(Some(status.cluster.as_str()), cluster.node(1).cluster());
    assert!(status.fleet.is_some(), "the leader reports the gateways");
    for node in &status.nodes {
        let role = if node.node == leader { pb::NodeRole::Leader } else { pb::NodeRole::Follower };
        assert_eq!((node.role(), node.voter, node.error.as_str()), (role, true, ""), "{node:?}");
        assert_eq!(node.address, cluster.address(node.node));
    }

    let crashed = others(leader)[1];
    cluster.crash(crashed).await;
    let status =
        cluster.admin(follower).status(pb::StatusRequest { local: false }).await.expect("a status").into_inner();
    let node = status.nodes.iter().find(|node| node.node == crashed).expect("it is still a member");
    assert_eq!(node.role(), pb::NodeRole::Unknown);
    assert!(!node.error.is_empty());
    assert_eq!(status.nodes.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn the_group_continues_without_a_crashed_leader_which_catches_up_later() {
    let (mut cluster, first) = three().await;
    put_tokens(&cluster.meta(first), 0..10).await;
    cluster.crash(first).await;
    let second = cluster.leader(&others(first)).await;
    assert_eq!(tokens(&cluster.meta(second), Consistency::Linearizable).await.1, names(0..10));
    put_tokens(&cluster.meta(second), 10..20).await;
    cluster.start(first).await;
    wait_for_tokens(&cluster, first, &names(0..20)).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_survives_alone_names_no_leader_whatever_its_role() {
    for role in [Role::Leader, Role::Follower, Role::Learner] {
        let (mut cluster, _) = three().await;
        cluster.start(4).await;
        cluster.add(1, 4, false).await.expect("the learner is added");
        cluster.leader(&[1, 2, 3, 4]).await;

        let survivor = (1..=4).find(|id| cluster.node(*id).status().role == role).expect("a member has the role");
        let lost: Vec<u64> = (1..=4).filter(|id| *id != survivor).collect();
        for id in &lost {
            cluster.crash(*id).await;
        }
        cluster
            .until(&format!("a lone {role:?} names no leader"), || cluster.node(survivor).status().leader.is_none())
            .await;

        for id in lost {
            cluster.start(id).await;
        }
        cluster.leader(&[1, 2, 3, 4]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_acknowledges_no_write_and_discards_its_entries() {
    let (cluster, first) = three().await;
    cluster.isolate(first);
    let lost = put_token(&cluster.meta(first), "lost").await;
    assert!(matches!(lost, Err(MetaError::Unavailable(_) | MetaError::NotLeader { .. })), "{lost:?}");
    let second = cluster.leader(&others(first)).await;
    put_token(&cluster.meta(second), "kept").await.expect("two of three are a quorum");
    assert!(cluster.meta(first).configuration(Consistency::Linearizable).await.is_err(), "no quorum confirms it");
    assert!(cluster.meta(first).configuration(Consistency::Local).await.is_ok(), "local reads still work");
    cluster.heal();
    for id in 1..=3 {
        wait_for_tokens(&cluster, id, &["kept".to_owned()]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_member_counts_for_the_quorum() {
    let mut cluster = GrpcCluster::new();
    cluster.timing = Timing::default();
    cluster.form(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    let [slow, isolated] = others(leader)[..] else { panic!("there are three members") };
    cluster.delay(slow, Duration::from_millis(450));
    cluster.isolate(isolated);
    // Without writes, and after the lease of the last one has expired: only answers to heartbeats confirm the leader.
    tokio::time::sleep(2 * cluster.timing.election_max).await;
    cluster.leader(&[leader, slow]).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_too_slow_for_the_quorum_is_reported() {
    let (cluster, leader) = three().await;
    let slow = others(leader)[0];
    cluster.delay(slow, cluster.timing.heartbeat_timeout + Duration::from_millis(50));
    let is_reported = || cluster.node(leader).status().slow_voters.iter().any(|(node, _)| *node == slow);
    cluster.until("the leader names the slow member", is_reported).await;
    let status = cluster.admin(leader).status(pb::StatusRequest { local: true }).await.expect("a status").into_inner();
    assert!(status.nodes[0].error.contains("a majority of voters within 900 ms"), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stopping_leader_transfers_the_leadership_without_an_election_timeout() {
    let (mut cluster, first) = three().await;
    // So long that the test fails before a regular election could start.
    cluster.timing.election_min = Duration::from_secs(300);
    cluster.timing.election_max = Duration::from_secs(600);
    for follower in others(first) {
        cluster.stop(follower).await;
        cluster.start(follower).await;
    }
    assert_eq!(cluster.leader(&[1, 2, 3]).await, first);
    cluster.stop(first).await;
    let second = cluster.leader(&others(first)).await;
    put_token(&cluster.meta(second), "x").await.expect("it leads");
    assert_eq!(cluster.node(second).status().role, Role::Leader);
}
