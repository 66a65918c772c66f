//! Folders that only this user can access, and whether a process uses a data directory.

use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::process::geteuid;

/// The file whose lock reserves a data directory.
pub const LOCK: &str = "lock";

/// Creates a folder that only this user can access. An existing one keeps its mode.
pub fn create_private(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Closes a folder of this user to other users.
pub fn close(path: &Path) -> io::Result<()> {
    if is_open(path)? { fs::set_permissions(path, Permissions::from_mode(0o700)) } else { Ok(()) }
}

/// Whether other users have access to a folder of this user. A folder of another user is a volume, whose owner decides; the
/// files in it are private all the same.
pub fn is_open(path: &Path) -> io::Result<bool> {
    let metadata = fs::metadata(path)?;
    Ok(metadata.uid() == geteuid().as_raw() && metadata.mode() & 0o077 != 0)
}

/// Whether a process uses the data directory.
pub(crate) fn is_in_use(path: &Path) -> bool {
    File::open(path.join(LOCK)).is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}
