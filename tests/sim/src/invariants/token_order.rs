//! Every grant has a unique token. A grant that is requested after another one of the same key has a higher token.

use std::collections::BTreeMap;

use crate::history::{Event, EventKind};

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut highest: BTreeMap<&str, u64> = BTreeMap::new();
    // For each pending call, the highest token that its key had when the call started.
    let mut highest_at_request: BTreeMap<u64, u64> = BTreeMap::new();
    let mut holders: BTreeMap<u64, &str> = BTreeMap::new();
    for event in events {
        match &event.kind {
            EventKind::AcquireRequested { call, key } => {
                highest_at_request.insert(*call, highest.get(key.as_str()).copied().unwrap_or_default());
            }
            EventKind::Granted { call, key, token } => {
                let before = highest_at_request.remove(call).unwrap_or_default();
                if *token <= before {
                    violations.push(format!("the token is not higher than {before}: {event}"));
                }
                if let Some(other) = holders.insert(*token, &event.host) {
                    violations.push(format!("the token was already granted to {other}: {event}"));
                }
                let highest = highest.entry(key).or_default();
                *highest = (*highest).max(*token);
            }
            _ => {}
        }
    }
    violations
}
