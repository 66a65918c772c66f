//! The runs of checks: one for each check of each digest under each full name.
//!
//! A run stays in the [`queue`] of its check for as long as the digest has facts. Workers claim runs and report their
//! [`results`]. A scan that fails is compared with its [`baseline`], so that it blocks only regressions.
//! The scan of an index is the sum of the scans of its [`platforms`].
//!
//! In another group, a check of the company has runs of its own under its inherited name. [`shared`] workers serve those.
//! Such a run may take a pass from the [`company`].
//!
//! Three modules lie below these: [`requests`] creates runs for gateways and for baselines, [`runs`] writes their rows, and
//! [`findings`] stores what their scans have found.

pub(crate) mod baseline;
mod company;
pub(crate) mod findings;
mod platforms;
pub(crate) mod queue;
mod requests;
pub(crate) mod results;
pub(crate) mod runs;
pub(crate) mod shared;
