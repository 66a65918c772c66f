//! Reads small files such as tokens and keys, and writes them atomically and durably. Most are accessible only to their
//! owner.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text::shell_word;
use roadstead_proto::text_file;
use rustix::process::geteuid;

/// Read and write for the owner, no access for others.
const OWNER_ONLY: u32 = 0o600;
/// Read and write for the owner, read for others.
const PUBLIC: u32 = 0o644;

/// The content of a secret file, such as a token or a key, and whether its permissions are too open.
#[derive(Debug, PartialEq, Eq)]
pub struct PrivateFile {
    /// The text of the file, without leading and trailing white space.
    pub content: Secret,
    /// Whether the file's mode grants any access to users other than its owner.
    pub open_to_others: bool,
}

/// Reads a file; `None` if it does not exist.
pub fn read(path: &Path) -> io::Result<Option<PrivateFile>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };

    let open_to_others = file.metadata()?.permissions().mode() & 0o077 != 0;
    Ok(Some(PrivateFile { content: text_file::secret(file)?, open_to_others }))
}

/// Restricts a secret file to its owner (mode 0600). Call it for a file that other users can access. Returns a warning
/// for the operator. On success, the warning says that the secret may already have been read. On failure, it says that
/// the file is still exposed.
pub fn close(path: &Path) -> String {
    match fs::set_permissions(path, Permissions::from_mode(OWNER_ONLY)) {
        Ok(()) => format!(
            "other users on this machine could read or write {}; its permissions have been fixed, but replace the \
             secret if someone may have read it",
            path.display()
        ),
        Err(_) => exposed(path),
    }
}

/// Builds the warning that other users can read a secret file. It includes a command to correct the permissions.
pub fn exposed(path: &Path) -> String {
    format!(
        "other users on this machine can read or write {}; run: chmod 600 {}",
        path.display(),
        shell_word(path.display())
    )
}

/// Reads a secret file of a data directory. Fails unless the file belongs to this user or to root, because another user
/// who created the file knows the secret.
pub fn read_own(path: &Path) -> io::Result<Option<PrivateFile>> {
    let Some(file) = read(path)? else { return Ok(None) };
    let owner = fs::symlink_metadata(path)?.uid();
    if owner != geteuid().as_raw() && owner != 0 {
        return Err(io::Error::other(format!(
            "it belongs to another user (ID {owner}), who may know the secret; remove it, or run: chown {} {}",
            geteuid().as_raw(),
            shell_word(path.display())
        )));
    }
    Ok(Some(file))
}

/// Creates a file that only its owner can access. Fails if the file exists.
///
/// Two processes must not call this concurrently for the same directory.
pub fn create(path: &Path, content: &Secret) -> io::Result<()> {
    write(path, content.expose(), OWNER_ONLY)
}

/// Creates a file that all users may read. Fails if it exists.
pub fn create_public(path: &Path, content: &str) -> io::Result<()> {
    write(path, content, PUBLIC)
}

/// Creates or replaces a file that only its owner can access.
pub fn replace(path: &Path, content: &Secret) -> io::Result<()> {
    fs::rename(write_partial(path, content.expose(), OWNER_ONLY)?, path)?;
    sync_directory_of(path)
}

/// Creates a file atomically: after a crash, the file is either complete or absent.
fn write(path: &Path, content: &str, mode: u32) -> io::Result<()> {
    let partial = write_partial(path, content, mode)?;
    // A hard link is used instead of a rename, because it fails if the target exists.
    let linked = fs::hard_link(&partial, path);
    fs::remove_file(&partial)?;
    linked?;

    sync_directory_of(path)
}

fn write_partial(path: &Path, content: &str, mode: u32) -> io::Result<PathBuf> {
    let partial = path.with_extension("part");
    // A crash may have left a temporary file behind. It is removed and not reused, because it may have other
    // permissions.
    match fs::remove_file(&partial) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    // The file is created with its final mode. With a later `chmod`, other users could open it in between.
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&partial)?;
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(content.trim_end().as_bytes())?;
    file.write_all(b"\n")?;
    file.sync_all()?;
    Ok(partial)
}

/// Makes the creation or renaming of the file at `path` durable.
pub fn sync_directory_of(path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_can_read_a_created_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        assert_eq!(read(&path).unwrap(), None);
        fs::write(path.with_extension("part"), "left by a crash").unwrap();
        create(&path, &Secret::new("rst_x")).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read(&path).unwrap(), b"rst_x\n");
        assert_eq!(read(&path).unwrap().unwrap(), PrivateFile { content: Secret::new("rst_x"), open_to_others: false });
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn an_existing_file_is_replaced_only_on_purpose() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        create(&path, &Secret::new("first")).unwrap();
        assert_eq!(create(&path, &Secret::new("second")).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(read(&path).unwrap().unwrap().content.expose(), "first");
        replace(&path, &Secret::new("third")).unwrap();
        assert_eq!(read(&path).unwrap().unwrap().content.expose(), "third");
    }

    #[test]
    fn a_file_that_others_can_read_is_reported_and_closed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        fs::write(&path, " text \n").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        assert!(read(&path).unwrap().unwrap().open_to_others);
        assert!(close(&path).contains("its permissions have been fixed"));
        assert!(!read(&path).unwrap().unwrap().open_to_others);
    }
}
