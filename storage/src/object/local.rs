//! Adds what `object_store`'s `LocalFileSystem` lacks for storing blobs in a local directory.
//!
//! As of object_store 0.14.2, `LocalFileSystem` writes an object to a temporary file `<name>#<n>`, and then renames it.
//! With `with_fsync(true)`, it syncs the file and the directories, so an acknowledged put survives a power loss. It
//! does not sync deletes, but garbage collection finds an object that reappears.
//!
//! `LocalFileSystem` leaves its temporary file behind if the process is killed or the commit fails. This module removes
//! such files.

use std::any::Any;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::local::LocalFileSystem;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::image::digest::{Algorithm, Digest};
use roadstead_proto::offload::offload;

use super::local_store::LocalStore;
use crate::checksums::ChecksumBuilder;
use crate::local_files::disk::LocalDisk;
use crate::local_files::free_space::FreeSpaceFloor;
use crate::local_files::temp_file::TempFile;
use crate::paths;

/// Why a directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be used as storage: {action} failed", path.display())]
pub struct LocalError {
    path: PathBuf,
    action: &'static str,
    source: io::Error,
}

/// An open storage directory. Every process that uses it holds a shared file lock, which the operating system releases
/// when the process ends.
#[derive(Debug)]
pub(super) struct LocalDirectory {
    root: PathBuf,
    pub(super) disk: LocalDisk,
    /// The open lock file. Also used to query the free disk space.
    lock: File,
    floor: FreeSpaceFloor,
}

/// How many leftover files of a killed process were removed when the directory was opened.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct StartupCleanup {
    /// Number of files that were never committed.
    pub(super) temp_files: usize,
    /// Number of checksum files without an object.
    pub(super) checksums: usize,
}

impl LocalDirectory {
    /// Creates the directory if missing, locks it, and removes leftovers of a killed process.
    pub(super) fn open(root: &Path, floor: FreeSpaceFloor) -> Result<(Self, LocalStore), LocalError> {
        let failed = |action| move |source| LocalError { path: root.to_owned(), action, source };
        create_folders(root).map_err(failed("creating its folders"))?;
        let lock = File::options().create(true).truncate(false).write(true).open(root.join(paths::LOCK));
        let lock = lock.map_err(failed("opening its lock file"))?;

        // A file that looks like a leftover may belong to a running put of another process. So leftovers are removed
        // only if this process gets the exclusive lock.
        match lock.try_lock() {
            Ok(()) => {
                let removed = remove_leftovers(root).map_err(failed("removing leftover files"))?;
                if removed != StartupCleanup::default() {
                    tracing::info!(
                        removed.temp_files,
                        removed.checksums,
                        "removed leftover files of an earlier process from storage"
                    );
                }
                lock.unlock().map_err(failed("unlocking it"))?;
            }
            Err(TryLockError::WouldBlock) => {
                tracing::info!("the storage directory is in use by another process; leftover files are not removed");
            }
            Err(TryLockError::Error(source)) => return Err(failed("locking it")(source)),
        }
        lock.lock_shared().map_err(failed("locking it"))?;

        let store =
            LocalFileSystem::new_with_prefix(root).map_err(|error| failed("opening it")(io::Error::other(error)))?;
        let disk = LocalDisk::new(root);
        let store = LocalStore { files: Arc::new(store.with_fsync(true)), disk: disk.clone() };
        Ok((Self { root: root.to_owned(), disk, lock, floor }, store))
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Checks that writing `bytes` more leaves the configured minimum of free disk space.
    pub(super) async fn admit(self: &Arc<Self>, bytes: u64) -> io::Result<()> {
        let this = Arc::clone(self);
        self.disk.write(move || this.floor.admit(&this.lock, bytes)).await?
    }

    /// Creates the temporary file `<name>#0` for the content of `key`. Does blocking I/O.
    ///
    /// `LocalFileSystem` names its own temporary files `<name>#1` and up. So the names do not collide, and the clean-up
    /// at start-up recognises both kinds.
    pub(super) fn create_temp_file(
        &self,
        key: ObjectKey,
        checksum_builder: ChecksumBuilder,
        guard: Box<dyn Any + Send>,
    ) -> io::Result<TempFile> {
        self.floor.admit(&self.lock, 0)?;
        let mut name = self.object(&key).into_os_string();
        name.push("#0");
        TempFile::create(key, name.into(), checksum_builder, self.floor, &self.disk, guard)
    }

    /// The path of an object's content.
    pub(super) fn object(&self, key: &ObjectKey) -> PathBuf {
        self.root.join(paths::object_path(key).as_ref())
    }

    /// Removes the temporary files of one key. Only the writer of that key may call this, after its commit failed.
    pub(super) async fn clear_temp_files(self: &Arc<Self>, key: ObjectKey) {
        let paths = [paths::object_path(&key), paths::checksums_path(&key)].map(|path| self.root.join(path.as_ref()));
        let cleared = self.disk.write(move || {
            for path in paths {
                // `LocalFileSystem` numbers temporary files from 1. A key has only one writer at a time, so the numbers
                // have no gaps, and the loop can stop at the first missing file.
                for number in 1.. {
                    let mut name = path.clone().into_os_string();
                    name.push(format!("#{number}"));
                    if fs::remove_file(name).is_err() {
                        break;
                    }
                }
            }
        });

        if let Err(error) = cleared.await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "failed to remove temporary files; the next start removes them"
            );
        }
    }

    /// Returns the paths of all files that belong to `digest`. This reads the directory itself, because a listing by
    /// `LocalFileSystem` would call `stat` on every file in it.
    pub(super) async fn names_of(self: &Arc<Self>, digest: Digest) -> io::Result<Vec<object_store::path::Path>> {
        self.disk.check_reads()?;
        let this = Arc::clone(self);
        let paths = offload(move || {
            let prefix = paths::file_prefix(&digest);
            let names = file_names(&this.root, digest.algorithm())?.filter(|name| name.starts_with(&prefix));
            let folder = paths::folder(digest.algorithm());
            Ok(names.map(|name| format!("{folder}/{name}").into()).collect())
        });
        paths.await.map_err(io::Error::other)?
    }
}

