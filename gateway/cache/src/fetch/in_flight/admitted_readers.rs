//! The repositories that may read a running download besides the one it was started for.

use std::collections::HashMap;

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::RepositoryName;

use crate::fetch::blob_target::BlobTarget;

/// The repositories that may read a download besides the one it was started for.
#[derive(Debug, Default)]
pub(super) struct AdmittedReaders {
    by_repository: HashMap<(UpstreamId, RepositoryName), AdmittedReader>,
    /// The bytes are recorded. A reader admitted from now on records its own content access.
    is_recorded: bool,
}

/// A repository that may read a download.
#[derive(Debug, Clone)]
pub(crate) struct AdmittedReader {
    pub(crate) target: BlobTarget,
    /// The revision before the upstream was asked.
    pub(crate) began: Revision,
}

impl AdmittedReaders {
    pub(super) fn contains(&self, upstream: UpstreamId, repository: &RepositoryName) -> bool {
        self.by_repository.contains_key(&(upstream, repository.clone()))
    }

    /// Adds a reader. Returns whether the bytes are already recorded.
    pub(super) fn admit(&mut self, reader: AdmittedReader) -> bool {
        let key = (reader.target.view.upstream.id, reader.target.repository.clone());
        self.by_repository.insert(key, reader);
        self.is_recorded
    }

    /// Marks the bytes as recorded. Returns the readers admitted so far.
    pub(super) fn mark_recorded(&mut self) -> Vec<AdmittedReader> {
        self.is_recorded = true;
        self.by_repository.values().cloned().collect()
    }
}
