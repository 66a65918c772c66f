//! Fetches a small byte range directly from the upstream, if the running download of the blob will not reach it soon.
//! This helps clients that pull lazily, which first read the table of contents at the end of a layer.
//!
//! These ranges are the only complete responses that the gateway does not verify against a digest. Such clients check
//! each part against the layer's table of contents.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use roadstead_access::authorization::Permit;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::blob_ranges;
use tokio::sync::Semaphore;

use crate::fetch::blob_bytes::BlobSource;
use crate::fetch::in_flight::Download;
use crate::fetch::spool::UnreadBytes;
use crate::metadata_cache::MetadataCache;

/// The largest byte range that is fetched directly from the upstream, ahead of the blob's running download. It is
/// enough for the table of contents of a layer, and smaller than the parts that clients request in parallel downloads.
const SMALL_BYTES: u64 = 2 * 1024 * 1024;
const FAR_BYTES: u64 = 4 * 1024 * 1024;
/// Limits the total size of the ranges that are fetched ahead of a blob's running download. The limit is the blob's
/// size divided by this, but at least `SMALL_BYTES`.
const PART_OF_THE_BLOB: u64 = 8;
/// Only a limited number of bytes per blob may be fetched ahead of its running download. Each range request counts as
/// at least this many bytes, so that the limit also bounds the number of tiny requests.
const REQUEST_BYTES: u64 = 64 * 1024;
const MEMORY_BYTES: usize = 16 * 1024 * 1024;

pub struct FarRanges {
    client: Arc<UpstreamClient>,
    metadata: Arc<MetadataCache>,
    /// Limits the memory of fetched ranges that clients have not read yet. One permit for each byte.
    memory: Arc<Semaphore>,
}

impl FarRanges {
    pub fn new(client: Arc<UpstreamClient>, metadata: Arc<MetadataCache>) -> Self {
        Self { client, metadata, memory: Arc::new(Semaphore::new(MEMORY_BYTES)) }
    }

    /// Fetches `range` directly from the upstream, ahead of the running download. `None` if the client has to wait for
    /// the download instead.
    pub(in crate::fetch) async fn read(
        &self,
        permit: &Permit,
        source: &BlobSource,
        download: &Download,
        range: &Range<u64>,
    ) -> Option<Bytes> {
        let length = range.end - range.start;
        let (received, ..) = download.transferred();
        if !(1..=SMALL_BYTES).contains(&length) || range.start < received + FAR_BYTES {
            return None;
        }

        let size = source.size?;
        let view = permit.registry().upstream(source.upstream)?;
        let digest = download.digest();
        let blob = permit.entry(source.upstream, Reference::Digest(digest));

        // Ranges are served unverified, so none is fetched if a download of this blob has just failed. After a failed
        // digest check, the client has all but the last bytes of a damaged blob, and retries with a range for them.
        // Serving that range would complete the damaged blob. If the retry reaches another gateway, only the client's
        // own digest check finds the damage.
        if self.metadata.failures.download_failed_at(&blob).is_some() {
            return None;
        }

        let budget = SMALL_BYTES.max(size / PART_OF_THE_BLOB);
        let passed_through = download.add_passed_through(length.max(REQUEST_BYTES));
        if passed_through > budget {
            return None;
        }

        let share = Arc::clone(&self.memory).try_acquire_many_owned(length as u32).ok()?;
        let deadline = Deadline::of_one(permit.requester(), limits::SMALL_REQUEST_TIMEOUT);
        let read = blob_ranges::read(&self.client, view, (permit.repository(), &digest), range, size, &deadline);
        let bytes = tokio::select! {
            bytes = tokio::time::timeout(limits::SMALL_REQUEST_TIMEOUT, read) => bytes.ok()??.into(),
            () = download.until_received(|received| received >= range.end) => return None,
        };
        Some(Bytes::from_owner(UnreadBytes { bytes, _share: share }))
    }
}
