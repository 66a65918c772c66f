//! Reads an object in whole blocks, and checks each against its checksum before it is returned.
//!
//! Every block has its own allocation, so that a consumer that is blocked on its socket keeps one block in memory
//! instead of the whole chunk.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use object_store::{GetOptions, GetRange, GetResult, GetResultPayload, ObjectStoreExt as _};
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::image::digest::Verifier;
use tokio::time::Instant;

use super::error::translate;
use super::handle::ObjectStoreState;
use super::read_speed::{IfSlow, SpeedCheck};
use crate::checksums::{BLOCK_BYTES, ChecksumBuilder, ChecksumKeys, Checksums};
use crate::error::{Damage, Operation, Result, StorageError};
use crate::local_files::disk::LocalDisk;
use crate::local_files::verified_files::VerifiedFile;
use crate::memory_use::buffer_pool::BufferPool;
use crate::paths;

/// The number of file blocks that are read per call to a blocking thread. That is enough to make the cost of the call
/// negligible, and still much less memory than a whole 4 MiB chunk.
const BLOCKS_PER_CALL: usize = 4;

/// The blocks of one object, starting at a block boundary.
pub(super) struct Blocks {
    key: ObjectKey,
    source: ObjectSource,
    pool: Arc<BufferPool>,
    /// Each block is verified against these checksums. Without them, the caller verifies the whole object.
    pub(super) checksums: Option<Arc<Checksums>>,
    /// For a local file: the record of its verified blocks, which lets later readers skip the hashing.
    verified: Option<Arc<VerifiedFile>>,
    /// Blocks that are read and not yet returned.
    pub(super) ready: VecDeque<Bytes>,
    /// Offset of the next block to return.
    pub(super) at: u64,
    /// Offset of the first byte that is not read yet.
    read: u64,
    end: u64,
}

enum ObjectSource {
    File(Arc<File>, LocalDisk),
    Body(ResponseBody),
}

struct ResponseBody {
    stream: BoxStream<'static, object_store::Result<Bytes>>,
    /// The bytes that have arrived after the end of the last block.
    buffered: Bytes,
    speed: SpeedCheck,
}

impl Blocks {
    pub(super) async fn open(
        inner: &ObjectStoreState,
        key: &ObjectKey,
        size: u64,
        span: Range<u64>,
        if_slow: IfSlow,
    ) -> Result<Self> {
        // Another user of a shared directory may have replaced the file with a named pipe, on which a read would wait for ever.
        if let Some(local) = &inner.local {
            let path = local.object(key);
            let metadata = local.disk.read(move || std::fs::metadata(path)).await.map_err(unavailable)?;
            if metadata.is_ok_and(|metadata| !metadata.is_file()) {
                return Err(StorageError::wrong_size(key, size, 0));
            }
        }

        let path = paths::object_path(key);
        let options = GetOptions { range: Some(GetRange::Bounded(span.clone())), ..GetOptions::default() };
        let response = match inner.store.get_opts(&path, options).await {
            Ok(response) => response,
            Err(error @ object_store::Error::NotFound { .. }) => {
                return Err(inner.convert_error(Operation::Get, key, error).await);
            }
            Err(error) => {
                // If the object was truncated, a request for a range beyond its end fails with the same error as in an
                // outage. So the object's size is queried to tell the two apart.
                let failure = translate(Operation::Get, key, error);
                return Err(match inner.store.head(&path).await {
                    Ok(meta) if meta.size != size => StorageError::wrong_size(key, size, meta.size),
                    _ => failure,
                });
            }
        };
        if response.meta.size != size || response.range != span {
            return Err(StorageError::wrong_size(key, size, response.meta.size));
        }

        let (verified, source) = match (response.payload, &inner.local) {
            (GetResultPayload::File(file, path), Some(local)) => {
                let verified = inner.verified_files.entry(*key, size, path, &file, &local.disk);
                (verified, ObjectSource::File(Arc::new(file), local.disk.clone()))
            }
            (payload, _) => {
                let stream = GetResult { payload, ..response }.into_stream();
                let speed = SpeedCheck::new(&inner.speed, if_slow);
                (None, ObjectSource::Body(ResponseBody { stream, buffered: Bytes::new(), speed }))
            }
        };
        let Range { start: at, end } = span;
        let pool = Arc::clone(&inner.pool);
        Ok(Self { key: *key, source, pool, checksums: None, verified, ready: VecDeque::new(), at, read: at, end })
    }

    /// Returns the verified bytes of the next block that are within `range`, or `None` at its end.
    pub(super) async fn next_within(&mut self, range: &Range<u64>) -> Result<Option<Bytes>> {
        while self.at < range.end {
            let start = self.at;
            let Some(block) = self.next().await? else { return Ok(None) };
            let end = start + block.len() as u64;
            if end <= range.start {
                continue;
            }

            let from = range.start.saturating_sub(start) as usize;
            let to = (range.end.min(end) - start) as usize;
            return Ok(Some(block.slice(from..to)));
        }
        Ok(None)
    }

