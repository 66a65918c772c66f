//! Which failures of a cluster page someone. `monitoring::paging` has those that a single server can have too, and
//! `quorum` and `disk` show that the loss of one node pages nobody.

use roadstead_testkit::cluster::ADMIN_TOKEN;

use crate::cluster::alerts::Monitoring;
use crate::cluster::cluster_fixture::{ClusterFixture, Member, THREE, Topology};
use crate::monitoring::fleet::{Fleet, apps};

const REGIONS: [&str; 5] = ["eu", "us", "jp", "au", "br"];

/// Starts a cluster whose upstream has `app0` to `app4`.
async fn cluster_with(gateways: usize) -> ClusterFixture {
    let cluster = ClusterFixture::start(Topology { nodes: 1, gateways, ..THREE }).await;
    for (image, seed) in apps(0..5).iter().zip(1..) {
        cluster.upstream.create_image(image, seed, &[1000], false).await;
    }

    cluster.sandbox.set("ROADSTEAD_URL", format!("http://{}", cluster.gateways[0].pulls));
    cluster.sandbox.set("ROADSTEAD_TOKEN", ADMIN_TOKEN);
    cluster
}

fn fleet_at(gateway: &Member) -> Fleet {
    Fleet::new(&format!("http://{}", gateway.pulls), &format!("http://{}", gateway.health))
}

/// Monitors each gateway as the only one of its region.
fn by_region(cluster: &ClusterFixture) -> Monitoring {
    let mut monitoring = cluster.monitoring();
    for (target, region) in monitoring.targets.iter_mut().zip(REGIONS) {
        region.clone_into(&mut target.region);
    }
    monitoring
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_in_one_region_out_of_five_pages() {
    let mut cluster = cluster_with(REGIONS.len()).await;
    let fleets: Vec<_> = cluster.gateways.iter().map(fleet_at).collect();
    cluster.sandbox.run("roadstead token create japan --out japan.token");
    let token = cluster.sandbox.read("japan.token");
    for fleet in &fleets[..2] {
        fleet.pull(ADMIN_TOKEN, &apps(0..5), 20, 200).await;
        fleet.until_counted(ADMIN_TOKEN, &apps(0..1)[0]).await;
    }
    let mut monitoring = by_region(&cluster);
    monitoring.observe(1).await;
    assert_eq!(monitoring.pages().await, [""; 0]);

    cluster.sandbox.run("roadstead token revoke japan");
    fleets[2].pull(token.trim(), &apps(0..5), 3, 401).await;
    monitoring.until_pages_are(&["RoadsteadPullsFailing/jp"]).await;
    fleets[2].assert_reported(&cluster.sandbox, Some("sign_in")).await;
    fleets[1].assert_reported(&cluster.sandbox, None).await;

    // One region's gateway dies, and that of another vanishes from service discovery.
    cluster.gateways[3].kill();
    monitoring.targets.remove(4);
    assert_eq!(
        monitoring.pages().await,
        ["RoadsteadNoGateway/au", "RoadsteadNoGateway/br", "RoadsteadPullsFailing/jp"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_that_are_spread_thinly_over_the_gateways_of_a_region_page() {
    let cluster = cluster_with(3).await;
    let fleets: Vec<_> = cluster.gateways.iter().map(fleet_at).collect();
    for fleet in &fleets {
        fleet.pull(ADMIN_TOKEN, &apps(0..5), 8, 200).await;
    }

    cluster.upstream.take_down().await;
    for fleet in &fleets {
        fleet.pull(ADMIN_TOKEN, &apps(5..9), 1, 502).await;
    }

    cluster.monitoring().until_pages_are(&["RoadsteadPullsFailing"]).await;
    let status = cluster.sandbox.run("roadstead status");
    assert!(status.contains("4 of 44 pulls failed") && status.contains("gateway `gateway1`"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_and_a_gateway_that_is_down_or_has_a_full_disk_page_nobody() {
    let mut cluster = cluster_with(2).await;
    let balanced = Fleet::new(&format!("http://{}", cluster.balancer), "");
    let mut monitoring = cluster.monitoring();
    monitoring.observe(1).await;

    // Each gateway is down for a quarter of an hour, and returns with a small disk.
    for number in 0..2 {
        cluster.gateways[number].stop().await;
        balanced.pull(ADMIN_TOKEN, &apps(0..5), 2, 200).await;
        monitoring.observe(15).await;

        let ClusterFixture { gateways, network, sandbox, .. } = &mut cluster;
        let directory = gateways[number].data_directory();
        sandbox.run(&format!("rm -r {directory}"));
        sandbox.add_disk(directory, 16);
        gateways[number].start(sandbox, network);
        cluster.until_ready(number).await;
        cluster.until_balanced(number).await;
        monitoring.observe(1).await;
    }

    cluster.sandbox.fill_disk(cluster.gateways[0].data_directory());
    for (image, seed) in apps(5..8).iter().zip(10..) {
        cluster.upstream.create_image(image, seed, &[20_000_000], false).await;
    }
    let with_full_disk = fleet_at(&cluster.gateways[0]);
    with_full_disk.pull(ADMIN_TOKEN, &apps(0..8), 2, 200).await;

    assert_eq!(monitoring.pages().await, [""; 0]);
    with_full_disk.assert_reported(&cluster.sandbox, None).await;
}
