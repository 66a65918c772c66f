//! Whether an upstream may be asked now: its faults, and how much of its rate limit is left.

pub(crate) mod circuit_breaker;
pub mod cluster_failures;
pub(crate) mod rate_budget;
pub(crate) mod rate_limits;
pub mod source;
pub(crate) mod subject;
mod tally;
