//! The data directory of a member: checks its owner, and opens and verifies its files.
//!
//! A first start locks the directory, creates the databases, and then writes the marker file, which names the owner.
//! Every file gets its name only when it is complete, so a crash never leaves one that is empty or fails its checksums.
//!
//! The marker and the log cannot be replaced. The state and the snapshot can each be rebuilt from the other and the log.
//! A crash or a restore may leave either of them missing or behind, so that is accepted if no entry is lost.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use crate::config::Config;
use crate::error::StartError;
use crate::raft::log_file::LogFile;
use crate::raft::snapshot::Snapshots;
use crate::store::file_access::FileAccess;
use crate::store::files::{Closed, damaged, is_damage, sweep_parts, sync_directory};
use crate::store::full_disk::{Disk, is_disk_full};
use crate::store::layout::{LOG_FILE, MARKER_FILE, SNAPSHOT_FILE, STATE_FILE};
use crate::store::marker::{self, DirectoryLock, Marker};
use crate::store::state::StateFile;

/// The opened files of a data directory.
pub(crate) struct Directory {
    pub(crate) disk: Arc<Disk>,
    pub(crate) marker: Marker,
    pub(crate) log: Arc<LogFile>,
    pub(crate) log_closed: Closed,
    pub(crate) state: Arc<StateFile>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) lock: DirectoryLock,
}

impl Directory {
    /// Opens and verifies the data directory of a member, or sets it up. This reads all files.
    pub(crate) fn open(config: &Config, file_access: Arc<dyn FileAccess>) -> Result<Self, StartError> {
        let path = config.data_dir.as_path();
        let disk = Disk::new(file_access);
        let files = Files { directory: path, disk: &disk };
        let storage_error = |source| files.storage_error(source);

        check_format(path)?;
        create_private(path).map_err(storage_error)?;
        let lock = marker::lock(path)
            .map_err(storage_error)?
            .ok_or_else(|| StartError::InUse { directory: path.to_owned() })?;
        sweep_parts(path).map_err(storage_error)?;

        let marker = files.open(MARKER_FILE, || marker::read(path))?;
        match &marker {
            Some(marker) => check_marker(path, marker, config)?,
            // Nothing is created here, so that an interrupted restore can be repeated.
            None if path.join(SNAPSHOT_FILE).exists() => return Err(files.missing("the marker")),
            None => remove_empty_databases(path).map_err(storage_error)?,
        }

        // The log comes first, because rebuilding one of the other files is only good advice if the log is intact.
        let snapshots = files.open(SNAPSHOT_FILE, || Snapshots::open(path));
        let covered = snapshots.as_ref().ok().and_then(Snapshots::last_index);
        let (log, log_closed) = files.open(LOG_FILE, || LogFile::open(&disk, path, &config.compaction, covered))?;
        let snapshots = snapshots?;
        let state = files.open(STATE_FILE, || StateFile::open(Arc::clone(&disk), path))?;
        let state = state.with_log_end(Arc::clone(&log.synced_end));

        let marker = match marker {
            Some(marker) => marker,
            // The marker file is written last during setup. If it is missing and the databases have no content, the
            // directory is new or its setup was interrupted, so the setup is completed now.
            None if log.is_pristine() && state.applied_index().is_none() => {
                let marker = Marker { cluster: String::new(), node: config.node_id, joined_after: 0 };
                marker::write(path, &marker).map_err(storage_error)?;
                marker
            }
            None => return Err(files.missing("the marker")),
        };
        files.check_agreement(&marker, &log, &state, &snapshots)?;

        Ok(Self {
            disk,
            marker,
            log: Arc::new(log),
            log_closed,
            state: Arc::new(state),
            snapshots: Arc::new(snapshots),
            lock,
        })
    }
}

/// Turns problems with the files of a directory into errors that name the file.
struct Files<'a> {
    directory: &'a Path,
    disk: &'a Disk,
}

