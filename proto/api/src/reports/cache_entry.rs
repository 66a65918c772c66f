use roadstead_proto::cache::entry::CachedEntry;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::encode_hex;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::entry_id::entry_id;

/// One cached answer of one upstream: a manifest under a tag, a manifest under a digest, or a blob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CacheEntry {
    /// Opaque ID.
    pub id: String,
    /// The group of the upstream.
    pub group_id: u64,
    /// The upstream.
    pub upstream_id: u64,
    /// When the upstream last confirmed it.
    pub upstream_checked_at: Time,
    /// Always null.
    pub file_md5: Option<String>,
    /// SHA-1 of a manifest; null for a blob, and if it is not stored in this region.
    pub file_sha1: Option<String>,
    /// Size in bytes; 0 for a tag whose manifest was deleted.
    pub size: u64,
    /// Path below the upstream's URL, without a leading slash.
    pub relative_path: String,
    /// Its media type.
    pub content_type: Option<String>,
    /// The `ETag` that the upstream sent for a tag.
    pub upstream_etag: Option<String>,
    /// When it was first cached.
    pub created_at: Time,
    /// When the tag last changed its digest.
    pub updated_at: Time,
    /// Number of downloads.
    pub downloads_count: u64,
    /// When it was last downloaded; null if never.
    pub downloaded_at: Option<Time>,
}

/// Filters a list of cache entries.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct CacheEntryQuery {
    /// Filter by `relative_path` (substring match). A leading slash is allowed.
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX))]
    pub search: Option<String>,
    /// List the reserved tags instead: those that the upstream delivered before its cache was purged, or its URL or user name
    /// changed. No lower upstream is asked for them until their entries are deleted. GitLab does not have this parameter.
    pub reserved: Option<bool>,
}

impl CacheEntry {
    pub fn new(group: GroupId, cached: &CachedEntry) -> Self {
        let CachedEntry { entry, content, usage, .. } = cached;
        let content = content.as_ref();
        let sha1 = content.and_then(|content| content.sha1);
        Self {
            id: entry_id(entry),
            group_id: group.0,
            upstream_id: entry.upstream.0,
            upstream_checked_at: cached.checked_at.into(),
            file_md5: None,
            file_sha1: sha1.map(|sha1| encode_hex(&sha1)),
            size: content.map_or(0, |content| content.size),
            relative_path: entry.relative_path(cached.kind),
            content_type: content.map(|content| content.media_type.as_str().to_owned()),
            upstream_etag: cached.upstream_etag.clone(),
            created_at: cached.created_at.into(),
            updated_at: cached.updated_at.into(),
            downloads_count: usage.downloads,
            downloaded_at: (usage.downloads > 0).then(|| usage.downloaded_at.into()),
        }
    }
}
