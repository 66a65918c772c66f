//! The load of one machine. `command/` of the program coordinates machines, and writes the report.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `scenario.rs` | the format of scenario files, their limits, and the built-in ones |
//! | `images.rs` | the synthetic images of a scenario, and their versions after each rebuild |
//! | `schedule.rs` | when a pull is due, and which image it pulls; pure |
//! | `job.rs` | the runners of one machine, and the sample that they yield each second |
//! | `process.rs` | processor time and memory of processes and of the machine, from `/proc` |
//! | `units.rs` | sizes and durations as text |

pub mod images;
mod job;
pub mod process;
pub mod scenario;
mod schedule;
pub mod units;

pub use job::{Job, RunningJob, Sample, Work};
