//! The local files of audit records that are not in the object store yet. One *active* file of each kind is being
//! written, and the closed ones wait for upload. All I/O in this module is blocking.
//!
//! A file is named after its future name in the object store, and is compressed when it is uploaded. An
//! active file of a killed process counts as closed for the next process. Its last line may be incomplete; readers skip
//! such a line.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use roadstead_storage::local_files::free_space::FreeSpaceFloor;
use roadstead_storage::object::{SegmentFolder, SegmentKind, SegmentName};

/// The names of the local audit log files that are currently being written. These must not be uploaded or removed.
#[derive(Debug, Clone, Default)]
pub(super) struct ActiveSegments(Arc<Mutex<BTreeMap<SegmentKind, SegmentName>>>);

impl ActiveSegments {
    fn set(&self, name: SegmentName) {
        self.0.lock().insert(name.folder().kind(), name);
    }

    fn clear(&self, kind: SegmentKind) {
        self.0.lock().remove(&kind);
    }

    fn names(&self) -> Vec<SegmentName> {
        self.0.lock().values().cloned().collect()
    }
}

/// Appends audit records to a local file of their kind, and starts a new file when that is too large or too old.
#[derive(Debug)]
pub(super) struct AuditSpool {
    dir: PathBuf,
    gateway: String,
    sequence: u64,
    floor: FreeSpaceFloor,
    active: ActiveSegments,
    open: BTreeMap<SegmentKind, ActiveSpoolFile>,
    /// Whether a file was closed since the upload task was last notified.
    has_closed: bool,
}

#[derive(Debug)]
struct ActiveSpoolFile {
    file: File,
    folder: SegmentFolder,
    first: Timestamp,
    bytes: u64,
    is_synced: bool,
}

/// An encoded record with its kind and time.
#[derive(Debug, Clone)]
pub(super) struct SpoolLine {
    pub(super) kind: SegmentKind,
    pub(super) at: Timestamp,
    pub(super) bytes: Vec<u8>,
}

impl SpoolLine {
    fn folder(&self) -> SegmentFolder {
        SegmentFolder::of(self.kind, self.at)
    }
}

impl AuditSpool {
    /// Prepares `dir` for the local audit log files, and creates it if necessary. File numbers begin at `sequence`,
    /// which should be random so that the numbers of two processes differ.
    pub(super) fn open(dir: PathBuf, gateway: &str, sequence: u64, floor: FreeSpaceFloor) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        let gateway = sanitize(gateway);
        let active = ActiveSegments::default();
        Ok(Self { dir, gateway, sequence, floor, active, open: BTreeMap::new(), has_closed: false })
    }

    pub(super) fn active(&self) -> ActiveSegments {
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
                    self.close_file(lines[written].kind);
                    return (written, Some(error));
                }
            }
        }
        (written, None)
    }

    /// Appends as many lines as fit into one file, at least one.
    fn append_some(&mut self, lines: &[SpoolLine]) -> io::Result<usize> {
        let first = &lines[0];
        if self.open.get(&first.kind).is_some_and(|open| !open.accepts(first)) {
            self.close_file(first.kind);
        }
        let open = match self.open.remove(&first.kind) {
            Some(open) => open,
            None => self.create(first.folder(), first.at)?,
        };
        let open = self.open.entry(first.kind).or_insert(open);

        let mut batch = Vec::new();
        let mut count = 0;
        for line in lines {
            if !open.accepts(line) {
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

    fn create(&mut self, folder: SegmentFolder, first: Timestamp) -> io::Result<ActiveSpoolFile> {
        let number = self.sequence.wrapping_add(1);
        let file_name = format!("{}-{:015}-{number:016x}.jsonl{COMPRESSED}", self.gateway, first.0);
        let name = SegmentName::new(folder, file_name);
        let name = name.ok_or_else(|| io::Error::other("the name of a segment is invalid"))?;
        let path = path_of(&self.dir, &name);

        // The name is marked as being written before the file is created, so that the upload task never mistakes it
        // for a finished file.
        self.active.set(name);
        let file = File::create_new(path).inspect_err(|_| self.active.clear(folder.kind()))?;

        // The number is used up only after the file was created. The files of a process thus have no gaps in their
        // numbers, and a deleted file can be noticed.
        self.sequence = number;
        File::open(&self.dir)?.sync_all()?;
        Ok(ActiveSpoolFile { file, folder, first, bytes: 0, is_synced: true })
    }

    /// The kinds of the active files that should be closed: they have reached their maximum age, or the clock was set
    /// back by that much.
    fn due(&self, now: Timestamp) -> Vec<SegmentKind> {
        let due = self.open.values().filter(|open| now.distance(open.first) >= limits::AUDIT_SEGMENT_AGE);
        due.map(|open| open.folder.kind()).collect()
    }

    /// Whether there is no work at `now`: nothing to sync, close or upload.
    pub(super) fn is_idle(&self, now: Timestamp) -> bool {
        let is_synced = self.open.values().all(|open| open.is_synced);
        is_synced && self.due(now).is_empty() && !self.has_closed
    }

    /// Whether a file was closed since the previous call.
    pub(super) fn take_closed(&mut self) -> bool {
        std::mem::take(&mut self.has_closed)
    }

    /// Syncs written lines to the disk.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        for open in self.open.values_mut().filter(|open| !open.is_synced) {
            open.is_synced = true;
            open.file.sync_data()?;
        }
        Ok(())
    }

    /// Closes the active files that are old enough to be uploaded.
    pub(super) fn close_due(&mut self, now: Timestamp) {
        for kind in self.due(now) {
            self.close_file(kind);
        }
    }

    /// Closes all active files.
    pub(super) fn close(&mut self) {
        self.close_file(SegmentKind::Pulls);
        self.close_file(SegmentKind::Changes);
    }

    /// Syncs and closes an active file, so that it can be uploaded.
    fn close_file(&mut self, kind: SegmentKind) {
        if let Some(open) = self.open.remove(&kind) {
            // A failed sync is ignored: the file can still be uploaded and read, and a power failure loses no more than
            // the last second.
            let _ = open.file.sync_data();
            self.active.clear(kind);
            self.has_closed = true;
        }
    }
}

impl ActiveSpoolFile {
    fn accepts(&self, line: &SpoolLine) -> bool {
        if line.folder() != self.folder {
            return false;
        }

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
    dir.join(name.to_string().replace('/', ".").trim_end_matches(COMPRESSED))
}

#[derive(Debug, Clone)]
pub(super) struct SpoolFile {
    pub(super) name: SegmentName,
    pub(super) path: PathBuf,
    pub(super) size: u64,
}

/// Parses the name of a local file, as [`path_of`] forms it.
fn parse_file_name(file_name: &str) -> Option<SegmentName> {
    let (day, rest) = file_name.split_once('.')?;
    let (hour, file) = rest.split_once('.')?;
    let name = SegmentName::new(SegmentFolder::parse(&format!("{day}/{hour}"))?, format!("{file}{COMPRESSED}"))?;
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

pub(super) fn closed_files(dir: &Path, active: &ActiveSegments) -> io::Result<Vec<SpoolFile>> {
    // Active files must not be returned. The writer may switch files during the listing, so they are looked up both
    // before and after it. If one has just been closed, the next call returns it.
    let mut excluded = active.names();
    let mut spool_files = files(dir)?;
    excluded.extend(active.names());
    spool_files.retain(|file| !excluded.contains(&file.name));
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
