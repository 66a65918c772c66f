//! The implementation of `get`: reads whole blocks from the store, verifies them, and trims them to the requested
//! range.
//!
//! For a large object, only the blocks in the range are read. Each is verified against its stored checksum before it is
//! returned.
//!
//! A small object (up to 4 MiB) has no stored checksums, so it is read whole and verified against its digest. That read
//! also computes block checksums and keeps them in memory, so that later range reads need not read the whole object.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use object_store::ObjectStoreExt as _;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::limits::CHUNK_BYTES;

use super::blocks::Blocks;
use super::handle::ObjectStoreState;
use super::read_speed::IfSlow;
use super::stored_checksums;
use crate::blob::{BlobStream, check_range};
use crate::checksums::BLOCK_BYTES;
use crate::error::{Damage, Operation, Result, StorageError};
use crate::paths;

pub(super) async fn get(
    inner: &Arc<ObjectStoreState>,
    key: &ObjectKey,
    size: u64,
    range: Range<u64>,
    if_slow: IfSlow,
) -> Result<BlobStream> {
    check_range(size, &range)?;
    if range.is_empty() {
        return read_nothing(inner, key, size).await;
    }

    let span = range.start - range.start % BLOCK_BYTES..range.end.next_multiple_of(BLOCK_BYTES).min(size);
    let mut blocks = if size <= CHUNK_BYTES {
        open_small(inner, key, size, span, if_slow).await?
    } else {
        open_large(inner, key, size, span, if_slow).await?
    };

    let Some(first) = blocks.next_within(&range).await? else { return Ok(stream::empty().boxed()) };
    let rest = stream::try_unfold((blocks, range), |(mut blocks, range)| async move {
        Ok(blocks.next_within(&range).await?.map(|item| (item, (blocks, range))))
    });
    Ok(stream::iter([Ok(first)]).chain(rest).boxed())
}

/// Handles an empty range: reads nothing, but fails if the object does not exist.
async fn read_nothing(inner: &ObjectStoreState, key: &ObjectKey, size: u64) -> Result<BlobStream> {
    match inner.store.head(&paths::object_path(key)).await {
        Ok(meta) if meta.size == size => Ok(stream::empty().boxed()),
        Ok(meta) => Err(StorageError::wrong_size(key, size, meta.size)),
        Err(error) => Err(inner.convert_error(Operation::Get, key, error).await),
    }
}

/// Reads an object of at most one chunk (4 MiB). It is verified as a whole against its digest, or block by block
/// against checksums from an earlier read.
async fn open_small(
    inner: &Arc<ObjectStoreState>,
    key: &ObjectKey,
    size: u64,
    span: Range<u64>,
    if_slow: IfSlow,
) -> Result<Blocks> {
    let in_parts = span != (0..size);
    if in_parts && let Some(checksums) = inner.checksums.get(key, size).await {
        let mut blocks = Blocks::open(inner, key, size, span, if_slow).await?;
        blocks.checksums = Some(checksums);
        return Ok(blocks);
    }

    let mut blocks = Blocks::open(inner, key, size, 0..size, if_slow).await?;
    let mut ready = VecDeque::new();
    let checksums = blocks.verify_object(&inner.checksum_keys, |block| ready.push_back(block)).await?;
    if in_parts {
        inner.checksums.insert(key, Arc::new(checksums)).await;
    }

    blocks.ready = ready;
    blocks.at = 0;
    Ok(blocks)
}

/// Reads a large object, which is verified by block.
async fn open_large(
    inner: &Arc<ObjectStoreState>,
    key: &ObjectKey,
    size: u64,
    span: Range<u64>,
    if_slow: IfSlow,
) -> Result<Blocks> {
    // The object and its checksums are requested concurrently. The object's error takes precedence: if the object is
    // missing, the error for its checksums is misleading.
    let opened = Blocks::open(inner, key, size, span.clone(), if_slow);
    let (blocks, checksums) = futures::join!(opened, stored_checksums::load(inner, key, size));
    let (mut blocks, checksums) = match (blocks?, checksums) {
        (_, Err(StorageError::Corrupt { source: Damage::Checksums(cause), .. })) if !inner.is_read_only => {
            let checksums = stored_checksums::recreate(inner, key, size, cause).await?;
            // The object is opened again, because the first response may have timed out while the checksums were
            // recreated.
            (Blocks::open(inner, key, size, span, if_slow).await?, checksums)
        }
        (blocks, checksums) => (blocks, checksums?),
    };

    blocks.checksums = Some(checksums);
    Ok(blocks)
}
