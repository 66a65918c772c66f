//! The tags of a repository, from the first upstream that has it.

use std::sync::Arc;

use roadstead_proto::domain::image::Tag;

use super::Lister;
use super::list_cache::Tags;
use crate::cache_status::CacheStatus;
use crate::fetch::error::{FetchError, upstream_fault};
use crate::fetch::in_order::{NamedBy, ask_in_order, unless_delivered};
use crate::policy::Permit;
use crate::upstream::error::UpstreamAnswer;
use crate::upstream::listing;

#[derive(Debug, Clone)]
pub struct TagsList {
    /// Sorted by bytes, without duplicates.
    pub tags: Arc<[Tag]>,
    /// How the list was obtained.
    pub status: CacheStatus,
}

impl Lister {
    /// All tags of a repository, from a single upstream. Tags of different upstreams are never mixed, because they may
    /// name different images.
    pub async fn tags(&self, permit: &Permit) -> Result<TagsList, FetchError> {
        let repository = permit.repository();
        let upstreams = &permit.registry().upstreams;
        ask_in_order(NamedBy::Tag, upstreams, |position, view| async move {
            let client = Arc::clone(&self.client);
            let source = Arc::clone(view);
            let name = repository.clone();
            let fetch = move |deadline| async move {
                let answer = listing::tags(&client, &source, &name, &deadline).await;
                Ok(answer.map_err(|fault| upstream_fault(&source, fault))?.map(sorted))
            };
            match self.tags.of(permit, view, fetch).await? {
                (UpstreamAnswer::Here(tags), status) => Ok(UpstreamAnswer::Here(TagsList { tags, status })),
                (UpstreamAnswer::NotHere(miss), _) => {
                    unless_delivered(upstreams, position, miss, self.metadata.has_delivered_from(view, repository))
                        .await
                }
            }
        })
        .await
    }
}

fn sorted(mut tags: Vec<Tag>) -> Tags {
    tags.sort_unstable();
    tags.dedup();
    tags.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_sorted_and_unique() {
        let tags = ["b", "a", "B", "10", "9", "a"].map(|tag| tag.parse().unwrap());
        let ordered: Vec<String> = sorted(tags.to_vec()).iter().map(Tag::to_string).collect();
        assert_eq!(ordered, ["10", "9", "B", "a", "b"]);
    }
}
