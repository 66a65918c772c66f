//! The trials, each named after the behaviour it tests. Each starts its own cluster, and one runs at a time.

mod alerts;
mod crowd;
mod disk;
mod handover;
mod herd;
mod leader;
mod lost_region;
mod paging;
mod partitions;
mod quorum;
mod regions;
mod restarts;
mod space;
mod stalls;
mod upgrade;

use crate::support::in_short_and_long;

/// Prints a measurement.
macro_rules! measured {
    ($($args:tt)*) => { println!("    measured: {}", format!($($args)*)) };
}
pub(crate) use measured;
