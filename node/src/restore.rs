//! Restores a backup: creates a new raft group from a snapshot file that `Admin.Snapshot` returned.
//!
//! The result is a data directory for a single member, with the snapshot and an empty log. The member loads the
//! snapshot when it starts. The group gets a new name, so that surviving members of the old group reject its messages.
//!
//! Gateways and clients may remember log indexes and ids that the old group assigned after the backup. The new group
//! never reuses these, even if the same backup is restored twice. The sessions of gateways and their download leases
//! are not restored. Those gateways count as lost until they reach the new group, because they may be using the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};

use openraft::BasicNode;
use roadstead_proto::metadata::row::{Counters, Session};
use roadstead_proto::records::statistics::LostGateway;
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record as _;
use roadstead_state::table::{LOST_GATEWAYS, TableId, Unterminated};

use crate::directory::create_private;
use crate::raft::codec::StoredValue;
use crate::raft::group_name::new_name;
use crate::raft::log_file::LogFile;
use crate::raft::snapshot::{SnapshotReader, Snapshots};
use crate::raft::{LogId, Membership, StoredMembership};
use crate::store::files::damaged;
use crate::store::full_disk::Disk;
use crate::store::layout::{LOG_FILE, MARKER_FILE, PART_SUFFIX, SNAPSHOT_FILE};
use crate::store::marker::{self, Marker};
use crate::store::state::AppliedState;

/// After a restore from a backup, the raft log starts at the index `Unix time in milliseconds × this factor`. No raft
/// group applies that many commands in a millisecond, so the index is higher than any from before the restore.
const REVISIONS_PER_MILLISECOND: u64 = 100;
/// A restore normally derives the first raft log index from the clock. If the clock is behind, it adds this gap to the
/// backup's last index instead, so that no index is reused. The gap covers a thousand commands a second for a month and
/// a half after the backup.
const RESTORE_GAP: u64 = 1 << 32;
/// How many ids a restore skips for each second of the backup's age, so that no id is assigned twice. No cluster
/// creates that many registries, upstreams or tokens in a second, on average.
const IDS_PER_SECOND: u64 = 10;
/// A fixed number of ids that every restore from a backup skips, so that no id is assigned twice. It is added to the
/// gap computed from `IDS_PER_SECOND`, as a margin for bursts of new ids and for a clock that is behind.
const ID_GAP: u64 = 10_000;

/// Why the restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("the directory {} is not empty: restore into a new or empty directory", directory.display())]
    NotEmpty { directory: PathBuf },
    /// The file is not a complete snapshot.
    #[error("the snapshot cannot be used: {0}")]
    Snapshot(#[source] io::Error),
    /// The directory could not be written. The restore can be repeated.
    #[error("failed to write the directory {}: {source}", directory.display())]
    Directory { directory: PathBuf, source: io::Error },
}

/// Sets up `directory` for node `node_id` at `address`, the only member of a new group with the content of the snapshot
/// `file`. Returns the name of the group. Blocks.
///
/// # Errors
/// Returns an error if the directory is not empty, the snapshot is incomplete, or a file cannot be read or written.
pub fn restore(
    directory: &Path,
    file: &File,
    node_id: u64,
    address: &str,
    now: Timestamp,
) -> Result<String, RestoreError> {
    let failed = |source| RestoreError::Directory { directory: directory.to_owned(), source };

    let Backup { last_entry, sessions } = open_backup(file).and_then(verify_backup).map_err(RestoreError::Snapshot)?;
    let applied = first_position(last_entry, now);

    if !is_unused(directory).map_err(failed)? {
        return Err(RestoreError::NotEmpty { directory: directory.to_owned() });
    }

    create_private(directory).map_err(failed)?;
    remove_leftovers(directory).map_err(failed)?;

    let membership = single_member(applied, node_id, address).map_err(failed)?;
    let applied_state = AppliedState { applied: Some(applied.to_message()), membership: Some(membership.to_message()) };
    let rows = open_backup(file).map_err(RestoreError::Snapshot)?;
    let snapshots = Snapshots::open(directory).map_err(failed)?;
    let lost = lost_gateways(sessions, now);
    snapshots
        .rewrite(rows, &applied_state, lost, |key: &[u8], value| restored_value(key, value, now))
        .map_err(failed)?;

    create_log_and_marker(directory, applied, node_id)
        .map_err(|error| failed(io::Error::new(error.kind(), format!("{LOG_FILE}: {error}"))))
}

/// Opens the backup for reading from its start.
fn open_backup(mut file: &File) -> io::Result<SnapshotReader> {
    file.rewind()?;
    SnapshotReader::open(file.try_clone()?)
}

/// Creates an empty log that continues after `applied`, and names the new group. Returns the name.
fn create_log_and_marker(directory: &Path, applied: LogId, node_id: u64) -> io::Result<String> {
    LogFile::create_after(&Disk::plain(), directory, applied)?;

    // The marker file is written last, because a data directory counts as set up only once that file exists.
    let cluster = new_name()?;
    marker::write(directory, &Marker { cluster: cluster.clone(), node: node_id, joined_after: 0 })?;
    Ok(cluster)
}

fn remove_leftovers(directory: &Path) -> io::Result<()> {
    for name in file_names(directory)? {
        if is_leftover(&name) {
            std::fs::remove_file(directory.join(name))?;
        }
    }
    Ok(())
}

