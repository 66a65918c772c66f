//! Runs the conformance suites against the in-memory metadata.

use std::sync::Arc;

use roadstead_proto::clock::ManualClock;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::outcome::{Change, Changed};
use roadstead_proto::metadata::{ChangeFeed, MetaError};
use roadstead_proto::time::Timestamp;
use roadstead_state::conformance;
use roadstead_state::memory::InMemoryMeta;

#[tokio::test]
async fn the_in_memory_metadata_passes_the_suite() {
    let fresh = || Arc::new(InMemoryMeta::new(Arc::new(ManualClock::at(Timestamp(1_000)))));
    conformance::run_all(|| async { (fresh(), ()) }).await;
}

fn change(revision: u64) -> Change {
    Change { revision: Revision(revision), kind: Changed::Configuration }
}

#[tokio::test]
async fn a_watch_from_a_dropped_revision_fails() {
    let feed = ChangeFeed::new(2, Revision(0));
    for revision in 1..=4 {
        feed.publish(change(revision));
    }
    assert!(matches!(feed.watch(Revision(1)), Err(MetaError::Compacted)));
    let mut watch = feed.watch(Revision(2)).unwrap();
    assert_eq!(watch.next_change().await, Ok(change(3)));
    assert_eq!(watch.next_change().await, Ok(change(4)));
}

#[tokio::test]
async fn a_watch_leaves_out_changes_that_were_read_before_they_were_published() {
    let feed = ChangeFeed::new(8, Revision(0));
    let mut watch = feed.watch(Revision(2)).unwrap();
    for revision in 1..=3 {
        feed.publish(change(revision));
    }
    assert_eq!(watch.next_change().await, Ok(change(3)));
}

#[tokio::test]
async fn a_slow_watcher_is_disconnected() {
    let feed = ChangeFeed::new(2, Revision(0));
    let mut watch = feed.watch(Revision(0)).unwrap();
    for revision in 1..=5 {
        feed.publish(change(revision));
    }
    assert_eq!(watch.next_change().await, Err(MetaError::Compacted));
}

#[tokio::test]
async fn compaction_ends_running_watches() {
    let feed = ChangeFeed::new(8, Revision(0));
    let mut running = feed.watch(Revision(0)).unwrap();
    feed.publish(change(1));
    feed.compact(Revision(10));
    feed.publish(change(11));
    assert_eq!(running.next_change().await, Ok(change(1)));
    assert_eq!(running.next_change().await, Err(MetaError::Compacted), "the changes from 1 to 10 are missing");
    assert!(matches!(feed.watch(Revision(9)), Err(MetaError::Compacted)));
    assert!(feed.watch(Revision(10)).is_ok());
}
