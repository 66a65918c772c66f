//! File operations whose order against fsync matters, and the opening of databases.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use redb::{Builder, Database, DatabaseError, ReadableDatabase, StorageError, TableError, WriteTransaction};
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

/// Whether the error is about the content of a file, and not about the access to it.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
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

/// Opens and verifies the database at `path`, or creates it if there is no such file.
pub(crate) fn open_database(
    disk: &Arc<Disk>,
    path: &Path,
    cache: usize,
    create_tables: CreateTables,
) -> io::Result<(OpenDatabase, Closed)> {
    let mut builder = Builder::new();
    builder.set_cache_size(cache);
    let database =
        if path.exists() { open_verified(disk, builder, path)? } else { create(disk, &builder, path, create_tables)? };

    let (sender, receiver) = oneshot::channel();
    Ok((OpenDatabase { database, _closed: sender }, Closed(receiver)))
}

/// Opens an existing database, and verifies the checksum of every page in use. Ordinary reads verify nothing.
///
/// redb falls back to the previous commit in one case: the file was not closed, its last commit had a single fsync, and
/// only pages of that commit are wrong. A power loss during the commit leaves exactly that. Only the log has such
/// commits. `Database::check_integrity` would verify the same pages, but only after an open that trusts the file.
fn open_verified(disk: &Arc<Disk>, mut builder: Builder, path: &Path) -> io::Result<Database> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    // redb would create a new database in an empty file.
    if file.metadata()?.len() == 0 {
        return Err(damaged("it is empty"));
    }

    builder.set_check_integrity_on_open(true);
    let database = disk.open(&builder, file, path).map_err(open_error)?;
    check_format(&database)?;
    Ok(database)
}

/// Creates a database under a temporary name, so that a crash never leaves an empty or partial file at `path`.
fn create(disk: &Arc<Disk>, builder: &Builder, path: &Path, create_tables: CreateTables) -> io::Result<Database> {
    let part = part_of(path);
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&part)?;
    let database = disk.open(builder, file, path).map_err(open_error)?;

    let write = database.begin_write().map_err(failed)?;
    let format = pb::FileFormat { version: FORMAT_VERSION }.encode_to_vec();
    write.open_table(FACTS).map_err(failed)?.insert(FORMAT, format.as_slice()).map_err(failed)?;
    create_tables(&write).map_err(failed)?;
    write.commit().map_err(failed)?;

    replace(&part, path)?;
    Ok(database)
}

fn open_error(error: DatabaseError) -> io::Error {
    match error {
        DatabaseError::Storage(StorageError::Io(error)) => error,
        // Roadstead has never written an older version of redb's format.
        DatabaseError::Storage(StorageError::Corrupted(_)) | DatabaseError::UpgradeRequired(_) => {
            damaged(format!("it failed the integrity check ({error})"))
        }
        _ => failed(error),
    }
}

fn check_format(database: &Database) -> io::Result<()> {
    let found = match database.begin_read().map_err(failed)?.open_table(FACTS) {
        Ok(facts) => redb::ReadableTable::get(&facts, FORMAT).map_err(failed)?.map(|value| value.value().to_vec()),
        Err(TableError::TableDoesNotExist(_)) => None,
        Err(error) => return Err(failed(error)),
    };

    let bytes = found.ok_or_else(|| damaged("it has no format version"))?;
    let version = pb::FileFormat::decode(bytes.as_slice()).map_err(failed)?.version;
    OtherFormat::check(version).map_err(failed)
}