impl Files<'_> {
    /// Calls `open`, which opens the file `name`. redb reports some damage by a panic, which is caught here.
    fn open<T>(&self, name: &str, open: impl FnOnce() -> io::Result<T>) -> Result<T, StartError> {
        // `AssertUnwindSafe` is sound here, because whatever `open` has built is dropped after a panic and never used.
        let opened = catch_unwind(AssertUnwindSafe(open)).unwrap_or_else(|_| Err(damaged("it cannot be parsed")));
        opened.map_err(|error| {
            if is_damage(&error) {
                self.damaged(name, &error.to_string())
            } else {
                self.storage_error(io::Error::new(error.kind(), format!("{name}: {error}")))
            }
        })
    }

    /// Checks that files which are intact by themselves belong together. They do not if one is an older copy.
    fn check_agreement(
        &self,
        marker: &Marker,
        log: &LogFile,
        state: &StateFile,
        snapshots: &Snapshots,
    ) -> Result<(), StartError> {
        let logged = self.open(STATE_FILE, || state.logged())?;
        if log.last_index() < logged.checked_sub(1) {
            return Err(self.damaged(LOG_FILE, "it has lost entries, or is an older copy"));
        }

        if state.applied_index().max(snapshots.last_index()) < log.purged_index() {
            return Err(self.missing("a snapshot or a state with the entries that the raft log no longer has"));
        }

        // Only a founder has a log before its group has a name, and it is alone until then.
        let applied = self.open(STATE_FILE, || state.read()?.applied_state())?;
        let membership = applied.membership.and_then(|stored| stored.membership).unwrap_or_default();
        if marker.cluster.is_empty() && membership.members.iter().any(|member| member.node != marker.node) {
            return Err(self.damaged(MARKER_FILE, "it is a copy from before this node joined its cluster"));
        }
        Ok(())
    }

    fn damaged(&self, name: &str, reason: &str) -> StartError {
        StartError::Damaged { file: self.directory.join(name), reason: reason.to_owned() }
    }

    fn missing(&self, missing: &'static str) -> StartError {
        StartError::Incomplete { directory: self.directory.to_owned(), missing }
    }

    fn storage_error(&self, source: io::Error) -> StartError {
        let directory = self.directory.to_owned();
        // redb loses the `ErrorKind` of I/O errors, so `source` alone may not show that the disk is full. `disk` tracks
        // that separately.
        if self.disk.is_full() || is_disk_full(&source) {
            StartError::DiskFull { directory }
        } else {
            StartError::Storage { directory, source }
        }
    }
}

/// Checks that this release can use the data directory of a member, without changing it. A missing directory passes,
/// and so does a damaged marker, which the member reports when it starts.
///
/// # Errors
/// Returns an error if the directory has another format, or if its marker cannot be read.
pub fn check_format(path: &Path) -> Result<(), StartError> {
    match marker::read(path) {
        Err(source) if !is_damage(&source) => Err(StartError::Storage { directory: path.to_owned(), source }),
        _ => Ok(()),
    }
}

/// Removes the empty databases of a directory without a marker, in which they are no sign that it was ever in use.
fn remove_empty_databases(path: &Path) -> io::Result<()> {
    for name in [LOG_FILE, STATE_FILE] {
        let file = path.join(name);
        if file.metadata().is_ok_and(|metadata| metadata.len() == 0) {
            std::fs::remove_file(file)?;
        }
    }
    Ok(())
}

/// Creates the directory with access for this user only: the metadata holds names, addresses and token hashes.
pub(crate) fn create_private(path: &Path) -> io::Result<()> {
    if path.exists() {
        return restrict_file_permissions(path);
    }

    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)?;

    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_directory(parent),
        _ => Ok(()),
    }
}

/// Makes the files of an existing data directory accessible to this user only.
fn restrict_file_permissions(path: &Path) -> io::Result<()> {
    #[cfg(unix)]
    for file in [LOG_FILE, STATE_FILE, SNAPSHOT_FILE] {
        use std::os::unix::fs::PermissionsExt as _;
        match std::fs::set_permissions(path.join(file), std::fs::Permissions::from_mode(0o600)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn check_marker(path: &Path, marker: &Marker, config: &Config) -> Result<(), StartError> {
    let directory = path.to_owned();
    if marker.node != config.node_id {
        return Err(StartError::OtherNode { directory, found: marker.node, expected: config.node_id });
    }
    if !path.join(LOG_FILE).exists() {
        return Err(StartError::Incomplete { directory, missing: "the raft log" });
    }
    Ok(())
}
