//! The audit log: every pull and every change, as a line of JSON.
//!
//! A request or change puts a record into a queue. One task writes the records to files on the local disk (the
//! *spool*), and another uploads each closed file to the object store as a segment. A search reads both. A segment
//! holds either pulls or changes, all of the same hour. Its size and age are limited in `roadstead_proto::limits`
//! (`AUDIT_…`).
//!
//! # What can be lost
//!
//! A record is in the spool 20 ms after the pull ended, and synced to the disk a second later. A killed process loses
//! those milliseconds, a power failure the last second, and a lost disk everything that was not uploaded: about a
//! minute, if the object store is available. Records are dropped and counted if they arrive faster than they can be
//! written, or if the object store is unavailable for so long that the spool is full. Each loss except that of a disk
//! is marked in the log as a gap. What has not arrived in the log at all is known from the [marks](crate::marks).

pub mod audited_requests;
pub mod body;
pub(crate) mod checkpoint;
pub mod events;
pub mod export;
mod file_content;
mod files;
mod filter;
mod gaps;
mod image_match;
mod index;
mod lines;
pub mod pullers;
pub mod queue;
pub mod read;
pub mod record;
pub mod refused_sign_ins;
mod repeated_events;
mod replay;
mod retention;
pub(crate) mod run_files;
pub(crate) mod run_note;
mod search;
pub mod segment;
mod space_limit;
mod spool;
mod spool_line;
mod uploader;
mod writer;

pub use checkpoint::ChangeUnderWay;
pub use index::AuditIndexer;
pub use retention::{AuditRetention, StoredDays};
pub use space_limit::{AUDIT_MAX_BYTES, AuditSpace};
pub use writer::{AuditStorage, AuditTasks, RequestObserver, open};

#[cfg(test)]
mod event_tests;
#[cfg(test)]
mod pull_tests;
#[cfg(test)]
#[path = "audit_tests.rs"]
pub(crate) mod tests;
