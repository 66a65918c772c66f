//! The properties that hold for every history, one per file. Each is a function from a history to its violations.
//!
//! A new invariant is added to `ALL` here, with an error in `sabotage.rs` that makes it fail.

mod deduplication;
mod durability;
mod fencing;
mod integrity;
mod liveness;
mod revision_order;
mod store_consistency;
mod token_order;

use crate::history::Event;

/// A property with its name.
pub(crate) type Invariant = (&'static str, fn(&[Event]) -> Vec<String>);

pub(crate) const ALL: [Invariant; 8] = [
    ("one download per source and digest while the leader lives", deduplication::check),
    ("no wrong byte ever", integrity::check),
    ("fencing tokens strictly increase", token_order::check),
    ("no older token ever completes", fencing::check),
    ("acknowledged configuration survives", durability::check),
    ("revisions are monotonic per watcher", revision_order::check),
    ("every pull succeeds once all faults are removed", liveness::check),
    ("bucket and metadata name the same objects", store_consistency::check),
];
