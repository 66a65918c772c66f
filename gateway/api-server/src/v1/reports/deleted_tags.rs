//! Finds the tags that clients pull, and that their upstream has deleted.

use std::collections::BTreeMap;

use roadstead_api::DeletedTags;
use roadstead_cache::admission::is_protected_by;
use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::configuration::upstream::OnNotFound;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::metadata::query::{Consistency, StoredTagsQuery, TagEntryQuery};
use roadstead_proto::metadata::{MetaError, MetaStoreExt as _};

use crate::call::Call;

/// A repository at one upstream of a registry.
pub(super) struct Place<'a> {
    pub(super) call: &'a Call,
    pub(super) registry: &'a RegistryView,
    pub(super) view: &'a UpstreamView,
    pub(super) repository: &'a RepositoryName,
}

impl Place<'_> {
    /// The deleted tags among `pulled`. Those that a rule or another upstream answers for are left out.
    pub(super) async fn deleted_tags(&self, pulled: &BTreeMap<Tag, u64>) -> Result<Option<DeletedTags>, MetaError> {
        let Self { call, registry, view, repository } = *self;
        let (meta, upstream) = (&call.common.meta, &view.upstream);
        let query = StoredTagsQuery { upstream: upstream.id, repository: repository.clone() };
        let mut gone = meta.query(&query, Consistency::Local).await?;
        gone.retain(|stored| !stored.entry.exists() && pulled.contains_key(&stored.tag));

        let rules = registry.rules_for(String::new, call.now()).of_image(&view.full_name(repository));
        let mut ends = Vec::new();
        for tag in gone.iter().map(|stored| &stored.tag) {
            let has_rule = rules.pin(tag).is_some() || rules.denying_or_replacing(Some(tag)).is_some();
            if has_rule || self.is_served_elsewhere(tag).await? {
                continue;
            }

            // The list of tags lacks their histories.
            let query = TagEntryQuery::new(upstream.id, repository, tag);
            let Some(entry) = meta.query(&query, Consistency::Local).await? else { continue };
            let has_grace =
                upstream.settings.on_not_found == OnNotFound::Stale || is_protected_by(&rules, tag, &entry.history);
            ends.push(if has_grace { entry.end_of_grace(call.now()) } else { None });
        }

        let Some(&first) = ends.iter().min() else { return Ok(None) };
        let count = ends.iter().filter(|end| end.is_some() == first.is_some()).count() as u64;
        Ok(Some(DeletedTags { count, served_until: first.map(Into::into) }))
    }

    /// Whether an upstream that is asked after a miss at this one has the tag.
    async fn is_served_elsewhere(&self, tag: &Tag) -> Result<bool, MetaError> {
        let own = &self.view.upstream;
        for other in self.registry.upstreams.iter().filter(|other| other.upstream.id != own.id) {
            if !own.settings.fall_through && other.host != self.view.host {
                continue;
            }

            let query = TagEntryQuery::new(other.upstream.id, self.repository, tag);
            if self.call.common.meta.query(&query, Consistency::Local).await?.is_some_and(|entry| entry.exists()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
