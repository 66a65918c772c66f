//! The properties that hold for every history, one per file. Each is a function from a history to its violations.
//!
//! A new invariant is added to `ALL` here, with an error in `sabotage.rs` that makes it fail.

mod acknowledged_configuration_survives;
mod every_pull_ends;
mod fencing_tokens_increase;
mod no_older_token_completes;
mod no_wrong_bytes;
mod one_download_per_digest;
mod revisions_are_monotonic;
mod store_matches_metadata;

use crate::history::Event;

/// A property with its name.
pub(crate) type Invariant = (&'static str, fn(&[Event]) -> Vec<String>);

pub(crate) const ALL: [Invariant; 8] = [
    ("one download per source and digest while the leader lives", one_download_per_digest::check),
    ("no wrong byte ever", no_wrong_bytes::check),
    ("fencing tokens strictly increase", fencing_tokens_increase::check),
    ("no older token ever completes", no_older_token_completes::check),
    ("acknowledged configuration survives", acknowledged_configuration_survives::check),
    ("revisions are monotonic per watcher", revisions_are_monotonic::check),
    ("every pull succeeds once all faults are removed", every_pull_ends::check),
    ("bucket and metadata name the same objects", store_matches_metadata::check),
];
