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

use crate::grpc_cluster::{Net, others};
use crate::member_fixture::{bootstrap, names, put_token, put_tokens, tokens};

async fn three() -> (Net, u64) {
    let net = Net::group(3).await;
    let leader = net.leader(&[1, 2, 3]).await;
    bootstrap(&net.meta(leader)).await;
    (net, leader)
}

/// Waits until the member has these tokens.
async fn wait_for_tokens(net: &Net, id: u64, expected: &[String]) {
    let wait = async {
        while tokens(&net.meta(id), Consistency::Local).await.1 != expected {
            next_poll().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.expect("the member catches up");
}

#[tokio::test(start_paused = true)]
async fn a_write_reaches_every_member() {
    let (net, leader) = three().await;
    put_tokens(&net.meta(leader), 0..10).await;
    for id in 1..=3 {
        wait_for_tokens(&net, id, &names(0..10)).await;
        assert_eq!(net.node(id).cluster(), net.node(leader).cluster());
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_reports_a_member_whose_clock_differs() {
    const NOW: Timestamp = Timestamp(1_000_000);
    let mut net = Net::new();
    let clocks = [1, 2, 3].map(|id| (id, Arc::new(ManualClock::at(NOW))));
    net.clocks = clocks.iter().map(|(id, clock)| (*id, Arc::clone(clock) as _)).collect();
    net.form(3).await;
    let leader = net.leader(&[1, 2, 3]).await;

    let (member, wrong) = clocks.iter().find(|(id, _)| *id != leader).expect("each member has a clock");
    wrong.set(NOW.after(Duration::from_secs(300 * 24 * 3600)));
    let reported = async {
        loop {
            let status =
                net.admin(leader).status(pb::StatusRequest { local: false }).await.expect("a status").into_inner();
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
    let (mut net, leader) = three().await;
    let follower = others(leader)[0];

    let status = net.admin(follower).status(pb::StatusRequest { local: false }).await.expect("a status").into_inner();
    assert_eq!(status.leader, leader);
    assert_eq!(Some(status.cluster.as_str()), net.node(1).cluster());
    assert!(status.fleet.is_some(), "the leader reports the gateways");
    for node in &status.nodes {
        let role = if node.node == leader { pb::NodeRole::Leader } else { pb::NodeRole::Follower };
        assert_eq!((node.role(), node.voter, node.error.as_str()), (role, true, ""), "{node:?}");
        assert_eq!(node.address, net.address(node.node));
    }

    let crashed = others(leader)[1];
    net.crash(crashed).await;
    let status = net.admin(follower).status(pb::StatusRequest { local: false }).await.expect("a status").into_inner();
    let node = status.nodes.iter().find(|node| node.node == crashed).expect("it is still a member");
    assert_eq!(node.role(), pb::NodeRole::Unknown);
    assert!(!node.error.is_empty());
    assert_eq!(status.nodes.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn the_group_continues_without_a_crashed_leader_which_catches_up_later() {
    let (mut net, first) = three().await;
    put_tokens(&net.meta(first), 0..10).await;
    net.crash(first).await;
    let second = net.leader(&others(first)).await;
    assert_eq!(tokens(&net.meta(second), Consistency::Linearizable).await.1, names(0..10));
    put_tokens(&net.meta(second), 10..20).await;
    net.start(first).await;
    wait_for_tokens(&net, first, &names(0..20)).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_survives_alone_names_no_leader_whatever_its_role() {
    for role in [Role::Leader, Role::Follower, Role::Learner] {
        let (mut net, _) = three().await;
        net.start(4).await;
        net.add(1, 4, false).await.expect("the learner is added");
        net.leader(&[1, 2, 3, 4]).await;

        let survivor = (1..=4).find(|id| net.node(*id).status().role == role).expect("a member has the role");
        let lost: Vec<u64> = (1..=4).filter(|id| *id != survivor).collect();
        for id in &lost {
            net.crash(*id).await;
        }
        net.until(&format!("a lone {role:?} names no leader"), || net.node(survivor).status().leader.is_none()).await;

        for id in lost {
            net.start(id).await;
        }
        net.leader(&[1, 2, 3, 4]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_acknowledges_no_write_and_discards_its_entries() {
    let (net, first) = three().await;
    net.isolate(first);
    let lost = put_token(&net.meta(first), "lost").await;
    assert!(matches!(lost, Err(MetaError::Unavailable(_) | MetaError::NotLeader { .. })), "{lost:?}");
    let second = net.leader(&others(first)).await;
    put_token(&net.meta(second), "kept").await.expect("two of three are a quorum");
    assert!(net.meta(first).configuration(Consistency::Linearizable).await.is_err(), "no quorum confirms it");
    assert!(net.meta(first).configuration(Consistency::Local).await.is_ok(), "local reads still work");
    net.heal();
    for id in 1..=3 {
        wait_for_tokens(&net, id, &["kept".to_owned()]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_member_counts_for_the_quorum() {
    let mut net = Net::new();
    net.timing = Timing::default();
    net.form(3).await;
    let leader = net.leader(&[1, 2, 3]).await;
    let [slow, isolated] = others(leader)[..] else { panic!("there are three members") };
    net.delay(slow, Duration::from_millis(450));
    net.isolate(isolated);
    // Without writes, and after the lease of the last one has expired: only answers to heartbeats confirm the leader.
    tokio::time::sleep(2 * net.timing.election_max).await;
    net.leader(&[leader, slow]).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_too_slow_for_the_quorum_is_reported() {
    let (net, leader) = three().await;
    let slow = others(leader)[0];
    net.delay(slow, net.timing.heartbeat_timeout + Duration::from_millis(50));
    let is_reported = || net.node(leader).status().slow_voters.iter().any(|(node, _)| *node == slow);
    net.until("the leader names the slow member", is_reported).await;
    let status = net.admin(leader).status(pb::StatusRequest { local: true }).await.expect("a status").into_inner();
    assert!(status.nodes[0].error.contains("a majority of voters within 900 ms"), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stopping_leader_transfers_the_leadership_without_an_election_timeout() {
    let (mut net, first) = three().await;
    // So long that the test fails before a regular election could start.
    net.timing.election_min = Duration::from_secs(300);
    net.timing.election_max = Duration::from_secs(600);
    for follower in others(first) {
        net.stop(follower).await;
        net.start(follower).await;
    }
    assert_eq!(net.leader(&[1, 2, 3]).await, first);
    net.stop(first).await;
    let second = net.leader(&others(first)).await;
    put_token(&net.meta(second), "x").await.expect("it leads");
    assert_eq!(net.node(second).status().role, Role::Leader);
}
