//! Every client that retries receives its object, and the configuration can be read, once all faults are removed.

use std::collections::BTreeMap;

use crate::history::{Event, EventKind};

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut pending: BTreeMap<(&str, String), u64> = BTreeMap::new();
    for event in events {
        match &event.kind {
            EventKind::PullStarted { digest, .. } => {
                *pending.entry((&event.host, digest.to_string())).or_default() += 1
            }
            EventKind::PullFinished { digest, whole, .. } => {
                pending.remove(&(event.host.as_str(), digest.to_string()));
                if !whole {
                    violations.push(format!("a client gave up: {event}"));
                }
            }
            EventKind::FinalReadFailed(_) => violations.push(event.to_string()),
            _ => {}
        }
    }
    let unfinished = pending
        .into_iter()
        .map(|((host, digest), attempts)| format!("{host} has not received {digest} after {attempts} requests"));
    violations.extend(unfinished);
    violations
}
