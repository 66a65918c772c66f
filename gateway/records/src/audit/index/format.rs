//! The stored format of an index.
//!
//! The file `blocks` is a sequence of blocks, each compressed on its own. The file `directory` says what is in each block,
//! and has their hashes. It is signed, so nothing is decompressed or believed unless a gateway wrote it under that name.

use std::io::{self, Read as _, Write as _};
use std::ops::Range;

use aws_lc_rs::hmac;
use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;
use roadstead_api::AuditEvent;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::time::Timestamp;
use roadstead_storage::error::StorageError;
use roadstead_storage::object::{AuditIndexes, IndexName, IndexPart, StoredIndex};
use serde::{Deserialize, Serialize};

use super::span_files::Listing;
use crate::audit::lines::Position;
use crate::audit::segment::IndexKey;

/// Most bytes of one index, and so of what a builder holds twice. This is enough for about half a million pulls.
pub(super) const INDEX_BYTES_MAX: usize = 32 * 1024 * 1024;
const SIGNATURE_BYTES: usize = 32;

/// Why an index cannot be used.
#[derive(Debug, thiserror::Error)]
pub(in crate::audit) enum IndexError {
    #[error("the index cannot be read")]
    Store(#[from] StorageError),
    #[error("the index is damaged or forged, or belongs to another release or secret key")]
    Unverified,
    #[error("the files of the audit log have changed since the index was built")]
    Outdated,
    #[error("the process is shutting down")]
    ShuttingDown(#[from] tokio::task::JoinError),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Directory {
    pub(super) listing: Listing,
    pub(super) blocks: Vec<Block>,
    /// The name keys of each block, as JSON. They are stored apart, because a search for a digest does not need them.
    pub(super) names: Extent,
}

/// Lines of JSON, one for each [`Row`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Block {
    pub(super) extent: Extent,
    /// The lowest and the highest [`Row::number`].
    pub(super) first: u64,
    pub(super) last: u64,
    /// The times of the newest and the oldest event, in milliseconds.
    pub(super) newest: u64,
    pub(super) oldest: u64,
    /// Whether every search reads it, because its events may match any filter.
    pub(super) is_for_all: bool,
    /// The digest keys of its events, separated by spaces.
    pub(super) digests: String,
}

/// Compressed bytes in the file `blocks`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Extent {
    range: Range<u64>,
    hash: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Row {
    /// Counts the events of the span in the order of a search, from the newest.
    pub(super) number: u64,
    position: (u64, bool, u64, u64),
    pub(super) event: AuditEvent,
}

impl Row {
    pub(super) fn new(number: u64, Position { at, is_single, file, offset }: Position, event: AuditEvent) -> Self {
        Self { number, position: (at.0, is_single, file, offset), event }
    }

    pub(super) fn position(&self) -> Position {
        let (at, is_single, file, offset) = self.position;
        Position { at: Timestamp(at), is_single, file, offset }
    }
}

pub(super) fn compress(bytes: &[u8], level: Compression) -> io::Result<Vec<u8>> {
    let mut encoder = DeflateEncoder::new(Vec::new(), level);
    encoder.write_all(bytes)?;
    encoder.finish()
}

fn decompress(bytes: &[u8]) -> Result<Vec<u8>, IndexError> {
    let mut content = Vec::new();
    DeflateDecoder::new(bytes).read_to_end(&mut content).map_err(|_| IndexError::Unverified)?;
    Ok(content)
}

impl Extent {
    /// Compresses `content`, and adds it to `file`.
    pub(super) fn append(file: &mut Vec<u8>, content: &[u8]) -> io::Result<Self> {
        let compressed = compress(content, Compression::default())?;
        let start = file.len() as u64;
        file.extend_from_slice(&compressed);
        Ok(Self { range: start..file.len() as u64, hash: Digest::sha256(&compressed).hex() })
    }

    pub(super) async fn download(&self, indexes: &AuditIndexes, name: IndexName) -> Result<Bytes, IndexError> {
        Ok(indexes.get(name, IndexPart::Blocks, self.range.clone()).await?)
    }

    /// Verifies and decompresses what was downloaded.
    pub(super) fn decode(&self, compressed: &[u8]) -> Result<Vec<u8>, IndexError> {
        if Digest::sha256(compressed).hex() != self.hash {
            return Err(IndexError::Unverified);
        }
        decompress(compressed)
    }

    /// Whether the whole file `blocks` has these bytes.
    pub(super) fn is_intact_in(&self, file: &[u8]) -> bool {
        let bytes = file.get(self.range.start as usize..self.range.end as usize);
        bytes.is_some_and(|bytes| Digest::sha256(bytes).hex() == self.hash)
    }
}

/// Downloads a whole file of an index.
pub(super) async fn download(
    indexes: &AuditIndexes,
    index: &StoredIndex,
    part: IndexPart,
) -> Result<Bytes, IndexError> {
    let size = index.sizes.get(&part).copied().filter(|size| (1..=INDEX_BYTES_MAX as u64).contains(size));
    Ok(indexes.get(index.name, part, 0..size.ok_or(IndexError::Unverified)?).await?)
}

impl Directory {
    pub(super) fn encode(&self, key: &IndexKey, name: IndexName) -> io::Result<Vec<u8>> {
        let content = compress(&serde_json::to_vec(self)?, Compression::default())?;
        Ok([hmac::sign(&key.for_index(name), &content).as_ref(), &content].concat())
    }

    pub(super) fn decode(key: &IndexKey, name: IndexName, file: &[u8]) -> Result<Self, IndexError> {
        let (signature, content) = file.split_at_checked(SIGNATURE_BYTES).ok_or(IndexError::Unverified)?;
        hmac::verify(&key.for_index(name), content, signature).map_err(|_| IndexError::Unverified)?;
        serde_json::from_slice(&decompress(content)?).map_err(|_| IndexError::Unverified)
    }
}
