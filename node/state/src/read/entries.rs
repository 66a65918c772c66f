//! Queries for the cache entries of an upstream.

use std::cmp::Reverse;

use roadstead_proto::cache::entry::{CachedEntry, ContentAccess, ContentKind, EntryRef, TagEntry};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::limits;
use roadstead_proto::metadata::query::{EntryCounts, EntryPage, EntryQuery};
use roadstead_proto::metadata::row::{EntryCount, Indexed};
use roadstead_proto::wire::Record;

use super::single::{self, upstream};
use crate::rows::{Rows, RowsError, load};
use crate::table::{self, Table, id_key};

/// Most rows that one scan returns.
const CHUNK_MAX: usize = 1000;

/// Number of entries of each upstream.
pub fn entry_counts(rows: &dyn Rows) -> Result<EntryCounts, RowsError> {
    let rows = rows.scan(Table::EntryCounts, &[], None, usize::MAX)?;
    let parse = |(key, value): &(Vec<u8>, Vec<u8>)| {
        let id = key.as_slice().try_into().map_err(|_| RowsError::invalid_key(Table::EntryCounts))?;
        Ok((UpstreamId(u64::from_be_bytes(id)), EntryCount::decode(value).map_err(RowsError::new)?))
    };
    rows.iter().map(parse).collect::<Result<_, _>>().map(EntryCounts)
}

/// A page of an upstream's cache entries.
///
/// Examines at most [`limits::ENTRIES_SCAN_MAX`] rows, with a thousand in memory at a time. The names of the matches in one
/// repository are all kept, to be sorted.
pub fn entries(rows: &dyn Rows, query: &EntryQuery) -> Result<EntryPage, RowsError> {
    let Some(upstream) = upstream(rows, query.upstream)? else { return Ok(EntryPage::default()) };
    let per_page = query.per_page.min(limits::ENTRIES_PER_PAGE_MAX);
    let filter = EntryFilter {
        search: query.search.as_deref().filter(|text| !text.is_empty()).map(str::to_ascii_lowercase),
        skip: query.page.saturating_sub(1).saturating_mul(per_page as u64),
        take: per_page,
        reserved: query.reserved,
    };
    let matches = match &query.repository {
        Some(repository) => find_in_repository(rows, &upstream, repository, &filter)?,
        None => find_entries(rows, &upstream, &filter)?,
    };
    let total = if filter.selects() || query.repository.is_some() {
        matches.is_all.then_some(matches.count)
    } else {
        let count: Option<EntryCount> = load(rows, Table::EntryCounts, &id_key(upstream.id.0))?;
        Some(count.filter(|count| count.epoch == upstream.epoch).map_or(0, |count| count.entries))
    };
    let mut entries = Vec::with_capacity(matches.page.len());
    for (entry, kind) in matches.page {
        entries.extend(cached(rows, &upstream, entry, kind)?);
    }
    Ok(EntryPage {
        entries,
        has_next: matches.count > filter.skip.saturating_add(per_page as u64),
        total,
        is_cut: matches.is_cut,
    })
}

struct EntryFilter {
    search: Option<String>,
    skip: u64,
    take: usize,
    reserved: bool,
}

impl EntryFilter {
    /// Whether only some of the rows match.
    fn selects(&self) -> bool {
        self.search.is_some() || self.reserved
    }

