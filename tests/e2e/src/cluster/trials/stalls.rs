//! The disk of a gateway or a node stalls: writes do not fail, but never return.

use std::path::PathBuf;

use roadstead_testkit::cluster::ADMIN_TOKEN;
use roadstead_testkit::{Sandbox, wait_until};

use super::leader::until_accepted;
use crate::cluster::cluster_fixture::{ClusterFixture, Member, THREE, TIMEOUT, Topology};
use crate::cluster::network::Network;

/// Restarts a process with a disk that stalls while the sandbox has the file `stalled`.
async fn restart_with_stalling_disk(member: &mut Member, sandbox: &Sandbox, network: &Network) {
    sandbox.write("stall.c", include_str!("stall.c"));
    sandbox.run("cc -shared -fPIC -o stall.so stall.c");

    member.stop().await;
    let program = std::mem::replace(&mut member.program, PathBuf::from("env"));
    let launcher = [
        format!("LD_PRELOAD={}", sandbox.path("stall.so").display()),
        format!("STALLED_WHILE={}", sandbox.path("stalled").display()),
        program.display().to_string(),
    ];
    member.arguments.splice(..0, launcher);
    member.start(sandbox, network);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_with_a_stalled_disk_serves_pulls_and_fires_one_alert() {
    let mut cluster = ClusterFixture::start(Topology { nodes: 1, gateways: 1, ..THREE }).await;
    let ClusterFixture { gateways, network, sandbox, .. } = &mut cluster;
    restart_with_stalling_disk(&mut gateways[0], sandbox, network).await;
    cluster.until_ready(0).await;

    cluster.sandbox.run("touch stalled");
    let image = cluster.upstream.create_image("library/large:1", 1, &[30_000_000], false).await;
    cluster.pull_with_clients(&image, cluster.gateways[0].pulls, 2, TIMEOUT).await;
    cluster.until_status_has_error(0, "has stalled");
    cluster.until_alerts_are(&["RoadsteadNeedsAttention/storage_unavailable"]).await;

    cluster.sandbox.run("rm stalled");
    cluster.until_alerts_are(&[]).await;

    // A new stall does not keep the gateway from stopping.
    cluster.sandbox.run("touch stalled");
    cluster.pull_with_clients(&image, cluster.gateways[0].pulls, 1, TIMEOUT).await;
    cluster.gateways[0].stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_change_names_the_leader_whose_disk_has_stalled() {
    let mut cluster = ClusterFixture::start(Topology { gateways: 1, ..THREE }).await;
    let ClusterFixture { nodes, network, sandbox, .. } = &mut cluster;
    restart_with_stalling_disk(&mut nodes[1], sandbox, network).await;
    cluster.until_caught_up().await;
    cluster.administer(&["transfer", "--to", "2"]);
    wait_until("that node leads", TIMEOUT, async || cluster.leader().await == Some(1)).await;

    // The leader carries on until it first has to wait for its own disk.
    cluster.sandbox.run("touch stalled");
    let url = format!("http://{}", cluster.gateways[0].pulls);
    let change = format!("ROADSTEAD_TOKEN={ADMIN_TOKEN} roadstead group create team$RANDOM --url {url} 2>&1 || true");
    let advice = format!("Node 2 at `{}`: its disk has stalled: stop this node", cluster.nodes[1].address);
    wait_until("a change names the node", TIMEOUT, async || cluster.sandbox.run(&change).contains(&advice)).await;
    assert!(cluster.administer(&["status"]).contains("Node 2: its disk has stalled: stop this node"));
    cluster.until_alert_fires("RoadsteadNodeMissing").await;

    let image = cluster.upstream.create_image("library/image:1", 2, &[500_000], false).await;
    cluster.pull_with_clients(&image, cluster.balancer, 2, TIMEOUT).await;

    cluster.nodes[1].kill();
    until_accepted(&cluster).await;
}
