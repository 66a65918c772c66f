//! Members that have a new address, or announce one.

use std::time::Duration;

use roadstead_node::testing::cluster::{TEST_TIMEOUT, next_poll};

use crate::grpc_cluster::{GrpcCluster, others};
use crate::member_fixture::{bootstrap, put_token};

/// An address without a listener.
const UNUSED_ADDRESS: &str = "127.0.0.1:1";

/// Three members, the leader first.
async fn three() -> (GrpcCluster, [u64; 3]) {
    three_of(GrpcCluster::new()).await
}

async fn three_of(mut cluster: GrpcCluster) -> (GrpcCluster, [u64; 3]) {
    cluster.form(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    bootstrap(&cluster.meta(leader)).await;
    let rest = others(leader);
    (cluster, [leader, rest[0], rest[1]])
}

/// Waits until `by` knows the current address of the member.
async fn until_known(cluster: &GrpcCluster, by: u64, id: u64) {
    let wait = async {
        while cluster.addresses(by).await[&id] != cluster.address(id) {
            next_poll().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.expect("its new address is known");
}

#[tokio::test(start_paused = true)]
async fn the_new_address_of_a_member_is_recorded() {
    let (mut cluster, [leader, moved, other]) = three().await;
    cluster.stop(moved).await;
    cluster.forget_address(moved);
    cluster.start(moved).await;
    until_known(&cluster, leader, moved).await;
    cluster.crash(other).await;
    put_token(&cluster.meta(leader), "x").await.expect("two of three are a quorum");
}

#[tokio::test(start_paused = true)]
async fn an_address_at_which_the_member_is_not_reached_is_not_recorded() {
    let mut cluster = GrpcCluster::new();
    // The member itself does not announce its address in the meantime.
    cluster.timing.greet_interval = Duration::from_secs(3600);
    let (cluster, [leader, member, other]) = three_of(cluster).await;
    let before = cluster.addresses(leader).await;

    let unused = cluster.greet(member, leader, UNUSED_ADDRESS).await;
    assert!(unused.refusal.contains(&format!("node {member} was not found at {UNUSED_ADDRESS}")), "{unused:?}");
    assert!(unused.is_member && !unused.found);

    let renamed = cluster.address(other).replace("127.0.0.1", "localhost");
    let foreign = cluster.greet(member, leader, &renamed).await;
    assert!(foreign.refusal.contains(&format!("this is node {other}, not node {member}")), "{foreign:?}");
    let taken = cluster.greet(member, leader, &cluster.address(other)).await;
    assert!(taken.refusal.contains(&format!("this is node {other}, not node {member}")), "{taken:?}");
    assert_eq!(cluster.addresses(leader).await, before);

    let own_address = cluster.address(member).replace("127.0.0.1", "localhost");
    let found = cluster.greet(member, leader, &own_address).await;
    assert!(found.found && found.refusal.is_empty(), "{found:?}");
    assert_eq!(cluster.addresses(leader).await[&member], own_address);
}

#[tokio::test(start_paused = true)]
async fn a_node_of_another_group_with_the_same_number_is_not_the_member() {
    let (cluster, [leader, member, _]) = three().await;
    let mut foreign = GrpcCluster::beside(&cluster);
    foreign.start_as(member, roadstead_node::Formation::Alone).await;
    let refused = cluster.greet(member, leader, &foreign.address(member)).await;
    assert!(refused.refusal.contains("this node belongs to cluster"), "{refused:?}");
    assert_eq!(cluster.addresses(leader).await[&member], cluster.address(member));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_announces_a_wrong_address_keeps_its_recorded_one() {
    let (mut cluster, [leader, member, other]) = three().await;
    cluster.stop(member).await;
    cluster.announce(member, UNUSED_ADDRESS);
    cluster.start(member).await;
    cluster.leader(&[1, 2, 3]).await;
    cluster.greet(member, leader, UNUSED_ADDRESS).await;
    cluster.crash(other).await;
    put_token(&cluster.meta(leader), "x").await.expect("it is reached at its recorded address");
}

/// A voter and a learner. The learner can only report whether it reaches an address.
async fn a_leader_and_a_learner() -> GrpcCluster {
    let mut cluster = GrpcCluster::group(1).await;
    cluster.start(2).await;
    cluster.add(1, 2, false).await.expect("a learner");
    cluster
}

#[tokio::test(start_paused = true)]
async fn the_new_address_of_a_leader_is_recorded() {
    let mut cluster = a_leader_and_a_learner().await;
    cluster.stop(1).await;
    cluster.forget_address(1);
    cluster.start(1).await;
    until_known(&cluster, 2, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_records_no_address_that_the_others_cannot_reach() {
    let mut cluster = a_leader_and_a_learner().await;
    let before = cluster.address(1);
    cluster.stop(1).await;
    // The member reaches itself at the new address, but the other one does not.
    cluster.forget_address(1);
    cluster.cut(2, 1);
    cluster.start(1).await;
    cluster.node(1).ready().await.expect("it leads");
    let response = cluster.greet(1, 2, &cluster.address(1)).await;
    assert!(response.refusal.contains("node 1 was not found at"), "{response:?}");
    // The member also sent announcements itself, at its start and again later.
    cluster.until("it announces its address again", || cluster.attempts(2, 1) > 3).await;
    assert_eq!(cluster.addresses(2).await[&1], before);
    cluster.heal();
    until_known(&cluster, 2, 1).await;
}
