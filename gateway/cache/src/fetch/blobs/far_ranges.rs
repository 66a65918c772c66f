//! Passes a small range through from the upstream if a running download is far from it. Lazy clients read the end of a layer first.
//!
//! These are the only bytes of a complete response that no digest covers. Such clients check each part against their own index.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_access::authorization::Permit;
use roadstead_base::limits::concurrency::Requesters;
use roadstead_proto::image::name::Reference;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::requests::blob_ranges;
use roadstead_upstream::requests::deadline::Deadline;
use tokio::sync::Semaphore;

use crate::fetch::blob_bytes::BlobSource;
use crate::fetch::in_flight::Download;
use crate::fetch::manifests::entry_of;
use crate::fetch::spool::UnreadBytes;
use crate::metadata_cache::MetadataCache;

/// The index of a layer fits. The parts of a client that downloads in parallel do not.
const SMALL_BYTES: u64 = 2 * 1024 * 1024;
const FAR_BYTES: u64 = 4 * 1024 * 1024;
/// The ranges of a download add at most this part of its size to the traffic, or one small range.
const PART_OF_THE_BLOB: u64 = 8;
/// What a request counts as, however small it is.
const REQUEST_BYTES: u64 = 64 * 1024;
const MEMORY_BYTES: usize = 16 * 1024 * 1024;
/// The client waits for its headers meanwhile.
const TIMEOUT: Duration = Duration::from_secs(5);

pub struct FarRanges {
    client: Arc<UpstreamClient>,
    metadata: Arc<MetadataCache>,
    /// One permit for each byte.
    memory: Arc<Semaphore>,
}

impl FarRanges {
    pub fn new(client: Arc<UpstreamClient>, metadata: Arc<MetadataCache>) -> Self {
        Self { client, metadata, memory: Arc::new(Semaphore::new(MEMORY_BYTES)) }
    }

    /// The bytes of `range`, or `None` if the client has to wait for the download.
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
        // A client whose damaged blob was cut off asks for the last bytes, and should not get them this way. Other gateways
        // do not know of the damage: there, only the client's own check of the digest finds it.
        let has_failed = self
            .metadata
            .failures
            .download_failed_at(&entry_of(view, permit.repository(), Reference::Digest(digest)))
            .is_some();
        if has_failed
            || download.add_passed_through(length.max(REQUEST_BYTES)) > SMALL_BYTES.max(size / PART_OF_THE_BLOB)
        {
            return None;
        }
        let share = Arc::clone(&self.memory).try_acquire_many_owned(length as u32).ok()?;
        let deadline = Deadline::of(&Requesters::new(permit.requester()), TIMEOUT);
        let read = blob_ranges::read(&self.client, view, (permit.repository(), &digest), range, size, &deadline);
        let bytes = tokio::select! {
            bytes = tokio::time::timeout(TIMEOUT, read) => bytes.ok()??.into(),
            () = download.until_received(|received| received >= range.end) => return None,
        };
        Some(Bytes::from_owner(UnreadBytes { bytes, _share: share }))
    }
}
