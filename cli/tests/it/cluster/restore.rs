//! Gateways that keep running while their cluster is restored, and old nodes that return afterwards.

use std::process::Output;
use std::time::Instant;

use super::cluster_fixture::Cluster;
use crate::test_env::{REPOSITORY, TAG};
use roadstead_testkit::cluster::NodeProcess;
use roadstead_testkit::{Roadstead, TIMEOUT, command, files};

const ADMIN: &str = "rst_0123456789abcdef0123456789abcdef";

#[tokio::test(flavor = "multi_thread")]
async fn an_image_that_was_deleted_after_the_snapshot_is_stored_again_by_the_next_pull() {
    let cluster = Cluster::new().await;
    let env = &cluster.env;
    let node = cluster.create();
    let mut gateway = cluster.gateway("gw-a", &[&node]);
    gateway.env("ROADSTEAD_ADMIN_TOKEN", ADMIN);
    let gateway = Roadstead::start(gateway);
    let run = |args: &[&str]| {
        let mut command = command(&env.path(""), args);
        let output = command.env("ROADSTEAD_URL", &gateway.url).env("ROADSTEAD_TOKEN", ADMIN).output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
    };
    env.pull(&gateway, TAG).await;
    env.until_recorded(&gateway).await;
    cluster.ask(&node, &["snapshot", "--out", "snapshot"]);
    run(&["image", "delete", &format!("{REPOSITORY}:{TAG}")]);
    let until = Instant::now() + TIMEOUT;
    while !files(&env.path("blobs/sha256")).is_empty() {
        assert!(Instant::now() < until, "the objects are deleted");
        tokio::time::sleep(roadstead_testkit::POLL_INTERVAL).await;
    }

    let address = node.address.clone();
    node.process.kill();
    std::fs::remove_dir_all(env.path("node-1")).unwrap();
    let target = ["--data-dir", "node-1", "--node-id", "1", "--address", &address];
    run(&[&["cluster", "restore", "--snapshot", "snapshot"][..], &target].concat());
    let node = cluster.start_node_at(1, &address);
    cluster.status_once(&node, |status| status["gateways"].as_array().is_some_and(|all| all.len() == 1));
    // The answer waits until the gateway follows the new cluster.
    run(&["token", "create", "after"]);
    env.pull(&gateway, TAG).await;
    env.until_recorded(&gateway).await;

    gateway.stop();
    env.upstream.stop().await;
    let other = Roadstead::start(cluster.gateway("gw-b", &[&node]));
    env.pull(&other, TAG).await;
    other.stop();
    node.process.stop();
}

fn start_gateway(cluster: &Cluster, name: &str, nodes: &[&NodeProcess]) -> Roadstead {
    let mut gateway = cluster.gateway(name, nodes);
    gateway.env("ROADSTEAD_ADMIN_TOKEN", ADMIN);
    Roadstead::start(gateway)
}

fn manage(cluster: &Cluster, gateway: &Roadstead, args: &[&str]) -> Output {
    let mut command = command(&cluster.env.path(""), args);
    command.env("ROADSTEAD_URL", &gateway.url).env("ROADSTEAD_TOKEN", ADMIN).output().unwrap()
}

fn printed(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Replaces the empty node 2 with a cluster that is restored from a snapshot of `old`, which keeps running.
fn restore_beside(cluster: &Cluster, old: &NodeProcess, empty: NodeProcess) -> NodeProcess {
    cluster.ask(old, &["snapshot", "--out", "snapshot"]);
    let address = empty.address.clone();
    empty.process.kill();
    std::fs::remove_dir_all(cluster.env.path("node-2")).unwrap();

    let restore = ["cluster", "restore", "--snapshot", "snapshot", "--data-dir", "node-2", "--node-id", "2"];
    let restored = command(&cluster.env.path(""), &restore).args(["--address", &address]).output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    cluster.start_node_at(2, &address)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_moves_to_the_restored_cluster_and_never_returns_to_the_old_one() {
    let cluster = Cluster::new().await;
    let old = cluster.create();
    let empty = cluster.start_node(2);
    let running = start_gateway(&cluster, "running", &[&old, &empty]);
    assert!(manage(&cluster, &running, &["token", "create", "before"]).status.success());

    let restored = restore_beside(&cluster, &old, empty);
    cluster.status_once(&restored, |status| status["gateways"].as_array().is_some_and(|all| all.len() == 1));
    assert!(manage(&cluster, &running, &["token", "create", "after"]).status.success());

    let started = start_gateway(&cluster, "started", &[&old, &restored]);
    assert!(printed(&manage(&cluster, &started, &["token", "list"])).contains("after"));
    let status = printed(&manage(&cluster, &started, &["status"]));
    assert!(status.contains(&format!("Node `{}` belongs to the cluster from before", old.address)), "{status}");
    assert!(status.contains("roadstead cluster add"), "{status}");

    restored.process.kill();
    for gateway in [running, started] {
        let created = manage(&cluster, &gateway, &["token", "create", "lost"]);
        assert!(!created.status.success(), "the old cluster has accepted a change: {created:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revocations_name_a_gateway_that_knows_only_the_old_nodes_until_it_is_removed() {
    let cluster = Cluster::new().await;
    let old = cluster.create();
    let empty = cluster.start_node(2);
    let unaware = start_gateway(&cluster, "unaware", &[&old]);
    for name in ["revoked", "rotated", "later"] {
        assert!(manage(&cluster, &unaware, &["token", "create", name]).status.success());
    }
    let restored = restore_beside(&cluster, &old, empty);
    let gateway = start_gateway(&cluster, "aware", &[&restored]);

    let revoked = manage(&cluster, &gateway, &["token", "revoke", "revoked"]);
    assert!(!revoked.status.success() && printed(&revoked).contains("have not confirmed it: unaware."), "{revoked:?}");
    assert!(!printed(&manage(&cluster, &gateway, &["token", "list"])).contains("revoked"));

    let rotated = manage(&cluster, &gateway, &["token", "rotate", "rotated", "--overlap", "0s"]);
    assert!(!rotated.status.success() && printed(&rotated).contains("have not confirmed it: unaware."), "{rotated:?}");
    assert!(String::from_utf8_lossy(&rotated.stdout).contains("rst_"), "the secret is delivered: {rotated:?}");

    let overlapping = manage(&cluster, &gateway, &["token", "rotate", "rotated"]);
    assert!(overlapping.status.success() && printed(&overlapping).contains("yet: unaware"), "{overlapping:?}");

    let mistyped = cluster.command(&restored.address, &["remove", "--gateway", "unaware,other"]).output().unwrap();
    assert!(printed(&mistyped).contains("no gateway named `other` has lost contact"), "{mistyped:?}");
    cluster.ask(&restored, &["remove", "--gateway", "unaware"]);
    let revoked = manage(&cluster, &gateway, &["token", "revoke", "later"]);
    assert!(revoked.status.success(), "{revoked:?}");
}
