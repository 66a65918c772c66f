//! Applies the rules of a group and of the company to one client and one image, and decides which digest that client gets.
//!
//! The rules themselves are part of the [configuration](crate::configuration::rule). They are narrowed in three steps: a
//! [`GroupPolicy`] has all that applies in a group, [`ClientRules`] what applies to one client, and [`ImageRules`] what
//! applies to one of its images. [`ImageRules::decide`] is the only place that decides whether a digest may be served.
//!
//! A pull has to satisfy the company's rules and its own group's. The two lists are never merged, because the group's more
//! specific exception would then win. An `allow`, `exempt`, pin or release lifts only the rules and holds of its own group.

mod admission;
mod client_rules;
mod digests;
mod direct;
mod evidence;
mod group_policy;
mod holds;
mod image_rules;
mod pins;
mod required_checks;
mod retention;
mod rulebook;
mod status;
mod takeover;

pub use admission::{Admitted, Basis, Decision, Obstacle};
pub use client_rules::{Audience, Client, ClientRules};
pub use direct::DirectObstacle;
pub use evidence::{Evidence, Lookup, ManifestKind, ManifestTraits, StoredEvidence};
pub use group_policy::{GroupPolicy, Policies};
pub use image_rules::ImageRules;
pub use pins::Pin;
pub use retention::StoredDigest;
pub use status::{TagState, TagStatus};
pub use takeover::{Successor, is_on_probation};
