//! A majority of the nodes is down, then all of them.

use super::leader::until_accepted;
use super::{in_short_and_long, measured};
use crate::cluster::cluster_fixture::{ClusterFixture, THREE, TIMEOUT};

async fn warm_pulls(cluster: &mut ClusterFixture, names: &[String], when: &str) {
    let pulls = in_short_and_long(1_000, 10_000).to_string();
    let mut args = vec!["--runners", "12", "--pulls", &pulls];
    args.extend(names.iter().map(String::as_str));
    let report = cluster.load(&args).report(TIMEOUT).await;
    report.assert_no_failure(when);
    measured!(
        "{} warm pulls {when} in {:.1} s, the slowest {:.2?}, none failed",
        report.pulls,
        report.seconds,
        report.slowest
    );
}

/// Waits until the alerts, the last gateway and the surviving node all say that two of three nodes are gone.
pub(super) async fn until_lost_quorum_is_reported(cluster: &ClusterFixture, survivor: usize) {
    cluster.until_status_has_error(cluster.gateways.len() - 1, "The metadata is not accepting writes");
    cluster.monitoring().until_pages_are(&["RoadsteadNoLeader"]).await;

    let readiness = cluster.request(&format!("http://{}/readyz", cluster.nodes[survivor].health)).await;
    assert_eq!(readiness.text().await.unwrap(), "not ready: no leader is known\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn pulls_succeed_without_a_quorum_and_without_any_node() {
    let mut cluster = ClusterFixture::start(THREE).await;
    let warm = cluster.upstream.create_image("library/warm:1", 10, &[30_000, 10_000], false).await;
    let addresses: Vec<_> = cluster.gateways.iter().map(|gateway| gateway.pulls).collect();
    for address in &addresses {
        cluster.pull_with_clients(&warm, *address, 1, TIMEOUT).await;
    }
    let names: Vec<String> = addresses.iter().map(|address| warm.at(*address)).collect();
    cluster.until_alerts_are(&[]).await;

    // The leader survives. No other node can take its place, so raft keeps calling it the leader.
    let leader = cluster.until_leader_elected().await;
    cluster.nodes[(leader + 1) % 3].kill();
    cluster.until_alerts_are(&["RoadsteadDown", "RoadsteadNodeMissing"]).await;
    cluster.monitoring().until_pages_are(&[]).await;
    cluster.nodes[(leader + 2) % 3].kill();
    until_lost_quorum_is_reported(&cluster, leader).await;
    warm_pulls(&mut cluster, &names, "without a quorum").await;

    // Images with several layers, at every gateway.
    let mut cold = Vec::new();
    for (number, address) in addresses.iter().enumerate() {
        let image = cluster
            .upstream
            .create_image(&format!("library/cold{number}:1"), 20 + number as u64, &[3_000_000, 500_000], false)
            .await;
        let load = cluster.load(&["--runners", "4", &image.at(*address)]);
        let report = load.report(TIMEOUT).await;
        report.assert_no_failure("a cold pull without a quorum");
        measured!("a cold pull without a quorum took {:.2?}", report.slowest);
        cold.push(image);
    }

    // Each gateway downloads for its own clients, and only once.
    let shared = cluster.upstream.create_image("library/shared:1", 30, &[2_000_000], false).await;
    let load = cluster.load(&["--runners", "12", &shared.at(cluster.balancer)]);
    load.report(TIMEOUT).await.assert_no_failure("cold pulls at all gateways without a quorum");
    let downloads = cluster.upstream.counters().await.gets_of(&shared.largest().digest);
    measured!("without a quorum the upstream received {downloads} requests for one layer");
    assert!((1..=3).contains(&downloads), "{downloads} downloads of one layer by three gateways");
    cold.push(shared);

    cluster.nodes[leader].kill();
    warm_pulls(&mut cluster, &names, "without any node").await;
    cluster.monitoring().until_pages_are(&["RoadsteadNeedsAttention/gateway_cut_off"]).await;

    let ClusterFixture { nodes, network, sandbox, .. } = &mut cluster;
    for node in nodes {
        node.start(sandbox, network);
    }
    measured!("writes were accepted {:.2?} after the nodes were started", until_accepted(&cluster).await);
    for image in &cold {
        measured!("{} was recorded {:.2?} later", image.name, cluster.until_recorded(image).await);
    }
    cluster.until_alerts_are(&[]).await;

    // A restarted gateway finds the images that were fetched without a quorum.
    cluster.upstream.take_down().await;
    cluster.gateways[1].stop().await;
    let ClusterFixture { gateways, network, sandbox, .. } = &mut cluster;
    gateways[1].start(sandbox, network);
    cluster.until_ready(1).await;
    for image in cold.iter().chain([&warm]) {
        cluster.pull_with_clients(image, addresses[1], 1, TIMEOUT).await;
    }

    // This time, a follower survives.
    let leader = cluster.until_leader_elected().await;
    cluster.nodes[leader].kill();
    cluster.nodes[(leader + 1) % 3].kill();
    until_lost_quorum_is_reported(&cluster, (leader + 2) % 3).await;
}
