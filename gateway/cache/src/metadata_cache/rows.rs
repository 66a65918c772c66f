//! The rows of the metadata in the form that pulls need.

use std::sync::Arc;

use roadstead_base::metadata::snapshot::UpstreamView;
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

/// Content that an upstream serves in a repository, with its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessibleContent {
    pub access: ContentAccess,
    /// `None` if the bytes are in memory only.
    pub location: Option<BlobLocation>,
}

/// The metadata's rows about a digest, for the upstreams of a registry.
#[derive(Debug, Default)]
pub struct DigestLookup {
    /// The upstreams with content access, and the location of the content.
    pub known: Vec<(Arc<UpstreamView>, AccessibleContent)>,
    /// The upstreams without content access that may use the stored content once they confirm that they have it.
    pub may_share: Vec<UpstreamId>,
    /// The size of the stored content, even if no upstream has access to it.
    pub stored_size: Option<u64>,
    /// The token of the stored object if it is known to be unreadable. It is then not part of `known`.
    pub unreadable: Option<FencingToken>,
    /// Copies in other regions.
    pub elsewhere: OtherRegions,
    /// The revision that these rows were read at.
    pub revision: Revision,
}

impl DigestLookup {
    /// The content access of an upstream to an object of any region.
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
