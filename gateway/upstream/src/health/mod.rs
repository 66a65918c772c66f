//! What is known about each upstream: whether it is failing, and which pauses it has asked for.

pub mod account;
pub mod cluster_failures;
pub(crate) mod failures;
pub(crate) mod rate_budget;
pub(crate) mod rate_limits;
pub(crate) mod subject;
mod unattended;
