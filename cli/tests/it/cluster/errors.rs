//! Refused commands and their error messages.

use super::cluster_fixture::Cluster;
use roadstead_testkit::cluster::Authority;
use roadstead_testkit::{command, refused};

#[tokio::test(flavor = "multi_thread")]
async fn cluster_commands_require_an_admin_certificate() {
    let cluster = Cluster::new().await;
    let node = cluster.create();
    let status = |tls: &[String]| {
        let mut command = command(&cluster.env.path(""), &["cluster", "status", "--node", &node.address]);
        command.args(tls);
        refused(command)
    };

    // The certificate is checked before any node is called. A node's own certificate would be accepted by the server,
    // but the command refuses it too.
    let (code, said) = status(&cluster.authority().issue("gateway", "gw-a"));
    assert_eq!(code, Some(64), "{said}");
    assert!(said.contains("gw-a.pem is not valid for the role admin"), "{said}");

    let (code, said) = status(&[]);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("cannot show the cluster: ") && said.contains("if it uses TLS, set --cluster-ca"), "{said}");

    let (code, said) = status(&Authority::new().issue("admin", "stranger"));
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains(&node.address), "{said}");

    let (code, said) = status(&cluster.authority().issue("admin", "admin")[..4]);
    assert_eq!(code, Some(64), "{said}");
    assert!(said.contains("--cluster-key is missing"), "{said}");

    node.process.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_cluster_changes_are_refused() {
    let cluster = Cluster::new().await;
    let first = cluster.create();
    let waiting = cluster.start_node(2);

    for (node, words, part) in [
        (&first, &["remove", "--id", "9"][..], "the cluster has no node 9"),
        (&first, &["remove", "--id", "1"], "last"),
        (&first, &["transfer", "--to", "9"], "9"),
        (&first, &["add", "--id", "3", "--address", "127.0.0.1:1"], "127.0.0.1:1"),
        (&first, &["add", "--id", "3", "--address", &waiting.address], "node 2"),
        (&waiting, &["remove", "--id", "1"], "not in a cluster yet"),
    ] {
        let (code, said) = refused(cluster.command(&node.address, words));
        assert_eq!(code, Some(1), "{words:?}: {said}");
        let told = said.lines().last().unwrap();
        assert!(told.starts_with("roadstead: cannot ") && told.contains(part), "{words:?}: {said}");
        assert!(told.contains(&node.address), "{words:?}: {said}");
    }

    let (code, said) = refused(cluster.command("127.0.0.1:1", &["status"]));
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("cannot show the cluster: 127.0.0.1:1 is unreachable"), "{said}");

    waiting.process.stop();
    first.process.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_that_set_up_a_cluster_can_be_repeated() {
    let cluster = Cluster::new().await;
    let first = cluster.create();
    let second = cluster.start_node(2);
    let succeeds = |words: &[&str]| {
        let output = cluster.command(&first.address, words).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{words:?}: {said}{}", String::from_utf8_lossy(&output.stderr));
        said
    };
    assert!(succeeds(&["init"]).contains("is already in cluster"));
    let add = ["add", "--id", "2", "--address", &second.address];
    for _ in 0..2 {
        assert!(succeeds(&add).contains("Node 2 is now a voter"));
    }
    second.process.stop();
    first.process.stop();
}

#[test]
fn invalid_settings_are_refused_without_side_effects() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let node = authority.issue("node", "node");
    let gateway = authority.issue("gateway", "gw");
    let mixed = [&node[..4], &gateway[4..]].concat();
    let own = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();

    for (words, part) in [
        (own(&["node"]), "has no ID"),
        (own(&["node", "--node-id", "1", "--listen", "0.0.0.0:0"]), "set --address HOST:PORT"),
        (
            own(&["node", "--node-id", "1", "--listen", "0.0.0.0:0", "--address", "a.example:1"]),
            "and TLS is not configured",
        ),
        ([own(&["node", "--node-id", "1"]), gateway.to_vec()].concat(), "is not valid for the role node"),
        ([own(&["node", "--node-id", "1"]), mixed].concat(), "the certificate cannot be used with its key"),
        (own(&["gateway", "--shared-directory", "b"]), "no node is configured"),
        (own(&["gateway", "--node", "127.0.0.1:1"]), "no bucket is configured"),
        (own(&["gateway", "--node", "a.example:1", "--shared-directory", "b"]), "and TLS is not configured"),
        (own(&["gateway", "--node", "a.example"]), "`a.example` is not HOST:PORT"),
        (own(&["cluster", "status", "--node", "1"]), "`1` is not HOST:PORT"),
        (own(&["cluster", "add", "--id", "0", "--address", "a:1"]), "--id"),
    ] {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let (code, said) = refused(command(directory.path(), &words));
        assert_eq!(code, Some(64), "{words:?}: {said}");
        assert!(said.contains(part), "{words:?}: {said}");
    }

    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn a_gateway_does_not_create_the_shared_key() {
    let directory = tempfile::tempdir().unwrap();
    let args = ["gateway", "--node", "127.0.0.1:1", "--shared-directory", "b", "--data-dir", "data"];
    let mut command = command(directory.path(), &args);
    for flag in ["--listen", "--admin-listen", "--peer-listen"] {
        command.args([flag, "127.0.0.1:0"]);
    }
    let (code, said) = refused(command);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("there is no secret key; all gateways in a cluster must share one"), "{said}");
    assert!(!directory.path().join("data/secret-key").exists());
}
