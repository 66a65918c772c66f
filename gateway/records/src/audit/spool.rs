//! The local files of audit records that are not in the object store yet. One *active* file of each kind is being
//! written, and the closed ones wait for upload. All I/O in this module is blocking.
//!
//! A file is named after its future name in the object store, and is compressed when it is uploaded. An
//! active file of a killed process counts as closed for the next process. Its last line may be incomplete; readers skip
//! such a line.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::limits;
use roadstead_proto::records::marks::LogPosition;
use roadstead_proto::time::Timestamp;
use roadstead_storage::local_files::free_space::FreeSpaceFloor;
use roadstead_storage::object::{SegmentFolder, SegmentKind, SegmentName};

use super::file_content::time_of;
use super::gaps::{Gap, GapCause};
use super::run_note::RunNote;
use super::spool_line::SpoolLine;

/// How much older than the first line of its file a line may be. Searches rely on this to skip files by their start time.
pub(super) const LATE_LINES: Duration = Duration::from_mins(2);
/// The file that takes up space until the disk is full, and is then deleted to make room for vital lines.
const RESERVE: &str = "reserve";
/// Enough for several hundred changes.
const RESERVE_BYTES: usize = 256 * 1024;
/// A file up to this size is not dropped from a full spool, because its gap would take as much room.
const GAP_FILE_MAX: u64 = 1024;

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
    /// The numbers of the run, and of its newest file.
    run: u64,
    sequence: u64,
    floor: FreeSpaceFloor,
    active: ActiveSegments,
    open: BTreeMap<SegmentKind, ActiveSpoolFile>,
    /// Whether a file was closed since the upload task was last notified.
    has_closed: bool,
    has_reserve: bool,
}

#[derive(Debug)]
struct ActiveSpoolFile {
    file: File,
    /// Its position among the files of the run, from 1.
    index: u64,
    folder: SegmentFolder,
    first: Timestamp,
    bytes: u64,
    is_synced: bool,
}

