//! File operations whose order against fsync matters, and the opening of databases.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use redb::{Builder, Database, ReadableDatabase, TableError, WriteTransaction};
use roadstead_proto::format_version::{FORMAT_VERSION, OtherFormat};
use roadstead_rpc::pb::raft::v1 as pb;
use tokio::sync::oneshot;

use super::full_disk::Disk;
use super::layout::{FACTS, FORMAT, PART_SUFFIX};

/// Converts any failure of the store to the `io::Error` that openraft expects. The cause stays in the error chain.
pub(crate) fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::other(error)
}

/// The error for invalid data in a file: content that this version never writes.
pub(crate) fn damaged(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

/// Calls `open`, and adds the path of the file to any error. redb reports some damage by a panic, which is caught here.
pub(crate) fn with_path<T>(path: &Path, open: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    // `AssertUnwindSafe` is sound here, because whatever `open` has built is dropped after a panic and never used.
    let opened = std::panic::catch_unwind(std::panic::AssertUnwindSafe(open));
    match opened {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(io::Error::new(error.kind(), FileError { path: path.to_owned(), error })),
        Err(panic) => {
            let text = panic.downcast_ref::<&str>().map(ToString::to_string);
            let text = text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default();
            Err(damaged(format!("{} is damaged: {text}", path.display())))
        }
    }
}

/// An error with the path of its file.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be used: {error}", path.display())]
struct FileError {
    path: PathBuf,
    #[source]
    error: io::Error,
}

/// Makes the directory entries durable. Otherwise a created or renamed file may be missing after a power loss, even if
/// its content was synced.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// The temporary name of `path` while the file is incomplete.
pub(crate) fn part_of(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(PART_SUFFIX);
    PathBuf::from(name)
}

/// Replaces `path` by the complete and synced file `part`. After a crash either the old or the new file exists.
pub(crate) fn replace(part: &Path, path: &Path) -> io::Result<()> {
    fs::rename(part, path)?;
    sync_directory(path.parent().unwrap_or(Path::new(".")))
}

/// Removes incomplete files that an interrupted write left.
pub(crate) fn sweep_parts(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(PART_SUFFIX) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// An open database that signals when its last user drops it and it is closed.
pub(crate) struct OpenDatabase {
    database: Database,
    /// Dropping this sender signals that the database is closed. It is declared after `database`, so that it is dropped
    /// after it.
    _closed: oneshot::Sender<()>,
}

impl Deref for OpenDatabase {
    type Target = Database;

    fn deref(&self) -> &Database {
        &self.database
    }
}

/// Resolves when the database is closed and its file can be opened again.
#[derive(Debug)]
pub(crate) struct Closed(oneshot::Receiver<()>);

impl Closed {
    pub(crate) async fn wait(self) {
        // Nothing is ever sent. This waits for the drop of the sender.
        let _ = self.0.await;
    }
}

/// Creates the tables of a new database.
pub(crate) type CreateTables = fn(&WriteTransaction) -> Result<(), TableError>;

/// Opens the database at `path`, or creates it, and checks its format.
pub(crate) fn open_database(
    disk: &Arc<Disk>,
    path: &Path,
    cache: usize,
    create_tables: CreateTables,
) -> io::Result<(OpenDatabase, Closed)> {
    let is_new = !path.exists();
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;

    let mut builder = Builder::new();
    builder.set_cache_size(cache);
    let database = disk.open(&builder, file, path).map_err(failed)?;
    check_format(&database, create_tables)?;

    if is_new {
        sync_directory(path.parent().unwrap_or(Path::new(".")))?;
    }

    let (sender, receiver) = oneshot::channel();
    Ok((OpenDatabase { database, _closed: sender }, Closed(receiver)))
}

fn check_format(database: &Database, create_tables: CreateTables) -> io::Result<()> {
    let found = match database.begin_read().map_err(failed)?.open_table(FACTS) {
        Ok(facts) => redb::ReadableTable::get(&facts, FORMAT).map_err(failed)?.map(|value| value.value().to_vec()),
        Err(TableError::TableDoesNotExist(_)) => None,
        Err(error) => return Err(failed(error)),
    };

    match found {
        Some(bytes) => {
            let version = pb::FileFormat::decode(bytes.as_slice()).map_err(failed)?.version;
            OtherFormat::check(version).map_err(failed)
        }
        None => {
            let write = database.begin_write().map_err(failed)?;
            let format = pb::FileFormat { version: FORMAT_VERSION }.encode_to_vec();
            write.open_table(FACTS).map_err(failed)?.insert(FORMAT, format.as_slice()).map_err(failed)?;
            create_tables(&write).map_err(failed)?;
            write.commit().map_err(failed)
        }
    }
}
