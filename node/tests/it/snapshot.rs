//! Snapshots and compaction of the log, on one member.

use std::sync::Arc;
use std::time::Duration;

use roadstead_node::testing::cluster::{TEST_TIMEOUT, next_poll};
use roadstead_node::{Compaction, Config, Status};
use roadstead_proto::clock::SystemClock;
use roadstead_proto::metadata::query::Consistency;

use crate::member_fixture::{MemberFixture, names, put_tokens, tokens};

fn compact_often(config: &mut Config) {
    config.compaction = Compaction::every(50, 10);
    config.timing.checkpoint = Duration::from_secs(3600);
}

/// Waits for a background task of the member.
async fn until(member: &MemberFixture, holds: impl Fn(&Status) -> bool) -> Status {
    let wait = async {
        loop {
            let status = member.node().status();
            if holds(&status) {
                return status;
            }
            next_poll().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.expect("it happens")
}

#[tokio::test(start_paused = true)]
async fn the_log_is_compacted() {
    let member = MemberFixture::start_with(compact_often, Arc::new(SystemClock)).await;
    put_tokens(&member.meta(), 0..300).await;
    until(&member, |status| status.log_entries < 120 && status.snapshot >= Some(200)).await;
    assert_eq!(tokens(&member.meta(), Consistency::Linearizable).await.1, names(0..300));
}

#[tokio::test(start_paused = true)]
async fn a_short_log_is_compacted_only_on_request() {
    let compact_seldom = |config: &mut Config| {
        config.compaction = Compaction { log_bytes_min: 1 << 20, ..Compaction::every(10, 0) };
    };
    let member = MemberFixture::start_with(compact_seldom, Arc::new(SystemClock)).await;
    put_tokens(&member.meta(), 0..200).await;
    assert_eq!(member.node().status().snapshot, None);
    member.node().compact().await.expect("it runs");
    until(&member, |status| status.snapshot >= Some(200) && status.log_entries == 0).await;
    put_tokens(&member.meta(), 200..300).await;
    assert!(member.node().status().log_entries >= 100, "the request causes a single snapshot");
}

#[tokio::test(start_paused = true)]
async fn purged_entries_are_not_needed_after_a_crash() {
    // Timed checkpoints are off: only the checkpoint of a snapshot protects the purged entries.
    let mut member = MemberFixture::start_with(compact_often, Arc::new(SystemClock)).await;
    for round in 0..3_u32 {
        put_tokens(&member.meta(), round * 100..round * 100 + 100).await;
        let status = until(&member, |status| status.log_entries < 100 && status.snapshot.is_some()).await;
        let beyond = status.applied.zip(status.snapshot).map(|(applied, snapshot)| applied - snapshot);
        assert!(Some(status.unsynced) <= beyond, "the effect of purged entries is synced: {status:?}");
        member.crash().await;
        member.start_again(u64::from(round) * 2).await;
        assert_eq!(tokens(&member.meta(), Consistency::Linearizable).await.1, names(0..round * 100 + 100));
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_survives_a_restart() {
    let mut member = MemberFixture::start_with(compact_often, Arc::new(SystemClock)).await;
    put_tokens(&member.meta(), 0..120).await;
    let before = until(&member, |status| status.snapshot.is_some() && status.log_entries < 100).await;
    member.restart().await;
    let after = member.node().status();
    assert!(after.snapshot >= before.snapshot, "{after:?}");
    assert!(after.log_entries < 100, "{after:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lost_state_file_is_rebuilt_from_the_snapshot_and_the_log() {
    let mut member = MemberFixture::start_with(compact_often, Arc::new(SystemClock)).await;
    put_tokens(&member.meta(), 0..120).await;
    until(&member, |status| status.snapshot.is_some() && status.log_entries < 100).await;
    member.stop().await;
    std::fs::remove_file(member.config.data_dir.join("state.redb")).expect("the state file");
    member.start_again(0).await;
    assert_eq!(tokens(&member.meta(), Consistency::Linearizable).await.1, names(0..120));
}
