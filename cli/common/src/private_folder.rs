//! Creates folders that only this user can access, and checks whether a running server has locked a data directory.

use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::process::geteuid;

/// The name of the file that a server keeps locked, so that no second process uses its data directory.
pub const LOCK: &str = "lock";

/// Creates a folder that only this user can access. An existing one keeps its mode.
pub fn create_private(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Removes the access of other users to a folder, if this user owns it.
pub fn close(path: &Path) -> io::Result<()> {
    if is_open(path)? { fs::set_permissions(path, Permissions::from_mode(0o700)) } else { Ok(()) }
}

/// Whether the folder is owned by this user and also accessible to other users. Returns `false` for a folder with
/// another owner, typically a mounted volume, because its permissions are that owner's decision. That is safe, because
/// Roadstead creates its files with private permissions.
pub fn is_open(path: &Path) -> io::Result<bool> {
    let metadata = fs::metadata(path)?;
    Ok(metadata.uid() == geteuid().as_raw() && metadata.mode() & 0o077 != 0)
}

/// Whether a process uses the data directory.
pub(crate) fn is_in_use(path: &Path) -> bool {
    File::open(path.join(LOCK)).is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}
