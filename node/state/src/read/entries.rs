//! Queries for the cache entries of an upstream.

use std::cmp::Reverse;

use roadstead_proto::cache::entry::{CachedEntry, ContentKind, EntryRef, TagEntry};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::query::{EntryCounts, EntryPage, EntryQuery};
use roadstead_proto::metadata::row::Indexed;

use super::single::{self, upstream};
use crate::rows::{Rows, RowsError};
use crate::table::{CONTENT_ACCESS, ENTRY_COUNTS, INDEXED, IndexKey, Key, PrefixOf, Row, TAGS, Table, Value};

/// Most rows that one scan returns.
const CHUNK_MAX: usize = 1000;

/// Number of entries of each upstream.
pub fn entry_counts(rows: &dyn Rows) -> Result<EntryCounts, RowsError> {
    let rows = ENTRY_COUNTS.scan(rows, (), None, usize::MAX)?;
    let counts = rows.iter().map(|row| Ok((row.key()?, row.value()?)));
    counts.collect::<Result<_, _>>().map(EntryCounts)
}

/// A page of an upstream's cache entries.
///
/// Examines at most [`limits::ENTRIES_SCAN_MAX`] rows, and reads a thousand at a time. If the query names a repository,
/// the names of all matches are held in memory, because they have to be sorted.
pub fn entries(rows: &dyn Rows, query: &EntryQuery) -> Result<EntryPage, RowsError> {
    let Some(upstream) = upstream(rows, query.upstream)? else { return Ok(EntryPage::default()) };
    let per_page = query.per_page.min(limits::PER_PAGE_MAX);
    let filter = EntryFilter {
        search: query.search.as_deref().filter(|text| !text.is_empty()).map(str::to_ascii_lowercase),
        skip: query.page.saturating_sub(1).saturating_mul(per_page as u64),
        take: per_page,
        reserved: query.reserved,
        after: (!query.after.is_empty()).then(|| query.after.clone()),
    };

    let matches = match &query.repository {
        Some(repository) => find_in_repository(rows, &upstream, repository, &filter)?,
        None => find_entries(rows, &upstream, &filter)?,
    };
    let total = if filter.selects() || query.repository.is_some() {
        matches.is_all.then_some(matches.count)
    } else {
        let count = ENTRY_COUNTS.get(rows, upstream.id)?;
        Some(count.filter(|count| count.epoch == upstream.epoch).map_or(0, |count| count.entries))
    };

    let mut entries = Vec::with_capacity(matches.page.len());
    for entry in matches.page {
        entries.extend(load_cached_entry(rows, &upstream, entry)?);
    }
    Ok(EntryPage {
        entries,
        has_next: matches.count > filter.skip.saturating_add(per_page as u64),
        total,
        is_cut: matches.is_cut,
        end: matches.end,
    })
}

struct EntryFilter {
    search: Option<String>,
    skip: u64,
    take: usize,
    reserved: bool,
    /// The key after which the page begins, if that is known.
    after: Option<Vec<u8>>,
}

impl EntryFilter {
    /// Whether the filter can reject rows. If not, every row of the index matches.
    fn selects(&self) -> bool {
        self.search.is_some() || self.reserved
    }

    /// The cache entry in a row of the index, if it matches this filter.
    fn indexed_entry(&self, row: &Row<IndexKey, Indexed>) -> Result<Option<EntryRef>, RowsError> {
        let entry = row.key()?.entry;
        Ok(self.finds(&entry, row.value()?.kind).then_some(entry))
    }

    /// The cache entry of a tag, if the tag has been invalidated and matches this filter.
    fn reserved_entry(
        &self,
        upstream: &Upstream,
        row: &Row<(UpstreamId, RepositoryName, Tag), TagEntry>,
    ) -> Result<Option<EntryRef>, RowsError> {
        if row.value()?.upstream_epoch == upstream.epoch {
            return Ok(None);
        }

        let (upstream, repository, tag) = row.key()?;
        let entry = EntryRef { upstream, repository, reference: Reference::Tag(tag) };
        Ok(self.finds(&entry, ContentKind::Manifest).then_some(entry))
    }

    fn finds(&self, entry: &EntryRef, kind: ContentKind) -> bool {
        let path = || format!("/{}", entry.relative_path(kind)).to_ascii_lowercase();
        self.search.as_deref().is_none_or(|search| path().contains(search))
    }

    /// How many rows to read in the next table scan. With a filter, it is always a full chunk. Without one, the scan
    /// only has to reach the end of the requested page, plus one row to detect a next page.
    fn chunk_size(&self, matches: &EntryMatches) -> usize {
        let end = self.skip.saturating_add(self.take as u64).saturating_add(1);
        let left = usize::try_from(end.saturating_sub(matches.count)).unwrap_or(CHUNK_MAX);
        if self.selects() { CHUNK_MAX } else { left.min(CHUNK_MAX) }
    }
}

#[derive(Default)]
struct EntryMatches {
    page: Vec<EntryRef>,
    /// The key of the last row in `page`.
    end: Vec<u8>,
    /// Number of matching entries so far, on all pages.
    count: u64,
    /// Whether the whole list was examined.
    is_all: bool,
    /// Whether the scan limit was reached before the page was complete.
    is_cut: bool,
}

