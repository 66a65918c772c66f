//! The tags that can be pulled while an upstream is unavailable. They complete or replace its list, which is only in
//! memory, so that a client can still resolve a version range.

use std::sync::Arc;

use roadstead_access::authorization::{Permit, Standing};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::name::Tag;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, StoredTag, StoredTagsQuery};

use super::Lister;
use super::tags::{TagsList, sorted};
use crate::fetch::error::FetchError;
use crate::resolve::is_usable;

/// The most tags that are examined to find out whether a registry has served a repository from a lower upstream.
const ROUTES_MAX: usize = 20;

impl Lister {
    /// Adds the stored tags to an outdated list, because some of them may have been pushed since it was fetched.
    pub(super) async fn with_stored_tags(&self, permit: &Permit, list: TagsList) -> TagsList {
        let Some(view) = permit.registry().upstream(list.upstream) else { return list };
        let stored = self.stored_tags(permit, view).await;
        if stored.iter().all(|tag| list.tags.binary_search(tag).is_ok()) {
            return list;
        }
        TagsList { tags: sorted([&list.tags[..], &stored[..]].concat()), ..list }
    }

    /// The stored tags of the first upstream that has any, if `error` is an outage.
    pub(super) async fn only_stored_tags(&self, permit: &Permit, error: &FetchError) -> Option<TagsList> {
        if !error.is_outage() {
            return None;
        }

        let upstreams = permit.registry().upstreams.iter();
        for (position, view) in
            upstreams.filter(|view| permit.standing(view.upstream.id) == Standing::InOrder).enumerate()
        {
            let tags = self.stored_tags(permit, view).await;
            if tags.is_empty() {
                continue;
            }
            // Any client can make a lower upstream cache the name, by naming its host.
            if position > 0 && !self.has_served_from(permit, view, &tags).await {
                return None;
            }

            let status = CacheStatus::Stale { reason: error.reason(), by: std::time::Duration::ZERO };
            return Some(TagsList { tags, upstream: view.upstream.id, status });
        }
        None
    }

    async fn has_served_from(&self, permit: &Permit, view: &UpstreamView, tags: &[Tag]) -> bool {
        for tag in tags.iter().take(ROUTES_MAX) {
            let route = self.metadata.route(permit, tag, Consistency::Local).await;
            if route.is_some_and(|route| route.served.upstream == view.upstream.id) {
                return true;
            }
        }
        false
    }

    /// Empty if the metadata is unavailable.
    pub(super) async fn stored_tags(&self, permit: &Permit, view: &UpstreamView) -> Arc<[Tag]> {
        let key = (view.upstream.id, view.upstream.epoch, permit.repository().clone());
        if let Some(tags) = self.stored.get(&key) {
            return tags;
        }

        let query = StoredTagsQuery { upstream: view.upstream.id, repository: permit.repository().clone() };
        let mut stored = self.meta.query(&query, Consistency::Local).await.unwrap_or_default();
        let now = self.clock.now();
        stored.retain(|StoredTag { tag, entry }| is_usable(view, tag, entry, now));

        let tags = sorted(stored.into_iter().map(|stored| stored.tag).collect());
        self.stored.insert(key, Arc::clone(&tags), limits::FAULT_TTL);
        tags
    }
}
