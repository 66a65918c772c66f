//! Content access: how an (upstream, repository) may use bytes that another one delivered.
//!
//! Two conditions have to hold. The upstream could download the bytes itself, because it has the same address and
//! account and its rules allow the other repository. And a probe shows that this repository has the blob too.
//! The request alone proves nothing: the server of a repository could confirm every digest. In all
//! other cases the bytes come from the upstream itself.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::domain::command::Command;
use roadstead_proto::domain::entry::ContentKind;
use roadstead_proto::domain::lease::AccessByHead;
use roadstead_proto::domain::media::MediaType;
use roadstead_proto::domain::query::Consistency;
use roadstead_proto::domain::registry::RegionId;
use roadstead_proto::meta::MetaStore;
use tracing::debug;

use super::fill::{AdmittedReader, Fill, StorageResult};
use super::target::BlobTarget;
use crate::concurrency::Requesters;
use crate::metadata_cache::{AccessibleContent, DigestLookup, MetadataCache};
use crate::stored_objects::StoredObjects;
use crate::upstream::UpstreamClient;
use crate::upstream::blob_requests;
use crate::upstream::deadline::Deadline;
use crate::upstream::error::UpstreamAnswer;

/// Checks and records content access.
pub(super) struct ContentAccessChecker {
    pub(super) client: Arc<UpstreamClient>,
    pub(super) metadata: Arc<MetadataCache>,
    /// Takes the records.
    pub(super) meta: Arc<dyn MetaStore>,
    pub(super) region: RegionId,
    pub(super) objects: Arc<StoredObjects>,
    /// How long an upstream may take to answer.
    pub(super) answer_timeout: Duration,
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

    /// Lets another (upstream, repository) read a running fill, if its upstream confirms the blob. Returns whether it may.
    pub(super) async fn admit(
        &self,
        target: &BlobTarget,
        looked_up: &DigestLookup,
        fill: &Fill,
    ) -> UpstreamAnswer<bool> {
        if fill.admits(target.view.upstream.id, &target.repository) {
            return UpstreamAnswer::Here(true);
        }
        let answer = self.probe(target, fill.size()).await;
        let UpstreamAnswer::Here(Some(confirmed)) = answer else { return answer.map(|_| false) };
        if fill.size().is_none() {
            // The size to compare with is known only when the fill's own upstream has answered.
            drop(tokio::time::timeout(self.answer_timeout, fill.answered()).await);
        }
        // A failed fill has no bytes to give access to.
        let is_admitted = fill.has_no_bytes() || fill.size().is_none_or(|size| size == confirmed);
        let reader = AdmittedReader { target: target.clone(), began: looked_up.revision };
        if is_admitted && fill.admit(reader.clone()) {
            self.record(&reader).await;
        }
        UpstreamAnswer::Here(is_admitted)
    }

    /// Notes that the blob of a fill is stored, and recorded or queued to be recorded.
    pub(super) async fn stored(&self, fill: &Fill, content: AccessibleContent) {
        if let Some(location) = content.location {
            // Slow readers of the download read the file that is now the stored object.
            fill.spool().keep(self.objects.hold(location.key));
            fill.set_storage_result(StorageResult::Stored(location));
        }
        let BlobTarget { view, repository, digest, .. } = fill.target();
        self.metadata.insert_if_current(fill.generation(), view, repository, digest, content);
        self.record_readers(fill).await;
    }

    /// Records content access for all admitted readers of a fill whose bytes are recorded. They keep it when the
    /// upstream is unreachable.
    pub(super) async fn record_readers(&self, fill: &Fill) {
        for reader in fill.mark_recorded() {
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
            group: Some(target.requester.group),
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
