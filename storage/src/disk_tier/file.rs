//! The format of a file in the local disk cache. The object's bytes come first, with holes for missing chunks. One
//! checksum ("tag") for each block follows. So a downloaded file becomes a cache file just by appending the tags.
//!
//! A tag is a keyed hash of the block's bytes, its position and the object's digest. So it detects a torn write, a
//! flipped bit and a swapped file alike.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;

use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits::CHUNK_BYTES;

use crate::checksums::BLOCK_BYTES;

const TAG_BYTES: u64 = 16;

/// The file offset of a block's tag (keyed hash). The block is the one that contains byte `at` of an object of `size`
/// bytes.
fn tag_offset(size: u64, at: u64) -> u64 {
    size + at / BLOCK_BYTES * TAG_BYTES
}

/// The length of the file for an object of `size` bytes.
pub(super) fn length(size: u64) -> u64 {
    size + size.div_ceil(BLOCK_BYTES) * TAG_BYTES
}

/// Computes the tags (keyed hashes) of consecutive blocks of an object, by which its cached file is verified.
#[derive(Debug)]
pub struct BlockTags {
    digest: Digest,
    start: u64,
    pub(super) end: u64,
    block: Box<blake3::Hasher>,
    tags: Vec<u8>,
}

impl BlockTags {
    pub(super) fn new(key: &[u8; 32], digest: Digest, start: u64) -> Self {
        Self { digest, start, end: start, block: Box::new(blake3::Hasher::new_keyed(key)), tags: Vec::new() }
    }

    /// Hashes the next bytes of the object.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (head, tail) = bytes.split_at(bytes.len().min((BLOCK_BYTES - self.block.count()) as usize));
            self.block.update(head);
            self.end += head.len() as u64;
            if self.block.count() == BLOCK_BYTES {
                self.finish_block();
            }
            bytes = tail;
        }
    }

    fn finish_block(&mut self) {
        if self.block.count() > 0 {
            let hash = self.block.update(self.digest.to_string().as_bytes()).update(&self.end.to_le_bytes()).finalize();
            self.tags.extend_from_slice(&hash.as_bytes()[..TAG_BYTES as usize]);
            self.block.reset();
        }
    }

    /// Writes the computed block checksums into the cached file, behind the `size` bytes of the object's content.
    pub(super) fn write(mut self, file: &File, size: u64) -> io::Result<()> {
        self.finish_block();
        file.write_all_at(&self.tags, tag_offset(size, self.start))
    }

    /// Reads consecutive blocks of the cached file, one into each of the empty buffers in `blocks`. Fails if they do
    /// not match the checksums in the file.
    pub(super) fn read(mut self, mut file: &File, size: u64, blocks: &mut [Vec<u8>]) -> io::Result<()> {
        let end = size.min(self.start + blocks.len() as u64 * BLOCK_BYTES);
        let mut stored = vec![0; blocks.len() * TAG_BYTES as usize];
        file.read_exact_at(&mut stored, tag_offset(size, self.start))?;

        file.seek(SeekFrom::Start(self.start))?;
        for block in blocks {
            file.take(BLOCK_BYTES.min(end - self.end)).read_to_end(block)?;
            self.update(block);
        }
        self.finish_block();

        let is_intact = self.end == end && stored == self.tags;
        if is_intact { Ok(()) } else { Err(io::Error::other("its content does not match its checksums")) }
    }
}

/// The indexes of the 4 MiB chunks that a sparse cached file contains. A chunk is present if the stored checksum of its
/// first block is not all zeros.
pub(super) fn written_chunks(file: &File) -> io::Result<BTreeSet<u64>> {
    let length = file.metadata()?.len();
    let size = length.saturating_sub(length.div_ceil(BLOCK_BYTES + TAG_BYTES) * TAG_BYTES);

    let mut chunks = BTreeSet::new();
    for index in 0..size.div_ceil(CHUNK_BYTES) {
        let mut tag = [0; TAG_BYTES as usize];
        file.read_exact_at(&mut tag, tag_offset(size, index * CHUNK_BYTES))?;
        if tag != [0; TAG_BYTES as usize] {
            chunks.insert(index);
        }
    }
    Ok(chunks)
}
