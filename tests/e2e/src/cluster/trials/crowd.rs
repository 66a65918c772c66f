//! With redirects on, many clients pull a layer that is not stored yet.
//!
//! `the_bucket_serves_a_crowd` has 300 clients pull a layer of 16 MB through three gateways. Each gateway is limited to
//! 400 Mbit/s, the upstream sends the layer in four seconds, and the S3 server has no limit. The bytes of the gateways
//! include what they send to each other and to the bucket.

use std::time::{Duration, Instant};

use roadstead_testkit::cluster::ADMIN_TOKEN;
use roadstead_testkit::{Process, Signal, wait_until};

use super::measured;
use crate::cluster::cluster_fixture::{ClusterFixture, THREE, TIMEOUT, Topology};
use crate::cluster::upstream::Image;
use crate::support::engines::{start_containerd, start_docker};
use crate::support::is_long;

const REDIRECTING: Topology = Topology {
    nodes: 1,
    settings: "[storage.redirect]\nmode = 'auto'\nnetworks = ['10.0.0.0/8']\nmin_size = '1MiB'\n",
    ..THREE
};

/// The bytes that the gateways' network interfaces have sent: to clients, to each other and to the bucket.
fn sent_by_gateways(cluster: &ClusterFixture) -> u64 {
    let mut sent = 0;
    for gateway in &cluster.gateways {
        let links = cluster.sandbox.json(&format!("ip -n {} -json -stats link show eth0", gateway.name));
        sent += links[0]["stats64"]["tx"]["bytes"].as_u64().unwrap();
    }
    sent
}

/// The median time of a pull, when all clients start at once.
async fn median_pull(cluster: &mut ClusterFixture, name: &str, clients: u64) -> Duration {
    let report = cluster.load(&["--runners", &clients.to_string(), name]).report(TIMEOUT).await;
    report.assert_no_failure(name);
    assert_eq!(report.pulls, clients);
    report.median
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bucket_serves_a_crowd_on_a_new_layer() {
    const CLIENTS: u64 = 300;
    const SIZE: u64 = 16_000_000;
    let mut cluster = ClusterFixture::start_on_hosts(REDIRECTING).await;
    let balancer = cluster.balancer;
    for gateway in &cluster.gateways {
        assert!(cluster.network.slow(&gateway.name, &[], 400_000_000 / 8));
    }
    // A download takes four seconds, so that the whole crowd arrives before the layer is stored.
    cluster.upstream.bandwidth(Some(SIZE / 4)).await;
    let lone = cluster.upstream.create_image("library/lone:1", 1, &[SIZE], false).await;
    let warmed = cluster.upstream.create_image("library/warmed:1", 2, &[SIZE], false).await;
    let new = cluster.upstream.create_image("library/new:1", 3, &[SIZE], false).await;

    let at_upstream = format!("http://{}/{}", cluster.upstream.address, lone.name);
    let direct = median_pull(&mut cluster, &at_upstream, 1).await;
    let first = median_pull(&mut cluster, &lone.at(balancer), 1).await;
    measured!("a lone first pull: {first:.1?}, {:.2} times a direct pull", first.div_duration_f64(direct));
    cluster.until_recorded(&lone).await;

    cluster.sandbox.set("ROADSTEAD_URL", format!("http://{balancer}"));
    cluster.sandbox.set("ROADSTEAD_TOKEN", ADMIN_TOKEN);
    let began = Instant::now();
    cluster.sandbox.run(&format!("roadstead image warm {}", warmed.name));
    let warming = began.elapsed();
    let warm = median_pull(&mut cluster, &warmed.at(balancer), CLIENTS).await;
    measured!("warming: {warming:.1?}, and the median of {CLIENTS} pulls after it: {warm:.1?}");

    let before = sent_by_gateways(&cluster);
    let cold = median_pull(&mut cluster, &new.at(balancer), CLIENTS).await;
    let share = (sent_by_gateways(&cluster) - before) as f64 / (CLIENTS * SIZE) as f64;
    let ratio = cold.div_duration_f64(warming + warm);
    measured!("the median of {CLIENTS} pulls of a new layer: {cold:.1?}, {ratio:.2} times warming and pulling");
    measured!("the gateways sent {:.1} % of the bytes", share * 100.0);

    assert!(share < 0.2);
    // Only the long run has a machine to itself.
    assert!(!is_long() || ratio <= 2.0);
}

/// Docker and containerd, which are waiting for a layer that the first gateway is downloading.
struct WaitingEngines {
    pulls: [Process; 2],
    _engines: [Process; 2],
    image: Image,
    cluster: ClusterFixture,
}

impl WaitingEngines {
    const SIZE: u64 = 6_000_000;

    async fn start() -> Self {
        let cluster = ClusterFixture::start_on_hosts(Topology { gateways: 2, ..REDIRECTING }).await;
        let sandbox = &cluster.sandbox;
        let engines = [start_docker(sandbox, r#"{"insecure-registries": ["10.0.0.0/8"]}"#), start_containerd(sandbox)];
        let image = cluster.upstream.create_image("library/new:1", 1, &[Self::SIZE], true).await;
        cluster.upstream.bandwidth(Some(Self::SIZE / 12)).await;

        // These are the first clients of each gateway, which do not wait.
        for gateway in [0, 0, 1, 1] {
            cluster.read_blob(gateway, &image, image.largest(), 0).await;
        }
        let name = image.at(cluster.balancer).replace("http://", "");
        let commands = ["docker pull -q", "ctr images pull --plain-http"];
        let pulls = commands.map(|command| sandbox.start("engines", &format!("{command} {name}")));
        wait_until("both engines wait", TIMEOUT, async || waiting_requests(&cluster).await >= 2.0).await;

        Self { pulls, _engines: engines, image, cluster }
    }

    async fn until_pulled(&mut self) {
        wait_until("the pulls end", TIMEOUT, async || !self.pulls.iter_mut().any(Process::is_running)).await;
    }

    fn assert_pulled(self) {
        for pull in self.pulls {
            let ended = pull.ended_within(TIMEOUT);
            assert_eq!(ended.code, Some(0), "{}", ended.output());
        }
    }
}

async fn waiting_requests(cluster: &ClusterFixture) -> f64 {
    let mut waiting = 0.0;
    for gateway in &cluster.gateways {
        let metrics = cluster.request(&format!("http://{}/metrics", gateway.health)).await.text().await.unwrap();
        for line in metrics.lines().filter(|line| line.starts_with("roadstead_redirect_waits_running")) {
            waiting += line.rsplit(' ').next().unwrap().parse::<f64>().unwrap();
        }
    }
    waiting
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_engines_get_a_layer_that_takes_over_a_minute_to_store() {
    let mut engines = WaitingEngines::start().await;

    assert!(engines.cluster.network.slow("s3", &[], WaitingEngines::SIZE / 90));

    engines.until_pulled().await;
    let url = engines.image.blob_at(engines.cluster.gateways[0].pulls, engines.image.largest());
    assert_eq!(engines.cluster.request(&url).await.status(), 200, "the layer is still not stored");
    engines.assert_pulled();
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_engines_get_a_layer_whose_upload_fails() {
    let engines = WaitingEngines::start().await;

    engines.cluster.s3.signal(Signal::KILL);

    engines.assert_pulled();
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_engines_get_a_layer_whose_downloading_gateway_is_killed() {
    let mut engines = WaitingEngines::start().await;

    engines.cluster.gateways[0].kill();

    engines.assert_pulled();
}