    /// The entry of a row, if it matches.
    fn entry(
        &self,
        upstream: &Upstream,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<(EntryRef, ContentKind)>, RowsError> {
        let (entry, kind) = if !self.reserved {
            let (entry, _) = table::parse_indexed_key(key).ok_or_else(|| RowsError::invalid_key(Table::Indexed))?;
            (entry, Indexed::decode(value).map_err(RowsError::new)?.kind)
        } else if TagEntry::decode(value).map_err(RowsError::new)?.upstream_epoch != upstream.epoch {
            (table::entry_of_tag_key(key).ok_or_else(|| RowsError::invalid_key(Table::Tags))?, ContentKind::Manifest)
        } else {
            return Ok(None);
        };
        Ok(self.finds(&entry, kind).then_some((entry, kind)))
    }

    fn finds(&self, entry: &EntryRef, kind: ContentKind) -> bool {
        self.search.as_ref().is_none_or(|search| path_contains(entry, kind, search))
    }

    /// How many rows to read next, at most. A search reads all rows, a plain list stops one row after its page.
    fn chunk_size(&self, matches: &EntryMatches) -> usize {
        let end = self.skip.saturating_add(self.take as u64).saturating_add(1);
        let left = usize::try_from(end.saturating_sub(matches.count)).unwrap_or(CHUNK_MAX);
        if self.selects() { CHUNK_MAX } else { left.min(CHUNK_MAX) }
    }
}

#[derive(Default)]
struct EntryMatches {
    page: Vec<(EntryRef, ContentKind)>,
    /// Number of matching entries so far, on all pages.
    count: u64,
    /// Whether the whole list was examined.
    is_all: bool,
    /// Whether the scan limit was reached before the page was complete.
    is_cut: bool,
}

impl EntryMatches {
    /// Whether the page is complete, and `has_next` is known. One more row is enough for that; only a search counts all rows.
    fn is_enough(&self, filter: &EntryFilter) -> bool {
        !filter.selects() && self.count > filter.skip.saturating_add(filter.take as u64)
    }
}

fn find_entries(rows: &dyn Rows, upstream: &Upstream, filter: &EntryFilter) -> Result<EntryMatches, RowsError> {
    let (table, prefix) = if filter.reserved {
        (Table::Tags, id_key(upstream.id.0).into())
    } else {
        (Table::Indexed, table::indexed_prefix(upstream.id, upstream.epoch))
    };
    let mut matches = EntryMatches::default();
    let mut after = None::<Vec<u8>>;
    let mut scanned = 0;
    loop {
        let size = filter.chunk_size(&matches);
        let chunk = rows.scan(table, &prefix, after.as_deref(), size)?;
        for (key, value) in &chunk {
            let is_on_page = |matches: &EntryMatches| matches.count >= filter.skip && matches.page.len() < filter.take;
            if !filter.selects() && !is_on_page(&matches) {
                matches.count += 1;
            } else if let Some(found) = filter.entry(upstream, key, value)? {
                if is_on_page(&matches) {
                    matches.page.push(found);
                }
                matches.count += 1;
            }
            if matches.is_enough(filter) {
                return Ok(matches);
            }
        }
        scanned += chunk.len();
        if chunk.len() < size {
            matches.is_all = true;
            return Ok(matches);
        }
        if scanned >= limits::ENTRIES_SCAN_MAX {
            matches.is_cut = true;
            return Ok(matches);
        }
        after = chunk.into_iter().next_back().map(|(key, _)| key);
    }
}

/// Reads the tags and the content access of one repository. The index is of no use here, because it is ordered by time.
fn find_in_repository(
    rows: &dyn Rows,
    upstream: &Upstream,
    repository: &RepositoryName,
    filter: &EntryFilter,
) -> Result<EntryMatches, RowsError> {
    let prefix = table::repository_prefix(upstream.id, repository);
    let tables: &[Table] = if filter.reserved { &[Table::Tags] } else { &[Table::Tags, Table::ContentAccess] };
    let mut found = Vec::new();
    let mut scanned = 0;
    for &table in tables {
        let mut after = None::<Vec<u8>>;
        while scanned < limits::ENTRIES_SCAN_MAX {
            let mut chunk = rows.scan(table, &prefix, after.as_deref(), CHUNK_MAX)?;
            scanned += chunk.len();
            for (key, value) in &chunk {
                let (entry, kind, epoch, created_at) = if table == Table::Tags {
                    let tag = TagEntry::decode(value).map_err(RowsError::new)?;
                    (table::entry_of_tag_key(key), ContentKind::Manifest, tag.upstream_epoch, tag.created_at)
                } else {
                    let access = ContentAccess::decode(value).map_err(RowsError::new)?;
                    (table::entry_of_content_key(key), access.kind, access.upstream_epoch, access.created_at)
                };
                let entry = entry.ok_or_else(|| RowsError::invalid_key(table))?;
                if (epoch != upstream.epoch) == filter.reserved && filter.finds(&entry, kind) {
                    found.push((created_at, entry, kind));
                }
            }
            if chunk.len() < CHUNK_MAX {
                break;
            }
            after = chunk.pop().map(|(key, _)| key);
        }
    }
    if !filter.reserved {
        // The order of the index.
        found.sort_by_key(|(created_at, entry, _)| (Reverse(*created_at), entry.reference.tag().is_some()));
    }
    let count = found.len() as u64;
    let page = found.into_iter().skip(usize::try_from(filter.skip).unwrap_or(usize::MAX)).take(filter.take);
    let is_cut = scanned >= limits::ENTRIES_SCAN_MAX;
    Ok(EntryMatches { page: page.map(|(_, entry, kind)| (entry, kind)).collect(), count, is_all: !is_cut, is_cut })
}

fn path_contains(entry: &EntryRef, kind: ContentKind, search: &str) -> bool {
    format!("/{}", entry.relative_path(kind)).to_ascii_lowercase().contains(search)
}

/// One entry or reserved tag.
pub fn entry(rows: &dyn Rows, entry: &EntryRef) -> Result<Option<CachedEntry>, RowsError> {
    let Some(upstream) = upstream(rows, entry.upstream)? else { return Ok(None) };
    // The kind is only a default: a stored row contains its own.
    cached(rows, &upstream, entry.clone(), ContentKind::Manifest)
}

fn cached(
    rows: &dyn Rows,
    upstream: &Upstream,
    entry: EntryRef,
    kind: ContentKind,
) -> Result<Option<CachedEntry>, RowsError> {
    let usage = single::usage(rows, &entry)?.unwrap_or_default();
    match &entry.reference {
        Reference::Digest(digest) => {
            let digest = *digest;
            let Some(access) = single::content_access(rows, upstream, &entry.repository, &digest)? else {
                return Ok(None);
            };
            Ok(Some(CachedEntry {
                kind: access.kind,
                digest,
                checked_at: access.created_at,
                created_at: access.created_at,
                updated_at: access.created_at,
                upstream_etag: None,
                content: Some(access),
                usage,
                entry,
            }))
        }
        Reference::Tag(tag) => {
            let tag_entry: Option<TagEntry> =
                load(rows, Table::Tags, &table::tag_key(entry.upstream, &entry.repository, tag))?;
            let Some(tag) = tag_entry else { return Ok(None) };
            let access = single::content_access(rows, upstream, &entry.repository, &tag.digest)?;
            Ok(Some(CachedEntry {
                kind,
                digest: tag.digest,
                checked_at: tag.checked_at,
                created_at: tag.created_at,
                updated_at: tag.updated_at,
                upstream_etag: tag.upstream_etag,
                content: access,
                usage,
                entry,
            }))
        }
    }
}
