use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{GroupName, Time};

/// Pulls are counted for this number of days, and an image without a use in that time is unused.
pub const IMAGE_USE_DAYS: u32 = 30;

/// Filters and sorts the cached images.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ImageQuery {
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// Filter by repository (exact match).
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX))]
    pub image: Option<String>,
    /// Filter by repository (substring match).
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX))]
    pub search: Option<String>,
    /// Filter by the digest of a manifest, or by its beginning. Without an algorithm, `sha256:` is assumed.
    #[schemars(length(max = limits::NAME_MAX))]
    pub digest: Option<String>,
    /// Filter by kind.
    pub only: Option<ImageKind>,
    /// The order, descending. Default: `pulls`.
    pub order_by: Option<ImageOrder>,
}

/// A page of cached images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Images {
    /// The images of this page.
    pub images: Vec<Image>,
    /// Counts of the images that pass all filters but `only`.
    pub matching: ImageCounts,
    /// The number of all images, without filters.
    pub total_images: u64,
    /// Their size. Each object counts once.
    pub total_bytes: u64,
    /// If `search` matches nothing, a repository whose name differs by one typing error; otherwise null.
    pub similar: Option<String>,
    /// False if a limit has cut the images or their pulls.
    pub is_complete: bool,
}

/// Numbers of images by kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImageCounts {
    /// Of any kind.
    pub all: u64,
    /// From hardened upstreams.
    pub hardened: u64,
    /// With a pulled tag that has a hardened counterpart.
    pub replaceable: u64,
    /// Not used for 30 days.
    pub unused: u64,
    /// The size of the unused ones, without what they share with other images.
    pub unused_bytes: u64,
    /// Whose last pull failed.
    pub failing: u64,
}

/// What is stored of one repository of one upstream, in the region of the gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    /// The repository.
    pub image: String,
    /// Its name in a pull: with the host of the upstream, if it is not found without.
    pub pulled_as: String,
    /// The upstream.
    pub upstream_id: u64,
    /// The name of the upstream.
    pub upstream_name: String,
    /// The first virtual registry that uses the upstream; null if the caller sees none.
    pub registry_id: Option<u64>,
    /// The size of its manifests, configurations and layers.
    pub bytes: u64,
    /// The part of it that other listed images use too.
    pub shared_bytes: u64,
    /// Pulls in the last 30 days.
    pub pulls: u64,
    /// The number of its tags that were pulled in the last 30 days.
    pub pulled_tags: u64,
    /// When it was last pulled, or else downloaded.
    pub last_used_at: Time,
    /// When its last pull failed, within 24 hours. Null if it was used since, and for readers.
    pub failed_at: Option<Time>,
    /// Whether the rules of its upstream, or of each visible registry that asks it, deny the repository as a whole.
    pub denied: bool,
    /// Whether its upstream is marked as hardened.
    pub hardened: bool,
    /// Whether a pulled tag has a hardened counterpart.
    pub replaceable: bool,
    /// The whole digest that the filter `digest` matched; null without that filter.
    pub digest: Option<String>,
}

/// Names a repository.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ImageDetailsQuery {
    /// The repository, as it is listed.
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX), extend("examples" = ["library/alpine"]))]
    pub image: String,
}

/// The tags and pulls of a repository at the upstreams of a virtual registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImageDetails {
    /// What is stored of it from each upstream, in lookup order. Upstreams of other groups are left out.
    pub stored: Vec<Image>,
    /// The tags whose manifest is stored, the most pulled first.
    pub tags: Vec<ImageTag>,
    /// The digest of the newest stored manifest; null if there is none.
    pub newest_digest: Option<String>,
    /// The teams that pulled it in the last 30 days, the one with most pulls first.
    pub teams: Vec<TeamPulls>,
    /// False if there are more tags than were read.
    pub is_complete: bool,
}

/// A cached tag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImageTag {
    /// Its name.
    pub tag: String,
    /// The upstream that delivered it.
    pub upstream_id: u64,
    /// The digest that it names.
    pub digest: String,
    /// When it stops being fresh; null if never.
    pub fresh_until: Option<Time>,
    /// Pulls in the last 30 days.
    pub pulls: u64,
    /// The hardened image to use instead, as `[host/]repository:tag`; null if none is known.
    pub counterpart: Option<String>,
}

/// The pulls of an image by a team.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TeamPulls {
    /// The first part of the projects of its jobs, such as `shop`; else the principal, such as `token:ci`.
    pub team: String,
    /// Its pulls.
    pub pulls: u64,
}

/// The image to delete from the cache of an upstream.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ImagePurgeFields {
    /// The repository, as it is listed.
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX), extend("examples" = ["library/alpine"]))]
    pub image: String,
    /// Only this tag or digest. Default: all of the repository.
    #[schemars(length(max = limits::NAME_MAX), extend("examples" = ["3.20"]))]
    pub reference: Option<String>,
}

/// What a purge has deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PurgedImage {
    /// The number of deleted cache entries, without the content that went with them.
    pub entries: u64,
    /// False if the repository has more entries than one call deletes.
    pub is_complete: bool,
}

names! {
    /// A kind of cached image.
    ImageKind {
        /// From a hardened upstream.
        Hardened = "hardened",
        /// A pulled tag has a hardened counterpart.
        Replaceable = "replaceable",
        /// Not used for 30 days.
        Unused = "unused",
        /// Its last pull failed.
        Failing = "failing",
    }
}

names! {
    /// What cached images are sorted by.
    ImageOrder {
        Pulls = "pulls",
        Bytes = "bytes",
        LastUsed = "last_used",
    }
}
