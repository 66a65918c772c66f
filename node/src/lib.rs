//! The raft metadata node: a member of one raft group that keeps Roadstead's metadata on disk and serves it in process.
//!
//! The state machine itself is pure and lives in `roadstead_state`; this crate hosts it. It never sees a blob or a pull.
//!
//! What a command changes, and when it is refused, is decided in `roadstead_state`. The lifetime of a session is set in
//! `roadstead_proto::cache::lease`. Options of `roadstead node` are in `cli/src/node`, backups in `cli/src/cluster/backup.rs`.
//!
//! # The path of a write
//!
//! 1. `LocalMeta::propose` stamps the command with its clock and hands it to raft, which appends it to the log.
//! 2. `raft::log` makes the entry readable at once; `raft::log_writer` puts all waiting entries into one transaction of
//!    `log.redb`, and **one fsync** makes all of it durable.
//! 3. Once the entry is durable on a quorum, it is committed. `raft::machine` applies committed entries in one
//!    transaction of `state.redb`, **without fsync**: rows, index and membership together.
//! 4. The changes are sent to watchers, then the caller gets the result.
//!
//! # Durability
//!
//! | data | durable before |
//! |---|---|
//! | a log entry | raft counts this member's acknowledgement, so before any caller gets a result |
//! | a vote, a truncation, a purge | the next step of raft |
//! | the commit index | nothing waits for it: it is written with the next commit, or alone after 50 ms |
//! | applied rows | a *checkpoint*: after 1024 entries, every 5 s, before a snapshot is offered or the log purged, at shutdown |
//! | a snapshot file | it gets its final name: written, synced, checkpoint, rename, fsync of the directory |
//! | an installed state | it replaces the old one: committed, rename, fsync of the directory; the snapshot file is replaced first |
//!
//! Purged log entries are invisible at once. They are deleted from the file in small steps, between which other writes run.
//!
//! After a crash, entries applied since the last checkpoint are applied again. No entry is lost: a checkpoint covers
//! everything that the log has purged. The tests cut the power in the middle of all of this (`testing::power`).
//! Every start verifies all files, and tells what a crash leaves from damage: see `directory`.

mod app;
mod blocking;
mod clock_skew;
mod config;
mod directory;
mod error;
pub mod grpc;
mod local_metadata;
mod membership;
mod raft;
mod raft_group;
pub mod restore;
mod secrets;
mod sessions;
mod status;
mod stop_reason;
mod store;
#[cfg(any(test, feature = "test-util"))]
pub mod testing;

pub use app::Node;
pub use config::{Compaction, Components, Config, Formation, Timing};
pub use directory::check_format;
pub use error::{Recovery, StartError, Stopped};
pub use local_metadata::LocalMeta;
pub use membership::{MembershipChanges, MembershipError, NewMember};
pub use restore::{RestoreError, is_unused, restore};
pub use secrets::discard_secrets;
pub use status::{Role, Status};
pub use store::file_access::{FileAccess, PlainFiles};
