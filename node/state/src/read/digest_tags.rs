//! Finds the tags that have pointed to a manifest, for the cooldown of a pull by digest.
//!
//! There is no index: only manifests that are younger than a cooldown are looked up, and gateways remember the result.

use std::collections::BTreeSet;

use roadstead_proto::cache::entry::{ContentAccess, TagEntry};
use roadstead_proto::cache::tag_history::{DigestTag, DigestTags, DigestTagsQuery, SeenDigest};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::row::Children;
use roadstead_proto::wire::Record as _;

use crate::rows::{Rows, RowsError, load};
use crate::table::{self, Table};

/// Most manifests and most tags of a repository that are examined. What is beyond them counts as having no tag.
const ROWS_MAX: usize = 20_000;
/// Rows that are read together. A manifest names at most some thousand digests.
const ROWS_AT_ONCE: usize = 100;
/// Most entries in a response. The oldest are kept, because a cooldown ends first for them.
const TAGS_MAX: usize = 100;

pub fn digest_tags(rows: &dyn Rows, query: &DigestTagsQuery) -> Result<DigestTags, RowsError> {
    let mut tags = Vec::new();
    for upstream in &query.upstreams {
        let indexes = indexes_of(rows, *upstream, query)?;
        for_each_row(rows, Table::Tags, &table::repository_prefix(*upstream, &query.repository), |key, value| {
            let entry = table::entry_of_tag_key(key).ok_or_else(|| RowsError::invalid_key(Table::Tags))?;
            let Some(tag) = entry.reference.tag().filter(|tag| tag.subject().is_none()) else { return Ok(()) };
            let history = TagEntry::decode(value).map_err(RowsError::new)?.history;
            let earliest = history.iter().rev().min_by_key(|seen| seen.first_seen_at);
            for seen in history.iter().filter(|seen| seen.digest == query.digest || indexes.contains(&seen.digest)) {
                let SeenDigest { digest, first_seen_at } = *seen;
                tags.push(DigestTag {
                    tag: Some(tag.clone()),
                    digest,
                    first_seen_at,
                    is_first: earliest == Some(seen),
                });
            }
            Ok(())
        })?;
        let tagged: BTreeSet<Digest> = tags.iter().map(|tag| tag.digest).collect();
        for digest in indexes.difference(&tagged).copied() {
            let key = table::content_key(*upstream, &query.repository, &digest);
            let access: Option<ContentAccess> = load(rows, Table::ContentAccess, &key)?;
            tags.extend(access.map(|access| DigestTag {
                tag: None,
                digest,
                first_seen_at: access.created_at,
                is_first: true,
            }));
        }
    }
    tags.sort_by_key(|tag| tag.first_seen_at);
    tags.truncate(TAGS_MAX);
    Ok(DigestTags { tags })
}

/// The cached manifests that name the digest.
fn indexes_of(rows: &dyn Rows, upstream: UpstreamId, query: &DigestTagsQuery) -> Result<BTreeSet<Digest>, RowsError> {
    let mut indexes = BTreeSet::new();
    for_each_row(rows, Table::Children, &table::repository_prefix(upstream, &query.repository), |key, value| {
        if Children::decode(value).map_err(RowsError::new)?.0.contains(&query.digest) {
            let entry = table::entry_of_content_key(key).ok_or_else(|| RowsError::invalid_key(Table::Children))?;
            indexes.extend(entry.reference.digest());
        }
        Ok(())
    })?;
    Ok(indexes)
}

fn for_each_row(
    rows: &dyn Rows,
    table: Table,
    prefix: &[u8],
    mut examine: impl FnMut(&[u8], &[u8]) -> Result<(), RowsError>,
) -> Result<(), RowsError> {
    let mut after: Option<Vec<u8>> = None;
    for _ in 0..ROWS_MAX / ROWS_AT_ONCE {
        let mut chunk = rows.scan(table, prefix, after.as_deref(), ROWS_AT_ONCE)?;
        chunk.iter().try_for_each(|(key, value)| examine(key, value))?;
        if chunk.len() < ROWS_AT_ONCE {
            break;
        }
        after = chunk.pop().map(|(key, _)| key);
    }
    Ok(())
}
