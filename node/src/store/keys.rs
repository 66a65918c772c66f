//! The names of all files, tables and keys on disk. A change of them needs another format version.
//!
//! | file | table | key | value (`raft.proto`) |
//! |---|---|---|---|
//! | `log.redb` | `entries` | log index | `Entry` |
//! | `log.redb` | `facts` | `format`, `vote`, `committed`, `purged` | `FileFormat`, `Vote`, `LogId`, `LogId` |
//! | `state.redb` | `rows` | table id (2 bytes, big-endian), row key | as in `roadstead_state::table` |
//! | `state.redb` | `facts` | `format`, `applied`, `membership` | `FileFormat`, `LogId`, `StoredMembership` |
//! | `snapshot` | – | – | length-delimited `SnapshotRecord` |
//! | `marker` | – | – | `NodeMarker` |
//!
//! The rows of all keyspaces are in one redb table, prefixed with the keyspace's stable id. A transaction then opens one
//! table instead of thirty, a snapshot is one ordered scan, and a keyspace that a later version adds needs no
//! migration here.

use redb::TableDefinition;

/// The raft log, the vote, and the saved commit index.
pub(crate) const LOG_FILE: &str = "log.redb";
/// The applied metadata.
pub(crate) const STATE_FILE: &str = "state.redb";
/// The last complete snapshot.
pub(crate) const SNAPSHOT_FILE: &str = "snapshot";
/// Names the member that owns the directory.
pub(crate) const MARKER_FILE: &str = "marker";
/// Locked by the process that uses the directory. Its content has no meaning.
pub(crate) const LOCK_FILE: &str = "lock";
/// Suffix of incomplete files, which are removed at start.
pub(crate) const PART_SUFFIX: &str = ".part";

/// Log entries by index.
pub(crate) const ENTRIES: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("entries");
/// The rows of every keyspace.
pub(crate) const ROWS: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("rows");
/// Single values, in both databases.
pub(crate) const FACTS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("facts");

/// [`FACTS`]: the version of the file.
pub(crate) const FORMAT: &str = "format";
/// [`FACTS`] of the log: the vote.
pub(crate) const VOTE: &str = "vote";
/// [`FACTS`] of the log: the last entry known to be committed. It may lag.
pub(crate) const COMMITTED: &str = "committed";
/// [`FACTS`] of the log: the last purged entry.
pub(crate) const PURGED: &str = "purged";
/// [`FACTS`] of the state: the last entry that is applied to the rows.
pub(crate) const APPLIED: &str = "applied";
/// [`FACTS`] of the state: the last membership among the applied entries.
pub(crate) const MEMBERSHIP: &str = "membership";

/// Page cache of `log.redb`. Only the end of the log is read, by apply and by replication.
pub(crate) const LOG_CACHE_BYTES: usize = 32 << 20;
/// Page cache of `state.redb`, for the rows that pulls read.
pub(crate) const STATE_CACHE_BYTES: usize = 128 << 20;
