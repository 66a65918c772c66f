//! What a gateway counts, and how the counts reach the metadata.
//!
//! Counts are added up in memory and sent in batches, so a pull never causes a raft write of its own. The requests of
//! clients are counted in the task that writes the audit log, outside the path of a pull. The upstream client counts
//! its own requests.

mod batch_sender;
pub(crate) mod client_requests;
mod entry_usage;
pub(crate) mod pull_counts;
pub mod pullers;
pub(crate) mod recount;
mod store;
pub(crate) mod unsent;

pub(crate) use batch_sender::{BatchSender, Buffer, FLUSH_TIMEOUT};
pub use client_requests::ClientRequestCounter;
pub use entry_usage::UsageLog;
pub use store::Statistics;
