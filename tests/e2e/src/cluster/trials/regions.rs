//! Two regions with a bucket each; the second one has a learner instead of a voter. Tests what is copied between them,
//! and what works when they are separated.
//!
//! The processes are connected through relays, which can add latency.

use std::fs;

use super::measured;
use super::quorum::until_lost_quorum_is_reported;
use crate::cluster::cluster_fixture::{ClusterFixture, THREE, TIMEOUT, Topology};
use roadstead_testkit::wait_until;

const TWO_REGIONS: Topology = Topology { region: Some("eu"), ..THREE };
/// The index of the second region's gateway, and of its node.
const EU: usize = 2;

fn objects(cluster: &ClusterFixture, bucket: &str) -> usize {
    let files =
        |folder: &str| fs::read_dir(cluster.sandbox.path("s3").join(bucket).join(folder)).map_or(0, Iterator::count);
    files("sha256")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_copies_from_the_other_and_serves_pulls_without_it() {
    let mut cluster = ClusterFixture::start(TWO_REGIONS).await;
    let first = cluster.upstream.create_image("library/first:1", 301, &[5_000_000, 40_000], false).await;
    let second = cluster.upstream.create_image("library/second:1", 302, &[3_000_000, 50_000], false).await;
    for image in [&first, &second] {
        let from = cluster.gateways[0].pulls;
        cluster.pull_with_clients(image, from, 3, TIMEOUT).await;
        cluster.until_recorded(image).await;
    }

    // The second region copies what the first one has fetched, and keeps the copy.
    cluster.upstream.reset_counters().await;
    let eu = cluster.gateways[EU].pulls;
    cluster.pull_with_clients(&first, eu, 3, TIMEOUT).await;
    let requests = cluster.upstream.counters().await.gets();
    assert!(requests.is_empty(), "unexpected upstream requests: {requests:?}");
    let all = first.blobs.len() + 1;
    wait_until("the copies are stored", TIMEOUT, async || objects(&cluster, "trials-eu") == all).await;
    // Content that is not recorded when its gateway is killed is lost.
    cluster.until_recorded_in("eu".parse().unwrap(), &first).await;
    measured!("{} bytes came from the other region's bucket, none from the upstream", first.bytes());

    cluster.until_alerts_are(&[]).await;

    // Without a quorum and an upstream, the learner still knows the location of the other image, and the other bucket
    // has it.
    for node in &mut cluster.nodes[..EU] {
        node.kill();
    }
    until_lost_quorum_is_reported(&cluster, EU).await;
    cluster.upstream.take_down().await;
    cluster.pull_with_clients(&second, eu, 3, TIMEOUT).await;
    measured!("without a quorum the learner served the location of an image in the other region");

    // The other region is down, including its bucket. Copies in this region are still available.
    for gateway in &mut cluster.gateways[..EU] {
        gateway.kill();
    }
    fs::remove_dir_all(cluster.sandbox.path("s3/trials")).unwrap();
    fs::create_dir(cluster.sandbox.path("s3/trials")).unwrap();
    for node in 0..EU {
        let ClusterFixture { nodes, network, sandbox, .. } = &mut cluster;
        nodes[node].start(sandbox, network);
    }
    cluster.until_leader_elected().await;
    cluster.gateways[EU].kill();
    let ClusterFixture { gateways, network, sandbox, .. } = &mut cluster;
    gateways[EU].arguments.push("--blob-disk=0".to_owned());
    gateways[EU].start(sandbox, network);
    cluster.until_ready(EU).await;
    cluster.pull_with_clients(&first, eu, 3, TIMEOUT).await;
    measured!("without the other region and its bucket, copied images are served, also after a restart");
}
