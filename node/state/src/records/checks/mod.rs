//! The runs of checks: one for each check of each digest under each full name.
//!
//! A run stays in the [`queue`] of its check for as long as the digest has facts. Workers claim runs and report their
//! [`results`]. A scan that fails is compared with its [`baseline`], so that it blocks only regressions.
//!
//! Two modules lie below these: [`requests`] creates runs for gateways and for baselines, and [`runs`] writes their rows.

pub(crate) mod baseline;
pub(crate) mod queue;
mod requests;
pub(crate) mod results;
pub(crate) mod runs;
