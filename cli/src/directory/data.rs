//! The data directory: its layout, and the lock that reserves it for one process.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Error, Result, anyhow, bail};
use roadstead_cli_common::private_file;
use roadstead_cli_common::private_folder::{LOCK, close, create_private, is_open};
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text::shell_word;
use tracing::warn;

use crate::random;

const NODE: &str = "node";

/// A data directory that this process has locked.
#[derive(Debug)]
pub(crate) struct DataDirectory {
    path: PathBuf,
    /// The open lock file. The operating system releases the lock when the process ends, so a crash leaves nothing to
    /// clean up.
    _lock: File,
}

impl DataDirectory {
    /// Opens and locks a data directory. Creates it if it does not exist.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        if path.exists() && !path.is_dir() {
            bail!("{} is not a directory; set another --data-dir", path.display());
        }

        roadstead_node::check_format(&path.join(NODE))?;
        prepare(path).map_err(access_error(path))?;

        // Messages show the absolute path, because operators may not know the working directory of a service.
        let path = path.canonicalize().map_err(access_error(path))?;
        let Some(lock) = lock(&path.join(LOCK)).map_err(access_error(&path.join(LOCK)))? else {
            bail!(
                "the data directory {} is in use by another roadstead process; stop that process, or set another --data-dir",
                path.display()
            );
        };

        let directory = Self { path, _lock: lock };
        // If the folder of the embedded raft node exists, it is made private to this user. A missing folder is not
        // created here, because the node creates it itself.
        if directory.node().is_dir() {
            close(&directory.node()).map_err(access_error(&directory.node()))?;
        }
        directory.with_folder(Self::spool)?.with_folder(Self::audit)
    }

    /// Opens and locks the data directory of a `roadstead serve` that has run before.
    pub(crate) fn open_existing(path: &Path) -> Result<Self> {
        if roadstead_node::is_unused(&path.join(NODE)).map_err(access_error(path))? {
            bail!("{} has no metadata; set --data-dir to the data directory of `roadstead serve`", path.display());
        }
        Self::open(path)
    }

    /// Creates the folder for blobs in the data directory.
    pub(crate) fn with_blobs(self) -> Result<Self> {
        self.with_folder(Self::blobs)
    }

    fn with_folder(self, folder: impl FnOnce(&Self) -> PathBuf) -> Result<Self> {
        let path = folder(&self);
        create_private(&path).and_then(|()| close(&path)).map_err(access_error(&path))?;
        Ok(self)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The folder in which the embedded raft node keeps its log and state.
    pub(crate) fn node(&self) -> PathBuf {
        self.path.join(NODE)
    }

    /// Folder for blobs.
    pub(crate) fn blobs(&self) -> PathBuf {
        self.path.join("blobs")
    }

    /// Folder for audit records that are not in the object store yet.
    pub(crate) fn audit(&self) -> PathBuf {
        self.path.join("audit")
    }

    /// The folder for the local disk cache, which holds copies of blobs that are stored in a cloud bucket.
    pub(crate) fn disk_tier(&self) -> PathBuf {
        self.path.join("cache")
    }

    /// The folder for the temporary files of blobs that are still being downloaded.
    pub(crate) fn spool(&self) -> PathBuf {
        self.path.join("spool")
    }

    pub(crate) fn admin_token(&self) -> PathBuf {
        self.path.join("admin-token")
    }

    pub(crate) fn secret_key(&self) -> PathBuf {
        self.path.join("secret-key")
    }

    /// Returns the ID that identifies this server process in a cluster. The ID is generated on the first start, and
    /// kept in the data directory.
    pub(crate) fn gateway_id(&self) -> Result<GatewayId> {
        let path = self.path.join("gateway-id");
        if let Some(file) = private_file::read(&path).map_err(access_error(&path))? {
            let name = file.content.expose();
            if !is_plain_name(name) {
                bail!(
                    "{} does not contain a valid gateway ID; remove the file so that the next start generates a new \
                     ID",
                    path.display()
                );
            }
            return Ok(GatewayId(name.to_owned()));
        }

        let name = format!("gw-{}", random::hex(8).map_err(access_error(&path))?);
        private_file::create(&path, &Secret::new(name.as_str())).map_err(access_error(&path))?;
        Ok(GatewayId(name))
    }
}

fn access_error(path: &Path) -> impl Fn(io::Error) -> Error {
    move |source| {
        anyhow!(
            "cannot access {} in the data directory: {source}; check that this user has write permission",
            path.display()
        )
    }
}

/// Whether `name` consists of 1 to 64 ASCII letters, digits, `-`, `_` and `.`. Gateway IDs and certificate names must
/// have this form.
pub(crate) fn is_plain_name(name: &str) -> bool {
    (1..=64).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}

/// Creates the directory of a server or a certificate authority, accessible only to this user. An existing empty
/// directory is restricted too. A directory with files may be shared on purpose, so it keeps its mode, and a warning is
/// logged if other users have access.
pub(crate) fn prepare(path: &Path) -> io::Result<()> {
    create_private(path)?;
    if fs::read_dir(path)?.next().is_none() {
        return close(path);
    }

    if is_open(path)? {
        warn!(
            "other users on this machine have access to the data directory; run `chmod go-rwx {}`, or set another \
             --data-dir if other programs also keep files there",
            shell_word(path.display())
        );
    }
    Ok(())
}

/// Opens the file at `path` and locks it exclusively. `None` if another process holds the lock.
fn lock(path: &Path) -> io::Result<Option<File>> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_one_process_can_open_a_directory() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("a/b");
        let first = DataDirectory::open(&path).unwrap();
        let error = DataDirectory::open(&path).unwrap_err().to_string();
        assert!(error.contains("is in use by another roadstead process"), "{error}");
        drop(first);
        assert!(DataDirectory::open(&path).is_ok());
    }

    #[test]
    fn a_file_is_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = DataDirectory::open(file.path()).unwrap_err().to_string();
        assert!(error.contains("is not a directory"), "{error}");
    }

    #[test]
    fn the_gateway_id_is_stable() {
        let parent = tempfile::tempdir().unwrap();
        let directory = DataDirectory::open(parent.path()).unwrap();
        let name = directory.gateway_id().unwrap();
        assert_eq!(directory.gateway_id().unwrap(), name);
        std::fs::write(parent.path().join("gateway-id"), "").unwrap();
        assert!(directory.gateway_id().is_err());
    }
}
