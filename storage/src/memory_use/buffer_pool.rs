//! A pool of reusable buffers, each the size of one or more blocks (256 KiB).
//!
//! When the in-memory cache is full, each load frees as many blocks as it allocates. With the system's allocator each
//! would be returned to the kernel and allocated again as zeroed pages, which costs more than reading and verifying the
//! block.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::checksums::BLOCK_BYTES;

/// Most memory in idle buffers: four chunks. Little is needed, because a full cache frees one chunk's buffers for each
/// chunk that it loads.
const IDLE_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug, Default)]
pub(crate) struct BufferPool {
    /// The oldest buffer comes first. Never locked across an await or a read.
    idle: Mutex<Vec<Vec<u8>>>,
}

/// A block that returns its buffer to the pool when its last slice is dropped.
struct Pooled {
    buffer: Vec<u8>,
    pool: Arc<BufferPool>,
}

impl BufferPool {
    /// Returns an empty buffer with capacity for `len` bytes.
    pub(crate) fn take(&self, len: usize) -> Vec<u8> {
        let mut buffer = self.reuse(len);
        buffer.clear();
        buffer
    }

    /// Returns a buffer with `len` bytes of any content.
    pub(crate) fn take_filled(&self, len: usize) -> Vec<u8> {
        let mut buffer = self.reuse(len);
        buffer.resize(len, 0);
        buffer
    }

    fn reuse(&self, len: usize) -> Vec<u8> {
        let mut idle = self.idle.lock();
        let found = idle.iter().rposition(|buffer| buffer.capacity() == len).map(|index| idle.remove(index));
        drop(idle);
        found.unwrap_or_else(|| Vec::with_capacity(len))
    }

    /// Converts a buffer to `Bytes` that return it to the pool when they are dropped. Only buffers of whole blocks
    /// are reused.
    pub(crate) fn share(self: &Arc<Self>, buffer: Vec<u8>) -> Bytes {
        if buffer.is_empty() || !(buffer.capacity() as u64).is_multiple_of(BLOCK_BYTES) {
            return buffer.into();
        }
        Bytes::from_owner(Pooled { buffer, pool: Arc::clone(self) })
    }
}

impl AsRef<[u8]> for Pooled {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Pooled {
    fn drop(&mut self) {
        let buffer = std::mem::take(&mut self.buffer);
        let mut idle = self.pool.idle.lock();
        idle.push(buffer);
        while idle.iter().map(Vec::capacity).sum::<usize>() > IDLE_BYTES_MAX {
            idle.remove(0);
        }
    }
}
