//! After a token is granted, every completion that starts later with an older token of the same key is refused.

use std::collections::BTreeMap;

use crate::history::{Event, EventKind};

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut granted: BTreeMap<&str, u64> = BTreeMap::new();
    let mut requests: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    for event in events {
        match &event.kind {
            EventKind::Granted { key, token, .. } => {
                let highest = granted.entry(key).or_default();
                *highest = (*highest).max(*token);
            }
            EventKind::CompleteRequested { call, key, token } => {
                requests.insert(*call, (*token, granted.get(key.as_str()).copied().unwrap_or_default()));
            }
            EventKind::Completed { call, accepted: Some(true) } => {
                if let Some((token, newest)) = requests.get(call)
                    && token < newest
                {
                    violations.push(format!("completed with token {token} after {newest} was granted: {event}"));
                }
            }
            _ => {}
        }
    }
    violations
}
