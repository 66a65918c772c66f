//! Failures that stop no process, so that only an alert tells the operator of them.

use std::path::PathBuf;

use roadstead_testkit::cluster::ADMIN_TOKEN;
use roadstead_testkit::{Signal, wait_until};

use crate::cluster::cluster_fixture::{ClusterFixture, THREE, TIMEOUT, Topology};

/// Starts a cluster in which no alert fires. It has two gateways, to show that each cause fires only once.
async fn healthy_cluster() -> ClusterFixture {
    let cluster = ClusterFixture::start(Topology { nodes: 1, gateways: 2, ..THREE }).await;
    cluster.until_alerts_are(&[]).await;
    cluster
}

/// The variables that shift a program's clock by an offset such as `+2h`.
fn shifted_clock(cluster: &ClusterFixture, offset: &str) -> Vec<String> {
    let library = cluster.sandbox.run("ls /usr/lib/*/faketime/libfaketimeMT.so.1");
    let variables = format!("LD_PRELOAD={library} FAKETIME={offset} FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1");
    variables.split(' ').map(str::to_owned).collect()
}

/// Replaces a process's cluster certificate with one that expires in this many seconds.
fn replace_certificate(cluster: &ClusterFixture, role: &str, name: &str, seconds: u64) {
    // A certificate is valid for at least an hour, so it is issued in the past.
    let clock = shifted_clock(cluster, "-1h").join(" ");
    let directory = cluster.commands.authority().file("");
    let valid = 3600 + seconds;
    cluster.sandbox.run(&format!(
        "cd {}; {clock} roadstead cluster tls issue --dir . --role {role} --name new --valid {valid}s; \
         mv new.key {name}.key; mv new.pem {name}.pem",
        directory.display()
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_bucket_fires_one_alert() {
    let mut cluster = healthy_cluster().await;
    cluster.s3.signal(Signal::KILL);

    for gateway in 0..2 {
        let name = format!("library/image{gateway}:1");
        let image = cluster.upstream.create_image(&name, gateway as u64, &[100_000], false).await;
        cluster.pull_with_clients(&image, cluster.gateways[gateway].pulls, 1, TIMEOUT).await;
        cluster.until_status_has_error(gateway, "The object store of region `default` is failing");
    }
    cluster.until_alerts_are(&["RoadsteadNeedsAttention/storage_unavailable"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_expires_while_it_is_in_use_fires_one_alert_and_is_listed_at_every_gateway() {
    let cluster = healthy_cluster().await;
    let url = format!("http://{}", cluster.gateways[0].pulls);
    cluster.sandbox.run(&format!(
        "ROADSTEAD_TOKEN={ADMIN_TOKEN} roadstead token create pool --expires-in 5s --out runner.token --url {url}"
    ));

    let secret = cluster.sandbox.read("runner.token");
    wait_until("the token is refused", TIMEOUT, async || {
        cluster.client.get(format!("{url}/v2/")).bearer_auth(&secret).send().await.unwrap().status() == 401
    })
    .await;
    cluster.until_alerts_are(&["RoadsteadNeedsAttention/token_refused"]).await;
    cluster.until_status_has_error(1, "token `pool` has expired");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_clock_fires_one_alert() {
    let mut cluster = healthy_cluster().await;
    let clock = shifted_clock(&cluster, "+2m");
    let ClusterFixture { gateways, network, sandbox, .. } = &mut cluster;
    let gateway = &mut gateways[1];
    gateway.kill();
    let program = std::mem::replace(&mut gateway.program, PathBuf::from("env"));
    gateway.arguments.splice(0..0, clock.into_iter().chain([program.display().to_string()]));
    gateway.start(sandbox, network);

    cluster.until_status_has_error(0, "The clock of gateway gateway2 is");
    cluster.until_alerts_are(&["RoadsteadNeedsAttention/clock_skew"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_cluster_certificates_are_reported_also_after_they_have_cut_the_connections() {
    let mut cluster = healthy_cluster().await;
    replace_certificate(&cluster, "node", "node-1", 30);
    replace_certificate(&cluster, "gateway", "gateway2", 30);
    // Open connections would keep using the former certificates.
    let ClusterFixture { nodes, gateways, network, sandbox, .. } = &mut cluster;
    for member in [&mut nodes[0], &mut gateways[1]] {
        member.kill();
        member.start(sandbox, network);
    }

    let node = format!("The cluster certificate of node `{}`", cluster.nodes[0].address);
    cluster.until_status_has_error(0, &format!("{node} expires within a day"));
    cluster.until_status_has_error(0, "The cluster certificate of gateway `gateway2` expires within a day");
    cluster.until_alerts_are(&["RoadsteadNeedsAttention/certificate_expiring"]).await;

    cluster.monitoring().until_pages_are(&["RoadsteadNeedsAttention/gateway_cut_off"]).await;
    cluster.until_status_has_error(1, "Certificate `cluster` has expired");
    cluster.until_status_has_error(0, "The metadata is not accepting writes");
    cluster.until_status_has_error(0, &format!("{node} has expired"));
}

#[tokio::test(flavor = "multi_thread")]
async fn gateways_without_any_node_page_once_and_are_not_ready_once_they_refuse_tokens() {
    let mut cluster = healthy_cluster().await;
    cluster.restart_gateways_with("--token-grace-period=10s").await;

    cluster.nodes[0].kill();
    cluster.monitoring().until_pages_are(&["RoadsteadNeedsAttention/gateway_cut_off"]).await;
    let readiness = format!("http://{}/readyz", cluster.gateways[0].health);
    wait_until("the gateway is not ready", TIMEOUT, async || cluster.request(&readiness).await.status() == 503).await;

    let ClusterFixture { nodes, sandbox, network, .. } = &mut cluster;
    nodes[0].start(sandbox, network);
    cluster.until_ready(0).await;
    cluster.until_alerts_are(&[]).await;
}
