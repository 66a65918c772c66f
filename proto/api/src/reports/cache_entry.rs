use roadstead_proto::cache::entry::CachedEntry;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::entry_id::entry_id;

/// A cached response from an upstream: a manifest under a tag, a manifest under a digest, or a blob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CacheEntry {
    /// The opaque ID of the cache entry.
    pub id: String,
    /// The ID of the group (tenant) that owns the upstream.
    pub group_id: u64,
    /// The ID of the upstream that the entry was fetched from.
    pub upstream_id: u64,
    /// When the upstream last confirmed that the entry is current.
    pub upstream_checked_at: Time,
    /// Always null. The field exists for compatibility with GitLab's API.
    pub file_md5: Option<String>,
    /// Always null. The field exists for compatibility with GitLab's API.
    pub file_sha1: Option<String>,
    /// Size in bytes; 0 for a tag whose manifest was deleted.
    pub size: u64,
    /// Path below the upstream's URL, without a leading slash.
    pub relative_path: String,
    /// The media type of the cached manifest or blob.
    pub content_type: Option<String>,
    /// The `ETag` that the upstream sent for a tag.
    pub upstream_etag: Option<String>,
    /// When the entry was first cached.
    pub created_at: Time,
    /// When the tag last changed its digest.
    pub updated_at: Time,
    /// How often the entry was downloaded.
    pub downloads_count: u64,
    /// When the entry was last downloaded; null if never.
    pub downloaded_at: Option<Time>,
}

/// Filters a list of cache entries.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct CacheEntryQuery {
    /// Filter by `relative_path` (substring match). A leading slash is allowed.
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX))]
    pub search: Option<String>,
    /// List the reserved tags instead. A tag is reserved if the upstream served it before the upstream's cache was
    /// purged, or its URL or user name changed. Upstreams with a lower priority are not tried for such a tag until its
    /// entry is deleted. GitLab does not have this parameter.
    pub reserved: Option<bool>,
}

impl CacheEntry {
    pub fn new(group: GroupId, cached: &CachedEntry) -> Self {
        let CachedEntry { entry, content, usage, .. } = cached;
        let content = content.as_ref();
        Self {
            id: entry_id(entry),
            group_id: group.0,
            upstream_id: entry.upstream.0,
            upstream_checked_at: cached.checked_at.into(),
            file_md5: None,
            file_sha1: None,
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
