//! Membership changes: which members can be added or removed, and what removed members do.

use std::time::Duration;

use roadstead_node::testing::cluster::{TEST_TIMEOUT, next_poll};
use roadstead_node::{Compaction, Formation, Role};
use roadstead_proto::metadata::query::Consistency;
use roadstead_rpc::pb::admin::v1 as pb;
use tonic::Code;

use crate::grpc_cluster::{GrpcCluster, others};
use crate::member_fixture::{bootstrap, names, put_token, put_tokens, tokens};

async fn wait_for_tokens(cluster: &GrpcCluster, id: u64, expected: &[String]) {
    let wait = async {
        while tokens(&cluster.meta(id), Consistency::Local).await.1 != expected {
            next_poll().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.expect("the member catches up");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_node_founds_a_group_only_once() {
    let mut cluster = GrpcCluster::new();
    cluster.start(1).await;
    assert_eq!(cluster.node(1).status().role, Role::Waiting);
    assert_eq!(cluster.node(1).cluster(), None);
    let early = cluster.admin(1).remove_node(pb::RemoveNodeRequest { node: 1 }).await.expect_err("there is no group");
    assert!(early.message().contains("not in a cluster yet"), "{early}");
    let cluster_name =
        cluster.admin(1).init(pb::InitRequest {}).await.expect("the group is founded").into_inner().cluster;
    cluster.node(1).ready().await.expect("it leads");
    assert_eq!(cluster.node(1).cluster(), Some(cluster_name.as_str()));
    let again = cluster.admin(1).init(pb::InitRequest {}).await.expect_err("only once");
    assert_eq!(again.code(), Code::FailedPrecondition);
    assert!(again.message().contains(&cluster_name), "{again}");
    cluster.stop(1).await;
    cluster.start(1).await;
    cluster.node(1).ready().await.expect("it leads again");
    assert_eq!(cluster.node(1).cluster(), Some(cluster_name.as_str()));
}

#[tokio::test(start_paused = true)]
async fn any_member_forwards_a_change_to_the_leader() {
    let mut cluster = GrpcCluster::group(3).await;
    let follower = others(cluster.leader(&[1, 2, 3]).await)[0];
    cluster.start(4).await;
    cluster.add(follower, 4, false).await.expect("it is added");
    assert_eq!(cluster.node(4).status().role, Role::Learner);
    assert_eq!(cluster.node(4).cluster(), cluster.node(1).cluster());
    cluster.add(follower, 4, true).await.expect("a learner is promoted by adding it as a voter");
    cluster.until("it has a vote", || cluster.node(4).status().voters.contains(&4)).await;
    cluster.add(follower, 4, true).await.expect("a repeated call succeeds");
}

#[tokio::test(start_paused = true)]
async fn a_learner_replicates_everything_and_has_no_vote() {
    let mut cluster = GrpcCluster::group(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    bootstrap(&cluster.meta(leader)).await;
    cluster.start(4).await;
    cluster.add(leader, 4, false).await.expect("it is added");
    put_tokens(&cluster.meta(leader), 0..5).await;
    wait_for_tokens(&cluster, 4, &names(0..5)).await;
    for id in others(leader) {
        cluster.crash(id).await;
    }
    assert!(put_token(&cluster.meta(leader), "x").await.is_err(), "a learner does not count for the quorum");
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_is_replaced_by_one_with_a_new_number() {
    let mut cluster = GrpcCluster::group(3).await;
    let first = cluster.leader(&[1, 2, 3]).await;
    bootstrap(&cluster.meta(first)).await;
    put_tokens(&cluster.meta(first), 0..5).await;
    cluster.crash(first).await;
    let rest = others(first);
    let leader = cluster.leader(&rest).await;
    cluster.start(4).await;
    cluster.add(rest[0], 4, true).await.expect("two of three are a quorum");
    cluster.remove(rest[1], first).await.expect("a dead member is removed");
    wait_for_tokens(&cluster, 4, &names(0..5)).await;
    // The remaining two members besides 4 would be no quorum of four. One of them and 4 are a quorum of three.
    cluster.crash(leader).await;
    let running = [4, *rest.iter().find(|id| **id != leader).expect("another one")];
    let leader = cluster.leader(&running).await;
    put_token(&cluster.meta(leader), "x").await.expect("they are a quorum");
}

#[tokio::test(start_paused = true)]
async fn a_leader_transfers_the_leadership_before_it_is_removed() {
    let cluster = GrpcCluster::group(3).await;
    let first = cluster.leader(&[1, 2, 3]).await;
    cluster.remove(first, first).await.expect("it is removed");
    let leads = |id: &u64| cluster.node(*id).status().role == Role::Leader;
    assert!(others(first).iter().any(leads), "another member leads, and has removed it");
    let second = cluster.leader(&others(first)).await;
    assert_eq!(cluster.node(second).status().voters, others(first));
    let reason = tokio::time::timeout(TEST_TIMEOUT, cluster.node(first).stopped()).await;
    let reason = reason.expect("a removed member stops");
    assert_eq!(reason, format!("node {first} was removed from the cluster"));
}

#[tokio::test(start_paused = true)]
async fn a_member_can_be_removed_before_the_new_leader_has_committed_anything() {
    const ROUND_TRIP: Duration = Duration::from_millis(200);
    let mut cluster = GrpcCluster::group(3).await;
    let lost = cluster.leader(&[1, 2, 3]).await;
    let [successor, behind] = others(lost)[..] else { panic!("there are three members") };
    bootstrap(&cluster.meta(lost)).await;
    cluster.stop(behind).await;
    put_tokens(&cluster.meta(lost), 0..20).await;

    // The member that is behind confirms the new leader in one round trip, but needs several to get its log.
    cluster.crash(lost).await;
    cluster.delay(behind, ROUND_TRIP);
    cluster.start(behind).await;
    cluster.until("a leader is elected", || cluster.node(successor).status().role == Role::Leader).await;
    tokio::time::sleep(ROUND_TRIP * 3 / 2).await;

    cluster.remove(successor, lost).await.expect("it is removed");
    assert_eq!(cluster.node(successor).status().voters, others(lost));
}

async fn transfer(cluster: &GrpcCluster, by: u64, to: u64) -> Result<u64, tonic::Status> {
    let response = cluster.admin(by).transfer_leader(pb::TransferLeaderRequest { to }).await;
    response.map(|response| response.into_inner().leader)
}

#[tokio::test(start_paused = true)]
async fn the_leadership_is_transferred_to_a_member_that_has_just_restarted() {
    let mut cluster = GrpcCluster::group(3).await;
    bootstrap(&cluster.meta(cluster.leader(&[1, 2, 3]).await)).await;
    for _ in 0..3 {
        let leader = cluster.leader(&[1, 2, 3]).await;
        let [follower, successor] = others(leader)[..] else { panic!("there are three members") };
        cluster.stop(successor).await;
        cluster.start(successor).await;
        // The restarted member needs a moment before it responds, and has received no entry since.
        cluster.leader(&[1, 2, 3]).await;
        assert_eq!(transfer(&cluster, follower, successor).await.expect("it leads"), successor);
        assert_eq!(cluster.leader(&[1, 2, 3]).await, successor);
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_if_the_requested_successor_is_unreachable() {
    let mut cluster = GrpcCluster::group(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    bootstrap(&cluster.meta(leader)).await;
    let stopped = others(leader)[0];
    cluster.stop(stopped).await;
    let refused = transfer(&cluster, leader, stopped).await.expect_err("it is stopped");
    assert!(refused.message().contains(&format!("node {stopped} was not found at")), "{refused}");
    assert_eq!(cluster.node(leader).status().role, Role::Leader);
    put_token(&cluster.meta(leader), "x").await.expect("the leader accepts writes");
    let refused = cluster.add(leader, stopped, true).await.expect_err("its state cannot be checked");
    assert!(refused.message().contains(&format!("node {stopped} was not found at")), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_removed_while_stopped_detects_this_at_its_next_start() {
    let mut cluster = GrpcCluster::group(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    let stopped = others(leader)[0];
    cluster.stop(stopped).await;
    cluster.remove(leader, stopped).await.expect("it is removed");
    cluster.start(stopped).await;
    let reason = tokio::time::timeout(TEST_TIMEOUT, cluster.node(stopped).stopped()).await;
    assert_eq!(reason.expect("it stops"), format!("node {stopped} was removed from the cluster"));
    let status = cluster.admin(stopped).status(pb::StatusRequest { local: true }).await.expect("a status").into_inner();
    assert!(status.nodes[0].error.contains("removed"), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn the_last_voter_cannot_be_removed() {
    let mut cluster = GrpcCluster::group(1).await;
    let refused = cluster.remove(1, 1).await.expect_err("it is the last voter");
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("is the last voter, and cannot be removed"), "{refused}");
    cluster.start(2).await;
    cluster.add(1, 2, false).await.expect("a learner");
    assert!(cluster.remove(1, 1).await.is_err(), "a learner cannot take over");
    let refused = transfer(&cluster, 1, 2).await.expect_err("a learner has no vote");
    assert!(refused.message().contains("a learner cannot lead"), "{refused}");
    cluster.remove(1, 2).await.expect("a learner is removed");
    assert_eq!(cluster.remove(1, 2).await.expect_err("it was removed").code(), Code::NotFound);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_be_added_is_refused_with_the_reason() {
    let mut cluster = GrpcCluster::group(1).await;
    cluster.start_as(7, Formation::Alone).await;
    cluster.start(2).await;
    let add = async |node: u64, address_of: u64| {
        let request = pb::AddNodeRequest { node, address: cluster.address(address_of), voter: true };
        cluster.admin(1).add_node(request).await.expect_err("it is refused").message().to_owned()
    };

    let foreign = add(7, 7).await;
    assert!(foreign.contains("node 7 belongs to cluster"), "{foreign}");
    let misnamed = add(3, 2).await;
    assert!(misnamed.contains("this is node 2, not node 3: add it under the number 2"), "{misnamed}");
    let taken = add(1, 2).await;
    assert!(taken.contains("node 1 is already a member"), "{taken}");

    let renamed = cluster.address(2).replace("127.0.0.1", "localhost");
    let request = pb::AddNodeRequest { node: 2, address: renamed.clone(), voter: true };
    let other =
        cluster.admin(1).add_node(request).await.expect_err("the node has another address").message().to_owned();
    assert!(other.contains(&format!("its own address is {}: add it by that address", cluster.address(2))), "{other}");
    assert!(other.contains(&format!("restart it with `--address {renamed}`")), "{other}");

    let address = add(2, 1).await;
    assert!(address.contains("node 1 already has the address"), "{address}");
    let request = pb::AddNodeRequest { node: 9, address: "127.0.0.1:1".to_owned(), voter: true };
    let unreachable = cluster.admin(1).add_node(request).await.expect_err("no process listens there");
    assert!(unreachable.message().contains("127.0.0.1:1 cannot be added"), "{unreachable}");

    assert_eq!(cluster.node(1).status().voters, [1]);
    assert_eq!(cluster.node(2).status().role, Role::Waiting);
    assert_eq!(cluster.node(2).cluster(), None, "it is still in no group");
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_adds_no_node() {
    let mut cluster = GrpcCluster::new();
    cluster.timing.change_timeout = Duration::from_secs(10);
    cluster.form(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    cluster.start(4).await;
    for id in others(leader) {
        cluster.crash(id).await;
    }
    cluster.add(leader, 4, true).await.expect_err("there is no quorum");
    assert_eq!(cluster.node(4).cluster(), None, "it is still in no group");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lost_its_directory_cannot_rejoin_without_its_removal() {
    let mut cluster = GrpcCluster::group(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    let [wiped, other] = others(leader)[..] else { panic!("three members") };
    cluster.crash(wiped).await;
    cluster.wipe(wiped);
    cluster.start(wiped).await;
    let refused = cluster.add(leader, wiped, true).await.expect_err("its votes are lost");
    assert!(refused.message().contains("its data directory was lost"), "{refused}");
    assert_eq!(cluster.node(wiped).cluster(), None, "it receives no group name");
    // Only the two members with their data count.
    cluster.crash(other).await;
    assert!(put_token(&cluster.meta(leader), "x").await.is_err(), "the wiped member does not count for the quorum");
}

#[tokio::test(start_paused = true)]
async fn the_number_of_a_removed_member_can_be_reused_with_an_empty_directory_only() {
    let mut cluster = GrpcCluster::group(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    bootstrap(&cluster.meta(leader)).await;
    put_tokens(&cluster.meta(leader), 0..5).await;
    let removed = others(leader)[0];
    cluster.stop(removed).await;
    cluster.remove(leader, removed).await.expect("it is removed");

    cluster.start(removed).await;
    let returning = cluster.add(leader, removed, true).await.expect_err("it still has its old directory");
    assert!(returning.message().contains("was a member of cluster"), "{returning}");
    assert!(returning.message().contains("start it with an empty one"), "{returning}");
    assert_eq!(cluster.node(leader).status().voters, others(removed));

    cluster.stop(removed).await;
    cluster.wipe(removed);
    cluster.start(removed).await;
    cluster.add(leader, removed, true).await.expect("its directory is empty");
    wait_for_tokens(&cluster, removed, &names(0..5)).await;

    // The vote of the added member counts.
    cluster.crash(others(removed)[0]).await;
    let leader = cluster.leader(&cluster.running()).await;
    put_token(&cluster.meta(leader), "x").await.expect("they are a quorum");
}

#[tokio::test(start_paused = true)]
async fn a_new_member_with_the_number_of_the_founder_does_not_elect_itself_while_it_catches_up() {
    let mut cluster = GrpcCluster::new();
    cluster.form(1).await;
    bootstrap(&cluster.meta(1)).await;
    cluster.stop(1).await;
    // The beginning of the log, in which node 1 is the only voter.
    let beginning = cluster.root().join("beginning");
    let copy = std::process::Command::new("cp").arg("-R").args([&cluster.directory(1), &beginning]).status();
    assert!(copy.expect("cp").success());
    cluster.start(1).await;
    for id in [2, 3] {
        cluster.start(id).await;
        cluster.add(1, id, true).await.expect("it is added");
    }
    cluster.stop(1).await;
    let leader = cluster.leader(&[2, 3]).await;
    cluster.remove(leader, 1).await.expect("it is removed");
    cluster.wipe(1);
    cluster.start(1).await;
    cluster.add(leader, 1, false).await.expect("its directory is empty");

    // The new node 1 has received only that beginning when it loses its connection.
    cluster.stop(1).await;
    std::fs::copy(cluster.directory(1).join("marker"), beginning.join("marker")).expect("the marker");
    cluster.wipe(1);
    std::fs::rename(&beginning, cluster.directory(1)).expect("the directory");
    cluster.isolate(1);
    cluster.start(1).await;
    // No event shows that an election was skipped. A single voter starts one at once.
    let leads = tokio::time::timeout(Duration::from_secs(3), cluster.node(1).ready()).await;
    assert!(leads.is_err(), "it has elected itself");
}

#[tokio::test(start_paused = true)]
async fn a_single_member_that_gets_a_reachable_address_can_grow_to_three() {
    let mut cluster = GrpcCluster::new();
    cluster.start_as(1, Formation::Alone).await;
    cluster.node(1).ready().await.expect("it founds its group");
    bootstrap(&cluster.meta(1)).await;
    put_tokens(&cluster.meta(1), 0..5).await;

    // A member that ran as `serve` has recorded an address that other members cannot reach.
    cluster.stop(1).await;
    cluster.forget_address(1);
    cluster.start(1).await;
    cluster.node(1).ready().await.expect("it leads again");

    for id in [2, 3] {
        cluster.start(id).await;
        // The member may still be recording its new address, which is a membership change too.
        while let Err(status) = cluster.add(1, id, true).await {
            assert_eq!(status.code(), Code::Aborted, "{status:?}");
            next_poll().await;
        }
    }
    wait_for_tokens(&cluster, 3, &names(0..5)).await;

    cluster.crash(1).await;
    let leader = cluster.leader(&[2, 3]).await;
    put_token(&cluster.meta(leader), "x").await.expect("they are a quorum");
    cluster.start(1).await;
    cluster.leader(&[1, 2, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_catches_up_by_a_snapshot() {
    let mut cluster = GrpcCluster::new();
    cluster.compaction = Compaction::every(50, 5);
    cluster.form(1).await;
    bootstrap(&cluster.meta(1)).await;
    put_tokens(&cluster.meta(1), 0..120).await;
    cluster.until("the log is compacted", || cluster.node(1).status().log_entries < 100).await;
    cluster.start(2).await;
    cluster.add(1, 2, true).await.expect("it is added");
    let expected = tokens(&cluster.meta(1), Consistency::Linearizable).await.1;
    wait_for_tokens(&cluster, 2, &expected).await;
    assert!(cluster.node(2).status().snapshot.is_some(), "it received a snapshot");
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_the_one_before_it() {
    let mut cluster = GrpcCluster::group(1).await;
    for id in 2..=4 {
        cluster.start(id).await;
    }
    let added = futures::future::join_all((2..=4).map(|id| cluster.add(1, id, true))).await;
    assert!(added.iter().all(Result::is_ok), "{added:?}");
    assert_eq!(cluster.node(1).status().voters.len(), 4, "the status shows a change as soon as it is reported");
    let removed = futures::future::join_all((3..=4).map(|id| cluster.remove(1, id))).await;
    assert!(removed.iter().all(Result::is_ok), "{removed:?}");
    assert_eq!(cluster.node(1).status().voters.len(), 2);
}
