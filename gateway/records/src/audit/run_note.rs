//! The note that each run of a gateway leaves for the next one. It says until when the run's records were safely on the
//! disk, and whether it has stopped cleanly.
//!
//! A note is overwritten in place and always has the same length, so that neither a crash nor a full disk can damage it.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use roadstead_proto::time::Timestamp;

const NOTE_PREFIX: &str = "run-";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RunNote {
    pub(crate) gateway: String,
    /// The number of the run. Those of its files follow it.
    pub(crate) run: u64,
    pub(crate) started_at: Timestamp,
    /// All records from before this time are in the files.
    pub(crate) saved: Timestamp,
    /// Set at a clean stop, or by the next run.
    pub(crate) ended_at: Option<Timestamp>,
}

impl RunNote {
    /// The notes in `dir`. One that cannot be parsed is left out, so that the marks of its run stay a gap. Blocks.
    pub(super) fn all_in(dir: &Path) -> io::Result<Vec<Self>> {
        let mut notes = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(NOTE_PREFIX) {
                notes.extend(fs::read_to_string(entry.path()).ok().as_deref().and_then(Self::parse));
            }
        }

        notes.sort_unstable_by_key(|note| note.started_at);
        Ok(notes)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.strip_suffix('\n')?.splitn(5, ' ');
        let mut number = || words.next()?.parse::<u64>().ok();
        let (run, started_at, saved, ended_at) = (number()?, number()?, number()?, number()?);
        Some(Self {
            gateway: words.next()?.to_owned(),
            run,
            started_at: Timestamp(started_at),
            saved: Timestamp(saved),
            ended_at: (ended_at > 0).then_some(Timestamp(ended_at)),
        })
    }

    /// Blocks. After a power failure, the note may be an earlier one, which only widens the gap.
    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        let Self { gateway, run, started_at, saved, ended_at } = self;
        let ended_at = ended_at.unwrap_or_default();
        let text = format!("{run:020} {:020} {:020} {:020} {gateway}\n", started_at.0, saved.0, ended_at.0);

        let mut file = File::options().write(true).create(true).truncate(false).open(note_path(dir, *run))?;
        file.write_all(text.as_bytes())
    }

    /// Like [`Self::write`], but the note survives a power failure.
    pub(super) fn create(&self, dir: &Path) -> io::Result<()> {
        self.write(dir)?;
        File::open(note_path(dir, self.run))?.sync_all()?;
        File::open(dir)?.sync_all()
    }

    /// Blocks.
    pub(super) fn remove(&self, dir: &Path) -> io::Result<()> {
        fs::remove_file(note_path(dir, self.run))
    }
}

pub(super) fn note_path(dir: &Path, run: u64) -> PathBuf {
    dir.join(format!("{NOTE_PREFIX}{run:016x}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_is_read_as_it_was_last_written_and_a_damaged_one_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let (started_at, saved) = (Timestamp(1), Timestamp(2));
        let running = RunNote { gateway: "gw a".to_owned(), run: u64::MAX, started_at, saved, ended_at: None };
        let ended = RunNote { ended_at: Some(Timestamp(3)), ..running.clone() };
        fs::write(note_path(dir.path(), 7), "0007 12").unwrap();

        for note in [ended, running] {
            note.write(dir.path()).unwrap();
            assert_eq!(RunNote::all_in(dir.path()).unwrap(), [note]);
        }
    }
}
