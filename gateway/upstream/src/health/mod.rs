//! Whether an upstream may be asked now: its faults, and how much of its rate limit is left.

pub(crate) mod circuit_breaker;
pub mod cluster_failures;
mod last_failure;
mod namespace_limits;
pub(crate) mod rate_budget;
mod revalidation_pace;
pub mod source;
pub(crate) mod subject;
