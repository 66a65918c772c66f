//! A gateway that keeps running while its cluster is restored.

use std::time::Instant;

use super::world::Cluster;
use crate::world::{REPOSITORY, TAG};
use roadstead_testkit::{Roadstead, TIMEOUT, command, files};

const ADMIN: &str = "rst_0123456789abcdef0123456789abcdef";

#[tokio::test(flavor = "multi_thread")]
async fn an_image_that_was_deleted_after_the_snapshot_is_stored_again_by_the_next_pull() {
    let cluster = Cluster::new().await;
    let world = &cluster.world;
    let node = cluster.create();
    let mut gateway = cluster.gateway("gw-a", &[&node]);
    gateway.env("ROADSTEAD_ADMIN_TOKEN", ADMIN);
    let gateway = Roadstead::start(gateway);
    let run = |args: &[&str]| {
        let mut command = command(&world.path(""), args);
        let output = command.env("ROADSTEAD_URL", &gateway.url).env("ROADSTEAD_TOKEN", ADMIN).output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
    };
    world.pull(&gateway, TAG).await;
    world.until_recorded(&gateway).await;
    cluster.ask(&node, &["snapshot", "--out", "snapshot"]);
    run(&["image", "delete", &format!("{REPOSITORY}:{TAG}")]);
    let until = Instant::now() + TIMEOUT;
    while !files(&world.path("blobs/sha256")).is_empty() {
        assert!(Instant::now() < until, "the objects are deleted");
        tokio::time::sleep(roadstead_testkit::POLL_INTERVAL).await;
    }

    let address = node.address.clone();
    node.process.kill();
    std::fs::remove_dir_all(world.path("node-1")).unwrap();
    let target = ["--data-dir", "node-1", "--node-id", "1", "--address", &address];
    run(&[&["cluster", "restore", "--snapshot", "snapshot"][..], &target].concat());
    let node = cluster.start_node_at(1, &address);
    cluster.status_once(&node, |status| status["gateways"].as_array().is_some_and(|all| all.len() == 1));
    // The answer waits until the gateway follows the new cluster.
    run(&["token", "create", "after"]);
    world.pull(&gateway, TAG).await;
    world.until_recorded(&gateway).await;

    gateway.stop();
    world.upstream.stop().await;
    let other = Roadstead::start(cluster.gateway("gw-b", &[&node]));
    world.pull(&other, TAG).await;
    other.stop();
    node.process.stop();
}
