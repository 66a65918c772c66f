//! A blob of a repository at an upstream.

use std::sync::Arc;

use roadstead_base::headers::loop_detection;
use roadstead_base::limits::concurrency::Requester;
use roadstead_base::metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{ContentKind, EntryRef};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::{Base, SourceId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};

use crate::metadata_cache::RequestKey;

/// A blob of a repository at an upstream.
#[derive(Debug, Clone)]
pub(super) struct BlobTarget {
    pub(super) view: Arc<UpstreamView>,
    pub(super) repository: RepositoryName,
    pub(super) digest: Digest,
    /// As stated by a manifest.
    pub(super) size: Option<u64>,
    /// The client that requests it. The stored blob takes from the part of the store that its group has.
    pub(super) requester: Requester,
}

impl BlobTarget {
    /// Whether this is the target's upstream and repository.
    pub(super) fn is_of(&self, upstream: UpstreamId, repository: &RepositoryName) -> bool {
        self.view.upstream.id == upstream && self.repository == *repository
    }

    /// Whether it may use what another repository downloads, once its own upstream confirms that it has the blob.
    pub(super) fn may_share(&self, upstream: &UpstreamView, repository: &RepositoryName) -> bool {
        self.view.upstream.settings.is_duplicate_of(&upstream.upstream.settings)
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

    /// The source of the download that the current request joins or starts. Running downloads and their leases are shared by source and
    /// digest.
    ///
    /// A request that came back to this cluster may be that of a download, which must not wait for itself. Such requests share
    /// downloads only with each other, and the requests of these downloads are refused if they come back too.
    pub(super) fn source(&self) -> SourceId {
        let mut source = self.view.upstream.settings.content_source();
        if loop_detection::passed_clusters().is_some_and(|passed| passed.has_returned) {
            // The URL of an upstream has no fragment.
            source.base = Base::from_stored(format!("{}#returned", source.base.as_str()));
        }
        source
    }
}
