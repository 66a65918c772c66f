//! Lists and deletes the cache entries of an upstream.

use std::time::Duration;

use roadstead_api::entry_id::entry_of_id;
use roadstead_api::{CacheEntry, CacheEntryQuery};
use roadstead_proto::limits;
use roadstead_proto::metadata::query::EntryQuery;

use crate::bookmarks::{Bookmark, BookmarkKey};
use crate::call::SettingsCall;
use crate::error::ApiError;
use crate::pagination::ListExtent;
use crate::reply::Reply;

/// How soon a client must ask for the next page to continue at its bookmark.
const BOOKMARK_KEPT: Duration = Duration::from_secs(10);

pub(crate) async fn list(
    call: SettingsCall,
    id: u64,
    CacheEntryQuery { search, reserved }: CacheEntryQuery,
) -> Result<Reply<Vec<CacheEntry>>, ApiError> {
    // Reading the newest configuration for every page would make a long list cost more as the configuration grows.
    let upstream = match call.upstream(&call.common.snapshots.configuration(), id) {
        Ok(upstream) if call.page.page > 1 => upstream,
        _ => call.load_upstream(id).await?,
    };
    let per_page = usize::try_from(call.page.per_page).unwrap_or(limits::PER_PAGE_MAX);
    let query = EntryQuery {
        search,
        reserved: reserved == Some(true),
        page: call.page.page,
        ..EntryQuery::first(upstream.id, per_page)
    };

    let bookmarks = &call.services.entry_bookmarks;
    let key = BookmarkKey::new(&call.caller, &upstream, &query);
    let Bookmark { after, total } = bookmarks.get(&key).unwrap_or_default();
    bookmarks.remove(&key);

    let found = call.common.newest_available(&EntryQuery { after, ..query }).await?;
    // A search that was cut off has no total, whatever an earlier page said.
    let total = if found.is_cut { found.total } else { found.total.or(total) };
    if found.has_next {
        bookmarks.insert(key.of_next_page(), Bookmark { after: found.end, total }, BOOKMARK_KEPT);
    }

    let entries: Vec<_> = found.entries.iter().map(|entry| CacheEntry::new(upstream.group, entry)).collect();
    call.paged(&entries, ListExtent { has_next: found.has_next, total })
}

pub(crate) async fn delete(call: SettingsCall, id: String) -> Result<(), ApiError> {
    let entry = entry_of_id(&id).ok_or(ApiError::NotFound)?;
    call.upstream(&*call.configuration().await?, entry.upstream.0)?;
    if call.purge_entry(entry).await? { Ok(()) } else { Err(ApiError::NotFound) }
}
