//! Checksums for each 256 KiB block ([`BLOCK_BYTES`]) of a large object. They let a reader verify part of the object,
//! whereas the digest can only verify all of it. They are keyed BLAKE3 hashes, so write access to the store is not
//! enough to forge them.
//!
//! Blocks are much smaller than the 4 MiB chunks in which objects are cached. So a reader that is short of memory can
//! read and verify just the block that it needs. The checksums take 16 bytes per block, or 320 KiB for a 5 GiB blob.
//!
//! The stored file has the checksums of all blocks, followed by an authentication tag. The tag is a hash, with a second
//! key, of the object's digest, its size and the checksums. So checksums cannot be reordered, or moved to another
//! object.
//!
//! If the checksums are missing, the blob is read once and verified against its digest, and they are created again.

use bytes::Bytes;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits::CHUNK_BYTES;

/// The size of a block. Each block of a large object has a checksum of its own.
pub(crate) const BLOCK_BYTES: u64 = 256 * 1024;
const _: () = assert!(CHUNK_BYTES.is_multiple_of(BLOCK_BYTES), "a chunk is a whole number of blocks");

/// The first 128 bits of a keyed hash.
type Checksum = [u8; 16];

fn checksum(hasher: &blake3::Hasher) -> Checksum {
    *hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")
}

/// The keys of the stored checksums: the current one, and those that were in use before a key rotation.
#[derive(Debug, Clone)]
pub struct ChecksumKeys(Vec<ChecksumKey>);

impl ChecksumKeys {
    /// Creates the keys. New checksums use `current`. Checksums of the `previous` keys remain valid.
    pub fn new(current: &[u8; 32], previous: &[[u8; 32]]) -> Self {
        // A new format of the checksums must change these context strings, so that checksums in the old format become
        // invalid.
        let derive = |secret: &[u8; 32]| ChecksumKey {
            blocks: blake3::derive_key("Roadstead checksums 1: blocks", secret),
            tag: blake3::derive_key("Roadstead checksums 1: tag", secret),
            disk_tier: blake3::derive_key("Roadstead checksums 1: disk tier", secret),
        };
        Self(std::iter::once(current).chain(previous).map(derive).collect())
    }

    pub(crate) fn current(&self) -> ChecksumKey {
        self.0[0]
    }
}

#[derive(Clone, Copy)]
pub(crate) struct ChecksumKey {
    blocks: [u8; 32],
    tag: [u8; 32],
    pub(crate) disk_tier: [u8; 32],
}

impl ChecksumKey {
    fn matches(&self, block: &[u8], expected: &Checksum) -> bool {
        checksum(blake3::Hasher::new_keyed(&self.blocks).update(block)) == *expected
    }

    fn tag(&self, digest: &Digest, size: u64, blocks: &[u8]) -> blake3::Hash {
        blake3::Hasher::new_keyed(&self.tag).update(format!("{digest} {size} ").as_bytes()).update(blocks).finalize()
    }
}

impl std::fmt::Debug for ChecksumKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ChecksumKey(…)")
    }
}

/// Checksums of one object.
#[derive(Debug, Clone)]
pub(crate) struct Checksums {
    key: ChecksumKey,
    size: u64,
    blocks: Box<[Checksum]>,
}

/// Why stored checksums cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ChecksumsError {
    #[error("there are none")]
    Missing,
    #[error("they are damaged, belong to another object, or were created with another secret key")]
    Invalid,
}

/// Length of the stored checksums of an object of `size` bytes.
pub(crate) fn encoded_len(size: u64) -> u64 {
    size_of::<Checksum>() as u64 * size.div_ceil(BLOCK_BYTES) + blake3::OUT_LEN as u64
}

impl Checksums {
    /// Whether `block`, which begins at byte `at` of the object, matches its checksum.
    pub(crate) fn matches(&self, at: u64, block: &[u8]) -> bool {
        assert!(at.is_multiple_of(BLOCK_BYTES), "blocks begin at whole blocks");
        let expected = usize::try_from(at / BLOCK_BYTES).ok().and_then(|index| self.blocks.get(index));
        expected.is_some_and(|expected| self.key.matches(block, expected))
    }

