//! What a gateway records about requests: the audit log, statistics, and step-by-step accounts of failed or slow pulls
//! (*stories*). A pull never waits for any of them.

pub mod audit;
pub mod marks;
pub mod metrics;
pub mod pull_health;
mod pulls;
pub mod statistics;
pub mod story;
