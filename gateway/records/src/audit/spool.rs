//! The local files of audit records that are not in the object store yet. One *active* file is being written, and the
//! closed ones wait for upload. All I/O in this module is blocking.
//!
//! A file is named after its day and its future name in the object store, and is compressed when it is uploaded. The
//! active file of a killed process counts as closed for the next process. Its last line may be incomplete; readers skip
//! such a line.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use roadstead_storage::local_files::free_space::FreeSpaceFloor;
use roadstead_storage::object::SegmentName;

/// The name of the local audit log file that is currently being written. That file must not be uploaded or removed.
#[derive(Debug, Clone, Default)]
pub(super) struct ActiveSegment(Arc<Mutex<Option<SegmentName>>>);

impl ActiveSegment {
    fn set(&self, name: Option<SegmentName>) {
        *self.0.lock() = name;
    }

    fn name(&self) -> Option<SegmentName> {
        self.0.lock().clone()
    }
}

/// Appends audit records to a local file, and starts a new file when the current one is too large or too old.
#[derive(Debug)]
pub(super) struct AuditSpool {
    dir: PathBuf,
    gateway: String,
    sequence: u64,
    floor: FreeSpaceFloor,
    active: ActiveSegment,
    open: Option<ActiveSpoolFile>,
    /// Whether a file was closed since the upload task was last notified.
    has_closed: bool,
}

#[derive(Debug)]
struct ActiveSpoolFile {
    file: File,
    day: Day,
    first: Timestamp,
    bytes: u64,
    is_synced: bool,
}

/// An encoded record and its time.
#[derive(Debug, Clone)]
pub(super) struct SpoolLine {
    pub(super) at: Timestamp,
    pub(super) bytes: Vec<u8>,
}

impl AuditSpool {
    /// Prepares `dir` for the local audit log files, and creates it if necessary. File numbers begin at `sequence`,
    /// which should be random so that the numbers of two processes differ.
    pub(super) fn open(dir: PathBuf, gateway: &str, sequence: u64, floor: FreeSpaceFloor) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        let gateway = sanitize(gateway);
        Ok(Self { dir, gateway, sequence, floor, active: ActiveSegment::default(), open: None, has_closed: false })
    }

    pub(super) fn active(&self) -> ActiveSegment {
        self.active.clone()
    }

    /// Appends lines to the local audit log. Returns how many were written, and the error if not all of them were.
    pub(super) fn append(&mut self, lines: &[SpoolLine]) -> (usize, Option<io::Error>) {
        let mut written = 0;
        while written < lines.len() {
            match self.append_some(&lines[written..]) {
                Ok(count) => written += count,
                Err(error) => {
                    // The failed write may have left an incomplete line, so the file is closed and later lines go into
                    // a new one.
                    self.close();
                    return (written, Some(error));
                }
            }
        }
        (written, None)
    }

    /// Appends as many lines as fit into one file, at least one.
    fn append_some(&mut self, lines: &[SpoolLine]) -> io::Result<usize> {
        let day = Day::of(lines[0].at);
        if self.open.as_ref().is_some_and(|open| open.day != day || !open.has_room_for(&lines[0])) {
            self.close();
        }
        let open = match self.open.take() {
            Some(open) => open,
            None => self.create(lines[0].at)?,
        };
        let open = self.open.insert(open);

        let mut batch = Vec::new();
        let mut count = 0;
        for line in lines {
            let belongs_to_file = Day::of(line.at) == day && (count == 0 || open.has_room_for(line));
            if !belongs_to_file {
                break;
            }
            open.bytes += line.bytes.len() as u64;
            batch.extend_from_slice(&line.bytes);
            count += 1;
        }

        open.is_synced = false;
        self.floor.admit(&open.file, batch.len() as u64)?;
        open.file.write_all(&batch)?;
        Ok(count)
    }

    fn create(&mut self, first: Timestamp) -> io::Result<ActiveSpoolFile> {
        let day = Day::of(first);
        let number = self.sequence.wrapping_add(1);
        let name = SegmentName::new(day, format!("{}-{:015}-{number:016x}.jsonl{COMPRESSED}", self.gateway, first.0));
        let name = name.ok_or_else(|| io::Error::other("the name of a segment is invalid"))?;
        let path = path_of(&self.dir, &name);

        // The name is marked as being written before the file is created, so that the upload task never mistakes it
        // for a finished file.
        self.active.set(Some(name));
        let file = File::create_new(path).inspect_err(|_| self.active.set(None))?;

        // The number is used up only after the file was created. The files of a process thus have no gaps in their
        // numbers, and a deleted file can be noticed.
        self.sequence = number;
        File::open(&self.dir)?.sync_all()?;
        Ok(ActiveSpoolFile { file, day, first, bytes: 0, is_synced: true })
    }

    /// Whether the file that is being written should be closed: it has reached its maximum age, or the clock was set
    /// back by that much.
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        self.open.as_ref().is_some_and(|open| now.distance(open.first) >= limits::AUDIT_SEGMENT_AGE)
    }

    /// Whether there is no work at `now`: nothing to sync, close or upload.
    pub(super) fn is_idle(&self, now: Timestamp) -> bool {
        let is_synced = self.open.as_ref().is_none_or(|open| open.is_synced);
        is_synced && !self.is_due(now) && !self.has_closed
    }

    /// Whether a file was closed since the previous call.
    pub(super) fn take_closed(&mut self) -> bool {
        std::mem::take(&mut self.has_closed)
    }

    /// Syncs written lines to the disk.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        match &mut self.open {
            Some(open) if !open.is_synced => {
                open.is_synced = true;
                open.file.sync_data()
            }
            _ => Ok(()),
        }
    }

    /// Syncs and closes the file that is being written, so that it can be uploaded.
    pub(super) fn close(&mut self) {
        if let Some(open) = self.open.take() {
            // A failed sync is ignored: the file can still be uploaded and read, and a power failure loses no more than
            // the last second.
            let _ = open.file.sync_data();
            self.active.set(None);
            self.has_closed = true;
        }
    }
}

