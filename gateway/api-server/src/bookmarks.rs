//! Remembers where a client's last page of cache entries ended.
//!
//! GitLab's API addresses pages by number, and finding page N means skipping all earlier rows. Reading a whole list would
//! then take quadratic time. With a bookmark, the next page begins where the last one ended. A client without one, for
//! example at another gateway, gets its page by skipping.

use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::metadata::query::EntryQuery;

/// The most listings in progress that a gateway remembers.
pub const BOOKMARKS_MAX: u64 = 1000;

pub type Bookmarks = TtlCache<BookmarkKey, Bookmark>;

/// One page of one client's listing.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct BookmarkKey {
    account: String,
    upstream: UpstreamId,
    /// A purge starts a new list.
    epoch: Epoch,
    search: Option<String>,
    reserved: bool,
    per_page: usize,
    page: u64,
}

#[derive(Debug, Clone, Default)]
pub struct Bookmark {
    /// See [`EntryQuery::after`].
    pub(crate) after: Vec<u8>,
    /// The number of matches, which only the first page of a search counts.
    pub(crate) total: Option<u64>,
}

impl BookmarkKey {
    pub(crate) fn new(caller: &AuthenticatedPrincipal, upstream: &Upstream, query: &EntryQuery) -> Self {
        Self {
            account: caller.name().with_kind(caller.name().account),
            upstream: upstream.id,
            epoch: upstream.epoch,
            search: query.search.clone(),
            reserved: query.reserved,
            per_page: query.per_page,
            page: query.page,
        }
    }

    pub(crate) fn of_next_page(self) -> Self {
        Self { page: self.page.saturating_add(1), ..self }
    }
}
