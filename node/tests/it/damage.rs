//! A member never starts from damaged files, and never mistakes what a power loss leaves for damage.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use roadstead_node::testing::cluster::{TEST_TIMEOUT, next_poll};
use roadstead_node::testing::power::Power;
use roadstead_node::{Compaction, Components, Config, Node, Recovery, StartError};
use roadstead_proto::clock::SystemClock;
use roadstead_proto::metadata::query::Consistency;
use tempfile::TempDir;

use crate::grpc_cluster::GrpcCluster;
use crate::member_fixture::{MemberFixture, bootstrap, names, put_token, put_tokens, tokens};

const FILES: [&str; 4] = ["marker", "log.redb", "state.redb", "snapshot"];
const IN_SNAPSHOT: &str = "token-in-the-snapshot";
const IN_LOG: &str = "token-in-the-log";

/// A running member with one token in its snapshot, and another that is in its log instead.
async fn start_member() -> MemberFixture {
    let keep_nothing = |config: &mut Config| config.compaction = Compaction::every(1_000, 0);
    let member = MemberFixture::start_with(keep_nothing, Arc::new(SystemClock)).await;
    put_token(&member.meta(), IN_SNAPSHOT).await.expect("a token");
    compact(&member).await;
    put_token(&member.meta(), IN_LOG).await.expect("a token");
    member
}

async fn stopped_member() -> MemberFixture {
    let mut member = start_member().await;
    member.stop().await;
    member
}

