//! All processes are killed at once, and start again with their data or from a snapshot.

use std::process::Command;
use std::time::Instant;

use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::query::Consistency;

use super::leader::until_accepted;
use super::measured;
use crate::cluster::cluster_fixture::{ClusterFixture, THREE, TIMEOUT};
use crate::cluster::history::check;
use crate::cluster::writers::Writers;
use roadstead_testkit::{roadstead_program, run, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_recovers_when_all_processes_are_killed() {
    let mut cluster = ClusterFixture::start(THREE).await;
    let warm = cluster.upstream.create_image("library/warm:1", 16, &[600_000, 100_000], false).await;
    let large = cluster.upstream.create_image("library/large:1", 17, &[60_000_000], false).await;
    cluster.pull_with_clients(&warm, cluster.balancer, 3, TIMEOUT).await;
    cluster.until_recorded(&warm).await;
    cluster.upstream.bandwidth(Some(10_000_000)).await;
    let writers = Writers::start(8, 13, || cluster.meta());
    wait_until("writes are acknowledged", TIMEOUT, async || writers.acknowledged() > 500).await;
    // During a download.
    let load = cluster.load(&[&large.at(cluster.gateways[0].pulls)]);
    let upstream = &cluster.upstream;
    let digest = &large.largest().digest;
    wait_until("the download begins", TIMEOUT, async || upstream.counters().await.bytes_of(digest) > 5_000_000).await;

    let ClusterFixture { nodes, gateways, network, sandbox, .. } = &mut cluster;
    for member in nodes.iter_mut().chain(gateways.iter_mut()) {
        member.kill();
    }
    // The client has to start again once the processes are back.
    drop(load);
    for member in nodes.iter_mut().chain(gateways.iter_mut()) {
        member.start(sandbox, network);
    }

    measured!("a write was accepted {:.2?} after the restart of all processes", until_accepted(&cluster).await);
    for gateway in 0..3 {
        cluster.until_ready(gateway).await;
    }
    let goal = writers.acknowledged() + 500;
    wait_until("writes are acknowledged", TIMEOUT, async || writers.acknowledged() >= goal).await;

    cluster.pull_with_clients(&large, cluster.balancer, 6, TIMEOUT).await;
    cluster.upstream.take_down().await;
    for gateway in 0..3 {
        let address = cluster.gateways[gateway].pulls;
        cluster.pull_with_clients(&warm, address, 1, TIMEOUT).await;
    }

    let meta = cluster.meta();
    let history = writers.history(&meta).await;
    check(&history).unwrap_or_else(|verdict| panic!("{verdict}"));
    measured!("{} writes acknowledged, {} of unknown outcome, none lost", history.acknowledged(), history.unknown());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_restores_a_cluster_that_has_lost_all_nodes() {
    let mut cluster = ClusterFixture::start(THREE).await;
    let image = cluster.upstream.create_image("library/warm:1", 18, &[600_000, 100_000], false).await;
    cluster.pull_with_clients(&image, cluster.balancer, 3, TIMEOUT).await;
    cluster.until_recorded(&image).await;
    let snapshot = cluster.sandbox.path("metadata.snapshot").display().to_string();
    cluster.administer(&["snapshot", "--out", &snapshot]);
    let upstreams = cluster.meta().configuration(Consistency::Linearizable).await.unwrap().upstreams;
    for node in &mut cluster.nodes {
        node.kill();
        std::fs::remove_dir_all(cluster.sandbox.path(node.data_directory())).unwrap();
    }

    let began = Instant::now();
    let data = cluster.sandbox.path(cluster.nodes[0].data_directory()).display().to_string();
    let address = cluster.nodes[0].address.to_string();
    let mut restore = Command::new(roadstead_program());
    restore.args(["cluster", "restore", "--snapshot", &snapshot, "--node-id", "1", "--address", &address]);
    restore.args(["--data-dir", &data]);
    run(&mut restore);

    let ClusterFixture { nodes, network, sandbox, .. } = &mut cluster;
    for node in nodes.iter_mut() {
        node.start(sandbox, network);
    }
    cluster.until_leader_elected().await;
    for number in 1..3 {
        let address = cluster.nodes[number].address.to_string();
        let answers = async || cluster.node_client.status(&address).await.is_some();
        wait_until("a node answers", TIMEOUT, answers).await;
        cluster.administer(&["add", "--id", &(number + 1).to_string(), "--address", &address]);
    }

    // The gateways run on, and find the new cluster at the old addresses.
    cluster.until_recorded(&image).await;
    assert_eq!(cluster.meta().configuration(Consistency::Linearizable).await.unwrap().upstreams, upstreams);
    cluster.upstream.take_down().await;
    for gateway in 0..3 {
        let address = cluster.gateways[gateway].pulls;
        cluster.pull_with_clients(&image, address, 1, TIMEOUT).await;
    }
    measured!("configuration and entries were back {:.2?} after the loss of all nodes", began.elapsed());
}
