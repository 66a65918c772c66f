//! The audit files that the runs of a gateway have left on its disk. A file of pulls stays after its upload until the
//! metadata has its counts, so that the next run can count it if this one is killed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use roadstead_proto::records::marks::LogPosition;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::object::SegmentKind;

use super::run_note::note_path;
use super::spool::{self, SpoolFile};

/// The folder for the files of pulls that are in the object store, but may have to be counted again.
const UNCOUNTED: &str = "uncounted";
/// No run writes this many files.
const FILES_OF_A_RUN_MAX: u64 = 1 << 32;

/// The position of a file among those of `run`, from 1. `None` if another run has written it.
pub(crate) fn index_in(run: u64, file: &SpoolFile) -> Option<u64> {
    Some(spool::sequence_of(&file.name).wrapping_sub(run)).filter(|index| (1..FILES_OF_A_RUN_MAX).contains(index))
}

/// Takes a file out of the spool after its upload. Blocks.
pub(super) fn set_aside(dir: &Path, file: &SpoolFile) -> io::Result<()> {
    if file.name.folder().kind() == SegmentKind::Changes {
        return fs::remove_file(&file.path);
    }

    fs::create_dir_all(dir.join(UNCOUNTED))?;
    fs::rename(&file.path, uncounted_path(dir, file))
}

fn uncounted_path(dir: &Path, file: &SpoolFile) -> PathBuf {
    dir.join(UNCOUNTED).join(file.path.file_name().unwrap_or_default())
}

/// The files that [`set_aside`] has kept, oldest first. Blocks.
pub(super) fn uncounted(dir: &Path) -> io::Result<Vec<SpoolFile>> {
    match spool::files(&dir.join(UNCOUNTED)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

/// Access to the files of all runs on this disk.
#[derive(Debug, Clone)]
pub(crate) struct RunFiles {
    pub(super) dir: PathBuf,
    pub(super) disk: LocalDisk,
}

impl RunFiles {
    /// The files that have not been uploaded, including those that are still being written.
    pub(crate) async fn waiting(&self) -> io::Result<Vec<SpoolFile>> {
        let dir = self.dir.clone();
        self.disk.read(move || spool::files(&dir)).await?
    }

    /// The files of pulls that a run has written from `position` on, uploaded or not, by their index.
    pub(crate) async fn of_pulls(&self, run: u64, position: LogPosition) -> io::Result<BTreeMap<u64, SpoolFile>> {
        // In this order, a file that is uploaded in between is not missed.
        let mut files = self.waiting().await?;
        let dir = self.dir.clone();
        files.extend(self.disk.read(move || uncounted(&dir)).await??);

        files.retain(|file| file.name.folder().kind() == SegmentKind::Pulls);
        let indexed = files.into_iter().filter_map(|file| Some((index_in(run, &file)?, file)));
        Ok(indexed.filter(|(index, _)| *index >= position.file).collect())
    }

    /// Reads a file of pulls, even if it has been uploaded since it was listed.
    pub(crate) async fn read(&self, file: &SpoolFile) -> io::Result<Vec<u8>> {
        let (listed, moved) = (file.path.clone(), uncounted_path(&self.dir, file));
        self.disk.read(move || fs::read(listed).or_else(|_| fs::read(moved))).await?
    }

    /// Removes the uploaded files that no run needs. `needed` has the index of the first needed file of each run.
    pub(crate) async fn remove_counted(&self, needed: Vec<(u64, u64)>) -> io::Result<()> {
        let dir = self.dir.clone();
        let remove = move || {
            for file in uncounted(&dir)? {
                if !needed.iter().any(|(run, first)| index_in(*run, &file).is_some_and(|index| index >= *first)) {
                    fs::remove_file(file.path)?;
                }
            }
            Ok(())
        };
        self.disk.write(remove).await?
    }

    /// Removes the note of a run whose marks are final.
    pub(crate) async fn forget(&self, run: u64) -> io::Result<()> {
        let path = note_path(&self.dir, run);
        self.disk.write(move || fs::remove_file(path)).await?
    }
}
