//! Membership changes: which members can be added or removed, and what removed members do.

use std::time::Duration;

use roadstead_node::testing::cluster::{TEST_TIMEOUT, next_poll};
use roadstead_node::{Compaction, Formation, Role};
use roadstead_proto::metadata::query::Consistency;
use roadstead_rpc::pb::admin::v1 as pb;
use tonic::Code;

use crate::grpc_cluster::{Net, others};
use crate::member_fixture::{bootstrap, names, put_token, put_tokens, tokens};

async fn wait_for_tokens(net: &Net, id: u64, expected: &[String]) {
    let wait = async {
        while tokens(&net.meta(id), Consistency::Local).await.1 != expected {
            next_poll().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.expect("the member catches up");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_node_founds_a_group_only_once() {
    let mut net = Net::new();
    net.start(1).await;
    assert_eq!(net.node(1).status().role, Role::Waiting);
    assert_eq!(net.node(1).cluster(), None);
    let early = net.admin(1).remove_node(pb::RemoveNodeRequest { node: 1 }).await.expect_err("there is no group");
    assert!(early.message().contains("not in a cluster yet"), "{early}");
    let cluster = net.admin(1).init(pb::InitRequest {}).await.expect("the group is founded").into_inner().cluster;
    net.node(1).ready().await.expect("it leads");
    assert_eq!(net.node(1).cluster(), Some(cluster.as_str()));
    let again = net.admin(1).init(pb::InitRequest {}).await.expect_err("only once");
    assert_eq!(again.code(), Code::FailedPrecondition);
    assert!(again.message().contains(&cluster), "{again}");
    net.stop(1).await;
    net.start(1).await;
    net.node(1).ready().await.expect("it leads again");
    assert_eq!(net.node(1).cluster(), Some(cluster.as_str()));
}

#[tokio::test(start_paused = true)]
async fn any_member_forwards_a_change_to_the_leader() {
    let mut net = Net::group(3).await;
    let follower = others(net.leader(&[1, 2, 3]).await)[0];
    net.start(4).await;
    net.add(follower, 4, false).await.expect("it is added");
    assert_eq!(net.node(4).status().role, Role::Learner);
    assert_eq!(net.node(4).cluster(), net.node(1).cluster());
    net.add(follower, 4, true).await.expect("a learner is promoted by adding it as a voter");
    net.until("it has a vote", || net.node(4).status().voters.contains(&4)).await;
    net.add(follower, 4, true).await.expect("a repeated call succeeds");
}

#[tokio::test(start_paused = true)]
async fn a_learner_replicates_everything_and_has_no_vote() {
    let mut net = Net::group(3).await;
    let leader = net.leader(&[1, 2, 3]).await;
    bootstrap(&net.meta(leader)).await;
    net.start(4).await;
    net.add(leader, 4, false).await.expect("it is added");
    put_tokens(&net.meta(leader), 0..5).await;
    wait_for_tokens(&net, 4, &names(0..5)).await;
    for id in others(leader) {
        net.crash(id).await;
    }
    assert!(put_token(&net.meta(leader), "x").await.is_err(), "a learner does not count for the quorum");
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_is_replaced_by_one_with_a_new_number() {
    let mut net = Net::group(3).await;
    let first = net.leader(&[1, 2, 3]).await;
    bootstrap(&net.meta(first)).await;
    put_tokens(&net.meta(first), 0..5).await;
    net.crash(first).await;
    let rest = others(first);
    let leader = net.leader(&rest).await;
    net.start(4).await;
    net.add(rest[0], 4, true).await.expect("two of three are a quorum");
    net.remove(rest[1], first).await.expect("a dead member is removed");
    wait_for_tokens(&net, 4, &names(0..5)).await;
    // The remaining two members besides 4 would be no quorum of four. One of them and 4 are a quorum of three.
    net.crash(leader).await;
    let running = [4, *rest.iter().find(|id| **id != leader).expect("another one")];
    let leader = net.leader(&running).await;
    put_token(&net.meta(leader), "x").await.expect("they are a quorum");
}

#[tokio::test(start_paused = true)]
async fn a_leader_transfers_the_leadership_before_it_is_removed() {
    let net = Net::group(3).await;
    let first = net.leader(&[1, 2, 3]).await;
    net.remove(first, first).await.expect("it is removed");
    let leads = |id: &u64| net.node(*id).status().role == Role::Leader;
    assert!(others(first).iter().any(leads), "another member leads, and has removed it");
    let second = net.leader(&others(first)).await;
    assert_eq!(net.node(second).status().voters, others(first));
    let reason = tokio::time::timeout(TEST_TIMEOUT, net.node(first).stopped()).await;
    let reason = reason.expect("a removed member stops");
    assert_eq!(reason, format!("node {first} was removed from the cluster"));
}

async fn transfer(net: &Net, by: u64, to: u64) -> Result<u64, tonic::Status> {
    let response = net.admin(by).transfer_leader(pb::TransferLeaderRequest { to }).await;
    response.map(|response| response.into_inner().leader)
}

#[tokio::test(start_paused = true)]
async fn the_leadership_is_transferred_to_a_member_that_has_just_restarted() {
    let mut net = Net::group(3).await;
    bootstrap(&net.meta(net.leader(&[1, 2, 3]).await)).await;
    for _ in 0..3 {
        let leader = net.leader(&[1, 2, 3]).await;
        let [follower, successor] = others(leader)[..] else { panic!("there are three members") };
        net.stop(successor).await;
        net.start(successor).await;
        // The restarted member needs a moment before it responds, and has received no entry since.
        net.leader(&[1, 2, 3]).await;
        assert_eq!(transfer(&net, follower, successor).await.expect("it leads"), successor);
        assert_eq!(net.leader(&[1, 2, 3]).await, successor);
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_if_the_requested_successor_is_unreachable() {
    let mut net = Net::group(3).await;
    let leader = net.leader(&[1, 2, 3]).await;
    bootstrap(&net.meta(leader)).await;
    let stopped = others(leader)[0];
    net.stop(stopped).await;
    let refused = transfer(&net, leader, stopped).await.expect_err("it is stopped");
    assert!(refused.message().contains(&format!("node {stopped} was not found at")), "{refused}");
    assert_eq!(net.node(leader).status().role, Role::Leader);
    put_token(&net.meta(leader), "x").await.expect("the leader accepts writes");
    let refused = net.add(leader, stopped, true).await.expect_err("its state cannot be checked");
    assert!(refused.message().contains(&format!("node {stopped} was not found at")), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_removed_while_stopped_detects_this_at_its_next_start() {
    let mut net = Net::group(3).await;
    let leader = net.leader(&[1, 2, 3]).await;
    let stopped = others(leader)[0];
    net.stop(stopped).await;
    net.remove(leader, stopped).await.expect("it is removed");
    net.start(stopped).await;
    let reason = tokio::time::timeout(TEST_TIMEOUT, net.node(stopped).stopped()).await;
    assert_eq!(reason.expect("it stops"), format!("node {stopped} was removed from the cluster"));
    let status = net.admin(stopped).status(pb::StatusRequest { local: true }).await.expect("a status").into_inner();
    assert!(status.nodes[0].error.contains("removed"), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn the_last_voter_cannot_be_removed() {
    let mut net = Net::group(1).await;
    let refused = net.remove(1, 1).await.expect_err("it is the last voter");
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("is the last voter, and cannot be removed"), "{refused}");
    net.start(2).await;
    net.add(1, 2, false).await.expect("a learner");
    assert!(net.remove(1, 1).await.is_err(), "a learner cannot take over");
    let refused = transfer(&net, 1, 2).await.expect_err("a learner has no vote");
    assert!(refused.message().contains("a learner cannot lead"), "{refused}");
    net.remove(1, 2).await.expect("a learner is removed");
    assert_eq!(net.remove(1, 2).await.expect_err("it was removed").code(), Code::NotFound);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_be_added_is_refused_with_the_reason() {
    let mut net = Net::group(1).await;
    net.start_as(7, Formation::Alone).await;
    net.start(2).await;
    let add = async |node: u64, address_of: u64| {
        let request = pb::AddNodeRequest { node, address: net.address(address_of), voter: true };
        net.admin(1).add_node(request).await.expect_err("it is refused").message().to_owned()
    };

    let foreign = add(7, 7).await;
    assert!(foreign.contains("node 7 belongs to cluster"), "{foreign}");
    let misnamed = add(3, 2).await;
    assert!(misnamed.contains("this is node 2, not node 3: add it under the number 2"), "{misnamed}");
    let taken = add(1, 2).await;
    assert!(taken.contains("node 1 is already a member"), "{taken}");

    let renamed = net.address(2).replace("127.0.0.1", "localhost");
    let request = pb::AddNodeRequest { node: 2, address: renamed.clone(), voter: true };
    let other = net.admin(1).add_node(request).await.expect_err("the node has another address").message().to_owned();
    assert!(other.contains(&format!("its own address is {}: add it by that address", net.address(2))), "{other}");
    assert!(other.contains(&format!("restart it with `--address {renamed}`")), "{other}");

    let address = add(2, 1).await;
    assert!(address.contains("node 1 already has the address"), "{address}");
    let request = pb::AddNodeRequest { node: 9, address: "127.0.0.1:1".to_owned(), voter: true };
    let unreachable = net.admin(1).add_node(request).await.expect_err("no process listens there");
    assert!(unreachable.message().contains("127.0.0.1:1 cannot be added"), "{unreachable}");

    assert_eq!(net.node(1).status().voters, [1]);
    assert_eq!(net.node(2).status().role, Role::Waiting);
    assert_eq!(net.node(2).cluster(), None, "it is still in no group");
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_adds_no_node() {
    let mut net = Net::new();
    net.timing.change_timeout = Duration::from_secs(10);
    net.form(3).await;
    let leader = net.leader(&[1, 2, 3]).await;
    net.start(4).await;
    for id in others(leader) {
        net.crash(id).await;
    }
    net.add(leader, 4, true).await.expect_err("there is no quorum");
    assert_eq!(net.node(4).cluster(), None, "it is still in no group");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lost_its_directory_cannot_rejoin_without_its_removal() {
    let mut net = Net::group(3).await;
    let leader = net.leader(&[1, 2, 3]).await;
    let [wiped, other] = others(leader)[..] else { panic!("three members") };
    net.crash(wiped).await;
    net.wipe(wiped);
    net.start(wiped).await;
    let refused = net.add(leader, wiped, true).await.expect_err("its votes are lost");
    assert!(refused.message().contains("its data directory was lost"), "{refused}");
    assert_eq!(net.node(wiped).cluster(), None, "it receives no group name");
    // Only the two members with their data count.
    net.crash(other).await;
    assert!(put_token(&net.meta(leader), "x").await.is_err(), "the wiped member does not count for the quorum");
}

#[tokio::test(start_paused = true)]
async fn the_number_of_a_removed_member_can_be_reused_with_an_empty_directory_only() {
    let mut net = Net::group(3).await;
    let leader = net.leader(&[1, 2, 3]).await;
    bootstrap(&net.meta(leader)).await;
    put_tokens(&net.meta(leader), 0..5).await;
    let removed = others(leader)[0];
    net.stop(removed).await;
    net.remove(leader, removed).await.expect("it is removed");

    net.start(removed).await;
    let returning = net.add(leader, removed, true).await.expect_err("it still has its old directory");
    assert!(returning.message().contains("was a member of cluster"), "{returning}");
    assert!(returning.message().contains("start it with an empty one"), "{returning}");
    assert_eq!(net.node(leader).status().voters, others(removed));

    net.stop(removed).await;
    net.wipe(removed);
    net.start(removed).await;
    net.add(leader, removed, true).await.expect("its directory is empty");
    wait_for_tokens(&net, removed, &names(0..5)).await;

    // The vote of the added member counts.
    net.crash(others(removed)[0]).await;
    let leader = net.leader(&net.running()).await;
    put_token(&net.meta(leader), "x").await.expect("they are a quorum");
}

#[tokio::test(start_paused = true)]
async fn a_new_member_with_the_number_of_the_founder_does_not_elect_itself_while_it_catches_up() {
    let mut net = Net::new();
    net.form(1).await;
    bootstrap(&net.meta(1)).await;
    net.stop(1).await;
    // The beginning of the log, in which node 1 is the only voter.
    let beginning = net.root().join("beginning");
    let copy = std::process::Command::new("cp").arg("-R").args([&net.directory(1), &beginning]).status();
    assert!(copy.expect("cp").success());
    net.start(1).await;
    for id in [2, 3] {
        net.start(id).await;
        net.add(1, id, true).await.expect("it is added");
    }
    net.stop(1).await;
    let leader = net.leader(&[2, 3]).await;
    net.remove(leader, 1).await.expect("it is removed");
    net.wipe(1);
    net.start(1).await;
    net.add(leader, 1, false).await.expect("its directory is empty");

    // The new node 1 has received only that beginning when it loses its connection.
    net.stop(1).await;
    std::fs::copy(net.directory(1).join("marker"), beginning.join("marker")).expect("the marker");
    net.wipe(1);
    std::fs::rename(&beginning, net.directory(1)).expect("the directory");
    net.isolate(1);
    net.start(1).await;
    // No event shows that an election was skipped. A single voter starts one at once.
    let leads = tokio::time::timeout(Duration::from_secs(3), net.node(1).ready()).await;
    assert!(leads.is_err(), "it has elected itself");
}

#[tokio::test(start_paused = true)]
async fn a_single_member_that_gets_a_reachable_address_can_grow_to_three() {
    let mut net = Net::new();
    net.start_as(1, Formation::Alone).await;
    net.node(1).ready().await.expect("it founds its group");
    bootstrap(&net.meta(1)).await;
    put_tokens(&net.meta(1), 0..5).await;

    // A member that ran as `serve` has recorded an address that other members cannot reach.
    net.stop(1).await;
    net.forget_address(1);
    net.start(1).await;
    net.node(1).ready().await.expect("it leads again");

    for id in [2, 3] {
        net.start(id).await;
        // The member may still be recording its new address, which is a membership change too.
        while let Err(status) = net.add(1, id, true).await {
            assert_eq!(status.code(), Code::Aborted, "{status:?}");
            next_poll().await;
        }
    }
    wait_for_tokens(&net, 3, &names(0..5)).await;

    net.crash(1).await;
    let leader = net.leader(&[2, 3]).await;
    put_token(&net.meta(leader), "x").await.expect("they are a quorum");
    net.start(1).await;
    net.leader(&[1, 2, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_catches_up_by_a_snapshot() {
    let mut net = Net::new();
    net.compaction = Compaction::every(50, 5);
    net.form(1).await;
    bootstrap(&net.meta(1)).await;
    put_tokens(&net.meta(1), 0..120).await;
    net.until("the log is compacted", || net.node(1).status().log_entries < 100).await;
    net.start(2).await;
    net.add(1, 2, true).await.expect("it is added");
    let expected = tokens(&net.meta(1), Consistency::Linearizable).await.1;
    wait_for_tokens(&net, 2, &expected).await;
    assert!(net.node(2).status().snapshot.is_some(), "it received a snapshot");
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_the_one_before_it() {
    let mut net = Net::group(1).await;
    for id in 2..=4 {
        net.start(id).await;
    }
    let added = futures::future::join_all((2..=4).map(|id| net.add(1, id, true))).await;
    assert!(added.iter().all(Result::is_ok), "{added:?}");
    assert_eq!(net.node(1).status().voters.len(), 4, "the status shows a change as soon as it is reported");
    let removed = futures::future::join_all((3..=4).map(|id| net.remove(1, id))).await;
    assert!(removed.iter().all(Result::is_ok), "{removed:?}");
    assert_eq!(net.node(1).status().voters.len(), 2);
}
