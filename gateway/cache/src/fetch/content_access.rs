//! Decides whether a repository may use a blob that was downloaded for another repository.
//!
//! This right ("content access") is recorded for each (upstream, repository, digest), separately from the bytes. A
//! manifest that names a digest proves nothing, because any publisher can write one. A HEAD request alone proves as
//! little, because a server can confirm every digest.
//!
//! So three conditions have to hold. First, the upstream must be able to download the same bytes itself: it has the
//! same address and account, and its rules allow the other repository. Second, no group rule may deny the other
//! repository. Third, a probe must show that this repository has the blob too. In all other cases the blob is downloaded
//! again, and still stored only once.

use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::cache::lease::AccessByHead;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::{UpstreamAnswer, UpstreamMiss};
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::blob_requests;
use tracing::debug;

use super::blob_target::BlobTarget;
use super::in_flight::{AdmittedReader, Download, StorageResult};
use crate::metadata_cache::{AccessibleContent, DigestLookup, MetadataCache};
use crate::stored_objects::StoredObjects;

/// Whether a repository may read bytes that were downloaded for another one.
pub(super) enum ReuseDecision {
    Admitted,
    /// The bytes may not be shared. The blob has to be downloaded again from this repository, to prove that the
    /// repository really has it.
    MustDownload,
    NotHere(UpstreamMiss),
}

/// Checks with the upstream whether a repository has a blob that was downloaded for another repository, and records the
/// result.
pub struct ContentAccessChecker {
    pub client: Arc<UpstreamClient>,
    pub metadata: Arc<MetadataCache>,
    /// The metadata store, which records the repositories that may use each stored blob.
    pub meta: Arc<dyn MetaStore>,
    pub snapshots: Arc<Snapshots>,
    pub region: RegionId,
    pub objects: Arc<StoredObjects>,
    /// How long an upstream may take to answer.
    pub answer_timeout: Duration,
}

impl ContentAccessChecker {
    /// Whether the group rules let `target` reuse bytes that were downloaded for the repository `origin`.
    ///
    /// The answer must not depend on the client or the time. Reuse leaves a record that serves every later client of the
    /// upstream, and that upstreams with the same address and account accept as proof. So a rule that denies `origin` to
    /// any of those clients prevents reuse for all of them.
    pub(super) fn group_rules_allow_reuse(&self, target: &BlobTarget, origin: &RepositoryName) -> bool {
        target.repository == *origin || !self.snapshots.current().any_group_may_deny(&target.view.upstream, origin)
    }

    /// Whether `target` may use the stored copy of its blob, provided that [`Self::obtain`] succeeds.
    pub(super) fn may_reuse_stored(&self, target: &BlobTarget, looked_up: &DigestLookup) -> bool {
        looked_up.unreadable.is_none()
            && looked_up.reusable_from.iter().any(|(upstream, origin)| {
                *upstream == target.view.upstream.id && self.group_rules_allow_reuse(target, origin)
            })
    }

    /// Lets the repository of `target` use a blob that was stored for another repository. Asks the upstream whether the
    /// repository has the blob too, and records that in the metadata. Returns `Here(None)` if the stored bytes cannot
    /// be used, so that the blob has to be downloaded.
    pub(super) async fn obtain(
        &self,
        target: &BlobTarget,
        looked_up: &DigestLookup,
    ) -> UpstreamAnswer<Option<AccessibleContent>> {
        let reader = AdmittedReader { target: target.clone(), began: looked_up.revision };
        match self.probe(target, looked_up.stored_size).await {
            UpstreamAnswer::Here(Some(_)) => {
                let content = self.record(&reader).await;
                UpstreamAnswer::Here(content)
            }
            unconfirmed => unconfirmed.map(|_| None),
        }
    }

    /// Asks the upstream of `target` whether its repository has the blob, with the size `size` if that is given. Only
    /// then may the repository use bytes that were downloaded for another one.
    pub(super) async fn confirms(&self, target: &BlobTarget, size: Option<u64>) -> ReuseDecision {
        match self.probe(target, size).await {
            UpstreamAnswer::Here(Some(_)) => ReuseDecision::Admitted,
            UpstreamAnswer::Here(None) => ReuseDecision::MustDownload,
            UpstreamAnswer::NotHere(miss) => ReuseDecision::NotHere(miss),
        }
    }

    /// Decides whether `target` may read a running download that was started for another upstream or repository. The
    /// upstream of `target` must confirm that it has the blob.
    pub(super) async fn admit(
        &self,
        target: &BlobTarget,
        looked_up: &DigestLookup,
        download: &Download,
    ) -> ReuseDecision {
        if download.admits(target.view.upstream.id, &target.repository) {
            return ReuseDecision::Admitted;
        }
        if !self.group_rules_allow_reuse(target, &download.target.repository) {
            return ReuseDecision::MustDownload;
        }

        let confirmed = match self.probe(target, download.size()).await {
            UpstreamAnswer::Here(Some(size)) => size,
            UpstreamAnswer::Here(None) => return ReuseDecision::MustDownload,
            UpstreamAnswer::NotHere(miss) => return ReuseDecision::NotHere(miss),
        };
        if download.size().is_none() {
            // The running download's size is not known yet, so this waits for its response headers. That size is then
            // compared with the one that this repository's upstream has confirmed.
            drop(tokio::time::timeout(self.answer_timeout, download.answered()).await);
        }

        // If the download's size differs from the size that this repository's upstream has confirmed, its bytes must
        // not be shared. The check is skipped for a download that has failed or found no blob.
        if !download.has_no_bytes() && download.size().is_some_and(|size| size != confirmed) {
            return ReuseDecision::MustDownload;
        }

        let reader = AdmittedReader { target: target.clone(), began: looked_up.revision };
        if download.admit(reader.clone()) {
            self.record(&reader).await;
        }
        ReuseDecision::Admitted
    }

    /// Called once a download's blob is in the object store, and its metadata record is written or queued. Updates the
    /// download and this gateway's in-memory metadata, and records which other repositories may use the blob.
    pub(super) async fn stored(&self, download: &Download, content: AccessibleContent) {
        if let Some(location) = content.location {
            // The download's temporary file has become the stored object, and slow clients may still be reading that
            // file. This protects the object from deletion until they finish.
            download.spool.keep(self.objects.hold(location.key));
            download.set_storage_result(StorageResult::Stored(location));
        }

        let BlobTarget { view, repository, digest, .. } = &download.target;
        self.metadata.insert_if_current(download.generation, view, repository, digest, content);
        self.record_readers(download).await;
    }

    /// Other repositories may have shared this download. This records in the metadata that they may use the stored
    /// blob. They can then serve the blob even while their upstream is unreachable.
    pub(super) async fn record_readers(&self, download: &Download) {
        for reader in download.mark_recorded() {
            self.record(&reader).await;
        }
    }

    /// Records in the metadata that the repository of `target` may use the stored blob. Returns the blob's record, or
    /// `None` if recording fails.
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

        // Reads the record back from the metadata store, so that this gateway caches exactly what was stored.
        self.metadata.look_up_at(view, repository, digest, Consistency::Linearizable).await.ok().flatten()
    }

    async fn probe(&self, target: &BlobTarget, size: Option<u64>) -> UpstreamAnswer<Option<u64>> {
        let BlobTarget { view, repository, digest, requester, .. } = target;
        let deadline = Deadline::of_one(requester.clone(), self.answer_timeout);
        blob_requests::probe(&self.client, view, repository, digest, size, &deadline).await
    }
}
