use roadstead_proto::cache::cleanup_preview;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{GroupName, Time};

/// Most uses in an answer.
pub const STORAGE_USES_MAX: usize = 1000;

/// The space that stored images take in the region of the gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Storage {
    /// The region.
    pub region: String,
    /// Bytes in the object store; null unless the caller is an admin.
    pub used_bytes: Option<u64>,
    /// The part of them that is about to be deleted; null unless the caller is an admin.
    pub reclaimable_bytes: Option<u64>,
    /// What the store may take; null without a limit, or unless the caller is an admin.
    pub limit_bytes: Option<u64>,
    /// Whether all objects were counted. A count ends after ten seconds.
    pub is_complete: bool,
    /// The largest uses first, at most 1000.
    pub uses: Vec<StorageUse>,
}

/// The space that the images of a group, registry, upstream or repository take. Each object counts once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StorageUse {
    /// The group.
    pub group_id: u64,
    /// The virtual registry; null unless grouped by it.
    pub registry_id: Option<u64>,
    /// The upstream; null if grouped by group or registry.
    pub upstream_id: Option<u64>,
    /// The repository; null unless grouped by it.
    pub image: Option<String>,
    /// Number of manifests, configurations and layers.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// The part of it that others use too, and that stays if this use ends.
    pub shared_bytes: u64,
    /// When one of its images was last used, through any registry. Other uses of the same layers do not count.
    pub last_used_at: Time,
}

/// Filters the space in use.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct StorageQuery {
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// Sum by this object. Default: `upstream`.
    pub group_by: Option<StorageGrouping>,
}

/// What is to be deleted.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct GarbageFields {
    /// Only report what would be deleted.
    pub dry_run: Option<bool>,
}

/// What a garbage collection has deleted, or would delete. The last line has `is_complete`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Garbage {
    /// Stored objects that were compared with the metadata.
    pub listed_objects: u64,
    /// Those that nothing refers to.
    pub unknown_objects: u64,
    /// Their size.
    pub unknown_bytes: u64,
    /// The size of others that are younger than an hour. They stay, because they may belong to a running download.
    pub young_bytes: u64,
    /// Bytes that are deleted as soon as no client reads them.
    pub reclaimable_bytes: u64,
    /// The size of all images that stay.
    pub live_bytes: u64,
    /// Whether the collection has ended.
    pub is_complete: bool,
    /// Why it ended early.
    pub error: Option<String>,
}

/// An image that would be deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedImage {
    /// The upstream that it came from.
    pub upstream_id: u64,
    /// The repository.
    pub image: String,
    /// Bytes that its deletion frees. Layers that several images share count for one of them.
    pub bytes: u64,
}

impl From<&cleanup_preview::PreviewedImage> for DeletedImage {
    fn from(image: &cleanup_preview::PreviewedImage) -> Self {
        Self { upstream_id: image.upstream.0, image: image.repository.to_string(), bytes: image.bytes }
    }
}

/// How much of the store was verified. The last line has `is_complete`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Scrub {
    /// Objects that were read and compared with their digests.
    pub verified_objects: u64,
    /// Their size.
    pub verified_bytes: u64,
    /// The size of all objects.
    pub total_bytes: u64,
    /// Objects that were missing or damaged.
    pub damaged_objects: u64,
    /// Those that were fetched again.
    pub repaired_objects: u64,
    /// The object that this line reports as damaged.
    pub damaged: Option<DamagedObject>,
    /// Whether all objects were verified.
    pub is_complete: bool,
    /// Why it ended early.
    pub error: Option<String>,
}

/// A missing or damaged object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DamagedObject {
    /// Its digest.
    pub digest: String,
    /// One of the images that it belongs to.
    pub image: Option<String>,
    /// Whether it was fetched again. If not, the next pull fetches it.
    pub is_repaired: bool,
}

/// Which unused cache entries are listed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct UnusedQuery {
    /// The group. Default: the caller's.
    pub group_id: Option<GroupName>,
    /// Entries that were not used for this number of days. Default: as in the cleanup policy of the group, else 30.
    #[schemars(range(min = 1, max = 365))]
    pub days: Option<u64>,
}

/// What a cleanup would delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Unused {
    /// Number of days without a use.
    pub days: u64,
    /// Tags, manifests and layers.
    pub entries: u64,
    /// Stored objects that the group no longer uses then. Those that other groups use stay in the store.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// The largest images, at most 100.
    pub images: Vec<DeletedImage>,
    /// Whether all entries were examined. If not, there are more.
    pub is_complete: bool,
}

names! {
    /// What the space in use is summed by.
    StorageGrouping {
        Image = "image",
        Upstream = "upstream",
        Registry = "registry",
        Group = "group",
    }
}
