//! Answers what is known about a name. Unlike the explanation of a pull, the answer does not depend on today's rules.

use roadstead_access::authorization;
use roadstead_api::{HistoryQuery, KnownImage, TagDigest, v1};
use roadstead_cache::admission::facts::tag_evidence;
use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{CachedEntryQuery, Consistency, EntryQuery, TagEntryQuery};

use super::hidden_upstreams::hidden_upstreams;
use super::rule_effects::describe;
use crate::call::DiagnosisCall;
use crate::error::ApiError;
use crate::router::Route;

pub(super) fn route() -> Route {
    Route::new(v1::SHOW_HISTORY, show)
}

/// Lists the images by registry, and in lookup order within each.
async fn show(call: DiagnosisCall, query: HistoryQuery) -> Result<Vec<KnownImage>, ApiError> {
    let image: ImageReference = query.image.parse().map_err(|error| ApiError::invalid_because("image", error))?;
    let configuration = call.configuration().await?;
    let only = query.registry_id.map(|id| call.registry(&configuration, id)).transpose()?;
    call.common.snapshots.wait_for(configuration.revision).await;
    let snapshot = call.snapshot();

    let mut registries: Vec<_> = snapshot.registries.values().collect();
    registries.retain(|view| call.caller.can_see(view.registry.group));
    registries.retain(|view| only.as_ref().is_none_or(|only| only.id == view.registry.id));
    registries.sort_by_key(|view| view.registry.id.0);

    // At a shared upstream, what the caller may see depends on its group's pulls, of which the latest are not recorded yet.
    if registries.iter().flat_map(|view| &view.upstreams).any(|view| !call.caller.can_see(view.upstream.group)) {
        call.common.statistics.flush().await;
    }

    let mut known = Vec::new();
    for registry in registries {
        let (_, request) = authorization::request_for(&snapshot, registry, image.clone());
        for (upstream, repository) in authorization::past_meanings(registry, &request) {
            let place = Place { call: &call, registry, upstream: &upstream, repository: &repository };
            known.extend(place.look_up(image.reference.as_ref()).await?);
        }
    }
    Ok(known)
}

/// A repository at one upstream of a registry.
struct Place<'a> {
    call: &'a DiagnosisCall,
    registry: &'a RegistryView,
    upstream: &'a UpstreamView,
    repository: &'a RepositoryName,
}

impl Place<'_> {
    async fn look_up(&self, reference: Option<&Reference>) -> Result<Option<KnownImage>, ApiError> {
        if self.is_hidden(reference).await? {
            return Ok(None);
        }

        let history = match reference {
            Some(Reference::Tag(tag)) => self.history(tag).await?,
            Some(digest) => self.has_entry(digest).await?.then(Vec::new),
            None => self.has_any_entry().await?.then(Vec::new),
        };
        Ok(history.map(|history| KnownImage {
            registry_id: self.registry.registry.id.0,
            group_id: self.registry.registry.group.0,
            upstream_id: self.upstream.upstream.id.0,
            repository: self.repository.to_string(),
            name: self.upstream.full_name(self.repository).into(),
            history,
        }))
    }

    /// Whether an answer would reveal what another group has pulled.
    async fn is_hidden(&self, reference: Option<&Reference>) -> Result<bool, ApiError> {
        if self.call.caller.can_see(self.upstream.upstream.group) {
            return Ok(false);
        }

        let Some(reference) = reference else { return Ok(true) };
        let hidden = hidden_upstreams(self.call, self.registry, self.repository, reference).await?;
        Ok(hidden.contains(&self.upstream.upstream.id))
    }

    async fn history(&self, tag: &Tag) -> Result<Option<Vec<TagDigest>>, ApiError> {
        let meta = &*self.call.common.meta;
        let query = TagEntryQuery::new(self.upstream.upstream.id, self.repository, tag);
        let Some(entry) = meta.query(&query, Consistency::Local).await? else { return Ok(None) };

        let evidence = tag_evidence(meta, self.registry, self.upstream, self.repository, &entry.history).await?;
        let name = self.upstream.full_name(self.repository);
        let rules = self.registry.rules_for(String::new, self.call.now()).of_image(&name);

        let described = entry.history.iter().map(|seen| describe(&rules, tag, seen, &evidence, false).0);
        let without_rules =
            |seen| TagDigest { cooldown_until: None, missing_check: None, passed_checks: Vec::new(), ..seen };
        Ok(Some(described.map(without_rules).collect()))
    }

    async fn has_entry(&self, reference: &Reference) -> Result<bool, ApiError> {
        let upstream = self.upstream.upstream.id;
        let entry = EntryRef { upstream, repository: self.repository.clone(), reference: reference.clone() };
        Ok(self.call.common.newest_available(&CachedEntryQuery(entry)).await?.is_some())
    }

    async fn has_any_entry(&self) -> Result<bool, ApiError> {
        for reserved in [false, true] {
            let repository = Some(self.repository.clone());
            let query = EntryQuery { repository, reserved, ..EntryQuery::first(self.upstream.upstream.id, 1) };
            if !self.call.common.newest_available(&query).await?.entries.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
