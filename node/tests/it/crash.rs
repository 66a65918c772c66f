//! Loss of power: no acknowledged write is lost, whatever part of the unsynced writes reached the disk.

use std::sync::Arc;
use std::time::Duration;

use roadstead_node::{Compaction, LocalMeta};
use roadstead_proto::clock::SystemClock;
use roadstead_proto::metadata::query::Consistency;
use tokio::task::JoinSet;

use crate::member_fixture::{MemberFixture, names, put_token, put_tokens, tokens};

/// Writes until the member fails, and returns the acknowledged names.
async fn write_until_failure(meta: Arc<LocalMeta>, writer: u64) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        let name = format!("{writer}-{number}");
        if put_token(&meta, &name).await.is_err() {
            break;
        }
        acknowledged.push(name);
    }
    acknowledged
}

/// Several writers are running when the power fails, and the member restarts. This is repeated on the same directory.
async fn crash_repeatedly(seed: u64, checkpoint: Duration, compaction: Compaction) {
    let adjust = |config: &mut roadstead_node::Config| {
        config.timing.checkpoint = checkpoint;
        config.compaction = compaction;
    };
    let mut member = MemberFixture::start_with(adjust, Arc::new(SystemClock)).await;

    let mut expected = Vec::new();
    for round in 0..4 {
        member.power.cut_after(200 + seed * 37 % 211 + round * 53);
        let mut writers = JoinSet::new();
        for writer in 0..4 {
            writers.spawn(write_until_failure(member.meta(), round * 10 + writer));
        }
        for acknowledged in writers.join_all().await {
            expected.extend(acknowledged);
        }
        assert!(!member.power.is_on());

        member.crash().await;
        member.start_again(seed * 1000 + round + 1).await;
        let (_, found) = tokens(&member.meta(), Consistency::Linearizable).await;
        for name in &expected {
            assert!(found.contains(name), "seed {seed}, round {round}: {name} was acknowledged and lost");
        }
    }

    assert!(expected.len() > 20, "only {} writes were acknowledged", expected.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost() {
    for seed in 0..6 {
        crash_repeatedly(seed, Duration::from_secs(3600), Compaction::default()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost_during_checkpoints_and_snapshots() {
    for seed in 10..16 {
        crash_repeatedly(seed, Duration::from_millis(5), Compaction::every(20, 0)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unsynced_entries_are_applied_again() {
    let mut member = MemberFixture::start().await;
    put_tokens(&member.meta(), 0..50).await;
    let before = member.node().status();
    assert!(before.unsynced >= 50, "{before:?}");
    member.crash().await;
    member.start_again(0).await;
    assert_eq!(tokens(&member.meta(), Consistency::Linearizable).await.1, names(0..50));
}
