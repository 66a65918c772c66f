//! Cache entries: C1 and C2 of the contract.

use roadstead_proto::domain::command::Command;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::query::EntryQuery;
use roadstead_proto::state::entry_id::entry_of_id;

use super::endpoint::Endpoint;
use super::error::ApiError;
use super::page::ListExtent;
use super::reply::Reply;
use super::request::Call;
use super::serve::Route;
use crate::api::{CacheEntry, CacheEntryQuery};

const OF_AN_UPSTREAM: &str = "/api/v4/virtual_registries/container/upstreams/{id}/cache_entries";
const ONE: &str = "/api/v4/virtual_registries/container/cache_entries/{*id}";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::with(
            Endpoint::get("C1", OF_AN_UPSTREAM, "List the cache entries of an upstream, newest first")
                .in_pages()
                .answers::<Vec<CacheEntry>>(),
            list,
        ),
        Route::new(
            Endpoint::delete("C2", ONE, "Delete a cache entry, with the content that no other image has"),
            delete,
        ),
    ]
}

async fn list(call: Call, CacheEntryQuery { search, reserved }: CacheEntryQuery) -> Result<Reply, ApiError> {
    let upstream = call.upstream(&call.configuration().await?, call.id())?;
    let page = call.page;
    let per_page = usize::try_from(page.per_page).unwrap_or(limits::ENTRIES_PER_PAGE_MAX);
    let query = EntryQuery {
        upstream: upstream.id,
        repository: None,
        search,
        reserved: reserved == Some(true),
        page: page.page,
        per_page,
    };
    let found = call.manage.entries(&query).await?;
    let extent = ListExtent { has_next: found.has_next, total: found.total };
    let sha1s = call.manage.file_sha1s.of(&found.entries).await;
    let entries = found.entries.iter();
    let entries: Vec<_> =
        entries.map(|entry| CacheEntry::new(upstream.group, entry, sha1s.get(&entry.digest).copied())).collect();
    call.paged(page, &entries, extent)
}

async fn delete(call: Call) -> Result<Reply, ApiError> {
    let entry = entry_of_id(call.id.as_str().unwrap_or_default()).ok_or(ApiError::NotFound)?;
    call.upstream(&call.configuration().await?, entry.upstream.0)?;
    if call.manage.entry(&entry).await?.is_none() {
        return Err(ApiError::NotFound);
    }
    call.change(Command::PurgeEntry(entry)).await?;
    Ok(Reply::empty())
}
