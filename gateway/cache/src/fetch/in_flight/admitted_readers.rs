//! A blob download is started for one repository. This module tracks which other repositories may read it too.

use std::collections::HashMap;

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::RepositoryName;

use crate::fetch::blob_target::BlobTarget;

/// A blob download is started for one repository. These are the other repositories that may read it too.
#[derive(Debug, Default)]
pub(super) struct AdmittedReaders {
    by_repository: HashMap<(UpstreamId, RepositoryName), AdmittedReader>,
    /// Whether the downloaded blob is already recorded in the metadata. Repositories that joined the download earlier
    /// are recorded with it. A repository that joins later needs its own write to the metadata.
    is_recorded: bool,
}

/// A repository that may read a download.
#[derive(Debug, Clone)]
pub(crate) struct AdmittedReader {
    pub(crate) target: BlobTarget,
    /// The revision of the metadata just before the upstream was asked for the blob. It is used to detect that the
    /// repository's cache was cleared during the download. In that case the blob is not cached for the repository.
    pub(crate) began: Revision,
}

impl AdmittedReaders {
    pub(super) fn contains(&self, upstream: UpstreamId, repository: &RepositoryName) -> bool {
        self.by_repository.contains_key(&(upstream, repository.clone()))
    }

    /// Lets a repository read the download. Returns whether the blob is already recorded in the metadata.
    pub(super) fn admit(&mut self, reader: AdmittedReader) -> bool {
        let key = (reader.target.view.upstream.id, reader.target.repository.clone());
        self.by_repository.insert(key, reader);
        self.is_recorded
    }

    /// Notes that the blob is now recorded in the metadata. Returns the repositories that were added so far.
    pub(super) fn mark_recorded(&mut self) -> Vec<AdmittedReader> {
        self.is_recorded = true;
        self.by_repository.values().cloned().collect()
    }
}
