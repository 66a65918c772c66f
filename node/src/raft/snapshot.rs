//! The snapshot file: written from one read transaction, verified, loaded.
//!
//! The file is a sequence of length-delimited `SnapshotRecord`: one header, the rows in key order, and one trailer with
//! the number of rows and the SHA-256 of everything before it. A file is built under a temporary name and renamed when
//! it is complete and synced. A transfer of the old file keeps it open.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use prost::Message;
use roadstead_proto::format_version::{FORMAT_VERSION, OtherFormat};
use roadstead_rpc::pb::raft::v1 as pb;
use roadstead_rpc::pb::raft::v1::snapshot_record::Record;
use sha2::{Digest, Sha256};

use super::codec::StoredValue;
use super::syncing_writer::SyncingWriter;
use super::{LogId, Snapshot, SnapshotMeta, StoredMembership};
use crate::store::files::{damaged, failed, replace};
use crate::store::layout::{PART_SUFFIX, SNAPSHOT_FILE};
use crate::store::rows::TABLE_ID_BYTES;
use crate::store::state::{AppliedState, StateView};

/// The size limit of one record in a snapshot file. The largest records hold manifests, which stay below it.
const RECORD_BYTES_MAX: u64 = 64 << 20;

/// The snapshots of a directory: the current one, and those being written or received.
pub(crate) struct Snapshots {
    directory: PathBuf,
    current: Mutex<Option<SnapshotMeta>>,
    part_count: AtomicU64,
}

impl Snapshots {
    /// Opens and verifies the current snapshot of a directory, if there is one.
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let path = directory.join(SNAPSHOT_FILE);
        let current = if path.exists() { Some(verify(File::open(path)?)?) } else { None };
        Ok(Self { directory: directory.to_owned(), current: Mutex::new(current), part_count: AtomicU64::new(0) })
    }

    /// Index of the last entry that the current snapshot covers.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.current.lock().as_ref().and_then(|meta| meta.last_log_id).map(|id| id.index)
    }

    /// Size of the current snapshot in bytes.
    pub(crate) fn current_bytes(&self) -> u64 {
        let _current = self.current.lock();
        std::fs::metadata(self.directory.join(SNAPSHOT_FILE)).map_or(0, |file| file.len())
    }

    pub(crate) fn current(&self) -> io::Result<Option<Snapshot>> {
        let meta = self.current.lock();
        let Some(meta) = meta.clone() else { return Ok(None) };

        let path = self.directory.join(SNAPSHOT_FILE);
        Ok(Some(Snapshot { meta, snapshot: SnapshotFile { file: File::open(&path)?, path, is_part: false } }))
    }

    /// Creates a file for a snapshot that is being received.
    pub(crate) fn receive(&self) -> io::Result<IncomingSnapshot> {
        Ok(IncomingSnapshot { part: self.new_part()? })
    }

    fn new_part(&self) -> io::Result<SnapshotFile> {
        let number = self.part_count.fetch_add(1, Ordering::Relaxed);
        let path = self.directory.join(format!("{SNAPSHOT_FILE}.{number}{PART_SUFFIX}"));
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
        Ok(SnapshotFile { file, path, is_part: true })
    }

    /// Writes the rows of `view` as a snapshot. `before_offer` runs when the file is complete and before it becomes the
    /// current snapshot.
    pub(crate) fn build(
        &self,
        view: &StateView,
        before_offer: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<Snapshot> {
        let applied_state = view.applied_state()?;
        let part = self.new_part()?;

        let mut writer = RecordWriter::new(SyncingWriter::buffered(&part.file));
        writer.write(header_record(&applied_state))?;
        view.for_each(|key, value| writer.write(row_record(key, value)))?;
        writer.finish()?.flush()?;
        part.file.sync_all()?;

        before_offer()?;
        self.offer(part, meta_of(&applied_state)?)?;
        self.current()?.ok_or_else(|| damaged("the snapshot that was just written is missing"))
    }

    /// Creates the first snapshot of this data directory from the `rows` of another snapshot, such as a backup.
    /// `applied_state` goes into the new header. `map` is called for each row, and returns the value to store, or
    /// `None` to drop the row. The rows in `added` are stored too, and replace those with the same key.
    pub(crate) fn rewrite(
        &self,
        mut rows: SnapshotReader,
        applied_state: &AppliedState,
        added: BTreeMap<Vec<u8>, Vec<u8>>,
        map: impl Fn(&[u8], Vec<u8>) -> io::Result<Option<Vec<u8>>>,
    ) -> io::Result<()> {
        let part = self.new_part()?;
        let mut writer = RecordWriter::new(SyncingWriter::buffered(&part.file));
        writer.write(header_record(applied_state))?;

        let mut added = added.into_iter().peekable();
        while let Some((key, value)) = rows.next_row()? {
            let mut is_replaced = false;
            while let Some((added_key, added_value)) = added.next_if(|(added_key, _)| *added_key <= key) {
                is_replaced = added_key == key;
                writer.write(row_record(&added_key, &added_value))?;
            }
            if !is_replaced && let Some(value) = map(&key, value)? {
                writer.write(row_record(&key, &value))?;
            }
        }
        for (key, value) in added {
            writer.write(row_record(&key, &value))?;
        }

        writer.finish()?.flush()?;
        part.file.sync_all()?;
        self.offer(part, meta_of(applied_state)?)
    }

    /// Makes `file` the current raft snapshot, unless the current one covers at least as much of the log.
    pub(crate) fn offer(&self, mut file: SnapshotFile, meta: SnapshotMeta) -> io::Result<()> {
        let mut current = self.current.lock();
        if current.as_ref().is_some_and(|current| current.last_log_id >= meta.last_log_id) {
            return Ok(());
        }

        if !file.is_part {
            // `file` is not a temporary file, but the current snapshot of another data directory. It is copied, so that
            // the rename below does not take it away from there.
            let mut copy = self.new_part()?;
            io::copy(&mut file, &mut copy.file)?;
            copy.file.sync_all()?;
            file = copy;
        }

        replace(&file.path, &self.directory.join(SNAPSHOT_FILE))?;
        file.is_part = false;
        *current = Some(meta);
        Ok(())
    }
}

