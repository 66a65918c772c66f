//! The audit log: every pull and every change, as a line of JSON.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | [`record`] | the fields of a record, and its line of JSON |
//! | [`log`] | which requests are recorded; drops the record of a pull if the queue is full |
//! | [`body`] | when a pull is recorded: at the end of its body, and every 30 s of a long download |
//! | `merge` | which pulls and changes are counted in a common record: repeated ones, and those of clients that make too many |
//! | `writer` | how often records are written (20 ms) and synced to the disk (1 s) |
//! | `spool` | files on the local disk that are not in the object store yet: when one is closed, which are dropped |
//! | `ship` | uploads them: retries, most bytes that wait on the disk (512 MiB) |
//! | [`segment`] | the format of a stored file: compression, and how changed and forged ones are recognised |
//! | `room` | what the log may take in the object store, and the records of a day |
//! | `retention` | deletes the log of old days, and the oldest ones of a log that is too large |
//! | [`daily`] | usage by day and principal: what counts as a pull or a hit, sent to the metadata every minute |
//! | `traffic` | what a pull adds to the traffic over time: served bytes, failures, the rule that refused it |
//! | [`recent`] | the pulls of the last 15 minutes in memory: counts by second, the latest ones, waits for upstreams |
//! | [`read`] | searches records, newest first: filters, most bytes and concurrent queries, when it gives up |
//! | `files` | lists and reads the files for a search, from the spool or the object store; keeps their tails in memory |
//! | `tail` | the last lines of a file, and the times of the newest records before them (pure) |
//!
//! How many days the log is kept, and the size and age of a file, are in `proto::domain::limits` (`AUDIT_…`). Who may
//! read it is decided in `manage::v1::audit`, and the names of changes in `manage::audited_changes`.
//!
//! # What can be lost
//!
//! A record is in the spool 20 ms after the pull ended, and synced to the disk a second later. A killed process loses
//! those milliseconds, a power failure the last second, and a lost disk everything that was not uploaded: about a
//! minute, if the object store is available. Records are dropped and counted if they arrive faster than they can be
//! written, or if the object store is unavailable for so long that the spool is full.

pub mod body;
pub mod daily;
mod files;
pub mod log;
mod merge;
pub mod read;
pub mod recent;
pub mod record;
mod retention;
mod room;
pub mod segment;
mod ship;
mod spool;
mod tail;
mod traffic;
mod writer;

pub use retention::{AuditRetention, StoredDays};
pub use room::{AUDIT_MAX_BYTES, AuditRoom};
pub use writer::{AuditStorage, AuditTasks, open};

#[cfg(test)]
#[path = "audit_tests.rs"]
mod tests;
