//! Members that have a new address, or announce one.

use std::time::Duration;

use roadstead_node::testing::cluster::{TEST_TIMEOUT, next_poll};

use crate::grpc_cluster::{Net, others};
use crate::member_fixture::{bootstrap, put_token};

/// An address without a listener.
const UNUSED_ADDRESS: &str = "127.0.0.1:1";

/// Three members, the leader first.
async fn three() -> (Net, [u64; 3]) {
    three_of(Net::new()).await
}

async fn three_of(mut net: Net) -> (Net, [u64; 3]) {
    net.form(3).await;
    let leader = net.leader(&[1, 2, 3]).await;
    bootstrap(&net.meta(leader)).await;
    let rest = others(leader);
    (net, [leader, rest[0], rest[1]])
}

/// Waits until `by` knows the current address of the member.
async fn until_known(net: &Net, by: u64, id: u64) {
    let wait = async {
        while net.addresses(by).await[&id] != net.address(id) {
            next_poll().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.expect("its new address is known");
}

#[tokio::test(start_paused = true)]
async fn the_new_address_of_a_member_is_recorded() {
    let (mut net, [leader, moved, other]) = three().await;
    net.stop(moved).await;
    net.forget_address(moved);
    net.start(moved).await;
    until_known(&net, leader, moved).await;
    net.crash(other).await;
    put_token(&net.meta(leader), "x").await.expect("two of three are a quorum");
}

#[tokio::test(start_paused = true)]
async fn an_address_at_which_the_member_is_not_reached_is_not_recorded() {
    let mut net = Net::new();
    // The member itself does not announce its address in the meantime.
    net.timing.greet_interval = Duration::from_secs(3600);
    let (net, [leader, member, other]) = three_of(net).await;
    let before = net.addresses(leader).await;

    let unused = net.greet(member, leader, UNUSED_ADDRESS).await;
    assert!(unused.refusal.contains(&format!("node {member} was not found at {UNUSED_ADDRESS}")), "{unused:?}");
    assert!(unused.is_member && !unused.found);

    let renamed = net.address(other).replace("127.0.0.1", "localhost");
    let foreign = net.greet(member, leader, &renamed).await;
    assert!(foreign.refusal.contains(&format!("this is node {other}, not node {member}")), "{foreign:?}");
    let taken = net.greet(member, leader, &net.address(other)).await;
    assert!(taken.refusal.contains(&format!("this is node {other}, not node {member}")), "{taken:?}");
    assert_eq!(net.addresses(leader).await, before);

    let own_address = net.address(member).replace("127.0.0.1", "localhost");
    let found = net.greet(member, leader, &own_address).await;
    assert!(found.found && found.refusal.is_empty(), "{found:?}");
    assert_eq!(net.addresses(leader).await[&member], own_address);
}

#[tokio::test(start_paused = true)]
async fn a_node_of_another_group_with_the_same_number_is_not_the_member() {
    let (net, [leader, member, _]) = three().await;
    let mut foreign = Net::beside(&net);
    foreign.start_as(member, roadstead_node::Formation::Alone).await;
    let refused = net.greet(member, leader, &foreign.address(member)).await;
    assert!(refused.refusal.contains("this node belongs to cluster"), "{refused:?}");
    assert_eq!(net.addresses(leader).await[&member], net.address(member));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_announces_a_wrong_address_keeps_its_recorded_one() {
    let (mut net, [leader, member, other]) = three().await;
    net.stop(member).await;
    net.announce(member, UNUSED_ADDRESS);
    net.start(member).await;
    net.leader(&[1, 2, 3]).await;
    net.greet(member, leader, UNUSED_ADDRESS).await;
    net.crash(other).await;
    put_token(&net.meta(leader), "x").await.expect("it is reached at its recorded address");
}

/// A voter and a learner. The learner can only report whether it reaches an address.
async fn a_leader_and_a_learner() -> Net {
    let mut net = Net::group(1).await;
    net.start(2).await;
    net.add(1, 2, false).await.expect("a learner");
    net
}

#[tokio::test(start_paused = true)]
async fn the_new_address_of_a_leader_is_recorded() {
    let mut net = a_leader_and_a_learner().await;
    net.stop(1).await;
    net.forget_address(1);
    net.start(1).await;
    until_known(&net, 2, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_records_no_address_that_the_others_cannot_reach() {
    let mut net = a_leader_and_a_learner().await;
    let before = net.address(1);
    net.stop(1).await;
    // The member reaches itself at the new address, but the other one does not.
    net.forget_address(1);
    net.cut(2, 1);
    net.start(1).await;
    net.node(1).ready().await.expect("it leads");
    let response = net.greet(1, 2, &net.address(1)).await;
    assert!(response.refusal.contains("node 1 was not found at"), "{response:?}");
    // The member also sent announcements itself, at its start and again later.
    net.until("it announces its address again", || net.attempts(2, 1) > 3).await;
    assert_eq!(net.addresses(2).await[&1], before);
    net.heal();
    until_known(&net, 2, 1).await;
}
