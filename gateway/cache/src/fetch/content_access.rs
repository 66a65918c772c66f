//! Content access: whether a repository may use bytes that were downloaded for another one.
//!
//! Access is recorded for each (upstream, repository, digest), separately from the bytes. A manifest that names a digest proves
//! nothing, because any publisher can write one. A HEAD request alone proves as little, because a server can confirm every digest.
//!
//! So two conditions have to hold. The upstream could download the bytes itself, because it has the same address and account and its
//! rules allow the other repository. And a probe shows that this repository has the blob too. In all other cases the blob is downloaded
//! again, and still stored only once.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::limits::concurrency::Requesters;
use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::cache::lease::AccessByHead;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::UpstreamAnswer;
use roadstead_upstream::requests::blob_requests;
use roadstead_upstream::requests::deadline::Deadline;
use tracing::debug;

use super::blob_target::BlobTarget;
use super::in_flight::{AdmittedReader, Download, StorageResult};
use crate::metadata_cache::{AccessibleContent, DigestLookup, MetadataCache};
use crate::stored_objects::StoredObjects;

/// Checks and records content access.
pub struct ContentAccessChecker {
    pub client: Arc<UpstreamClient>,
    pub metadata: Arc<MetadataCache>,
    /// Takes the records.
    pub meta: Arc<dyn MetaStore>,
    pub region: RegionId,
    pub objects: Arc<StoredObjects>,
    /// How long an upstream may take to answer.
    pub answer_timeout: Duration,
}

impl ContentAccessChecker {
    /// Obtains access to stored bytes of the same registry. `Here(None)` if they cannot be used, so that the blob is downloaded.
    pub(super) async fn obtain(
        &self,
        target: &BlobTarget,
        looked_up: &DigestLookup,
    ) -> UpstreamAnswer<Option<AccessibleContent>> {
        let answer = self.confirms(target, looked_up.stored_size).await;
        let UpstreamAnswer::Here(true) = answer else { return answer.map(|_| None) };
        UpstreamAnswer::Here(self.record(&AdmittedReader { target: target.clone(), began: looked_up.revision }).await)
    }

    /// Whether the upstream confirms that it has the target as a blob, of `size` bytes if that is known. If not, the blob has to be downloaded.
    pub(super) async fn confirms(&self, target: &BlobTarget, size: Option<u64>) -> UpstreamAnswer<bool> {
        self.probe(target, size).await.map(|confirmed| confirmed.is_some())
    }

    /// Lets another (upstream, repository) read a running download, if its upstream confirms the blob. Returns whether it may.
    pub(super) async fn admit(
        &self,
        target: &BlobTarget,
        looked_up: &DigestLookup,
        download: &Download,
    ) -> UpstreamAnswer<bool> {
        if download.admits(target.view.upstream.id, &target.repository) {
            return UpstreamAnswer::Here(true);
        }
        let answer = self.probe(target, download.size()).await;
        let UpstreamAnswer::Here(Some(confirmed)) = answer else { return answer.map(|_| false) };
        if download.size().is_none() {
            // The size to compare with is known only when the download's own upstream has answered.
            drop(tokio::time::timeout(self.answer_timeout, download.answered()).await);
        }
        // A failed download has no bytes to give access to.
        let is_admitted = download.has_no_bytes() || download.size().is_none_or(|size| size == confirmed);
        let reader = AdmittedReader { target: target.clone(), began: looked_up.revision };
        if is_admitted && download.admit(reader.clone()) {
            self.record(&reader).await;
        }
        UpstreamAnswer::Here(is_admitted)
    }

    /// Notes that the blob of a download is stored, and recorded or queued to be recorded.
    pub(super) async fn stored(&self, download: &Download, content: AccessibleContent) {
        if let Some(location) = content.location {
            // Slow readers of the download read the file that is now the stored object.
            download.spool().keep(self.objects.hold(location.key));
            download.set_storage_result(StorageResult::Stored(location));
        }
        let BlobTarget { view, repository, digest, .. } = download.target();
        self.metadata.insert_if_current(download.generation(), view, repository, digest, content);
        self.record_readers(download).await;
    }

    /// Records content access for all admitted readers of a download whose bytes are recorded. They keep it when the
    /// upstream is unreachable.
    pub(super) async fn record_readers(&self, download: &Download) {
        for reader in download.mark_recorded() {
            self.record(&reader).await;
        }
    }

    /// Records content access and returns the recorded content. `None` if that fails.
    pub(super) async fn record(&self, AdmittedReader { target, began }: &AdmittedReader) -> Option<AccessibleContent> {
        let BlobTarget { view, repository, digest, .. } = target;
        if self.objects.is_full_for(target.requester.group) {
            return None;
        }
        let command = Command::RecordAccess(AccessByHead {
            entry: target.entry(),
            upstream_epoch: view.upstream.epoch,
            began: *began,
            region: self.region.clone(),
            media_type: MediaType::octet_stream(),
            kind: ContentKind::Blob,
            group: target.requester.group,
        });
        if let Err(error) = self.meta.propose(command).await {
            debug!(%error, %digest, "content access could not be recorded: the upstream is asked again next time");
            return None;
        }
        // Read back, so that the cached content access is the recorded one.
        self.metadata.look_up_at(view, repository, digest, Consistency::Linearizable).await.ok().flatten()
    }

    async fn probe(&self, target: &BlobTarget, size: Option<u64>) -> UpstreamAnswer<Option<u64>> {
        let BlobTarget { view, repository, digest, requester, .. } = target;
        let deadline = Deadline::of(&Requesters::new(requester.clone()), self.answer_timeout);
        blob_requests::probe(&self.client, view, repository, digest, size, &deadline).await
    }
}
