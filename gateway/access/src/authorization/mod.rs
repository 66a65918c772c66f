//! Decides which principal may pull which image, in two pure steps. [`registry_access`] admits the principal to a
//! virtual registry, and [`candidates`] lists the images that a name may mean there.
//!
//! Everything that reads content or calls upstreams takes a [`Permit`], and only candidates have one. So a missing
//! check does not compile. Which rule takes precedence is decided in [`rule`](roadstead_proto::configuration::rule).

mod addressing;
mod candidate;
mod denial;
mod ongoing_permit;
mod permit;
mod registry_access;
mod routing;
mod upstream_filter;

pub use addressing::{request_for, split_host, split_prefix};
pub use candidate::{AppliedReplacement, Candidate, Candidates, ImageRequest};
pub use denial::{CheckProgress, Denial, RuleRefusal};
pub use ongoing_permit::OngoingPermit;
pub use permit::Permit;
pub use registry_access::{AccessError, RegistryAccess, is_open, registry_access};
pub use routing::{NoCandidate, before_rules, candidates, full_name, past_meanings};
