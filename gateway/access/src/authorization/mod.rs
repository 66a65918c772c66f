//! Decides which principal may pull which image, in two pure steps. [`registry_access`] admits the principal to a
//! virtual registry, and [`candidates`] lists the images that a name may mean there.
//!
//! Everything that reads content or calls upstreams takes a [`Permit`], and only candidates have one. So a missing
//! check does not compile. Which rule takes precedence is decided in [`rule`](roadstead_proto::configuration::rule).

mod candidate;
mod candidates_of_a_name;
mod denial;
mod permit;
mod prefix_and_host_in_name;
mod recheck_during_download;
mod registry_access;
mod upstreams_that_own_or_allow;

pub use candidate::{Candidate, Candidates, ImageRequest, Replaced};
pub use candidates_of_a_name::{NoCandidate, before_rules, candidates, full_name};
pub use denial::{Denial, RuleRefusal};
pub use permit::Permit;
pub use prefix_and_host_in_name::{request_for, split_host, split_prefix};
pub use recheck_during_download::OngoingPermit;
pub use registry_access::{AccessError, RegistryAccess, is_open, registry_access};
