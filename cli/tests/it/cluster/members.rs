//! Adds and removes nodes.

use std::os::unix::fs::PermissionsExt as _;

use roadstead_testkit::cluster::ADMIN_TOKEN;

use super::cluster_fixture::Cluster;
use crate::test_env::TAG;
use roadstead_testkit::{Roadstead, command, eventually, refused};

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_replaced() {
    let cluster = Cluster::new().await;
    let first = cluster.create();
    let second = cluster.start_node(2);
    let third = cluster.start_node(3);
    cluster.add(&first, 2, &second);
    cluster.add(&second, 3, &third);
    let gateway = Roadstead::start(cluster.gateway("gw-a", &[&first, &second, &third]));
    cluster.env.pull(&gateway, TAG).await;

    third.process.kill();
    let status = cluster.status_once(&second, |status| status["nodes"][2]["role"] == "unknown");
    assert!(status["nodes"][2]["error"].is_string(), "{status:#}");
    assert!(cluster.ask(&second, &["status"]).contains("no response"));
    assert!(cluster.ask(&second, &["remove", "--id", "3"]).starts_with("Removed node 3 from the cluster."));
    let fourth = cluster.start_node(4);
    let output = cluster.command(&first.address, &["add", "--id", "4", "--address", &fourth.address]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stdout.starts_with(b"Node 4 is now a voter.\n"));
    assert!(String::from_utf8_lossy(&output.stderr).starts_with("adding node 4 at "));
    let members = |status: &serde_json::Value| {
        let nodes = status["nodes"].as_array().unwrap();
        nodes.iter().map(|node| node["node"].as_u64().unwrap()).eq([1, 2, 4])
            && nodes.iter().all(|node| node["voter"] == true && node["lag"] == 0)
    };
    cluster.status_once(&fourth, members);

    // The leadership is transferred to the requested node, and the gateway follows it.
    assert_eq!(cluster.ask(&second, &["transfer", "--to", "4"]), "Node 4 is now the leader.\n");
    cluster.status_once(&first, |status| status["leader"] == 4);
    cluster.env.pull(&gateway, TAG).await;

    // A restarted node continues with its old state.
    let address = second.address.clone();
    second.process.stop();
    let second = cluster.start_node_at(2, &address);
    assert!(!second.process.printed_line("  Cluster").ends_with("none yet"));
    cluster.status_once(&second, |status| status["leader"] == 4 && members(status));
    gateway.stop();
    for node in [first, second, fourth] {
        node.process.stop();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_warns_until_its_addresses_lead_to_a_new_voter() {
    const WARNING: &str = "No node address of gateway `gw-a` leads to the voter";
    let cluster = Cluster::new().await;
    let start_gateway = |nodes: &[&str]| {
        let mut gateway = cluster.bare_gateway("gw-a", nodes);
        gateway.args(["--drain-delay", "0s"]).env("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
        Roadstead::start(gateway)
    };
    let get = async |gateway: &Roadstead, path: &str| {
        let request = cluster.env.client.get(format!("{}/api/v1/{path}", gateway.url)).bearer_auth(ADMIN_TOKEN);
        request.send().await.unwrap().text().await.unwrap()
    };
    let first = cluster.create();
    let gateway = start_gateway(&[&first.address]);

    let second = cluster.start_node(2);
    let said = cluster.ask(&first, &["add", "--id", "2", "--address", &second.address]);

    assert!(said.contains(&format!("add {}, drop any removed nodes, and restart", second.address)), "{said}");
    let warning = format!("{WARNING} `{}`.", second.address);
    eventually("the gateway warns", async || get(&gateway, "attention").await.contains(&warning)).await;

    // Any name of the node will do.
    gateway.stop();
    let gateway = start_gateway(&[&first.address, &second.address.replace("127.0.0.1", "localhost")]);

    let is_complete = async || get(&gateway, "cluster").await.matches(r#""is_unconfigured":false"#).count() >= 2;
    eventually("the gateway lists both nodes", is_complete).await;
    eventually("the warning is gone", async || !get(&gateway, "attention").await.contains(WARNING)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_has_no_vote() {
    let cluster = Cluster::new().await;
    let first = cluster.create();
    let second = cluster.start_node(2);
    let said = cluster.ask(&first, &["add", "--id", "2", "--address", &second.address, "--learner"]);
    assert!(said.starts_with("Node 2 is now a learner.\n") && said.contains("its region's gateways"), "{said}");
    let status = cluster.status_once(&second, |status| status["nodes"][1]["role"] == "learner");
    assert_eq!((&status["nodes"][0]["voter"], &status["nodes"][1]["voter"]), (&true.into(), &false.into()));
    second.process.stop();
    first.process.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_file_is_only_readable_by_its_owner() {
    let cluster = Cluster::new().await;
    let first = cluster.create();
    let gateway = Roadstead::start(cluster.gateway("gw-a", &[&first]));
    cluster.env.pull(&gateway, TAG).await;
    let said = cluster.ask(&first, &["snapshot", "--out", "metadata.snapshot"]);
    let path = cluster.env.path("metadata.snapshot");
    let metadata = std::fs::metadata(&path).unwrap();
    assert!(said.starts_with(&format!("Wrote {} bytes to metadata.snapshot.", metadata.len())), "{said}");
    assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    assert!(!cluster.env.path("metadata.snapshot.part").exists());

    // A second snapshot replaces the first one; a snapshot that fails leaves it unchanged.
    cluster.ask(&first, &["snapshot", "--out", "metadata.snapshot"]);
    let before = std::fs::read(&path).unwrap();
    gateway.stop();
    let address = first.address.clone();
    first.process.stop();
    let refused = cluster.command(&address, &["snapshot", "--out", "metadata.snapshot"]).output().unwrap();
    assert_eq!(refused.status.code(), Some(1));
    assert_eq!(std::fs::read(&path).unwrap(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_taken_from_the_leader_or_with_local_from_the_called_node() {
    let cluster = Cluster::new().await;
    let first = cluster.create();
    let second = cluster.start_node(2);
    let third = cluster.start_node(3);
    cluster.add(&first, 2, &second);
    cluster.add(&first, 3, &third);
    let gateway = Roadstead::start(cluster.gateway("gw-a", &[&first]));
    cluster.env.pull(&gateway, TAG).await;
    cluster.env.until_recorded(&gateway).await;
    gateway.stop();
    let caught_up = |status: &serde_json::Value| {
        status["leader"] == 1 && status["nodes"].as_array().unwrap().iter().all(|node| node["lag"] == 0)
    };
    cluster.status_once(&second, caught_up);
    let read = |name: &str| std::fs::read(cluster.env.path(name)).ok();
    cluster.ask(&second, &["snapshot", "--out", "led"]);
    cluster.ask(&second, &["snapshot", "--out", "own", "--local"]);
    assert!(read("led").is_some_and(|led| led.len() > 1_000) && read("led") == read("own"));

    // Without the other nodes it cannot know whether its state is current.
    first.process.kill();
    third.process.kill();
    let refused = cluster.command(&second.address, &["snapshot", "--out", "cut-off"]).output().unwrap();
    let told = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(1) && read("cut-off").is_none(), "{told}");
    assert!(told.contains("with `local`, this node exports its own state"), "{told}");
    cluster.ask(&second, &["snapshot", "--out", "cut-off", "--local"]);
    assert!(read("cut-off") == read("own"));
    second.process.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_is_restored_from_a_snapshot() {
    let cluster = Cluster::new().await;
    let first = cluster.create();
    let address = first.address.clone();
    let gateway = Roadstead::start(cluster.gateway("gw-a", &[&first]));
    cluster.env.pull(&gateway, TAG).await;
    cluster.env.until_recorded(&gateway).await;
    cluster.ask(&first, &["snapshot", "--out", "metadata.snapshot"]);
    let old = cluster.status_once(&first, |status| status["leader"] == 1);
    first.process.kill();
    std::fs::remove_dir_all(cluster.env.path("node-1")).unwrap();

    let restore = |data_dir: &str| {
        let args = ["cluster", "restore", "--snapshot", "metadata.snapshot", "--node-id", "1", "--address", &address];
        let mut command = command(&cluster.env.path(""), &args);
        command.args(["--data-dir", data_dir]);
        command
    };
    let restored = restore("node-1").output().unwrap();
    let said = String::from_utf8(restored.stdout).unwrap();
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    assert!(
        said.starts_with("Created node-1 for cluster ") && said.contains("with node 1 as its only member"),
        "{said}"
    );
    let (code, told) = refused(restore("node-1"));
    assert_eq!(code, Some(1), "{told}");
    assert!(told.contains("node-1 is not empty"), "{told}");

    // The gateway finds the new cluster at the old address, and knows the pulled images without downloading them again.
    let first = cluster.start_node_at(1, &address);
    let new = cluster.status_once(&first, |status| status["gateways"].as_array().is_some_and(|all| all.len() == 1));
    assert_ne!(new["cluster"], old["cluster"]);
    let downloads = cluster.env.downloads();
    gateway.stop();
    let gateway = Roadstead::start(cluster.gateway("gw-b", &[&first]));
    cluster.env.pull(&gateway, TAG).await;
    assert_eq!(cluster.env.downloads(), downloads);
    let second = cluster.start_node(2);
    cluster.add(&first, 2, &second);
    gateway.stop();
    second.process.stop();
    first.process.stop();
}

#[test]
fn an_invalid_snapshot_creates_no_directory() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("file"), "not a snapshot").unwrap();

    for name in ["file", "absent"] {
        let args = [
            "cluster",
            "restore",
            "--snapshot",
            name,
            "--node-id",
            "1",
            "--address",
            "a.example:1",
            "--data-dir",
            "data",
        ];

        let (code, told) = refused(command(directory.path(), &args));
        assert_eq!(code, Some(1), "{told}");
        assert!(
            told.contains(if name == "file" { "the snapshot cannot be used: " } else { "cannot read absent" }),
            "{told}"
        );
        assert!(!directory.path().join("data").exists());
    }
}
