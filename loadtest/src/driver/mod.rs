//! Generates the load on one machine. The binary's `command/` modules coordinate several machines and write the report.

pub mod images;
mod job;
pub mod process;
pub mod scenario;
mod schedule;
pub mod units;

pub use job::{Job, RunningJob, Sample, Work};
