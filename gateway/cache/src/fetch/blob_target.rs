//! A blob of a repository at an upstream.

use std::sync::Arc;

use roadstead_base::headers::loop_detection;
use roadstead_base::limits::concurrency::Requester;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{ContentKind, EntryRef};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::{RegistryBaseUrl, SourceId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};

use crate::metadata_cache::RequestKey;

/// A blob of a repository at an upstream.
#[derive(Debug, Clone)]
pub(super) struct BlobTarget {
    pub(super) view: Arc<UpstreamView>,
    pub(super) repository: RepositoryName,
    pub(super) digest: Digest,
    /// The size in bytes that a manifest states for the blob, if known.
    pub(super) size: Option<u64>,
    /// The client that requests the blob. The stored blob counts against the storage share of this client's group.
    pub(super) requester: Requester,
}

impl BlobTarget {
    /// Whether the blob is requested from this upstream and repository.
    pub(super) fn is_of(&self, upstream: UpstreamId, repository: &RepositoryName) -> bool {
        self.view.upstream.id == upstream && self.repository == *repository
    }

    /// Whether this request's upstream could itself download from `repository` of `upstream`. This is the first
    /// condition for reusing the bytes of that download; [`super::content_access`] checks the others.
    pub(super) fn may_share(&self, upstream: &UpstreamView, repository: &RepositoryName) -> bool {
        self.view.upstream.settings.has_source_of(&upstream.upstream.settings)
            && self.view.policy.allows(repository, None)
    }

    pub(super) fn entry(&self) -> EntryRef {
        EntryRef {
            upstream: self.view.upstream.id,
            repository: self.repository.clone(),
            reference: Reference::Digest(self.digest),
        }
    }

    pub(super) fn request_key(&self) -> RequestKey {
        RequestKey { entry: self.entry(), kind: ContentKind::Blob, is_named: self.size.is_some() }
    }

    /// Returns the upstream address and account that this request downloads from. Requests with the same value and the
    /// same digest share one download.
    ///
    /// If an upstream points back at this cluster, a download sends its request to the cluster itself. That request
    /// must not join the download, which would then wait for itself. It therefore gets a different value.
    pub(super) fn source(&self) -> SourceId {
        let mut source = self.view.upstream.settings.content_source();
        if loop_detection::passed_clusters().is_some_and(|passed| passed.has_returned) {
            // The suffix `#returned` keeps a request that this cluster sent to itself from joining the download that
            // sent it. The result cannot equal the URL of a real upstream, because those never have a fragment.
            source.base = RegistryBaseUrl::from_stored(format!("{}#returned", source.base.as_str()));
        }
        source
    }

    /// Like [`Self::source`], but only requests for the same repository of the same upstream have the same value. Their
    /// download has its own lease, so it can run and be stored while another repository's download holds the usual one.
    pub(super) fn repository_source(&self) -> SourceId {
        let mut source = self.source();
        let base = format!("{}#{}/{}", source.base.as_str(), self.view.upstream.id.0, self.repository);
        source.base = RegistryBaseUrl::from_stored(base);
        source
    }
}