impl ActiveSpoolFile {
    fn has_room_for(&self, line: &SpoolLine) -> bool {
        let is_small = self.bytes + line.bytes.len() as u64 <= limits::AUDIT_SEGMENT_BYTES;
        // Every record must be less than `limits::AUDIT_SEGMENT_AGE` newer than the first record of its file. Searches
        // rely on this to skip files by their start time.
        self.bytes == 0 || (is_small && line.at.since(self.first) < limits::AUDIT_SEGMENT_AGE)
    }
}

/// Replaces the characters of a gateway's name that are not allowed in a file name.
fn sanitize(gateway: &str) -> String {
    let allowed = |char: char| char.is_ascii_alphanumeric() || "._-".contains(char);
    let text: String = gateway.chars().take(100).map(|char| if allowed(char) { char } else { '_' }).collect();
    if text.is_empty() || text.starts_with('.') { format!("gateway{text}") } else { text }
}

/// The time of the first record in an audit log file, parsed from the file's name.
pub(super) fn first_record_at(name: &SegmentName) -> Option<Timestamp> {
    name.file().rsplit('-').nth(1)?.parse().ok().map(Timestamp)
}

/// The suffix of an audit log file's name in the object store. The local file is uncompressed and has no such suffix.
const COMPRESSED: &str = ".gz";

fn path_of(dir: &Path, name: &SegmentName) -> PathBuf {
    dir.join(format!("{}.{}", name.day(), name.file().trim_end_matches(COMPRESSED)))
}

#[derive(Debug, Clone)]
pub(super) struct SpoolFile {
    pub(super) name: SegmentName,
    pub(super) path: PathBuf,
    pub(super) size: u64,
}

/// Parses the name of a local file, as [`path_of`] forms it.
fn parse_file_name(file_name: &str) -> Option<SegmentName> {
    let (day, file) = file_name.split_once('.')?;
    let name = SegmentName::new(day.parse().ok()?, format!("{file}{COMPRESSED}"))?;
    first_record_at(&name).is_some().then_some(name)
}

/// Lists the local audit log files in `dir`, oldest first. Files whose names do not have the expected format are
/// ignored.
pub(super) fn files(dir: &Path) -> io::Result<Vec<SpoolFile>> {
    let mut spool_files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let parsed = entry.file_name().to_str().and_then(parse_file_name);

        // If the metadata of a file cannot be read, the file was just uploaded and removed, so it is skipped.
        if let (Some(name), Ok(meta)) = (parsed, entry.metadata()) {
            spool_files.push(SpoolFile { name, path: entry.path(), size: meta.len() });
        }
    }

    spool_files.sort_unstable_by_key(|file| (first_record_at(&file.name), file.name.clone()));
    Ok(spool_files)
}

pub(super) fn closed_files(dir: &Path, active: &ActiveSegment) -> io::Result<Vec<SpoolFile>> {
    // The file that is being written must not be returned. The writer may switch files during the listing, so its
    // current file is looked up both before and after, and both are left out. If the first one has just been closed,
    // the next call returns it.
    let name = active.name();
    let mut spool_files = files(dir)?;
    spool_files.retain(|file| Some(&file.name) != name.as_ref() && Some(&file.name) != active.name().as_ref());
    Ok(spool_files)
}

/// Removes the oldest files until the rest takes at most `max_bytes` bytes. Returns how many records were lost.
pub(super) fn limit_size(files: &[SpoolFile], max_bytes: u64) -> u64 {
    let mut lost = 0;
    let mut total: u64 = files.iter().map(|file| file.size).sum();
    for file in files {
        if total <= max_bytes {
            break;
        }

        let lines = fs::read(&file.path).map_or(0, |bytes| bytes.iter().filter(|byte| **byte == b'\n').count());
        if fs::remove_file(&file.path).is_ok() {
            lost += lines as u64;
        }
        total -= file.size;
    }
    lost
}
