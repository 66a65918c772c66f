//! Watches: every change, in order, followed by progress.

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::{Changed, WatchEvent};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{Leases, MetaStore};

use super::helpers::*;

pub(super) async fn watchers_receive_every_change_in_order<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let start = store.configuration(Consistency::Linearizable).await.expect("the configuration").revision;
    let mut early = store.watch(start).await.expect("a watch");
    store.propose(Command::PurgeUpstream(UpstreamId(1))).await.expect("purged");
    store.propose(Command::PurgeEntry(tag(1, "1.0"))).await.expect("purged");
    let mut late = store.watch(start).await.expect("a watch");
    for watch in [&mut early, &mut late] {
        let first = watch.next_change().await.expect("a change");
        let second = watch.next_change().await.expect("a change");
        assert_eq!(first.kind, Changed::Configuration);
        assert_eq!(second.kind, Changed::Purged(tag(1, "1.0")));
        assert!(start < first.revision && first.revision < second.revision);
        let seen = store.configuration(Consistency::Local).await.expect("the configuration").revision;
        assert!(seen >= second.revision, "a change is announced once it can be read");
    }
}

pub(super) async fn progress_never_overtakes_a_change<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let start = store.configuration(Consistency::Linearizable).await.expect("the configuration").revision;
    let mut watch = store.watch(start).await.expect("a watch");
    for _ in 0..20 {
        store.propose(Command::PurgeEntry(tag(1, "1.0"))).await.expect("purged");
    }
    let end = store.configuration(Consistency::Linearizable).await.expect("the configuration").revision;
    let mut received = Vec::new();
    let mut reached = start;
    while reached < end {
        match tokio::time::timeout(TIMEOUT, watch.next()).await.expect("progress in time").expect("an event") {
            WatchEvent::Changed(change) => {
                assert!(change.revision > reached, "{change:?} after progress {reached:?}");
                received.push(change.revision);
            }
            WatchEvent::Progress(revision) => reached = reached.max(revision),
        }
    }
    assert_eq!((received.len(), received.last()), (20, Some(&end)), "progress {reached:?} after {received:?}");
    let mut resumed = store.watch(reached).await.expect("a watch that resumes from the progress");
    store.propose(Command::PurgeEntry(tag(1, "2.0"))).await.expect("purged");
    let change = tokio::time::timeout(TIMEOUT, resumed.next_change()).await.expect("in time").expect("a change");
    assert_eq!(change.kind, Changed::Purged(tag(1, "2.0")), "received changes are not repeated");
}
