//! Lists and deletes the cache entries of an upstream.

use roadstead_api::entry_id::entry_of_id;
use roadstead_api::{CacheEntry, CacheEntryQuery};
use roadstead_proto::limits;
use roadstead_proto::metadata::query::EntryQuery;

use crate::call::SettingsCall;
use crate::error::ApiError;
use crate::pagination::ListExtent;
use crate::reply::Reply;

pub(crate) async fn list(
    call: SettingsCall,
    id: u64,
    CacheEntryQuery { search, reserved }: CacheEntryQuery,
) -> Result<Reply<Vec<CacheEntry>>, ApiError> {
    let upstream = call.load_upstream(id).await?;
    let page = call.page;
    let per_page = usize::try_from(page.per_page).unwrap_or(limits::PER_PAGE_MAX);
    let query = EntryQuery {
        upstream: upstream.id,
        repository: None,
        search,
        reserved: reserved == Some(true),
        page: page.page,
        per_page,
    };

    let found = call.common.newest_available(&query).await?;
    let extent = ListExtent { has_next: found.has_next, total: found.total };
    let entries: Vec<_> = found.entries.iter().map(|entry| CacheEntry::new(upstream.group, entry)).collect();
    call.paged(&entries, extent)
}

pub(crate) async fn delete(call: SettingsCall, id: String) -> Result<(), ApiError> {
    let entry = entry_of_id(&id).ok_or(ApiError::NotFound)?;
    call.upstream(&call.configuration().await?, entry.upstream.0)?;
    if call.purge_entry(entry).await? { Ok(()) } else { Err(ApiError::NotFound) }
}
