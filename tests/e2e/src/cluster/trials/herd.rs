//! Many clients pull the same image at once.

use std::time::Instant;

use super::{in_short_and_long, measured};
use crate::cluster::cluster_fixture::{ClusterFixture, THREE, TIMEOUT};
use crate::support::engines::{start_containerd, start_docker};

const UPSTREAM: u64 = 2_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_pulls_of_one_image_cause_one_download() {
    let clients = in_short_and_long(50, 300);
    let mut cluster = ClusterFixture::start(THREE).await;
    let image =
        cluster.upstream.create_image("library/herd:1", 1, &[8_000_000, 6_000_000, 4_000_000, 2_000_000], true).await;
    let _engines = [start_docker(&cluster.sandbox, "{}"), start_containerd(&cluster.sandbox)];
    cluster.upstream.bandwidth(Some(UPSTREAM)).await;

    let direct = cluster.load(&[&format!("http://{}/{}", cluster.upstream.address, image.name)]).report(TIMEOUT).await;
    direct.assert_no_failure("the direct pull");
    cluster.upstream.reset_counters().await;

    let load = cluster.load(&["--runners", &clients.to_string(), &image.at(cluster.balancer)]);
    let began = Instant::now();
    let name = image.at(cluster.balancer).replace("http://", "");
    let commands = ["docker pull -q", "podman pull -q --tls-verify=false", "ctr images pull --plain-http"];
    for pull in commands.map(|command| cluster.sandbox.start("engines", &format!("{command} {name}"))) {
        assert_eq!(pull.ended_within(TIMEOUT).code, Some(0));
    }
    let mut slowest = began.elapsed();
    measured!("docker, podman and containerd pulled in {slowest:.1?}");

    let report = load.report(TIMEOUT).await;
    report.assert_no_failure("concurrent pulls");
    assert_eq!(report.pulls, clients);
    slowest = slowest.max(report.slowest);
    let ratio = slowest.as_secs_f64() / direct.slowest.as_secs_f64();
    measured!(
        "{clients} pulls of {} bytes at {UPSTREAM} bytes/s: direct pull {:.1?}, slowest pull of the load driver {:.1?}, slowest of all {ratio:.2} times the direct pull",
        image.bytes(),
        direct.slowest,
        report.slowest
    );

    let counters = cluster.upstream.counters().await;
    measured!("the upstream answered {} GETs for {} blobs and a manifest", counters.gets().len(), image.blobs.len());
    // On a machine that is so slow that a gateway is silent for longer than a session lasts, another gateway takes its
    // downloads over.
    for blob in &image.blobs {
        let sent = counters.bytes_of(&blob.digest);
        let once = blob.size;
        assert!(
            (once..=2 * once).contains(&sent),
            "the upstream sent {sent} bytes for a blob of {once} bytes and {clients} clients: {:#?}",
            counters.gets()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_byte_is_downloaded_once_also_by_several_connections() {
    let mut cluster = ClusterFixture::start(THREE).await;
    let size = in_short_and_long(16_000_000, 64_000_000);
    let image = cluster.upstream.create_image("library/large:1", 1, &[size], false).await;
    cluster.upstream.limit_each_connection(in_short_and_long(1_000_000, 10_000_000)).await;
    let report = cluster.load(&["--runners", "64", &image.at(cluster.balancer)]).report(TIMEOUT).await;
    report.assert_no_failure("concurrent pulls");
    let counters = cluster.upstream.counters().await;
    let sent = counters.bytes_of(&image.largest().digest);
    let gets = counters.gets_of(&image.largest().digest);
    measured!("the upstream sent {sent} bytes for a layer of {size}, in {gets} responses");
    assert!(gets > 8 && sent < size * 5 / 4);
}