    /// Size of the object in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Memory use in bytes.
    pub(crate) fn weight(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.blocks)
    }

    /// The stored form, for the object with this digest.
    pub(crate) fn encode(&self, digest: &Digest) -> Bytes {
        let blocks = self.blocks.as_flattened();
        [blocks, self.key.tag(digest, self.size, blocks).as_bytes()].concat().into()
    }

    /// Decodes the stored checksums of the object with this digest and size. Returns `None` if they cannot be
    /// authenticated with any of `keys`.
    pub(crate) fn decode(stored: &[u8], keys: &ChecksumKeys, digest: &Digest, size: u64) -> Option<Self> {
        let (blocks, tag) = stored.split_last_chunk::<{ blake3::OUT_LEN }>()?;
        // `tag` is the MAC at the end of the stored checksums. `blake3::Hash` compares in constant time, so the timing
        // reveals nothing about the correct MAC.
        let key = *keys.0.iter().find(|key| key.tag(digest, size, blocks) == *tag)?;
        Some(Self { key, size, blocks: blocks.as_chunks().0.into() })
    }
}

/// Computes the checksums of a body as it streams.
#[derive(Debug)]
pub(crate) struct ChecksumBuilder {
    key: ChecksumKey,
    size: u64,
    block_bytes: u64,
    blocks: Vec<Checksum>,
    /// The hash of the current block. Boxed, because it has 2 KB.
    block: Box<blake3::Hasher>,
}

impl ChecksumBuilder {
    /// Creates an empty builder that uses the current one of `keys`.
    pub(crate) fn new(keys: &ChecksumKeys) -> Self {
        Self::with_key(keys.current())
    }

    fn with_key(key: ChecksumKey) -> Self {
        let block = Box::new(blake3::Hasher::new_keyed(&key.blocks));
        Self { key, size: 0, block_bytes: BLOCK_BYTES, blocks: Vec::new(), block }
    }

    /// An empty builder with the same key and another block size. Its checksums are only for use in memory.
    pub(crate) fn with_blocks_of(&self, block_bytes: u64) -> Self {
        Self { block_bytes, ..Self::with_key(self.key) }
    }

    /// Returns two things for the block at offset `at`: how many of its bytes have been hashed so far, and a function
    /// that checks a copy of those bytes against the hash.
    pub(crate) fn verifier(&self, at: u64) -> (usize, impl Fn(&[u8]) -> bool + use<>) {
        let finished = self.blocks.get((at / self.block_bytes) as usize).copied();
        let expected = finished.unwrap_or_else(|| checksum(&self.block));
        let key = self.key;
        let length = self.size.saturating_sub(at).min(self.block_bytes) as usize;
        (length, move |block: &[u8]| key.matches(block, &expected))
    }

