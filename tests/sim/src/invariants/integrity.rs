//! A complete body has the requested digest, whatever the upstream sent and the bucket stored.

use crate::history::{Event, EventKind, PullResult};

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let is_wrong = |event: &&Event| {
        matches!(&event.kind, EventKind::PullEnded { result: PullResult::Complete { is_correct: false, .. }, .. })
    };
    events.iter().filter(is_wrong).map(|event| format!("a wrong body ended cleanly: {event}")).collect()
}