async fn compact(member: &MemberFixture) {
    member.node().compact().await.expect("it runs");
    let compacted = async {
        while member.node().status().log_entries > 0 {
            next_poll().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, compacted).await.expect("the log is compacted");
}

/// Starts twice, because a refused start must not make the next one succeed.
async fn refusal(config: &Config) -> StartError {
    let refused = async || Node::start(config.clone(), Components::default()).await.err().expect("a refusal");
    refused().await;
    refused().await
}

async fn assert_damaged(config: &Config, name: &str) {
    let error = refusal(config).await;
    assert!(matches!(&error, StartError::Damaged { file, .. } if file.ends_with(name)), "{name}: {error}");
}

async fn assert_starts_with_both_tokens(member: &mut MemberFixture) {
    member.start_again(0).await;
    assert_eq!(tokens(&member.meta(), Consistency::Local).await.1, [IN_SNAPSHOT, IN_LOG]);
}

/// Changes one bit wherever the file contains `text`.
fn flip_bit_in(file: &Path, text: &str) {
    let mut content = fs::read(file).expect("the file");
    let positions: Vec<_> = (0..content.len()).filter(|at| content[*at..].starts_with(text.as_bytes())).collect();
    assert!(!positions.is_empty(), "{file:?} does not contain {text}");
    for at in positions {
        content[at] ^= 1;
    }
    fs::write(file, content).expect("the file is changed");
}

#[tokio::test(start_paused = true)]
async fn a_file_that_is_empty_or_cut_short_is_refused() {
    let mut member = stopped_member().await;
    for name in FILES {
        let file = member.config.data_dir.join(name);
        let intact = fs::read(&file).expect("the file");
        for length in [0, 1, intact.len() / 2, intact.len() - 1] {
            fs::write(&file, &intact[..length]).expect("it is cut off");
            assert_damaged(&member.config, name).await;
        }
        fs::write(&file, intact).expect("it is put back");
    }
    assert_starts_with_both_tokens(&mut member).await;
}

#[tokio::test(start_paused = true)]
async fn a_changed_bit_is_refused_after_a_stop_and_after_a_crash() {
    for has_crashed in [false, true] {
        for (name, text) in [("log.redb", IN_LOG), ("state.redb", IN_SNAPSHOT), ("snapshot", IN_SNAPSHOT)] {
            let mut member = start_member().await;
            if has_crashed {
                // A wrong page of the log's very last commit looks like a power loss during that commit.
                put_tokens(&member.meta(), 0..100).await;
                member.crash().await;
            } else {
                member.stop().await;
            }

            flip_bit_in(&member.config.data_dir.join(name), text);
            assert_damaged(&member.config, name).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn damage_to_the_header_of_a_database_is_refused_or_harmless() {
    let member = stopped_member().await;
    let directory = &member.config.data_dir;
    let intact = FILES.map(|name| (name, fs::read(directory.join(name)).expect("the file")));

    for name in ["log.redb", "state.redb"] {
        // The magic number, the choice of the commit slot, the layout, and both slots.
        for position in [0, 9, 12, 20, 24, 28, 64, 72, 100, 168, 192, 200, 228, 296] {
            for (other, content) in &intact {
                let mut content = content.clone();
                if *other == name {
                    content[position] ^= 1;
                }
                fs::write(directory.join(other), content).expect("the file is written");
            }

            match Node::start(member.config.clone(), Components::default()).await {
                Ok(node) => {
                    node.ready().await.expect("the member is ready");
                    let (_, found) = tokens(&node.meta(), Consistency::Local).await;
                    assert_eq!(found, [IN_SNAPSHOT, IN_LOG], "byte {position} of {name}");
                    node.shutdown().await.expect("an orderly stop");
                }
                Err(StartError::Damaged { file, .. }) if file.ends_with(name) => {}
                Err(error) => panic!("byte {position} of {name}: {error}"),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn removing_a_damaged_state_or_snapshot_loses_nothing() {
    for name in ["state.redb", "snapshot"] {
        let mut member = stopped_member().await;
        let file = member.config.data_dir.join(name);
        flip_bit_in(&file, IN_SNAPSHOT);
        assert_eq!(refusal(&member.config).await.recovery(), Some(Recovery::Rebuild(&file)));

        fs::remove_file(&file).expect("the file is removed");
        assert_starts_with_both_tokens(&mut member).await;
        assert!(file.exists(), "{name} is rebuilt");
    }
}

#[tokio::test(start_paused = true)]
async fn files_that_cannot_be_rebuilt_are_missed() {
    for lost in [
        &["state.redb", "snapshot"][..],
        &["marker", "log.redb", "snapshot"],
        &["marker", "log.redb", "state.redb"],
        &["log.redb", "state.redb", "snapshot"],
    ] {
        let member = stopped_member().await;
        for name in lost {
            fs::remove_file(member.config.data_dir.join(name)).expect("the file is removed");
        }
        assert_eq!(refusal(&member.config).await.recovery(), Some(Recovery::Replace), "{lost:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_older_log_is_refused() {
    let mut member = start_member().await;
    let file = member.config.data_dir.join("log.redb");
    let older = fs::read(&file).expect("the log");
    put_tokens(&member.meta(), 0..1).await;
    member.stop().await;

    fs::write(&file, older).expect("the log is replaced");
    assert_damaged(&member.config, "log.redb").await;
}

#[tokio::test(start_paused = true)]
async fn an_older_state_or_snapshot_is_brought_up_to_date() {
    for name in ["state.redb", "snapshot"] {
        let mut member = start_member().await;
        let file = member.config.data_dir.join(name);
        let older = fs::read(&file).expect("the file");
        put_tokens(&member.meta(), 0..5).await;
        compact(&member).await;
        put_tokens(&member.meta(), 5..10).await;
        member.stop().await;

        fs::write(&file, older).expect("the file is replaced");
        member.start_again(0).await;
        assert_eq!(tokens(&member.meta(), Consistency::Local).await.1[2..], names(0..10), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_marker_from_before_the_member_joined_is_refused() {
    let mut cluster = GrpcCluster::group(1).await;
    cluster.start(2).await;
    let marker = cluster.directory(2).join("marker");
    let older = fs::read(&marker).expect("the marker");
    cluster.add(1, 2, false).await.expect("it is added");
    cluster.until("it has applied the log", || cluster.node(2).status().applied.is_some()).await;
    cluster.stop(2).await;

    fs::write(&marker, older).expect("the marker is replaced");
    assert_damaged(&Config { node_id: 2, ..Config::alone(cluster.directory(2)) }, "marker").await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_lost_its_log_but_not_its_marker_is_not_reported_as_added() {
    let mut cluster = GrpcCluster::group(2).await;
    cluster.start(3).await;
    let databases = ["log.redb", "state.redb"].map(|name| cluster.directory(3).join(name));
    let new = databases.each_ref().map(|file| fs::read(file).expect("a database"));
    cluster.add(1, 3, true).await.expect("it is added");
    cluster.stop(3).await;

    for (file, content) in databases.iter().zip(new) {
        fs::write(file, content).expect("the database is replaced");
    }
    cluster.start(3).await;
    let refused = cluster.add(1, 3, true).await.expect_err("nothing would change");
    assert!(refused.message().contains("its data directory was lost"), "{refused}");

    // No heartbeat must reach it, because a debug build of openraft asserts that no log gets shorter.
    cluster.isolate(3);
    cluster.stop(3).await;
    cluster.heal();
    cluster.remove(1, 3).await.expect("it is removed");
    cluster.wipe(3);
    cluster.start(3).await;
    cluster.add(1, 3, true).await.expect("it is added again");
    cluster.node(3).ready().await.expect("it has caught up");
}

#[tokio::test(start_paused = true)]
async fn a_power_loss_at_any_point_of_the_first_start_is_not_damage() {
    for seed in [0, 1, 7] {
        for operations in 0.. {
            let directory = TempDir::new().expect("a temporary directory");
            let config = Config::alone(directory.path());
            let is_interrupted = start_until_power_loss(&config, seed, operations).await;

            let node = Node::start(config, Components::default()).await;
            let node = node.unwrap_or_else(|error| panic!("seed {seed}, {operations} operations: {error}"));
            node.ready().await.expect("the member is ready");
            bootstrap(&node.meta()).await;
            node.shutdown().await.expect("an orderly stop");

            if !is_interrupted {
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_loss_at_any_point_of_a_rebuild_is_not_damage() {
    let mut member = stopped_member().await;
    for operations in 0.. {
        fs::remove_file(member.config.data_dir.join("state.redb")).expect("the state is removed");
        let is_interrupted = start_until_power_loss(&member.config, operations, operations).await;

        assert_starts_with_both_tokens(&mut member).await;
        member.stop().await;
        if !is_interrupted {
            break;
        }
    }
}

/// Starts and stops a member whose power fails after some writes and syncs. Returns whether it got that far.
async fn start_until_power_loss(config: &Config, seed: u64, operations: u64) -> bool {
    let power = Power::on(seed);
    power.cut_after(operations);
    let components = Components { file_access: Arc::new(power.clone()), ..Components::default() };
    if let Ok(node) = Node::start(config.clone(), components).await {
        let _ = node.ready().await;
        node.crash().await;
    }

    // After a failed start, raft's tasks close the files in the background.
    while power.is_in_use() {
        next_poll().await;
    }
    !power.is_on()
}