/// Whether a backup can be restored into `directory`: it must be missing or empty. `lost+found` and the files of an
/// interrupted restore are ignored.
///
/// # Errors
/// If it cannot be read.
pub fn is_unused(directory: &Path) -> io::Result<bool> {
    Ok(file_names(directory)?.iter().all(|name| name == "lost+found" || is_leftover(name)))
}

/// Whether an interrupted restore may have left a file of this name. Returns `false` for the marker file and the state
/// file, so the data directory of a real node is never mistaken for leftovers.
fn is_leftover(name: &str) -> bool {
    let is_part = |file| name.starts_with(file) && name.ends_with(PART_SUFFIX);
    [SNAPSHOT_FILE, LOG_FILE].contains(&name) || [SNAPSHOT_FILE, LOG_FILE, MARKER_FILE].into_iter().any(is_part)
}

fn file_names(directory: &Path) -> io::Result<Vec<String>> {
    if !directory.exists() {
        return Ok(Vec::new());
    }
    std::fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// What a restore must know about a backup before it copies the rows.
struct Backup {
    /// The last log entry that the backup covers.
    last_entry: LogId,
    sessions: Vec<Session>,
}

/// Reads and verifies the whole snapshot.
fn verify_backup(mut rows: SnapshotReader) -> io::Result<Backup> {
    let last_entry = rows.meta()?.last_log_id.ok_or_else(|| damaged("the snapshot covers no log entry"))?;

    let mut sessions = Vec::new();
    while let Some((key, value)) = rows.next_row()? {
        if table_of(&key) == Some(TableId::Sessions) {
            sessions.push(Session::decode(&value).map_err(|error| damaged(error.to_string()))?);
        }
    }
    Ok(Backup { last_entry, sessions })
}

fn table_of(key: &[u8]) -> Option<TableId> {
    key.first_chunk().and_then(|id| TableId::from_id(u16::from_be_bytes(*id)))
}

/// The keys and values of the rows that mark the gateways with these sessions as lost.
fn lost_gateways(sessions: Vec<Session>, now: Timestamp) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut rows = BTreeMap::new();
    for Session { gateway, region, address, .. } in sessions {
        // Only the gateway of a single server has no peer address, and it cannot outlive the node in its process.
        if address.is_empty() {
            continue;
        }

        let key =
            [&TableId::LostGateways.id().to_be_bytes()[..], &LOST_GATEWAYS.key_bytes(Unterminated(&gateway))].concat();
        let lost = LostGateway { gateway, region, at: now, is_accounted_for: false, is_from_before_restore: true };
        rows.insert(key, lost.encode());
    }
    rows
}

/// The position at which the raft log begins after a restore from a backup. It is derived from the clock, so it is
/// beyond every index used before, even by an earlier restore.
///
/// Indexes must not repeat, because clients use them to detect changes, and because they serve as the fencing tokens of
/// leases.
fn first_position(applied: LogId, now: Timestamp) -> LogId {
    let by_clock = now.0.saturating_mul(REVISIONS_PER_MILLISECOND);
    let is_plausible = by_clock > applied.index.max(RESTORE_GAP);
    let index = if is_plausible { by_clock } else { applied.index.saturating_add(RESTORE_GAP) };
    LogId { index, ..applied }
}

/// The value with which a row of the backup is restored, or `None` if the row is left out. `key` begins with the id of
/// the table.
fn restored_value(key: &[u8], value: Vec<u8>, now: Timestamp) -> io::Result<Option<Vec<u8>>> {
    match table_of(key) {
        // Gateway sessions and download leases are not restored. The backup may contain a lease that its gateway has
        // released since. That gateway would keep the session alive but never release the lease again, which would
        // block other gateways.
        Some(TableId::Sessions | TableId::Leases) => Ok(None),
        Some(TableId::Counters) => {
            let counters = Counters::decode(&value).map_err(|error| damaged(error.to_string()))?;
            // Gateways use the cluster with the latest time, so it must increase even if this machine's clock is behind.
            let restored_at = now.max(Timestamp(counters.restored_at.0 + 1));
            Ok(Some(Counters { restored_at, ..skip_ids(counters, now) }.encode()))
        }
        _ => Ok(Some(value)),
    }
}

/// Advances the id counters past the ids that the old group may have assigned since the snapshot. Such ids are still in
/// use outside the metadata: issued JWTs name tokens, sign-in rules and signing keys by id, image names contain the id
/// of a registry, and settings contain those of groups and upstreams.
fn skip_ids(mut counters: Counters, now: Timestamp) -> Counters {
    // A backup of a cluster that was never configured keeps its counters at zero. The first gateway creates the initial
    // configuration only if `last_registry` is zero.
    if counters.last_registry == 0 {
        return counters;
    }

    let gap = ID_GAP + now.since(counters.now).as_secs() * IDS_PER_SECOND;
    for last in [
        &mut counters.last_group,
        &mut counters.last_registry,
        &mut counters.last_upstream,
        &mut counters.last_link,
        &mut counters.last_token,
        &mut counters.last_signing_key,
        &mut counters.last_identity_provider,
        &mut counters.last_sign_in_rule,
    ] {
        *last = last.saturating_add(gap);
    }

    counters
}

fn single_member(applied: LogId, node: u64, address: &str) -> io::Result<StoredMembership> {
    let members = BTreeMap::from([(node, BasicNode::new(address))]);
    let membership =
        Membership::new(vec![BTreeSet::from([node])], members).map_err(|error| damaged(error.to_string()))?;
    Ok(StoredMembership::new(Some(applied), membership))
}
