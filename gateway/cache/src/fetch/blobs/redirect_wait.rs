//! Holds a request for a blob that is being downloaded, until the client can be redirected to the stored object.
//!
//! A waiting request keeps its reader of the download. The download therefore continues as it would for any client,
//! also when it moves to another gateway, and the request can still read it from the first byte.

use std::sync::Arc;
use std::time::Duration;

use http::uri::Scheme;
use roadstead_base::telemetry::steps;
use roadstead_proto::cache::entry::{BlobLocation, ObjectKey};
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::trace;
use tokio::time::{Instant, sleep, timeout_at};

use super::Blobs;
use super::reader::may_redirect;
use crate::fetch::blob_bytes::{BlobSource, ByteOrigin, DownloadRead};
use crate::fetch::in_flight::StorageResult;

/// How often a request checks that waiting still makes sense. It learns at once that the blob is stored.
const CHECK_EVERY: Duration = Duration::from_millis(250);

impl Blobs {
    /// If a crowd is requesting the download of `source`, waits until the blob is stored and returns the stored object.
    /// `None` means that the client should read `source`. `began` is the time at which its request arrived, and
    /// `scheme` is the one that it has used.
    ///
    /// The cache status stays that of the download, because the blob was not cached when it was requested.
    pub async fn wait_for_redirect(&self, source: &BlobSource, began: Instant, scheme: &Scheme) -> Option<BlobSource> {
        let ByteOrigin::Download(read) = &source.origin else { return None };
        let size = source.size?;
        let deadline = read.download.crowd.join(began, self.timeouts.redirect)?;

        let location = timeout_at(deadline, self.stored_location(read, size, scheme)).await.ok()??;
        let origin = ByteOrigin::Stored(location, Arc::new(self.objects.read(location.key)?));
        Some(BlobSource { upstream: source.upstream, size: Some(location.size), status: source.status, origin })
    }

    /// Waits for the location of the stored blob. Returns `None` as soon as a redirect is no longer likely.
    async fn stored_location(&self, read: &DownloadRead, size: u64, scheme: &Scheme) -> Option<BlobLocation> {
        let DownloadRead { download, target, .. } = read;
        let any_object = ObjectKey { digest: download.digest(), token: FencingToken(0) };
        let validity = Duration::from_mins(1);
        let sign = || async { self.reader.store.presign(&any_object, validity).await.ok().flatten() };
        let sample = download.crowd.sample_url.get_or_init(sign).await.as_ref()?;
        if !may_redirect(scheme, sample) {
            return None;
        }

        let _waiting = self.metrics.redirect_waits.begin();
        let in_vain = async {
            if !self.is_worth_waiting(read, size) {
                return;
            }

            // The trace of a request must not reveal that another repository is downloading the blob.
            if !download.is_foreign_to(target) {
                trace::step(steps::waits_for_redirect);
            }
            while self.is_worth_waiting(read, size) {
                sleep(CHECK_EVERY).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = download.storage_result() => result,
            () = download.too_slow_for(target) => return None,
            () = in_vain => return None,
        };
        match result {
            StorageResult::Stored(location) => Some(location),
            StorageResult::Undecided | StorageResult::NotStored => None,
        }
    }

    /// Whether the blob may be stored in time. The gateways of a region share their store, so this gateway's view of it
    /// also applies if another one is downloading.
    fn is_worth_waiting(&self, DownloadRead { download, target, .. }: &DownloadRead, size: u64) -> bool {
        let (received, ..) = download.transferred();
        self.objects.has_room_for(target.requester.group, size)
            && !self.objects.is_failing()
            // A download that is buffered only in memory would in turn wait for this request to read.
            && !download.spool.is_unbacked()
            && !download.crowd.waits_in_vain(received, size, self.timeouts.redirect)
    }
}
