//! Applies a group's rules to one client and one image, and decides which digest that client gets.
//!
//! The rules themselves are part of the [configuration](crate::configuration::rule). [`ImageRules::decide`] is the only
//! place that decides whether a digest may be served.

mod admission;
mod evidence;
mod holds;
mod matching_rules;
mod required_checks;
mod retention;
mod status;
mod takeover;

pub use admission::{Admitted, Basis, Decision, Obstacle, Pin};
pub use evidence::{Evidence, Lookup, ManifestKind, ManifestTraits, StoredEvidence};
pub use matching_rules::{ClientRules, ImageRules};
pub use retention::StoredDigest;
pub use status::{TagState, TagStatus};
pub use takeover::{Successor, is_on_probation};
