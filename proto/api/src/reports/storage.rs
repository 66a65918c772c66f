use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{GroupName, Time};

/// Most entries in `Storage::uses`.
pub const STORAGE_USES_MAX: usize = 1000;

/// The space used by stored images in the gateway's region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Storage {
    /// The name of the region that the report covers.
    pub region: String,
    /// Bytes in the object store; null unless the caller is an admin.
    pub used_bytes: Option<u64>,
    /// The part of `used_bytes` that awaits deletion; null unless the caller is an admin.
    pub reclaimable_bytes: Option<u64>,
    /// The size limit of the object store in bytes; null if there is no limit, or if the caller is not an admin.
    pub limit_bytes: Option<u64>,
    /// Whether all stored objects were counted. Counting stops after ten seconds.
    pub is_complete: bool,
    /// The space used by each group, registry, upstream or repository, largest first. At most 1000 items.
    pub uses: Vec<StorageUse>,
}

/// The space used by the images of a group, registry, upstream or repository. A layer that several of these images
/// share counts once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StorageUse {
    /// The ID of the group that the images belong to.
    pub group_id: u64,
    /// The virtual registry; null unless the report is grouped by registry.
    pub registry_id: Option<u64>,
    /// The upstream; null if grouped by group or registry.
    pub upstream_id: Option<u64>,
    /// The repository; null unless the report is grouped by image.
    pub image: Option<String>,
    /// The full name of that repository.
    pub name: Option<String>,
    /// Number of manifests, configurations and layers.
    pub objects: u64,
    /// The total size of the manifests, configurations and layers, in bytes.
    pub bytes: u64,
    /// The part of `bytes` that is shared with other images. Deleting the images of this row would not free it.
    pub shared_bytes: u64,
    /// When one of the images of this row was last used, through any registry. Pulls of other images with the same
    /// layers do not count.
    pub last_used_at: Time,
}

/// Filters and groups the report of used storage space.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct StorageQuery {
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// What the sizes are summed by. Default: `upstream`.
    pub group_by: Option<StorageGrouping>,
}

/// The options of a garbage collection of the object store.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct GarbageFields {
    /// Only report what would be deleted.
    pub dry_run: Option<bool>,
}

/// A progress report of a garbage collection: what it has deleted, or would delete in a dry run. The response has one
/// report per line, and `is_complete` is true in the last one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Garbage {
    /// Stored objects that were compared with the metadata.
    pub listed_objects: u64,
    /// The number of stored objects that no metadata record refers to.
    pub unknown_objects: u64,
    /// The size of the unreferenced objects in bytes.
    pub unknown_bytes: u64,
    /// The size of the unreferenced objects that are less than an hour old. They are kept, because they may belong to a
    /// running download.
    pub young_bytes: u64,
    /// Bytes that are deleted as soon as no client reads them.
    pub reclaimable_bytes: u64,
    /// Whether the garbage collection has finished.
    pub is_complete: bool,
    /// Why the garbage collection ended early.
    pub error: Option<String>,
}

/// A progress report of a scrub, which verifies all stored objects against their digests. The response has one report
/// per line, and `is_complete` is true in the last one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Scrub {
    /// Objects that were read and compared with their digests.
    pub verified_objects: u64,
    /// The size of the verified objects in bytes.
    pub verified_bytes: u64,
    /// The size of all objects.
    pub total_bytes: u64,
    /// Objects that were missing or damaged.
    pub damaged_objects: u64,
    /// The number of missing or damaged objects that were downloaded again.
    pub repaired_objects: u64,
    /// The damaged object that was just found, if this progress report is about one.
    pub damaged: Option<DamagedObject>,
    /// Whether all objects were verified.
    pub is_complete: bool,
    /// Why the verification ended early.
    pub error: Option<String>,
}

/// A missing or damaged object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DamagedObject {
    /// The digest of the missing or damaged object.
    pub digest: String,
    /// One of the images that the object belongs to.
    pub image: Option<String>,
    /// Whether the missing or damaged object was fetched again. If not, the next pull fetches it.
    pub is_repaired: bool,
}

names! {
    /// The field by which the storage report sums the used space.
    StorageGrouping {
        Image = "image",
        Upstream = "upstream",
        Registry = "registry",
        Group = "group",
    }
}