/// Creates the store's folders in advance, so that a put never blocks an async thread to create one. Their parent
/// directories are synced, because a power loss could otherwise remove a new folder with all its objects.
fn create_folders(root: &Path) -> io::Result<()> {
    let missing = root.ancestors().take_while(|dir| !dir.exists()).count();
    for algorithm in paths::ALGORITHMS {
        fs::create_dir_all(root.join(paths::folder(algorithm)))?;
    }

    for dir in root.ancestors().take(missing + 1) {
        // The last ancestor of a relative path is empty and stands for the current directory.
        let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        File::open(dir)?.sync_all()?;
    }
    Ok(())
}

fn file_names(root: &Path, algorithm: Algorithm) -> io::Result<impl Iterator<Item = String>> {
    let entries = fs::read_dir(root.join(paths::folder(algorithm)))?;
    Ok(entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()))
}

/// Removes temporary files, and checksum files without an object. Nearly all files are classified by their name alone,
/// so that a start is not delayed.
fn remove_leftovers(root: &Path) -> io::Result<StartupCleanup> {
    let mut removed = StartupCleanup::default();
    let top = fs::read_dir(root)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    for name in top.filter(|name| matches!(paths::target_of_temp_file(name), Some(paths::MARKER | paths::PROBE))) {
        fs::remove_file(root.join(name))?;
        removed.temp_files += 1;
    }

    for algorithm in paths::ALGORITHMS {
        let folder = root.join(paths::folder(algorithm));
        for name in file_names(root, algorithm)? {
            if paths::target_of_temp_file(&name).is_some_and(|target| paths::parse_file(algorithm, target).is_some()) {
                fs::remove_file(folder.join(name))?;
                removed.temp_files += 1;
            } else if let Some(object) = paths::checksums_of(&name)
                && paths::parse_file(algorithm, object).is_some()
                && !folder.join(object).try_exists()?
            {
                fs::remove_file(folder.join(name))?;
                removed.checksums += 1;
            }
        }
    }
    Ok(removed)
}
