//! All processes are restarted, at once and in sequence.

use std::process::Command;
use std::time::Instant;

use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::query::Consistency;

use super::leader::until_accepted;
use super::measured;
use crate::cluster::cluster_fixture::{ClusterFixture, Shape, THREE, TIMEOUT, previous_roadstead};
use crate::cluster::history::check;
use crate::cluster::writers::Writers;
use roadstead_testkit::{roadstead_program, run, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_recovers_when_all_processes_are_killed() {
    let mut world = ClusterFixture::start(THREE).await;
    let warm = world.upstream.create_image("library/warm:1", 16, &[600_000, 100_000], false).await;
    let large = world.upstream.create_image("library/large:1", 17, &[60_000_000], false).await;
    world.pull_with_clients(&warm, world.balancer, 3, TIMEOUT).await;
    world.until_recorded(&warm).await;
    world.upstream.bandwidth(Some(10_000_000)).await;
    let writers = Writers::start(8, 13, || world.meta());
    wait_until("writes are acknowledged", TIMEOUT, async || writers.acknowledged() > 500).await;
    // During a download.
    let load = world.load(&[&large.at(world.gateways[0].pulls)]);
    let upstream = &world.upstream;
    let digest = &large.largest().digest;
    wait_until("the download begins", TIMEOUT, async || upstream.counters().await.bytes_of(digest) > 5_000_000).await;

    let ClusterFixture { nodes, gateways, network, sandbox, .. } = &mut world;
    for member in nodes.iter_mut().chain(gateways.iter_mut()) {
        member.kill();
    }
    // The client has to start again once the processes are back.
    drop(load);
    for member in nodes.iter_mut().chain(gateways.iter_mut()) {
        member.start(sandbox, network);
    }

    measured!("a write was accepted {:.2?} after the restart of all processes", until_accepted(&world).await);
    for gateway in 0..3 {
        world.until_ready(gateway).await;
    }
    let goal = writers.acknowledged() + 500;
    wait_until("writes are acknowledged", TIMEOUT, async || writers.acknowledged() >= goal).await;

    world.pull_with_clients(&large, world.balancer, 6, TIMEOUT).await;
    world.upstream.take_down().await;
    for gateway in 0..3 {
        let address = world.gateways[gateway].pulls;
        world.pull_with_clients(&warm, address, 1, TIMEOUT).await;
    }

    let meta = world.meta();
    let history = writers.history(&meta).await;
    check(&history).unwrap_or_else(|verdict| panic!("{verdict}"));
    measured!("{} writes acknowledged, {} of unknown outcome, none lost", history.acknowledged(), history.unknown());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_pull_fails_while_nodes_and_then_gateways_are_upgraded() {
    upgrade(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_pull_fails_while_gateways_and_then_nodes_are_upgraded() {
    upgrade(false).await;
}

/// Stops each process of the previous version and starts it with the current one, under load.
async fn upgrade(nodes_first: bool) {
    let mut world = ClusterFixture::start(Shape { program: previous_roadstead, ..THREE }).await;
    let mut names = Vec::new();
    for number in 0..120 {
        let name = format!("library/image{number}:1");
        names
            .push(world.upstream.create_image(&name, 200 + number, &[300_000, 30_000], false).await.at(world.balancer));
    }
    // Slow enough that a download is always in progress.
    world.upstream.bandwidth(Some(4_000_000)).await;
    let mut args = vec!["--runners", "8", "--time", "1h"];
    args.extend(names.iter().map(String::as_str));
    let load = world.load(&args);
    if nodes_first {
        upgrade_nodes(&mut world).await;
        upgrade_gateways(&mut world).await;
    } else {
        upgrade_gateways(&mut world).await;
        upgrade_nodes(&mut world).await;
    }
    load.interrupt();
    let report = load.report(TIMEOUT).await;
    report.assert_no_failure("pulls during an upgrade");
    measured!(
        "{} pulls in {:.0} s, the slowest {:.2?}; {} interrupted downloads were resumed; none failed",
        report.pulls,
        report.seconds,
        report.slowest,
        report.resumed
    );
}

async fn upgrade_nodes(world: &mut ClusterFixture) {
    for node in 0..3 {
        world.nodes[node].stop().await;
        let ClusterFixture { nodes, network, sandbox, .. } = &mut *world;
        nodes[node].program = roadstead_program();
        nodes[node].start(sandbox, network);
        let elapsed = world.until_caught_up().await;
        measured!("node{} caught up after {elapsed:.2?}", node + 1);
    }
}

async fn upgrade_gateways(world: &mut ClusterFixture) {
    for gateway in 0..3 {
        world.gateways[gateway].stop().await;
        let ClusterFixture { gateways, network, sandbox, .. } = &mut *world;
        gateways[gateway].program = roadstead_program();
        gateways[gateway].start(sandbox, network);
        world.until_ready(gateway).await;
        // Before the next gateway restarts.
        world.until_balanced(gateway).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_restores_a_cluster_that_has_lost_all_nodes() {
    let mut world = ClusterFixture::start(THREE).await;
    let image = world.upstream.create_image("library/warm:1", 18, &[600_000, 100_000], false).await;
    world.pull_with_clients(&image, world.balancer, 3, TIMEOUT).await;
    world.until_recorded(&image).await;
    let snapshot = world.sandbox.path("metadata.snapshot").display().to_string();
    world.administer(&["snapshot", "--out", &snapshot]);
    let upstreams = world.meta().configuration(Consistency::Linearizable).await.unwrap().upstreams;
    for node in &mut world.nodes {
        node.kill();
        std::fs::remove_dir_all(world.sandbox.path(node.data_directory())).unwrap();
    }

    let began = Instant::now();
    let data = world.sandbox.path(world.nodes[0].data_directory()).display().to_string();
    let address = world.nodes[0].address.to_string();
    let mut restore = Command::new(roadstead_program());
    restore.args(["cluster", "restore", "--snapshot", &snapshot, "--node-id", "1", "--address", &address]);
    restore.args(["--data-dir", &data]);
    run(&mut restore);

    let ClusterFixture { nodes, network, sandbox, .. } = &mut world;
    for node in nodes.iter_mut() {
        node.start(sandbox, network);
    }
    world.until_leader_elected().await;
    for number in 1..3 {
        let address = world.nodes[number].address.to_string();
        let answers = async || world.node_client.status(&address).await.is_some();
        wait_until("a node answers", TIMEOUT, answers).await;
        world.administer(&["add", "--id", &(number + 1).to_string(), "--address", &address]);
    }

    // The gateways run on, and find the new cluster at the old addresses.
    world.until_recorded(&image).await;
    assert_eq!(world.meta().configuration(Consistency::Linearizable).await.unwrap().upstreams, upstreams);
    world.upstream.take_down().await;
    for gateway in 0..3 {
        let address = world.gateways[gateway].pulls;
        world.pull_with_clients(&image, address, 1, TIMEOUT).await;
    }
    measured!("configuration and entries were back {:.2?} after the loss of all nodes", began.elapsed());
}
