//! The names of all files, tables and keys on disk. Changing one needs a new format version. Each row below shows a
//! file, a redb table in it, its keys, and the protobuf types of the values.
//!
//! | file | table | key | value (`raft.proto`) |
//! |---|---|---|---|
//! | `log.redb` | `entries` | log index | `Entry` |
//! | `log.redb` | `facts` | `format`, `vote`, `committed`, `purged` | `FileFormat`, `Vote`, `LogId`, `LogId` |
//! | `state.redb` | `rows` | table id (2 bytes, big-endian), row key | as in `roadstead_state::table` |
//! | `state.redb` | `facts` | `format`, `applied`, `membership`, `logged` | `FileFormat`, `LogId`, `StoredMembership`, `UInt64Value` |
//! | `snapshot` | – | – | length-delimited `SnapshotRecord` |
//! | `marker` | – | – | `NodeMarker` |
//!
//! The rows of all keyspaces are in one redb table, prefixed with the keyspace's stable id. A transaction then opens one
//! table instead of thirty, a snapshot is one ordered scan, and a keyspace that a later version adds needs no
//! migration here.

use redb::TableDefinition;

/// The raft log, the vote, and the saved commit index.
pub(crate) const LOG_FILE: &str = "log.redb";
/// The database with the metadata that results from applying the raft log.
pub(crate) const STATE_FILE: &str = "state.redb";
/// The last complete snapshot.
pub(crate) const SNAPSHOT_FILE: &str = "snapshot";
/// The marker file, which holds the node id and the raft group of the directory's owner.
pub(crate) const MARKER_FILE: &str = "marker";
/// Locked by the process that uses the directory. Its content has no meaning.
pub(crate) const LOCK_FILE: &str = "lock";
/// Suffix of incomplete files, which are removed at start.
pub(crate) const PART_SUFFIX: &str = ".part";

/// Log entries by index.
pub(crate) const ENTRIES: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("entries");
/// The rows of all metadata tables. Each key begins with the id of its table.
pub(crate) const ROWS: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("rows");
/// A table of named single values, such as the format version. Both the log file and the state file have one.
pub(crate) const FACTS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("facts");

/// The key of the file's format version in the [`FACTS`] table.
pub(crate) const FORMAT: &str = "format";
/// The key of raft's vote in the [`FACTS`] table of the log file.
pub(crate) const VOTE: &str = "vote";
/// The key of the last committed log entry in the [`FACTS`] table of the log file. The stored value may lag behind.
pub(crate) const COMMITTED: &str = "committed";
/// The key of the last log entry that compaction has discarded, in the [`FACTS`] table of the log file.
pub(crate) const PURGED: &str = "purged";
/// The key of the last applied log entry in the [`FACTS`] table of the state file.
pub(crate) const APPLIED: &str = "applied";
/// The key of the last applied raft membership in the [`FACTS`] table of the state file.
pub(crate) const MEMBERSHIP: &str = "membership";
/// The key of the number of applied entries that were durable in the log file at the last checkpoint, in the [`FACTS`]
/// table of the state file.
pub(crate) const LOGGED: &str = "logged";

/// The page cache size of `log.redb`. It is small, because only the end of the raft log is read, to apply and to
/// replicate it.
pub(crate) const LOG_CACHE_BYTES: usize = 8 << 20;
/// Page cache of `state.redb`, for the rows that pulls read. Both caches fill with whatever is written, and take a quarter
/// more than their size, because the allocator rounds up each page. The kernel caches the rest of the file.
pub(crate) const STATE_CACHE_BYTES: usize = 64 << 20;