/// Reads a whole snapshot file, and returns its metadata. Every error that the operating system did not cause counts as
/// damage, even an unknown format: the directory's marker has already named the format.
fn verify(file: File) -> io::Result<SnapshotMeta> {
    let verified = SnapshotReader::open(file).and_then(|mut reader| {
        while reader.next_row()?.is_some() {}
        reader.meta()
    });

    verified.map_err(|error| match error.kind() {
        _ if error.raw_os_error().is_some() => error,
        io::ErrorKind::UnexpectedEof => damaged("it is empty or cut short"),
        _ => damaged("its content does not match its checksum"),
    })
}

/// An open raft snapshot file. It is either being sent to another member, or was received and awaits installation.
#[derive(Debug)]
pub(crate) struct SnapshotFile {
    file: File,
    path: PathBuf,
    /// Whether the file still has its temporary name, and is not the current snapshot. Such a file is removed when
    /// dropped.
    is_part: bool,
}

impl SnapshotFile {
    pub(crate) fn reader(&self) -> io::Result<SnapshotReader> {
        SnapshotReader::open(File::open(&self.path)?)
    }
}

impl Read for SnapshotFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        if self.is_part {
            // A failure to delete the temporary file is ignored, because the next start removes such files.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// A snapshot that is being received.
#[derive(Debug)]
pub(crate) struct IncomingSnapshot {
    part: SnapshotFile,
}

impl IncomingSnapshot {
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.part.file.write_all(bytes)
    }

    /// Verifies the received snapshot and returns it. Raft must never get an incomplete snapshot, because a failed
    /// installation stops it permanently.
    pub(crate) fn finish(self) -> io::Result<SnapshotFile> {
        self.part.file.sync_all()?;
        let mut reader = self.part.reader()?;
        while reader.next_row()?.is_some() {}
        Ok(self.part)
    }
}

fn header_record(applied_state: &AppliedState) -> Record {
    Record::Header(pb::SnapshotHeader {
        format: FORMAT_VERSION,
        last_applied: applied_state.applied,
        membership: applied_state.membership.clone(),
    })
}

fn row_record(key: &[u8], value: &[u8]) -> Record {
    let (table, key) = key.split_at(TABLE_ID_BYTES.min(key.len()));
    let table = table.iter().fold(0, |id, byte| id << 8 | u32::from(*byte));
    Record::Row(pb::SnapshotRow { table, key: key.to_vec(), value: value.to_vec() })
}

pub(super) fn meta_of(applied_state: &AppliedState) -> io::Result<SnapshotMeta> {
    let last_log_id = applied_state.applied.map(LogId::from_message).transpose()?;
    let last_membership = match &applied_state.membership {
        Some(membership) => StoredMembership::from_message(membership.clone())?,
        None => StoredMembership::default(),
    };
    Ok(SnapshotMeta { last_log_id, last_membership })
}

/// Writes records, and counts and hashes them.
struct RecordWriter<W> {
    out: W,
    hash: Sha256,
    rows: u64,
}

impl<W: Write> RecordWriter<W> {
    fn new(out: W) -> Self {
        Self { out, hash: Sha256::new(), rows: 0 }
    }

    fn write(&mut self, record: Record) -> io::Result<()> {
        self.rows += u64::from(matches!(record, Record::Row(_)));
        let bytes = pb::SnapshotRecord { record: Some(record) }.encode_length_delimited_to_vec();
        self.hash.update(&bytes);
        self.out.write_all(&bytes)
    }

