//! The load of one machine. `command/` of the program coordinates machines, and writes the report.

pub mod images;
mod job;
pub mod process;
pub mod scenario;
mod schedule;
pub mod units;

pub use job::{Job, RunningJob, Sample, Work};
