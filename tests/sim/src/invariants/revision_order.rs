//! No watcher is notified of an older revision after a newer one, across all nodes and all restarts of its watch.

use std::collections::BTreeMap;

use crate::history::{Event, EventKind};

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut revisions: BTreeMap<&str, u64> = BTreeMap::new();
    for event in events {
        match &event.kind {
            // A watch that starts after a revision must not report that revision again.
            EventKind::WatchStarted { watcher, after: revision } | EventKind::Notified { watcher, revision } => {
                let newest = revisions.entry(watcher).or_default();
                if revision < newest {
                    violations.push(format!("revision {newest} was reported before: {event}"));
                }
                *newest = (*newest).max(*revision);
            }
            _ => {}
        }
    }
    violations
}