    pub(super) async fn next(&mut self) -> Result<Option<Bytes>> {
        if self.ready.is_empty() {
            self.read_more().await?;
        }
        let Some(block) = self.ready.pop_front() else { return Ok(None) };

        if let Some(checksums) = &self.checksums {
            if !checksums.matches(self.at, &block) {
                return Err(StorageError::corrupt(&self.key, Damage::Block { at: self.at }));
            }
            if let Some(verified) = &self.verified {
                verified.add(self.at);
            }
        }

        self.at += block.len() as u64;
        Ok(Some(block))
    }

    /// Reads all blocks of an object, verifies them against its digest, and returns their checksums. The object must
    /// have been opened at its beginning. `keep` gets each block before it is verified, so the blocks may be used only
    /// after this has returned `Ok`.
    pub(super) async fn verify_object(
        &mut self,
        keys: &ChecksumKeys,
        mut keep: impl FnMut(Bytes),
    ) -> Result<Checksums> {
        let mut verifier = Verifier::new(self.key.digest);
        let mut checksum_builder = ChecksumBuilder::new(keys);
        while let Some(block) = self.next().await? {
            verifier.update(&block);
            checksum_builder.update(&block);
            keep(block);
        }

        verifier.finish().map_err(|mismatch| StorageError::corrupt(&self.key, mismatch))?;
        Ok(checksum_builder.finish())
    }

    async fn read_more(&mut self) -> Result<()> {
        let remaining = self.end - self.read;
        if remaining == 0 {
            return Ok(());
        }

        let requested = remaining.min(BLOCK_BYTES * BLOCKS_PER_CALL as u64);
        match &mut self.source {
            ObjectSource::File(file, disk) => {
                let file = Arc::clone(file);
                let pool = Arc::clone(&self.pool);
                let from = self.read;
                // The buffers are allocated here and not on the blocking thread. Allocators keep freed memory in
                // per-thread caches, so allocating on hundreds of blocking threads would waste memory.
                let lengths = (0..requested).step_by(BLOCK_BYTES as usize).map(|at| (requested - at).min(BLOCK_BYTES));
                let buffers = lengths.map(|len| (len, pool.take(len as usize))).collect();
                let read = disk.read(move || read_file(&file, &pool, from, buffers)).await;
                self.ready = read.flatten().map_err(unavailable)?;
            }
            ObjectSource::Body(body) => {
                let block = body.read(&self.key, &self.pool, requested.min(BLOCK_BYTES) as usize).await?;
                self.ready.push_back(block);
            }
        }

        let received: u64 = self.ready.iter().map(|block| block.len() as u64).sum();
        self.read += received;
        // The read ended early without an error. So the stored object is shorter than its recorded size, and is
        // reported as damaged.
        if received < requested.min(BLOCK_BYTES) || (!received.is_multiple_of(BLOCK_BYTES) && self.read < self.end) {
            return Err(StorageError::wrong_size(&self.key, self.end, self.read));
        }
        Ok(())
    }
}

/// Reads consecutive blocks from offset `from`. Each of the `buffers` comes with the number of bytes to read into it.
fn read_file(
    mut file: &File,
    pool: &Arc<BufferPool>,
    from: u64,
    buffers: Vec<(u64, Vec<u8>)>,
) -> std::io::Result<VecDeque<Bytes>> {
    file.seek(SeekFrom::Start(from))?;
    let mut blocks = VecDeque::with_capacity(BLOCKS_PER_CALL);
    for (len, mut block) in buffers {
        let received = file.take(len).read_to_end(&mut block)?;
        blocks.push_back(pool.share(block));
        if (received as u64) < len {
            break;
        }
    }
    Ok(blocks)
}

fn unavailable(error: impl std::error::Error + Send + Sync + 'static) -> StorageError {
    StorageError::unavailable(Operation::Get, error)
}

impl ResponseBody {
    /// Reads the next `requested` bytes of the object `key`, or fewer if the body ends.
    async fn read(&mut self, key: &ObjectKey, pool: &Arc<BufferPool>, requested: usize) -> Result<Bytes> {
        let mut block = pool.take(requested);
        while block.len() < requested {
            if self.buffered.is_empty() {
                self.speed.judge().map_err(unavailable)?;

                let began = Instant::now();
                let piece = self.stream.try_next().await.map_err(|error| translate(Operation::Get, key, error))?;
                let Some(piece) = piece else { break };
                self.speed.count(piece.len() as u64, began.elapsed());
                self.buffered = piece;
            }

            let take = self.buffered.len().min(requested - block.len());
            block.extend_from_slice(&self.buffered[..take]);
            self.buffered.advance(take);
        }
        Ok(pool.share(block))
    }
}
