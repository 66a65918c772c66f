//! The network is partitioned, in one direction or both; links are slow and lose packets.
//!
//! Each process has its own network namespace. Packets are dropped with iptables, and links are throttled with `tc
//! tbf`. If the kernel lacks a feature, the trial reports that it skipped that part.
//!
//! A gateway that cannot reach the nodes, or the leader of a download, downloads for its own clients, so a blob may be
//! downloaded twice. When the raft leader is cut off, writes resume as soon as there is a new one, but one that was
//! sent in the first second may time out after five.

use std::time::Duration;

use crate::cluster::history::check;

use super::leader::until_accepted;
use super::{in_short_and_long, measured};
use crate::cluster::cluster_fixture::{ClusterFixture, THREE, TIMEOUT};
use crate::cluster::writers::Writers;
use roadstead_testkit::wait_until;

const NODES: [&str; 3] = ["node1", "node2", "node3"];

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_without_any_node_serves_pulls() {
    let mut cluster = ClusterFixture::start_on_hosts(THREE).await;
    let warm = cluster.upstream.create_image("library/warm:1", 10, &[100_000], false).await;
    let cut_off = cluster.gateways[0].pulls;
    let other = cluster.gateways[1].pulls;
    cluster.pull_with_clients(&warm, cut_off, 1, TIMEOUT).await;
    cluster.network.partition(&["gateway1"], &NODES);

    let report = cluster.load(&["--runners", "8", "--pulls", "2000", &warm.at(cut_off)]).report(TIMEOUT).await;
    report.assert_no_failure("warm pulls at a gateway without nodes");
    measured!("{} warm pulls, the slowest {:.2?}", report.pulls, report.slowest);
    let cold = cluster.upstream.create_image("library/cold:1", 11, &[2_000_000, 100_000], false).await;
    let report = cluster.load(&["--runners", "4", &cold.at(cut_off)]).report(TIMEOUT).await;
    report.assert_no_failure("cold pulls at a gateway without nodes");
    measured!("cold pulls, the slowest {:.2?}", report.slowest);
    // The other processes are not affected.
    let another = cluster.upstream.create_image("library/another:1", 12, &[500_000], false).await;
    cluster.pull_with_clients(&another, other, 4, TIMEOUT).await;

    cluster.network.remove_faults();
    measured!("everything was recorded {:.2?} after the partition ended", cluster.until_recorded(&cold).await);
    cluster.upstream.take_down().await;
    cluster.pull_with_clients(&cold, other, 1, TIMEOUT).await;
    cluster.pull_with_clients(&another, cut_off, 1, TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_cannot_reach_the_leader_of_a_download_serves_the_blob() {
    let mut cluster = ClusterFixture::start_on_hosts(THREE).await;
    let image = cluster.upstream.create_image("library/large:1", 13, &[40_000_000], false).await;
    let digest = image.largest().digest.clone();
    cluster.upstream.bandwidth(Some(8_000_000)).await;

    let leader = cluster.load(&[&image.at(cluster.gateways[0].pulls)]);
    let upstream = &cluster.upstream;
    wait_until("the download begins", TIMEOUT, async || upstream.counters().await.bytes_of(&digest) > 0).await;
    let names: Vec<_> = [1, 2].map(|gateway| image.at(cluster.gateways[gateway].pulls)).to_vec();
    let followers: Vec<_> = names.iter().map(|name| cluster.load(&["--runners", "2", name])).collect();
    let upstream = &cluster.upstream;
    wait_until("a third of the blob was sent", TIMEOUT, async || {
        upstream.counters().await.bytes_of(&digest) > 13_000_000
    })
    .await;

    cluster.network.partition(&["gateway1"], &["gateway2"]);
    for load in followers {
        let report = load.report(TIMEOUT).await;
        report.assert_no_failure("clients of followers");
        measured!(
            "clients of a follower pulled in {:.1?}, {} connections were interrupted",
            report.slowest,
            report.resumed
        );
    }
    leader.report(TIMEOUT).await.assert_no_failure("the leader's client");
    measured!(
        "the upstream sent {:.2} times the blob",
        cluster.upstream.counters().await.bytes_of(&digest) as f64 / 40e6
    );
}

/// Isolates the leader in all possible ways while clients write and read, and then checks the history.
#[tokio::test(flavor = "multi_thread")]
async fn no_write_is_lost_when_the_leader_is_partitioned() {
    let mut cluster = ClusterFixture::start_on_hosts(THREE).await;
    let writers = Writers::start(12, 7, || cluster.meta());

    for (fault, blocks_sending, blocks_receiving) in
        [("isolated", true, true), ("unable to send", true, false), ("unable to receive", false, true)]
    {
        let goal = writers.acknowledged() + 500;
        wait_until("writes are acknowledged", TIMEOUT, async || writers.acknowledged() >= goal).await;
        let leader = cluster.until_leader_elected().await;
        for other in NODES.iter().filter(|name| **name != NODES[leader]) {
            if blocks_sending {
                cluster.network.block(NODES[leader], other);
            }
            if blocks_receiving {
                cluster.network.block(other, NODES[leader]);
            }
        }
        measured!("leader {fault}: a write was accepted after {:.2?}", until_accepted(&cluster).await);
        let goal = writers.acknowledged() + 500;
        wait_until("writes are acknowledged", TIMEOUT, async || writers.acknowledged() >= goal).await;
        cluster.network.remove_faults();
    }

    until_accepted(&cluster).await;
    cluster.until_caught_up().await;
    let meta = cluster.meta();
    let history = writers.history(&meta).await;
    let checked = check(&history).unwrap_or_else(|verdict| panic!("{verdict}"));
    measured!(
        "{} writes acknowledged, {} of unknown outcome, {} operations checked: none lost",
        history.acknowledged(),
        history.unknown(),
        checked.operations
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pulls_succeed_over_slow_and_lossy_links() {
    pull_over_bad_links(ClusterFixture::start_on_hosts(THREE).await).await;
}

/// Only relays can delay bytes.
#[tokio::test(flavor = "multi_thread")]
async fn pulls_succeed_over_delayed_links() {
    pull_over_bad_links(ClusterFixture::start(THREE).await).await;
}

async fn pull_over_bad_links(mut cluster: ClusterFixture) {
    let image = cluster.upstream.create_image("library/image:1", 14, &[3_000_000, 400_000], false).await;
    let network = &cluster.network;
    let lossy = NODES.iter().flat_map(|from| NODES.iter().map(move |to| (from, to))).filter(|(from, to)| from != to);
    let lossy: Vec<bool> = lossy.map(|(from, to)| network.lose(from, to, 5)).collect();
    let lossy = lossy.into_iter().all(|is_lossy| is_lossy);
    let others = ["node1", "node2", "node3", "gateway2", "gateway3", "s3", "upstream"];
    let slow = network.slow("gateway1", &others, 2_000_000);
    let delayed = network.delay("gateway2", "node1", Duration::from_millis(20));
    measured!(
        "applied faults: 5 % packet loss between nodes ({lossy}), 2 MB/s for gateway1 ({slow}), 20 ms between gateway2 and node1 ({delayed})"
    );

    measured!("a write was accepted after {:.2?}", until_accepted(&cluster).await);
    let names: Vec<String> = cluster.gateways.iter().map(|gateway| image.at(gateway.pulls)).collect();
    let pulls = in_short_and_long(18, 60).to_string();
    let mut args = vec!["--runners", "6", "--pulls", &pulls];
    args.extend(names.iter().map(String::as_str));
    let report = cluster.load(&args).report(TIMEOUT).await;
    report.assert_no_failure("pulls over slow and lossy links");
    measured!("{} pulls, the slowest {:.2?}", report.pulls, report.slowest);

    let digest = &image.largest().digest;
    assert_eq!(cluster.upstream.counters().await.gets_of(digest), 1, "the blob was downloaded more than once");
}
