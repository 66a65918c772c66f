//! The data directory of a member: checks its owner and opens its files.
//!
//! A first start locks the directory, creates the databases, and then writes the marker file, which names the owner. So
//! a directory without a marker is new, or its setup was interrupted. A directory with a marker but no raft log has
//! lost data.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::config::Config;
use crate::error::StartError;
use crate::raft::log_file::LogFile;
use crate::raft::snapshot::Snapshots;
use crate::store::file_access::FileAccess;
use crate::store::files::{Closed, sweep_parts, sync_directory, with_path};
use crate::store::full_disk::{Disk, is_disk_full};
use crate::store::layout::{LOG_FILE, SNAPSHOT_FILE, STATE_FILE};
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
    /// Opens the data directory of a member, or sets it up.
    pub(crate) fn open(config: &Config, file_access: Arc<dyn FileAccess>) -> Result<Self, StartError> {
        let path = config.data_dir.as_path();
        let disk = Disk::new(file_access);
        let storage_error = |source| {
            let directory = path.to_owned();
            // redb loses the `ErrorKind` of I/O errors, so `source` alone may not show that the disk is full. `disk`
            // tracks that separately.
            if disk.is_full() || is_disk_full(&source) {
                StartError::DiskFull { directory }
            } else {
                StartError::Storage { directory, source }
            }
        };

        check_format(path)?;
        create_private(path).map_err(storage_error)?;
        let lock = marker::lock(path)
            .map_err(storage_error)?
            .ok_or_else(|| StartError::InUse { directory: path.to_owned() })?;
        sweep_parts(path).map_err(storage_error)?;

        let marker = marker::read(path).map_err(storage_error)?;
        if let Some(marker) = &marker {
            check_marker(path, marker, config)?;
        }

        let snapshots = with_path(&path.join(SNAPSHOT_FILE), || Snapshots::open(path)).map_err(storage_error)?;
        let open_log = || LogFile::open(&disk, path, &config.compaction, snapshots.last_index());
        let (log, log_closed) = with_path(&path.join(LOG_FILE), open_log).map_err(storage_error)?;
        let state =
            with_path(&path.join(STATE_FILE), || StateFile::open(Arc::clone(&disk), path)).map_err(storage_error)?;

        let marker = match marker {
            Some(marker) => marker,
            // The marker file is written last during setup. If it is missing and the raft log is empty, the directory
            // is new or its setup was interrupted, so the setup is completed now.
            None if log.is_pristine() => {
                let marker = Marker { cluster: String::new(), node: config.node_id, joined_after: 0 };
                marker::write(path, &marker).map_err(storage_error)?;
                marker
            }
            None => return Err(StartError::Incomplete { directory: path.to_owned(), missing: "the marker" }),
        };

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

/// Checks that this release can use the data directory of a member, without changing it. A missing directory passes.
///
/// # Errors
/// Returns an error if the directory has another format, or if its marker cannot be read.
pub fn check_format(path: &Path) -> Result<(), StartError> {
    marker::read(path).map(drop).map_err(|source| StartError::Storage { directory: path.to_owned(), source })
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
