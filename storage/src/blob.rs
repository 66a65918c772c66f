//! The trait [`BlobStore`]: storage of content-addressed objects.
//!
//! The guarantees below are the contract. `testing::suite` checks them for every implementation.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::time::Timestamp;

use crate::error::{BodyError, Operation, Rejection, Result, StorageError};
use crate::local_files::temp_file::TempFile;

/// Most bytes in one item of a [`BlobStream`]. A consumer that is blocked on its socket holds one item. Only reads from
/// a verified file are this large, and only while memory is plentiful; other items are one block at most.
pub const ITEM_MAX_BYTES: usize = 1024 * 1024;

/// Verified bytes in order. The stream ends after an error.
pub type BlobStream = BoxStream<'static, Result<Bytes>>;

/// The body of an object that is being stored.
pub type BodyStream = BoxStream<'static, Result<Bytes, BodyError>>;

/// A store of content-addressed objects.
///
/// - **Atomic**: an object is visible as a whole or not at all, and only after `put` returned `Ok`.
/// - **Verified**: no method returns a byte that was not verified after it was read from the slow tier.
/// - **Unambiguous errors**: `NotFound` means that the store answered and has no such object. An outage, an unmounted
///   disk or an emptied bucket is `Unavailable`.
/// - **Keys are written once.** A key contains the fencing token of its writer. So one key never has two contents, and
///   cached content of a key never becomes stale.
#[async_trait]
pub trait BlobStore: fmt::Debug + Send + Sync + 'static {
    /// Returns the size of a committed object.
    async fn stat(&self, key: &ObjectKey) -> Result<ObjectStat>;

    /// Reads `range` (half-open) of an object of `size` bytes, in non-empty items of at most [`ITEM_MAX_BYTES`].
    ///
    /// `size` is the size in the metadata ([`BlobLocation::size`]). An object of another size is reported as damaged.
    /// The first item is read before this returns, so that an error is known before any response header is sent. An
    /// empty range only checks that the object exists. The read fails if a bucket is [far too
    /// slow](StorageError::is_too_slow).
    ///
    /// [`BlobLocation::size`]: roadstead_proto::cache::entry::BlobLocation::size
    async fn get(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream>;

    /// Like [`BlobStore::get`], but always reads from the directory or bucket, however slow it is, and leaves the
    /// caches unchanged. Used to find damaged objects, and as the last resort of a pull.
    async fn get_uncached(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream> {
        self.get(key, size, range).await
    }

    /// Whether a read from byte `at` would now be served by the local disk cache, rather than from memory or the
    /// bucket.
    fn reads_from_disk(&self, key: &ObjectKey, at: u64) -> bool {
        let _ = (key, at);
        false
    }

    /// Reads `body` to its end and commits the object, which is visible and durable after `Ok`.
    ///
    /// The producer of the body verifies its digest. If the body ends in an error, nothing is stored. The same holds,
    /// after a short delay, if the future is dropped. A key has one writer at a time: a second put of it in this process
    /// waits for the first, including its clean-up.
    async fn put(&self, key: &ObjectKey, body: PutBody) -> Result<ObjectStat>;

    /// Creates a temporary file for the content of `key` in the store's own directory, so that it can become the object
    /// without being copied. Returns `None` if the store is not a directory; then use [`BlobStore::put`].
    ///
    /// A key has one writer at a time: this waits for another put of it in this process.
    async fn create_temp_file(&self, key: &ObjectKey) -> Result<Option<TempFile>> {
        let _ = key;
        Ok(None)
    }

    /// Commits a temporary file as an object, which is visible and durable after `Ok`. The caller must have verified the
    /// written bytes against the digest, as for [`PutBody::verified`]. After an error nothing is stored.
    async fn commit(&self, temp_file: TempFile) -> Result<ObjectStat> {
        Err(StorageError::Rejected { operation: Operation::Put, source: Rejection::ForeignTempFile(*temp_file.key()) })
    }

    /// Removes the object. Returns `Ok` if it does not exist. Reads in progress may succeed or fail.
    async fn delete(&self, key: &ObjectKey) -> Result<()>;

    /// Lists the objects within `scope`, in no particular order. Objects that are created or removed meanwhile may or
    /// may not appear.
    fn list(&self, scope: ListingScope) -> BoxStream<'static, Result<ListedObject>>;

    /// Aborts the unfinished multipart uploads that began before `begun_before`, and returns their number. Also removes
    /// other incomplete files of that age, without counting them.
    ///
    /// A gateway that is killed leaves such uploads, and a bucket charges for their parts until they are aborted.
    /// Returns 0 if the store cleans them up itself.
    async fn abort_uploads(&self, begun_before: Timestamp) -> Result<u64> {
        let _ = begun_before;
        Ok(0)
    }

    /// The current time by the clock of the bucket. `None` for a directory, which has the clock of this machine.
    async fn time(&self) -> Result<Option<Timestamp>> {
        Ok(None)
    }

    /// Returns a URL by which any client can read this object directly from the store until `ttl` has passed, or `None`
    /// if the store has no such URLs. Does not check that the object exists. The bytes are not verified on the way, so
    /// redirect only clients that check the digest themselves.
    async fn presign(&self, key: &ObjectKey, ttl: Duration) -> Result<Option<SignedUrl>>;

    /// Checks that the directory or bucket is reachable and writable now. It writes an object, so call it rarely.
    async fn probe(&self) -> Result<()>;
}

/// Properties of an object that are known without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectStat {
    /// Size of the object in bytes.
    pub size: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListingScope {
    /// All objects.
    All,
    /// All objects with one digest. There can be several, because each writer uses a key of its own. Used to find an
    /// object while the metadata is unavailable.
    Digest(Digest),
}

/// One entry of a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedObject {
    pub key: ObjectKey,
    /// Whether this is the content or the checksums of the object. Only [`PutPart::Object`] proves that the object
    /// exists.
    pub part: PutPart,
    /// Size of this part in bytes.
    pub size: u64,
    /// When this part was written.
    pub modified: Timestamp,
}

