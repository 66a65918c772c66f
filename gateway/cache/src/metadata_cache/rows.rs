//! The rows of the metadata in the form that pulls need.

use std::sync::Arc;

use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{BlobLocation, ContentAccess};
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::epoch::{Epoch, FencingToken, Revision};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct ContentKey {
    pub(super) upstream: UpstreamId,
    pub(super) epoch: Epoch,
    pub(super) repository: RepositoryName,
    pub(super) digest: Digest,
}

pub(super) fn content_key(view: &UpstreamView, repository: &RepositoryName, digest: &Digest) -> ContentKey {
    ContentKey {
        upstream: view.upstream.id,
        epoch: view.upstream.epoch,
        repository: repository.clone(),
        digest: *digest,
    }
}

/// A cached blob or manifest: the record that a repository of an upstream may use it, and where it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessibleContent {
    pub access: ContentAccess,
    /// Where the content is in the object store. `None` if it is only in memory.
    pub location: Option<BlobLocation>,
}

/// The metadata's rows about a digest, for the upstreams of a registry.
#[derive(Debug, Default)]
pub struct DigestLookup {
    /// The upstreams for which the content is cached in the requested repository. Each comes with its metadata record
    /// and the content's location in the object store.
    pub known: Vec<(Arc<UpstreamView>, AccessibleContent)>,
    /// The upstreams that could reuse the stored copy, but are not yet known to have this digest in the requested
    /// repository. Each is paired with a repository that has the copy. `ContentAccessChecker` decides about the reuse.
    pub reusable_from: Vec<(UpstreamId, RepositoryName)>,
    /// The size of the stored content, even if it was stored for another upstream or repository.
    pub stored_size: Option<u64>,
    /// Identifies the stored object if it is known to be missing or damaged. `known` is then empty.
    pub unreadable: Option<FencingToken>,
    /// Copies in other regions.
    pub elsewhere: OtherRegions,
    /// The revision of the metadata at which these rows were read.
    pub revision: Revision,
}

impl DigestLookup {
    /// The metadata record that allows the digest to be served for the upstream `view`, if there is one. The content
    /// may be stored in this region or in another one.
    pub fn access(&self, view: &UpstreamView) -> Option<&ContentAccess> {
        let here = self.known.iter().map(|(view, content)| (view, &content.access));
        let mut all = here.chain(self.elsewhere.with_access.iter().map(|(view, access)| (view, access)));
        all.find(|(other, _)| other.upstream.id == view.upstream.id).map(|(_, access)| access)
    }
}

/// Content that is stored in other regions but not in this one.
#[derive(Debug, Clone, Default)]
pub struct OtherRegions {
    pub with_access: Vec<(Arc<UpstreamView>, ContentAccess)>,
    pub copies: Vec<(RegionId, BlobLocation)>,
}
