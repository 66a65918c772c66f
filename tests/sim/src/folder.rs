//! Temporary directories for runs.
//!
//! They are not created with `tempfile`, which would seed its random generator before the run has become deterministic.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Numbers the directories of this process.
static NEXT_FOLDER: AtomicU64 = AtomicU64::new(0);

/// A directory that is deleted when dropped. Its name differs between runs, but the simulated code never sees it.
pub(crate) struct Folder(PathBuf);

impl Folder {
    pub(crate) fn new() -> io::Result<Self> {
        let number = NEXT_FOLDER.fetch_add(1, Ordering::Relaxed);
        let name = format!("roadstead-sim-{}-{number}", std::process::id());
        let path = std::path::absolute(std::env::temp_dir().join(name))?;

        // A killed process with the same ID may have left its files here.
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path)?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
