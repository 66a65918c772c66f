use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{GroupName, TagState, Time};

/// The number of days over which pulls are counted. An image that was not used in this period is reported as unused.
pub const IMAGE_USE_DAYS: u32 = 30;

/// Filters and sorts the cached images.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ImageQuery {
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// Filter by full name or by repository (exact match).
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX))]
    pub image: Option<String>,
    /// Filter by repository (substring match). A value that contains `.` or `:` may also match the host in the full
    /// name.
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX))]
    pub search: Option<String>,
    /// Filter by manifest digest or digest prefix. Without an algorithm, `sha256:` is assumed.
    #[schemars(length(max = limits::NAME_MAX))]
    pub digest: Option<String>,
    /// Filter by kind. Without this or a filter by name or digest, images of the kind `attachments` are left out.
    pub only: Option<ImageKind>,
    /// Filter by the most serious state of the image's tags. Nothing matches if `image` is also set.
    pub state: Option<TagState>,
    /// The field to sort by, in descending order. Default: `pulls`.
    pub order_by: Option<ImageOrder>,
}

/// A page of cached images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Images {
    /// The images of this page.
    pub images: Vec<Image>,
    /// Counts of the images that match the query. The filters `only` and `state` are ignored for these counts.
    pub matching: ImageCounts,
    /// How many of the matching images are in each state, the most serious first. Unused states are left out.
    pub states: Vec<ImageStateCount>,
    /// The number of all images. Of the filters, only `image` applies.
    pub total_images: u64,
    /// The size of those images in bytes. A layer or manifest that several images share counts once.
    pub total_bytes: u64,
    /// If `search` matches nothing, the full name of a repository that differs from it by one typo; otherwise null.
    pub similar: Option<String>,
    /// False if a size limit was reached, so that some images or pull counts are missing.
    pub is_complete: bool,
}

/// The number of images in one state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImageStateCount {
    /// The most serious state of an image's tags.
    pub state: TagState,
    /// The number of images.
    pub images: u64,
}

/// Numbers of images by kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImageCounts {
    /// The number of images that are listed without the filters `only` and `state`.
    pub all: u64,
    /// The number of images from upstreams that are marked as serving hardened images.
    pub hardened: u64,
    /// The number of images with a pulled tag that a hardened image could replace.
    pub replaceable: u64,
    /// The number of images that were not used for 30 days.
    pub unused: u64,
    /// The size of the unused images in bytes, without the layers that they share with other images.
    pub unused_bytes: u64,
    /// The number of images whose last pull failed.
    pub failing: u64,
    /// The number of images from which clients have pulled only signatures and other attachments.
    pub attachments: u64,
}

/// The cached content of one repository of one upstream, in this gateway's region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    /// The name of the repository, such as `library/alpine`.
    pub image: String,
    /// The full name, such as `docker.io/library/alpine`.
    pub name: String,
    /// The ID of the upstream that the image comes from.
    pub upstream_id: u64,
    /// The name of the upstream.
    pub upstream_name: String,
    /// The first virtual registry that uses the upstream, preferably in the same group; null if none is visible to the
    /// caller.
    pub registry_id: Option<u64>,
    /// The size of the repository's cached manifests, configurations and layers, in bytes.
    pub bytes: u64,
    /// The part of `bytes` that other listed images use too.
    pub shared_bytes: u64,
    /// The number of pulls from the repository in the last 30 days.
    pub pulls: u64,
    /// The number of the repository's tags that were pulled in the last 30 days, excluding signature tags.
    pub pulled_tags: u64,
    /// The most serious state of the tags in use, in the group that owns the upstream. Null if it is not known yet, and
    /// in responses about a single image.
    pub state: Option<TagState>,
    /// The number of tags in that state; 0 if all tags are serving.
    pub tags_in_state: u64,
    /// Whether pulls of at least one of those tags fail. If false, each of them still serves a digest.
    pub refuses_pulls: bool,
    /// The tags that were pulled in the last 30 days, and that the upstream has since deleted. Null if there are none, and
    /// in responses about a single image.
    #[serde(default)]
    pub deleted_tags: Option<DeletedTags>,
    /// The number of tags in use whose pulls fail, because the digest that a pin, a recall or another rule selects is
    /// neither cached nor available. It is 0 in responses about a single image.
    #[serde(default)]
    pub unavailable_tags: u64,
    /// When the image was last pulled. If no pull is recorded, when it was downloaded.
    pub last_used_at: Time,
    /// When the last pull of the image failed, if that was in the past 24 hours. Null if the image was used since, or
    /// if the caller has only the reader role.
    pub failed_at: Option<Time>,
    /// Whether rules deny the whole repository: either the rules of its upstream, or those of every virtual registry
    /// that uses the upstream and is visible to the caller.
    pub denied: bool,
    /// Whether the image's upstream is marked as a source of hardened images.
    pub hardened: bool,
    /// Whether a hardened image could replace one of the pulled tags.
    pub replaceable: bool,
    /// The full digest that the `digest` filter matched; null without that filter.
    pub digest: Option<String>,
}