impl AuditSpool {
    /// Prepares `dir` for the local audit log files, and creates it if necessary. File numbers begin at `sequence`,
    /// which should be random so that the numbers of two processes differ.
    pub(super) fn open(dir: PathBuf, gateway: &str, sequence: u64, floor: FreeSpaceFloor) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        let gateway = sanitize(gateway);
        let active = ActiveSegments::default();
        let mut spool = Self {
            dir,
            gateway,
            run: sequence,
            sequence,
            floor,
            active,
            open: BTreeMap::new(),
            has_closed: false,
            has_reserve: false,
        };
        spool.reserve();
        Ok(spool)
    }

    /// Does nothing if the disk has no room. It is tried again after the next ordinary line has been written.
    fn reserve(&mut self) {
        if !self.has_reserve {
            self.has_reserve = fs::write(self.dir.join(RESERVE), vec![b'-'; RESERVE_BYTES]).is_ok();
        }
    }

    /// Returns whether there was a reserve.
    fn release_reserve(&mut self) -> bool {
        self.has_reserve = false;
        fs::remove_file(self.dir.join(RESERVE)).is_ok()
    }

    pub(super) fn active(&self) -> ActiveSegments {
        self.active.clone()
    }

    /// Appends lines to the local audit log. Returns those that could not be written, and the last error.
    pub(super) fn append(&mut self, lines: &[SpoolLine]) -> (Vec<SpoolLine>, Option<io::Error>) {
        let mut refused = Vec::new();
        let mut last_error = None;

        for mut rest in lines.chunk_by(|left, right| left.is_vital == right.is_vital) {
            while !rest.is_empty() {
                match self.append_some(rest) {
                    Ok(count) => {
                        if !rest[0].is_vital {
                            self.reserve();
                        }
                        rest = &rest[count..];
                    }
                    Err(error) if rest[0].is_vital && is_full(&error) && self.release_reserve() => {}
                    Err(error) => {
                        refused.extend_from_slice(std::mem::take(&mut rest));
                        last_error = Some(error);
                    }
                }
            }
        }
        (refused, last_error)
    }

    /// Appends as many lines as fit into one file, at least one.
    fn append_some(&mut self, lines: &[SpoolLine]) -> io::Result<usize> {
        let first = &lines[0];
        if !first.is_vital && self.floor.0 > 0 {
            let bytes = lines.iter().map(|line| line.bytes.len() as u64).sum();
            self.floor.admit(File::open(&self.dir)?, bytes)?;
        }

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
            if !open.accepts(line) || line.is_vital != first.is_vital {
                break;
            }
            open.bytes += line.bytes.len() as u64;
            batch.extend_from_slice(&line.bytes);
            count += 1;
        }

        open.is_synced = false;
        if let Err(error) = open.file.write_all(&batch) {
            // A part of the batch would be an incomplete line, or be written twice.
            open.bytes -= batch.len() as u64;
            let undone = open.file.set_len(open.bytes).and_then(|()| open.file.seek(SeekFrom::End(0)));
            if undone.is_err() {
                self.close_file(first.kind);
            }
            return Err(error);
        }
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
        Ok(ActiveSpoolFile { file, index: self.last_file(), folder, first, bytes: 0, is_synced: true })
    }

    /// How many files this run has created.
    pub(super) fn last_file(&self) -> u64 {
        self.sequence.wrapping_sub(self.run)
    }

    /// The position after all lines of pulls.
    pub(super) fn end_of_pulls(&self) -> LogPosition {
        match self.open.get(&SegmentKind::Pulls) {
            Some(open) => LogPosition { file: open.index, offset: open.bytes },
            None => LogPosition { file: self.last_file() + 1, offset: 0 },
        }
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

    /// Syncs written lines to the disk, and then writes the note that vouches for them.
    pub(super) fn sync_and_note(&mut self, note: &RunNote) -> io::Result<()> {
        for open in self.open.values_mut().filter(|open| !open.is_synced) {
            open.is_synced = true;
            open.file.sync_data()?;
        }
        note.write(&self.dir)
    }

    /// Closes the active files that are old enough to be uploaded.
    pub(super) fn close_due(&mut self, now: Timestamp) {
        for kind in self.due(now) {
            self.close_file(kind);
        }
    }

    /// Closes all active files.
    pub(super) fn close_files(&mut self) {
        self.close_file(SegmentKind::Pulls);
        self.close_file(SegmentKind::Changes);
    }

    /// Ends the run with its last note.
    pub(super) fn close(&mut self, note: &RunNote) -> io::Result<()> {
        self.close_files();
        self.release_reserve();
        note.create(&self.dir)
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
        let is_timely = line.at.since(self.first) < limits::AUDIT_SEGMENT_AGE && self.first.since(line.at) < LATE_LINES;
        self.bytes == 0 || (is_small && is_timely)
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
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

/// The number of a file, which follows that of its run.
pub(super) fn sequence_of(name: &SegmentName) -> u64 {
    let digits = name.file().rsplit('-').next().and_then(|end| end.split('.').next());
    u64::from_str_radix(digits.unwrap_or_default(), 16).unwrap_or_default()
}

/// A number that tells a file from the others of its time. It grows from one file of a process to the next.
pub(super) fn file_number(name: &SegmentName) -> u64 {
    let gateway = name.file().rsplitn(3, '-').nth(2).unwrap_or_default();
    let of_gateway = gateway.bytes().fold(0_u64, |hash, byte| hash.wrapping_mul(65_599).wrapping_add(byte.into()));
    sequence_of(name).wrapping_add(of_gateway << 24)
}

/// The suffix of an audit log file's name in the object store. The local file is uncompressed and has no such suffix.
const COMPRESSED: &str = ".gz";

fn path_of(dir: &Path, name: &SegmentName) -> PathBuf {
    dir.join(name.to_string().replace('/', ".").trim_end_matches(COMPRESSED))
}

#[derive(Debug, Clone)]
pub(crate) struct SpoolFile {
    pub(super) name: SegmentName,
    pub(super) path: PathBuf,
    pub(super) size: u64,
}

impl SpoolFile {
    /// The file has no record from before this time.
    pub(crate) fn start(&self) -> Timestamp {
        first_record_at(&self.name).unwrap_or_default().before(LATE_LINES)
    }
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

/// Replaces the records of the oldest files with a gap, until all take at most `max_bytes` bytes. Changes go only after
/// all pulls. Returns how many records were lost.
pub(super) fn limit_size(files: &[SpoolFile], max_bytes: u64, gateway: &str) -> u64 {
    let mut in_order: Vec<_> = files.iter().filter(|file| file.size > GAP_FILE_MAX).collect();
    in_order.sort_by_key(|file| file.name.folder().kind() == SegmentKind::Changes);

    let mut lost = 0;
    let mut total: u64 = in_order.iter().map(|file| file.size).sum();
    for file in in_order {
        if total <= max_bytes {
            break;
        }
        total -= file.size;

        let content = fs::read(&file.path).unwrap_or_default();
        let times: Vec<_> = content.split(|byte| *byte == b'\n').filter_map(time_of).collect();
        let (Some(&first_at), Some(&last_at)) = (times.iter().min(), times.iter().max()) else { continue };

        let kind = file.name.folder().kind();
        let gap = Gap { kind, cause: GapCause::SpoolFull, first_at, last_at, records: times.len() as u64 };
        if fs::write(&file.path, gap.line(gateway).bytes).is_ok() {
            lost += gap.records;
        }
    }
    lost
}
