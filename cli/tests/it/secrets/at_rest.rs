//! What a Roadstead stores of secrets: only what it needs, and only encrypted.

use std::path::Path;

use roadstead_base::secrets::encryption::{Keyring, Purpose};
use roadstead_node::{Components, Config, Node};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::query::Consistency;

use super::api_session::ApiSession;
use super::search::Search;
use super::{PASSWORD, USER, guarded};
use crate::cluster::cluster_fixture::Cluster;
use roadstead_testkit::cluster::SECRET_KEY;
use roadstead_testkit::{Roadstead, TIMEOUT};

/// The signing keys of tokens, decrypted with the key of a key file, and a snapshot as raft takes it when the log is
/// long.
async fn signing_keys(node: &Path, key: &str) -> Vec<String> {
    let node = Node::start(Config::alone(node), Components::default()).await.unwrap();
    node.ready().await.unwrap();
    let configuration = node.meta().configuration(Consistency::Local).await.unwrap();
    node.compact().await.unwrap();
    let written = async {
        while node.status().snapshot.is_none() {
            tokio::time::sleep(roadstead_testkit::POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, written).await.expect("a snapshot is written");
    node.shutdown().await.unwrap();
    let keyring = Keyring::from_hex(key).unwrap();
    let open = |sealed| keyring.open(Purpose::SigningKey, sealed).unwrap().expose().to_owned();
    configuration.signing_keys.iter().map(|key| open(&key.sealed)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_process_stores_no_readable_secrets() {
    let env = guarded().await;
    let mut command = env.serve(&["--upstream", "other=http://127.0.0.1:1", "--anonymous-pull", "false"]);
    command.env("RUST_LOG", "trace");
    let roadstead = Roadstead::start(command);
    let admin = std::fs::read_to_string(env.data("admin-token")).unwrap();
    let mut told = ApiSession::everything(&env, &roadstead, admin.trim()).await;
    let mut search = Search::default();
    search.text("the metrics", env.metrics(&roadstead).await);
    search.text("the answers", std::mem::take(&mut told.answered));
    let mut secrets = told.secrets;
    let ended = roadstead.stop();
    search.text("the log", ended.logged);

    let key = std::fs::read_to_string(env.data("secret-key")).unwrap();
    secrets.extend(signing_keys(&env.data("node"), &key).await);
    secrets.push(key.trim().to_owned());
    // These two files contain secrets on purpose, and only their owner may read them.
    for name in ["secret-key", "admin-token"] {
        std::fs::remove_file(env.data(name)).unwrap();
    }
    search.files_below(&env.data(""));
    search.finds(USER, &["the answers", "node/state.redb", "node/log.redb", "node/snapshot"]);
    search.finds("upstream.create", &["blobs/audit/"]);
    search.finds_nothing_of(secrets.iter().map(String::as_str));
    // The first start prints the token once.
    search = Search::default();
    search.text("what it printed", ended.printed);
    search.finds_nothing_of(secrets.iter().map(String::as_str).filter(|secret| *secret != admin.trim()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_and_its_snapshots_store_no_readable_secrets() {
    const ADMIN: &str = "rst_1111111111111111111111111111111111111111111111111111111111111111";
    let cluster = Cluster::around(guarded().await);
    let mut node = cluster.node_command(1, "127.0.0.1:0");
    node.env("RUST_LOG", "trace");
    let node = cluster.create_with(node);
    let mut gateway = cluster.gateway("gw-a", &[&node]);
    gateway.env("RUST_LOG", "trace").env("ROADSTEAD_ADMIN_TOKEN", ADMIN);
    let gateway = Roadstead::start(gateway);

    let told = ApiSession::everything(&cluster.env, &gateway, ADMIN).await;
    cluster.ask(&node, &["snapshot", "--out", "metadata.snapshot"]);

    let mut search = Search::default();
    let secrets = told.secrets;
    let answered = told.answered;
    search.text("the answers", answered);
    for (name, process) in [("gateway", gateway), ("node", node.process)] {
        let ended = process.stop();
        search.text(&format!("what the {name} said"), ended.printed + &ended.logged);
    }
    search.files_below(&cluster.env.path(""));

    search.finds(USER, &["metadata.snapshot", "node-1/state.redb"]);
    search.finds("upstream.create", &["blobs/audit/"]);
    search.finds_nothing_of(secrets.iter().map(String::as_str).chain([SECRET_KEY, PASSWORD]));
}
