//! A gateway's part in knowing what is missing: it reports how far it has counted and uploaded, finishes the work of its
//! earlier runs, and compares the period of each answer with the marks of all gateways.
//!
//! The marks themselves are explained in [`roadstead_proto::records::marks`].

mod completeness;
mod earlier_run;
mod gap_events;
mod report_queue;
mod reporter;

pub use completeness::Completeness;
pub use gap_events::with_gap_events;
pub use reporter::{Reporter, ReporterServices};

#[cfg(test)]
mod simulation;
