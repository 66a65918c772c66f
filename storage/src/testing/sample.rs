//! Sample bodies with their keys.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::image::digest::{Algorithm, Digest};

use super::gate::Gate;
use crate::ChecksumKeys;
use crate::blob::{BlobStore, BlobStream, BodyStream, PutBody};
use crate::error::{BodyError, StorageError};

/// The keys of checksums in tests.
pub fn checksum_keys() -> ChecksumKeys {
    ChecksumKeys::new(&[1; 32], &[])
}

/// A body and its key.
#[derive(Debug, Clone)]
pub struct Sample {
    pub key: ObjectKey,
    pub bytes: Bytes,
}

impl Sample {
    /// `len` bytes that depend on `seed`, with a SHA-256 digest and token 1.
    pub fn new(len: usize, seed: u64) -> Self {
        Self::with_algorithm(Algorithm::Sha256, len, seed)
    }

    /// Like [`Sample::new`], with another digest algorithm.
    pub fn with_algorithm(algorithm: Algorithm, len: usize, seed: u64) -> Self {
        // Pseudo-random pages that contain their number. No two pages are equal, so a misplaced block is detected. The
        // pages are copied instead of computed, because unoptimised tests generate gigabytes.
        const PAGE: usize = 4096;
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut page = Vec::with_capacity(PAGE);
        while page.len() < PAGE {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            page.extend_from_slice(&state.to_le_bytes());
        }
        let mut bytes = Vec::with_capacity(len + PAGE);
        while bytes.len() < len {
            page[..8].copy_from_slice(&(state ^ bytes.len() as u64).to_le_bytes());
            bytes.extend_from_slice(&page);
        }
        bytes.truncate(len);
        Self { key: ObjectKey { digest: Digest::of(algorithm, &bytes), token: FencingToken(1) }, bytes: bytes.into() }
    }

    /// This sample under another fencing token, and so with another key.
    pub fn with_token(&self, token: u64) -> Self {
        Self { key: ObjectKey { token: FencingToken(token), ..self.key }, bytes: self.bytes.clone() }
    }

    /// The size in bytes.
    pub fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// The bytes in pieces of irregular sizes, as from a network.
    pub fn stream(&self) -> BodyStream {
        let bytes = self.bytes.clone();
        let sizes = [1, 17, 4096, 65_536, 100_003];
        let pieces = futures::stream::unfold((bytes, 0), move |(mut rest, index)| async move {
            let piece = rest.split_to(rest.len().min(sizes[index % sizes.len()]));
            (!piece.is_empty()).then_some((Ok(piece), (rest, index + 1)))
        });
        pieces.boxed()
    }

    /// The bytes as the body of a put.
    pub fn body(&self) -> PutBody {
        PutBody::verified(self.stream())
    }

    /// A body that ends with an error after `bytes` bytes.
    pub fn body_failing_after(&self, bytes: usize) -> PutBody {
        let end = futures::stream::iter([Err(BodyError::from("the connection was reset"))]);
        let part = Self { bytes: self.bytes.slice(..bytes), ..self.clone() };
        PutBody::verified(part.stream().chain(end).boxed())
    }

    /// A body that does not end before `gate` opens.
    pub fn body_held_at_its_end(&self, gate: &Gate) -> PutBody {
        let gate = gate.clone();
        let end = futures::stream::once(async move { gate.pass().await }).filter_map(|()| async { None });
        PutBody::verified(self.stream().chain(end).boxed())
    }

    /// Begins a put and kills its process before the body ends: the runtime of the put ends without any clean-up.
    pub async fn put_until_killed(&self, store: Arc<dyn BlobStore>) {
        let key = self.key;
        let gate = Gate::default();
        let body = self.body_held_at_its_end(&gate);
        let killed = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.spawn(async move { store.put(&key, body).await });
            runtime.block_on(gate.arrival());
        });
        killed.await.unwrap();
    }

    pub async fn put(&self, store: &dyn BlobStore) {
        assert_eq!(store.put(&self.key, self.body()).await.unwrap().size, self.size());
    }

    /// Reads the whole object.
    pub async fn read(&self, store: &dyn BlobStore) -> Result<Bytes, StorageError> {
        collect(store.get(&self.key, self.size(), 0..self.size()).await?).await
    }
}

/// Collects all bytes of a stream.
pub async fn collect(stream: BlobStream) -> Result<Bytes, StorageError> {
    stream
        .try_fold(Vec::new(), |mut all, item| async move {
            all.extend_from_slice(&item);
            Ok(all)
        })
        .await
        .map(Bytes::from)
}