    /// Returns this builder, and leaves an empty one with the same key in its place.
    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::with_key(self.key))
    }

    /// Number of bytes seen so far.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn update(&mut self, mut bytes: &[u8]) {
        self.size += bytes.len() as u64;
        while !bytes.is_empty() {
            let free = (self.block_bytes - self.block.count()) as usize;
            let (head, tail) = bytes.split_at(free.min(bytes.len()));
            self.block.update(head);
            if self.block.count() == self.block_bytes {
                self.finish_block();
            }
            bytes = tail;
        }
    }

    fn finish_block(&mut self) {
        self.blocks.push(checksum(&self.block));
        self.block.reset();
    }

    /// The checksums of all bytes seen.
    pub(crate) fn finish(mut self) -> Checksums {
        if self.block.count() > 0 {
            self.finish_block();
        }
        Checksums { key: self.key, size: self.size, blocks: self.blocks.into() }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use super::*;
    use proptest::prelude::*;
    use roadstead_proto::image::digest::encode_hex;

    fn keys() -> ChecksumKeys {
        ChecksumKeys::new(&[1; 32], &[])
    }

    fn checksums_of(body: &[u8]) -> Checksums {
        let mut checksum_builder = ChecksumBuilder::new(&keys());
        checksum_builder.update(body);
        checksum_builder.finish()
    }

    /// These bytes are persisted, so they may change only together with the contexts of the keys. They were computed in
    /// Python, from the description of the format.
    #[test]
    fn golden_bytes() {
        let sums = checksums_of(&[7; BLOCK_BYTES as usize + 1]);
        assert_eq!(
            encode_hex(&sums.encode(&Digest::sha256(b""))),
            "253fd4fe5af641183111561770c3fa20 b0159b97fc21cc9478c92fd091567dfd \
             ee6a81eaacda721dcf1d9d7d003d906d385f736af6b3ed9e9dc678a65df772a2"
                .replace(' ', ""),
        );
    }

    #[test]
    fn only_unchanged_checksums_of_the_same_object_and_key_are_accepted() {
        let size = 2 * BLOCK_BYTES + 5;
        let digest = Digest::sha256(b"a");
        let stored = checksums_of(&vec![1; size as usize]).encode(&digest);
        let decode = |stored: &[u8], digest, size| Checksums::decode(stored, &keys(), digest, size).is_some();
        assert!(decode(&stored, &digest, size));

        for bit in 0..stored.len() * 8 {
            let mut damaged = stored.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(!decode(&damaged, &digest, size), "bit {bit}");
        }
        for len in 0..stored.len() {
            assert!(!decode(&stored[..len], &digest, size), "{len} bytes");
        }
        assert!(!decode(&stored, &digest, size - 1) && !decode(&stored, &digest, size + BLOCK_BYTES));
        assert!(!decode(&stored, &Digest::sha256(b"b"), size));

        let other = ChecksumKeys::new(&[2; 32], &[]);
        let rotated = ChecksumKeys::new(&[2; 32], &[[1; 32]]);
        assert!(Checksums::decode(&stored, &other, &digest, size).is_none());
        let read = Checksums::decode(&stored, &rotated, &digest, size).unwrap();
        assert!(read.matches(0, &[1; BLOCK_BYTES as usize]), "the key of the stored checksums verifies the blocks");
    }

    #[test]
    fn the_checksum_of_a_block_depends_on_the_key() {
        let mut other = ChecksumBuilder::new(&ChecksumKeys::new(&[2; 32], &[]));
        other.update(b"block");
        assert_ne!(other.finish().blocks, checksums_of(b"block").blocks);
    }

    proptest! {
        // These cases are slow, so only an eighth of the configured number runs.
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases.div_ceil(8)))]

        #[test]
        fn round_trips_for_any_split_of_the_body(size in 0..3 * BLOCK_BYTES, cut in 0..3 * BLOCK_BYTES, seed: u8) {
            let body: Vec<u8> = (0..size).map(|at| (at as u8).wrapping_mul(31).wrapping_add(seed)).collect();
            let cut = cut.min(size) as usize;
            let mut pieces = ChecksumBuilder::new(&keys());
            pieces.update(&body[..cut]);
            pieces.update(&body[cut..]);
            prop_assert_eq!(pieces.size(), size);
            let sums = pieces.finish();
            prop_assert_eq!(&sums.blocks, &checksums_of(&body).blocks);
            let digest = Digest::sha256(&body);
            let stored = sums.encode(&Digest::sha256(&body));
            prop_assert_eq!(stored.len() as u64, encoded_len(size));
            let read = Checksums::decode(&stored, &keys(), &digest, size).unwrap();
            prop_assert_eq!((read.size(), &read.blocks), (size, &sums.blocks));
            for (index, block) in body.chunks(BLOCK_BYTES as usize).enumerate() {
                prop_assert!(read.matches(index as u64 * BLOCK_BYTES, block));
            }
            prop_assert!(!read.matches(size.next_multiple_of(BLOCK_BYTES), b""));
        }

        #[test]
        fn never_panics(stored: Vec<u8>, size: u64) {
            prop_assert!(Checksums::decode(&stored, &keys(), &Digest::sha256(b""), size).is_none());
        }
    }
}