/// The two files that an object can have in the store: its content and its checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PutPart {
    /// The content of the object.
    Object,
    /// The checksums file of a large object. It is written before the content and deleted after it, so a listing may
    /// show it without the content. Deleting the object's key removes this file too.
    Checksums,
}

/// A URL that grants temporary read access to one object to any client that has it. Must not be logged.
#[derive(Clone, PartialEq, Eq)]
pub struct SignedUrl(String);

impl SignedUrl {
    /// Wraps a signed URL.
    pub fn new(url: impl Into<String>) -> Self {
        Self(url.into())
    }

    /// Returns the URL. Pass it only to clients that may read the object.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for SignedUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SignedUrl(…)")
    }
}

/// The body of a put.
pub struct PutBody {
    stream: BodyStream,
    size: Option<u64>,
}

impl PutBody {
    /// Creates a body from a stream that verifies the digest itself. On a mismatch, the stream must end with an error.
    /// If that error is a `DigestMismatch`, the put fails with
    /// [`StorageErrorKind::Rejected`](crate::error::StorageErrorKind::Rejected).
    ///
    /// The store does not hash the bytes again, because SHA-256 is by far the most expensive step of a put.
    pub fn verified(stream: BodyStream) -> Self {
        Self { stream, size: None }
    }

    /// Declares the expected size of the body in bytes, if it is known. It is only used to choose the [part sizes of
    /// the upload](crate::part_sizes), so the body may be shorter.
    #[must_use]
    pub fn with_size(self, size: Option<u64>) -> Self {
        Self { size, ..self }
    }

    /// The stated size in bytes.
    pub fn size(&self) -> Option<u64> {
        self.size
    }

    pub fn into_stream(self) -> BodyStream {
        self.stream
    }
}

/// Checks that `range` is within an object of `size` bytes. All implementations use it, so that they return the same
/// error.
pub(crate) fn check_range(size: u64, range: &Range<u64>) -> Result<()> {
    if range.start <= range.end && range.end <= size {
        return Ok(());
    }
    let source = Rejection::Range { start: range.start, end: range.end, size };
    Err(StorageError::Rejected { operation: Operation::Get, source })
}
