//! A preview of a cleanup: what it would remove, and how much space that frees.

use std::time::Duration;

use crate::configuration::registry::{GroupId, RegionId, UpstreamId};
use crate::image::name::RepositoryName;
use crate::time::Timestamp;

/// A query for what a cleanup at this time would remove: the cache entries of a group that were not used for `keep`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviewQuery {
    pub group: GroupId,
    pub keep: Duration,
    /// Where the freed space is counted.
    pub region: RegionId,
    pub at: Timestamp,
}

/// What a cleanup would remove.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Preview {
    /// Cache entries: tags, manifests and blobs.
    pub entries: u64,
    /// Stored objects that nothing would refer to any longer.
    pub objects: u64,
    /// The size of these objects.
    pub bytes: u64,
    /// The images with most of these bytes, the largest first. Each object counts for one of its images.
    pub images: Vec<PreviewedImage>,
    /// Whether the whole cleanup was examined. If not, it removes more.
    pub is_complete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviewedImage {
    pub upstream: UpstreamId,
    pub repository: RepositoryName,
    pub bytes: u64,
}