impl EntryMatches {
    /// Whether the scan can stop early: the requested page is full, and one further entry shows that there is a next
    /// page. A filtered query has to count all matches, unless it continues an earlier one.
    fn is_enough(&self, filter: &EntryFilter) -> bool {
        let counts_all = filter.selects() && filter.after.is_none();
        !counts_all && self.count > filter.skip.saturating_add(filter.take as u64)
    }
}

fn find_entries(rows: &dyn Rows, upstream: &Upstream, filter: &EntryFilter) -> Result<EntryMatches, RowsError> {
    if filter.reserved {
        find_in_table(rows, TAGS, (upstream.id,), filter, |row| filter.reserved_entry(upstream, row))
    } else {
        find_in_table(rows, INDEXED, (upstream.id, upstream.epoch), filter, |row| filter.indexed_entry(row))
    }
}

/// Scans the rows under `prefix`. `matching_entry` decodes a row, and is not called for rows that are only counted.
fn find_in_table<K: Key, V: Value>(
    rows: &dyn Rows,
    table: Table<K, V>,
    prefix: impl PrefixOf<K::Parts> + Copy,
    filter: &EntryFilter,
    matching_entry: impl Fn(&Row<K, V>) -> Result<Option<EntryRef>, RowsError>,
) -> Result<EntryMatches, RowsError> {
    let mut after = filter.after.clone();
    let mut matches = EntryMatches { count: if after.is_some() { filter.skip } else { 0 }, ..EntryMatches::default() };
    let mut scanned = 0;
    loop {
        let size = filter.chunk_size(&matches);
        let chunk = table.scan(rows, prefix, after.as_deref(), size)?;
        for row in &chunk {
            let is_on_page = |matches: &EntryMatches| matches.count >= filter.skip && matches.page.len() < filter.take;
            if !filter.selects() && !is_on_page(&matches) {
                matches.count += 1;
            } else if let Some(found) = matching_entry(row)? {
                if is_on_page(&matches) {
                    matches.page.push(found);
                    row.key_bytes().clone_into(&mut matches.end);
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
        after = chunk.into_iter().next_back().map(Row::into_cursor);
    }
}

/// Finds the cached tags and digests of one repository that match `filter`. It reads their tables directly, because the
/// index of cache entries is ordered by time and not by repository.
fn find_in_repository(
    rows: &dyn Rows,
    upstream: &Upstream,
    repository: &RepositoryName,
    filter: &EntryFilter,
) -> Result<EntryMatches, RowsError> {
    let prefix = (upstream.id, repository);
    let mut found = Vec::new();
    let mut scanned = 0;

    visit_rows(TAGS.pages(rows, prefix, None, CHUNK_MAX), &mut scanned, |(id, repository, tag), stored| {
        let entry = EntryRef { upstream: id, repository, reference: Reference::Tag(tag) };
        let is_reserved = stored.upstream_epoch != upstream.epoch;
        if is_reserved == filter.reserved && filter.finds(&entry, ContentKind::Manifest) {
            found.push((stored.created_at, entry));
        }
    })?;

    if !filter.reserved {
        let chunks = CONTENT_ACCESS.pages(rows, prefix, None, CHUNK_MAX);
        visit_rows(chunks, &mut scanned, |(id, repository, digest), access| {
            let entry = EntryRef { upstream: id, repository, reference: Reference::Digest(digest) };
            if access.upstream_epoch == upstream.epoch && filter.finds(&entry, access.kind) {
                found.push((access.created_at, entry));
            }
        })?;

        // Sorted like the entry index: newest first, and digests before tags.
        found.sort_by_key(|(created_at, entry)| (Reverse(*created_at), entry.reference.tag().is_some()));
    }

    let count = found.len() as u64;
    let page = found.into_iter().skip(usize::try_from(filter.skip).unwrap_or(usize::MAX)).take(filter.take);
    let is_cut = scanned >= limits::ENTRIES_SCAN_MAX;
    Ok(EntryMatches { page: page.map(|(_, entry)| entry).collect(), end: Vec::new(), count, is_all: !is_cut, is_cut })
}

/// Decodes and visits rows, and counts them in `scanned`, until that reaches [`limits::ENTRIES_SCAN_MAX`].
fn visit_rows<K: Key, V: Value>(
    chunks: impl Iterator<Item = Result<Vec<Row<K, V>>, RowsError>>,
    scanned: &mut usize,
    mut visit: impl FnMut(K, V),
) -> Result<(), RowsError> {
    for chunk in chunks {
        if *scanned >= limits::ENTRIES_SCAN_MAX {
            break;
        }

        for row in chunk? {
            *scanned += 1;
            visit(row.key()?, row.value()?);
        }
    }
    Ok(())
}

/// Looks up one cache entry. The result may be a tag that has been invalidated. Such a tag stays stored to reserve its
/// name, so that an upstream with a lower priority cannot serve it.
pub fn entry(rows: &dyn Rows, entry: &EntryRef) -> Result<Option<CachedEntry>, RowsError> {
    let Some(upstream) = upstream(rows, entry.upstream)? else { return Ok(None) };
    load_cached_entry(rows, &upstream, entry.clone())
}

fn load_cached_entry(rows: &dyn Rows, upstream: &Upstream, entry: EntryRef) -> Result<Option<CachedEntry>, RowsError> {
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
            let tag_entry = TAGS.get(rows, (entry.upstream, &entry.repository, tag))?;
            let Some(tag) = tag_entry else { return Ok(None) };
            let access = single::content_access(rows, upstream, &entry.repository, &tag.digest)?;
            Ok(Some(CachedEntry {
                kind: ContentKind::Manifest,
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
