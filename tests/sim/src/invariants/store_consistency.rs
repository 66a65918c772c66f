//! After evictions, purges and crashes, the bucket has exactly the objects that the metadata names.

use crate::history::{Event, EventKind};

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let differs = |event: &&Event| match &event.kind {
        EventKind::FinalStore { unknown, missing } => !unknown.is_empty() || !missing.is_empty(),
        _ => false,
    };
    events.iter().filter(differs).map(ToString::to_string).collect()
}