    fn finish(mut self) -> io::Result<W> {
        self.write_trailer()?;
        Ok(self.out)
    }

    fn write_trailer(&mut self) -> io::Result<()> {
        let trailer = pb::SnapshotTrailer { rows: self.rows, sha256: self.hash.clone().finalize().to_vec() };
        self.write(Record::Trailer(trailer))
    }
}

/// Encodes a point-in-time view of the metadata as a snapshot file, piece by piece. Each piece is built on demand, in
/// memory.
pub(crate) struct Export {
    view: StateView,
    writer: RecordWriter<Vec<u8>>,
    /// Key of the last row that was exported.
    last: Option<Vec<u8>>,
    is_finished: bool,
}

impl Export {
    /// Approximate size of a piece in bytes.
    const PIECE: usize = 256 << 10;

    pub(crate) fn new(view: StateView) -> io::Result<Box<Self>> {
        let mut writer = RecordWriter::new(Vec::new());
        writer.write(header_record(&view.applied_state()?))?;
        Ok(Box::new(Self { view, writer, last: None, is_finished: false }))
    }

    /// Returns the next piece, or `None` after the last.
    pub(crate) fn next_piece(&mut self) -> io::Result<Option<Vec<u8>>> {
        if self.is_finished {
            return Ok(None);
        }

        let writer = &mut self.writer;
        let last = &mut self.last;
        let is_complete = self.view.for_each_after(last.clone().as_deref(), |key, value| {
            writer.write(row_record(key, value))?;
            let has_room = writer.out.len() < Self::PIECE;
            if !has_room {
                *last = Some(key.to_vec());
            }
            Ok(has_room)
        })?;

        if is_complete {
            self.writer.write_trailer()?;
            self.is_finished = true;
        }

        Ok(Some(std::mem::take(&mut self.writer.out)))
    }
}

/// Reads a snapshot file record by record. It reports the end only after it has verified the row count and the checksum
/// in the last record.
pub(crate) struct SnapshotReader {
    input: BufReader<File>,
    header: pb::SnapshotHeader,
    hash: Sha256,
    rows: u64,
}

impl SnapshotReader {
    pub(crate) fn open(file: File) -> io::Result<Self> {
        let mut input = BufReader::with_capacity(1 << 20, file);
        let mut hash = Sha256::new();
        let bytes = read_record(&mut input)?;
        let Some(Record::Header(header)) = decode_record(&bytes)? else {
            return Err(damaged("the snapshot does not begin with a header"));
        };
        OtherFormat::check(header.format).map_err(failed)?;

        hash.update(&bytes);
        Ok(Self { input, header, hash, rows: 0 })
    }

    /// Raft's metadata of the snapshot.
    pub(crate) fn meta(&self) -> io::Result<SnapshotMeta> {
        meta_of(&self.applied_state())
    }

    /// The last applied log index and the raft membership at the time of the snapshot.
    pub(crate) fn applied_state(&self) -> AppliedState {
        AppliedState { applied: self.header.last_applied, membership: self.header.membership.clone() }
    }

    /// Returns the next key and value. The key includes the table id as a prefix. Returns `None` at the end of the
    /// snapshot, once its checksum is verified.
    pub(crate) fn next_row(&mut self) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        let bytes = read_record(&mut self.input)?;
        match decode_record(&bytes)? {
            Some(Record::Row(row)) => {
                self.hash.update(&bytes);
                self.rows += 1;
                let table = u16::try_from(row.table).map_err(failed)?;
                Ok(Some(([&table.to_be_bytes()[..], &row.key].concat(), row.value)))
            }
            Some(Record::Trailer(trailer)) => {
                let is_complete = trailer.rows == self.rows && trailer.sha256 == self.hash.clone().finalize()[..];
                if is_complete {
                    Ok(None)
                } else {
                    Err(damaged("the snapshot is damaged: its trailer does not match its rows"))
                }
            }
            _ => Err(damaged("the snapshot contains a record of an unknown kind")),
        }
    }
}

fn decode_record(bytes: &[u8]) -> io::Result<Option<Record>> {
    Ok(pb::SnapshotRecord::decode_length_delimited(bytes).map_err(failed)?.record)
}

/// Reads one record with its length prefix.
fn read_record(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        bytes.push(byte[0]);
        if byte[0] < 0x80 || bytes.len() == 10 {
            break;
        }
    }

    let length = prost::encoding::decode_varint(&mut bytes.as_slice()).map_err(failed)?;
    if length > RECORD_BYTES_MAX {
        return Err(damaged(format!("the snapshot contains a record of {length} bytes, more than {RECORD_BYTES_MAX}")));
    }

    let read = input.take(length).read_to_end(&mut bytes)?;
    if u64::try_from(read).is_ok_and(|read| read == length) {
        Ok(bytes)
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

#[cfg(test)]
#[path = "snapshot_tests.rs"]
mod tests;
