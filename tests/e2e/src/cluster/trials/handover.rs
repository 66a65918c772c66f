//! The gateway that leads a download is killed.

use tokio::time::timeout;

use super::{in_short_and_long, measured};
use crate::cluster::cluster_fixture::{ClusterFixture, THREE, TIMEOUT};
use roadstead_testkit::wait_until;

/// Gateways relay a download in pieces. This much of it may be in transit between them.
const PIECES: u64 = 4 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn a_download_continues_when_its_leading_gateway_is_killed() {
    let size = in_short_and_long(100_000_000, 1_000_000_000);
    // One connection, so that the upstream can hold the download at its middle.
    let mut cluster = ClusterFixture::start(THREE).await;
    cluster.restart_gateways_with("--parallel-ranges=false").await;
    cluster.until_alerts_are(&[]).await;
    let image = cluster.upstream.create_image("library/large:1", 2, &[size], false).await;
    let blob = image.largest().clone();
    let half = size / 2;
    cluster.upstream.hang(&blob, half).await;

    // The gateway with the first request leads the download.
    let first = cluster.load(&[&image.at(cluster.gateways[0].pulls)]);
    let upstream = &cluster.upstream;
    wait_until("the download begins", TIMEOUT, async || upstream.counters().await.bytes_of(&blob.digest) > 0).await;
    let others: Vec<_> = [1, 2, 1, 2].map(|gateway| image.at(cluster.gateways[gateway].pulls)).to_vec();
    let others: Vec<_> = others.iter().map(|name| cluster.load(&[name])).collect();
    for gateway in [1, 2] {
        let reading = cluster.read_blob(gateway, &image, &blob, half - PIECES);
        timeout(TIMEOUT, reading).await.expect("the other gateways follow the download");
    }
    cluster.gateways[0].kill();

    let cut_off = first.report(TIMEOUT).await;
    measured!("client of the killed gateway: {:?}", cut_off.failures.keys());
    for load in others {
        let report = load.report(TIMEOUT).await;
        report.assert_no_failure("a client of another gateway");
        assert_eq!(report.resumed, 0, "the client's connection was interrupted");
        measured!("a client of another gateway pulled in {:.1?}", report.slowest);
    }
    let counters = cluster.upstream.counters().await;
    let sent = counters.bytes_of(&blob.digest);
    let gets = counters.gets_of(&blob.digest);
    measured!(
        "the upstream sent {sent} bytes for a blob of {} bytes in {gets} responses ({:.3} times)",
        blob.size,
        sent as f64 / blob.size as f64
    );
    // The upstream sends again what the killed gateway had not relayed.
    assert!(sent <= blob.size + 2 * PIECES, "{sent} bytes");
    cluster.until_alerts_are(&["RoadsteadDown"]).await;

    // The download that the followers completed is stored, and no stale lease blocks it.
    cluster.upstream.take_down().await;
    let after = image.at(cluster.gateways[2].pulls);
    cluster.load(&[&after]).report(TIMEOUT).await.assert_no_failure("a pull without the upstream");

    // Requests for other images fail.
    for gateway in &cluster.gateways[1..] {
        let path = "v2/virtual_registries/container/1/library/other/manifests/1";
        assert!(cluster.request(&format!("http://{}/{path}", gateway.pulls)).await.status().is_server_error());
    }
    cluster.until_alerts_are(&["RoadsteadDown", "RoadsteadNeedsAttention/upstream_failing"]).await;
}
