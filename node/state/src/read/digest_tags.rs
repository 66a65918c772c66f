//! Finds the tags that have pointed to a manifest, so that a cooldown also holds for pulls by digest. The lookup is by
//! key, and reads a bounded number of rows.

use std::cmp::Reverse;

use roadstead_proto::cache::entry::{ContentAccess, EntryRef, TagEntry};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image::tag_history::{DigestTag, DigestTags, SeenDigest};
use roadstead_proto::metadata::query::DigestTagsQuery;
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record as _;

use super::related_manifests::parents;
use super::single::usage;
use crate::rows::{InvalidKey, Rows, RowsError, load};
use crate::table::{self, Table};

/// The most tags in a response.
const TAGS_MAX: usize = 100;
/// The most indexes that are examined for one manifest.
const INDEXES_MAX: usize = 32;
/// The most tags of a repository that are read to find its newest ones.
const SCANNED_MAX: usize = 5000;

pub fn digest_tags(rows: &dyn Rows, query: &DigestTagsQuery) -> Result<DigestTags, RowsError> {
    let repository = &query.repository;
    let mut tags = Vec::new();
    let mut served_at = Timestamp(0);
    for &upstream in &query.upstreams {
        let Some(digest) = query.digest else {
            tags.extend(newest_tags(rows, upstream, repository)?);
            continue;
        };

        let place = EntryRef { upstream, repository: repository.clone(), reference: Reference::Digest(digest) };
        served_at = served_at.max(usage(rows, &place)?.map(|usage| usage.downloaded_at).unwrap_or_default());

        let parents = |digest: &Digest, kind, limit| parents(rows, &place, digest, kind, limit);
        let indexes = parents(&digest, b'd', INDEXES_MAX)?;
        for manifest in [&digest].into_iter().chain(indexes.iter().filter_map(Reference::digest)) {
            let Some(room @ 1..) = TAGS_MAX.checked_sub(tags.len()) else { break };
            let names = parents(manifest, b't', room)?;
            for tag in names.iter().filter_map(Reference::tag) {
                let entry: Option<TagEntry> = load(rows, Table::Tags, &table::tag_key(upstream, repository, tag))?;
                let Some(entry) = entry else { continue };
                let of_manifest = history(tag, &entry).find(|digest_tag| digest_tag.seen.digest == *manifest);
                tags.extend(of_manifest);
            }

            if names.is_empty() && *manifest != digest {
                let key = table::content_key(upstream, repository, manifest);
                let Some(ContentAccess { created_at, .. }) = load(rows, Table::ContentAccess, &key)? else { continue };
                tags.push(DigestTag { tag: None, seen: SeenDigest::new(*manifest, created_at), is_first: true });
            }
        }
    }
    Ok(DigestTags { tags, served_at })
}

/// The digests that a tag has pointed to, the current one first.
fn history<'a>(tag: &'a Tag, entry: &'a TagEntry) -> impl Iterator<Item = DigestTag> {
    let earliest = entry.history.iter().rev().min_by_key(|seen| seen.first_seen_at);
    entry.history.iter().map(move |seen| DigestTag {
        tag: tag.subject().is_none().then(|| tag.clone()),
        seen: *seen,
        is_first: earliest == Some(seen),
    })
}

/// The histories of the tags that were first seen most recently. A strict cooldown leaves such tags out of tag lists.
fn newest_tags(
    rows: &dyn Rows,
    upstream: UpstreamId,
    repository: &RepositoryName,
) -> Result<Vec<DigestTag>, RowsError> {
    let mut tags = Vec::new();
    for (key, value) in rows.scan(Table::Tags, &table::repository_prefix(upstream, repository), None, SCANNED_MAX)? {
        let name = table::entry_of_tag_key(&key).ok_or(InvalidKey(Table::Tags))?.reference;
        let entry = TagEntry::decode(&value)?;
        if let Some(tag) = name.tag()
            && tag.subject().is_none()
        {
            tags.push((tag.clone(), entry));
        }
    }

    tags.sort_by_cached_key(|(_, entry)| Reverse(entry.history.iter().map(|seen| seen.first_seen_at).min()));
    Ok(tags.iter().take(TAGS_MAX).flat_map(|(tag, entry)| history(tag, entry)).collect())
}
