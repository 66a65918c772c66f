//! A process whose metadata is damaged exits, and the advice that it gives works.

use std::fs;

use roadstead_testkit::{Roadstead, command, refused, run};

use crate::cluster::cluster_fixture::Cluster;
use crate::test_env::{TAG, TestEnv};

/// A stopped server with a cached image and a backup, whose upstream is gone.
async fn stopped_server() -> TestEnv {
    let env = TestEnv::new().await;
    let server = env.start();
    env.pull(&server, TAG).await;
    env.until_recorded(&server).await;

    let mut backup = command(&env.path(""), &["backup"]);
    run(backup.env("ROADSTEAD_URL", &server.url).env("ROADSTEAD_TOKEN", env.admin_token()));
    server.stop();
    env.upstream.stop().await;
    env
}

/// The path that the error says to move elsewhere first.
fn path_to_move(error: &str) -> &str {
    let (_, advice) = error.split_once("To recover, move ").unwrap_or_else(|| panic!("{error}"));
    advice.split_once(" elsewhere").unwrap().0
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_rebuilds_its_state_once_the_damaged_file_is_moved_away() {
    let env = stopped_server().await;
    env.write("data/node/state.redb", "");

    let (code, error) = refused(env.serve(&[]));
    assert_eq!(code, Some(1), "{error}");
    assert!(error.contains("state.redb is damaged: it is empty"), "{error}");

    fs::rename(path_to_move(&error), env.path("damaged")).unwrap();
    let server = env.start();
    env.pull(&server, TAG).await;
    server.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_its_log_or_its_marker_is_restored_from_a_backup() {
    for emptied in [&["log.redb", "state.redb"][..], &["marker"]] {
        let env = stopped_server().await;
        for name in emptied {
            env.write(&format!("data/node/{name}"), "");
        }

        let (code, error) = refused(env.serve(&[]));
        assert_eq!(code, Some(1), "{error}");
        assert!(error.contains(&format!("{} is damaged", emptied[0])) && error.contains("--restore"), "{error}");

        fs::rename(path_to_move(&error), env.path("damaged")).unwrap();
        let server = Roadstead::start(env.serve(&["--restore"]));
        env.pull(&server, TAG).await;
        server.stop();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_empty_files_is_removed_and_added_again() {
    let cluster = Cluster::new().await;
    let first = cluster.create();
    let second = cluster.start_node(2);
    let third = cluster.start_node(3);
    cluster.add(&first, 2, &second);
    cluster.add(&first, 3, &third);

    let address = third.address.clone();
    third.process.stop();
    for name in ["node-3/log.redb", "node-3/state.redb"] {
        cluster.env.write(name, "");
    }
    let (code, error) = refused(cluster.node_command(3, &address));
    assert_eq!(code, Some(1), "{error}");

    let advised: Vec<Vec<&str>> = error
        .split('`')
        .filter_map(|quoted| quoted.strip_prefix("roadstead cluster "))
        .map(|words| words.split(' ').filter(|word| !["--node", "HOST:PORT"].contains(word)).collect())
        .collect();
    cluster.ask(&first, &advised[0]);
    fs::remove_dir_all(cluster.env.path("node-3")).unwrap();
    let third = cluster.start_node_at(3, &address);
    assert!(cluster.ask(&first, &advised[1]).starts_with("Node 3 is now a voter.\n"));

    cluster.status_once(&third, |status| status["nodes"][2]["voter"] == true && status["nodes"][2]["lag"] == 0);
}