/// The tags in use that their upstream no longer has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedTags {
    /// The number of such tags. If pulls of some already fail, only those are counted.
    pub count: u64,
    /// When pulls of the first of them will begin to fail; null if they already do.
    pub served_until: Option<Time>,
}

/// Names a repository.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ImageDetailsQuery {
    /// The full name of the image. A repository without a host is looked up at all upstreams of the registry.
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX), extend("examples" = ["library/alpine"]))]
    pub image: String,
}

/// The tags and pulls of a repository at the upstreams of a virtual registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImageDetails {
    /// The cached content of the repository from each upstream, in lookup order. Upstreams of other groups are omitted.
    pub stored: Vec<Image>,
    /// The tags whose manifest is stored, the most pulled first.
    pub tags: Vec<ImageTag>,
    /// The digest of the newest stored manifest; null if there is none.
    pub newest_digest: Option<String>,
    /// The teams that pulled from the repository in the last 30 days, the one with most pulls first.
    pub teams: Vec<TeamPulls>,
    /// False if a limit was reached, in which case tags may be missing, and sizes or pull counts may be too low.
    pub is_complete: bool,
}

/// A cached tag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImageTag {
    /// The name of the tag.
    pub tag: String,
    /// The upstream that served the tag.
    pub upstream_id: u64,
    /// The digest that the tag points to.
    pub digest: String,
    /// When the cached tag stops being fresh; null if never.
    pub fresh_until: Option<Time>,
    /// Whether the upstream last answered that it no longer has the tag. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_gone: bool,
    /// The number of pulls of the tag in the last 30 days.
    pub pulls: u64,
    /// The hardened image to use instead, as its full name with a tag; null if none is known.
    pub counterpart: Option<String>,
}

/// The pulls of an image by a team.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TeamPulls {
    /// The team, such as `shop` or `token:ci`.
    pub team: String,
    /// How often the team has pulled the image.
    pub pulls: u64,
}

/// The image to delete from the cache of an upstream.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ImagePurgeFields {
    /// The full name of the repository, or its path at the upstream.
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX), extend("examples" = ["library/alpine"]))]
    pub image: String,
    /// Deletes only this tag or digest. Default: the whole repository.
    #[schemars(length(max = limits::NAME_MAX), extend("examples" = ["3.20"]))]
    pub reference: Option<String>,
}

/// The result of deleting an image from the cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PurgedImage {
    /// The number of deleted cache entries. Content that was removed along with them is not counted.
    pub entries: u64,
    /// False if the repository has more entries than one call deletes.
    pub is_complete: bool,
}

names! {
    /// A kind of cached image.
    ImageKind {
        /// The image comes from a hardened upstream.
        Hardened = "hardened",
        /// A hardened image could replace one of the pulled tags.
        Replaceable = "replaceable",
        /// The image was not used for 30 days.
        Unused = "unused",
        /// The last pull of the image failed.
        Failing = "failing",
        /// Clients have pulled only signatures and other attachments from the repository in the last 30 days.
        Attachments = "attachments",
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
