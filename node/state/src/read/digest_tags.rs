//! Finds the tags that have pointed to a manifest. A cooldown rule withholds a tag's new image until it has a minimum
//! age, and this lookup lets the rule apply to pulls by digest too.
//!
//! The lookup scans the repository instead of using an index, because it is rare: it is needed only for manifests
//! younger than the cooldown, and gateways cache the result.

use std::collections::BTreeSet;

use roadstead_proto::cache::entry::{ContentAccess, TagEntry};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::tag_history::{DigestTag, DigestTags, SeenDigest};
use roadstead_proto::metadata::query::DigestTagsQuery;
use roadstead_proto::metadata::row::Children;
use roadstead_proto::wire::Record as _;

use crate::rows::{InvalidKey, Rows, RowsError, load, pages};
use crate::table::{self, Table};

/// The search examines at most this many manifests of a repository, and this many tags. Tags beyond this limit are not
/// found.
const ROWS_MAX: usize = 20_000;
/// The number of rows to read in one table scan. It is small, because the row of a manifest can list several thousand
/// digests.
const ROWS_AT_ONCE: usize = 100;
/// The maximum number of tags in a response. The tags that were seen first are kept, because the caller checks whether
/// any tag is old enough for a cooldown rule (a minimum age of images).
const TAGS_MAX: usize = 100;

pub fn digest_tags(rows: &dyn Rows, query: &DigestTagsQuery) -> Result<DigestTags, RowsError> {
    let mut tags = Vec::new();
    for upstream in &query.upstreams {
        let indexes = indexes_of(rows, *upstream, query)?;
        for_each_row(rows, Table::Tags, &table::repository_prefix(*upstream, &query.repository), |key, value| {
            let entry = table::entry_of_tag_key(key).ok_or(InvalidKey(Table::Tags))?;
            let Some(tag) = entry.reference.tag().filter(|tag| tag.subject().is_none()) else { return Ok(()) };
            let history = TagEntry::decode(value)?.history;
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

/// The cached manifests, usually image indexes, that reference the queried digest.
fn indexes_of(rows: &dyn Rows, upstream: UpstreamId, query: &DigestTagsQuery) -> Result<BTreeSet<Digest>, RowsError> {
    let mut indexes = BTreeSet::new();
    for_each_row(rows, Table::Children, &table::repository_prefix(upstream, &query.repository), |key, value| {
        if Children::decode(value)?.0.contains(&query.digest) {
            let entry = table::entry_of_content_key(key).ok_or(InvalidKey(Table::Children))?;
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
    for page in pages(rows, table, prefix, None, ROWS_AT_ONCE).take(ROWS_MAX / ROWS_AT_ONCE) {
        page?.iter().try_for_each(|(key, value)| examine(key, value))?;
    }
    Ok(())
}
