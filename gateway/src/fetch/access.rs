//! Content access: how an (upstream, repository) may use bytes that another one delivered.
//!
//! Two conditions have to hold. The upstream could download the bytes itself, because it has the same address and
//! account and its rules allow the other repository. And a HEAD request shows that this repository has the blob too.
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

use super::error::{FetchError, upstream_fault};
use super::fill::{AdmittedReader, Fill, StorageResult};
use super::target::BlobTarget;
use crate::concurrency::Requesters;
use crate::meta::snapshot::UpstreamView;
use crate::metadata_cache::{AccessibleContent, DigestLookup, MetadataCache};
use crate::stored_objects::StoredObjects;
use crate::upstream::UpstreamClient;
use crate::upstream::blob_requests;
use crate::upstream::deadline::Deadline;
use crate::upstream::error::{UpstreamAnswer, UpstreamFault};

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
    /// Obtains access to stored bytes of the same registry by a HEAD request. `Here(None)` if the bytes turn out not to
    /// be usable.
    pub(super) async fn obtain(
        &self,
        target: &BlobTarget,
        looked_up: &DigestLookup,
    ) -> Result<UpstreamAnswer<Option<AccessibleContent>>, FetchError> {
        if let UpstreamAnswer::NotHere(not_here) = self.prove(target, looked_up.stored_size).await? {
            return Ok(UpstreamAnswer::NotHere(not_here));
        }
        let reader = AdmittedReader { target: target.clone(), began: looked_up.revision };
        Ok(UpstreamAnswer::Here(self.record(&reader).await))
    }

    /// Proves that the upstream has the target, as a blob of `size` bytes if that is known.
    pub(super) async fn prove(&self, target: &BlobTarget, size: Option<u64>) -> Result<UpstreamAnswer<()>, FetchError> {
        match self.request(target).await? {
            UpstreamAnswer::Here(proof) => proof.check(&target.view, size).map(UpstreamAnswer::Here),
            UpstreamAnswer::NotHere(not_here) => Ok(UpstreamAnswer::NotHere(not_here)),
        }
    }

    /// Lets another (upstream, repository) read a running fill, if its own HEAD request finds the blob.
    pub(super) async fn admit(
        &self,
        target: &BlobTarget,
        looked_up: &DigestLookup,
        fill: &Fill,
    ) -> Result<UpstreamAnswer<()>, FetchError> {
        if fill.admits(target.view.upstream.id, &target.repository) {
            return Ok(UpstreamAnswer::Here(()));
        }
        match self.request(target).await? {
            UpstreamAnswer::Here(proof) => {
                if proof.by_redirect && fill.size().is_none() {
                    // The size to compare with is known only when the fill's own upstream has answered.
                    drop(tokio::time::timeout(self.answer_timeout, fill.answered()).await);
                }
                // A failed fill has no bytes to give access to.
                if !fill.has_no_bytes() {
                    proof.check(&target.view, fill.size())?;
                }
            }
            UpstreamAnswer::NotHere(not_here) => return Ok(UpstreamAnswer::NotHere(not_here)),
        }
        let reader = AdmittedReader { target: target.clone(), began: looked_up.revision };
        if fill.admit(reader.clone()) {
            self.record(&reader).await;
        }
        Ok(UpstreamAnswer::Here(()))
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

    /// Asks the upstream whether the repository has the blob.
    async fn request(&self, target: &BlobTarget) -> Result<UpstreamAnswer<UpstreamProof>, FetchError> {
        let BlobTarget { view, repository, digest, requester, .. } = target;
        let deadline = &Deadline::of(&Requesters::new(requester.clone()), self.answer_timeout);
        let (answer, by_redirect) = match blob_requests::head(&self.client, view, repository, digest, deadline).await {
            Ok(UpstreamAnswer::Here(None)) => {
                (blob_requests::size(&self.client, view, repository, digest, deadline).await, true)
            }
            answer => (answer, false),
        };
        match answer.map_err(|fault| upstream_fault(view, fault))? {
            UpstreamAnswer::Here(size) => Ok(UpstreamAnswer::Here(UpstreamProof { size, by_redirect })),
            UpstreamAnswer::NotHere(not_here) => Ok(UpstreamAnswer::NotHere(not_here)),
        }
    }
}

/// An upstream's confirmation that it has a blob.
///
/// A redirect alone is no proof: registries also redirect names that they do not know, and authentication proxies
/// redirect every request to a login page. The gateway therefore requests one byte from the redirect target, whose size
/// must equal that of the blob.
struct UpstreamProof {
    size: Option<u64>,
    by_redirect: bool,
}

impl UpstreamProof {
    /// Compares the confirmed blob with the bytes that it gives access to.
    fn check(&self, view: &UpstreamView, size: Option<u64>) -> Result<(), FetchError> {
        match (self.size, size) {
            (Some(confirmed), Some(size)) if confirmed == size => Ok(()),
            (_, None) | (None, _) if !self.by_redirect => Ok(()),
            _ => {
                let fault = UpstreamFault::BadAnswer("says that it has a blob, and shows something else".to_owned());
                Err(upstream_fault(view, fault))
            }
        }
    }
}
