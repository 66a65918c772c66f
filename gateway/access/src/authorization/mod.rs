//! Decides which principal may pull which image, in three pure steps. [`registry_access`] admits the principal to a
//! virtual registry, [`candidates`] lists the images that a name may mean there, and [`Candidates::planned`] keeps
//! those that the name's source allows.
//!
//! Everything that reads content or calls upstreams takes a [`Permit`], and only candidates have one. So a missing
//! check does not compile. Which rule takes precedence is decided in [`rule`](roadstead_proto::configuration::rule).

mod addressing;
mod all_teams;
mod candidate;
mod denial;
pub mod direct;
mod first_use;
mod ongoing_permit;
mod permit;
mod plan;
mod registry_access;
mod routing;
mod upstream_filter;

pub use addressing::{request_for, split_host, split_prefix, written_name};
pub use all_teams::candidates_of_all_teams;
pub use candidate::{AppliedReplacement, Candidate, Candidates, ImageRequest};
pub use denial::{CheckProgress, Denial, RuleRefusal};
pub use first_use::FirstUse;
pub use ongoing_permit::OngoingPermit;
pub use permit::{Permit, Standing};
pub use plan::{KnownSource, Restriction};
pub use registry_access::{AccessError, RegistryAccess, is_open, registry_access};
pub use routing::{NoCandidate, before_rules, candidates, full_name, past_meanings};
