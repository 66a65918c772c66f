//! The handlers for one repository: show its tags and pulls, and delete it from the cache.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use roadstead_api::hazard::AcceptedHazards;
use roadstead_api::{ImageDetails, ImageDetailsQuery, ImagePurgeFields, ImageTag, PurgedImage, TeamPulls, v1};
use roadstead_proto::cache::entry::{CachedEntry, EntryRef};
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::image_reference::without_registry;
use roadstead_proto::limits;
use roadstead_proto::metadata::query::{EntryQuery, StoredTagsQuery};
use roadstead_proto::policy::ImageRules;

use super::images::{listing_of_image, shown};
use crate::call::{Call, Purged, ReportCall};
use crate::error::ApiError;
use crate::image_listing::ImagePulls;
use crate::router::Route;

/// The maximum number of pages that are read when the cache entries of a repository are listed. Each page costs a scan
/// of all entries of the repository.
const PAGES_MAX: u64 = 10;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_IMAGE, show), Route::new(v1::PURGE_IMAGE, purge)]
}

async fn show(
    call: ReportCall,
    id: u64,
    ImageDetailsQuery { image }: ImageDetailsQuery,
) -> Result<ImageDetails, ApiError> {
    without_registry(&image).parse::<RepositoryName>().map_err(|_| ApiError::invalid("image"))?;
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, id)?;
    let group = call.listed_group(&configuration, None)?;
    let listing = listing_of_image(&call, &configuration, group, &image).await?;

    let mut details = ImageDetails { is_complete: !listing.is_cut, ..ImageDetails::default() };
    let mut teams = BTreeMap::<&str, u64>::new();
    for link in configuration.links_of(registry.id) {
        let Some(upstream) = configuration.upstream(link.upstream) else { continue };
        let path = image.strip_prefix(&format!("{}/", upstream.host_for(registry.group))).unwrap_or(&image);
        let Ok(repository) = path.parse::<RepositoryName>() else { continue };

        let key = (repository.clone(), link.upstream);
        let pulls = listing.pulls.get(&key);
        for (team, count) in pulls.into_iter().flat_map(|pulls| &pulls.teams) {
            let sum = teams.entry(team).or_default();
            *sum = sum.saturating_add(*count);
        }

        // Upstreams of other groups are skipped, because their cache entries would reveal which images those groups
        // use.
        if group.is_some_and(|group| upstream.group != group) {
            continue;
        }

        let listed = listing.images.get(&key);
        details.stored.extend(listed.map(|listed| shown(&call, &configuration, &listing, &key, listed)));
        let (mut manifests, is_complete) = entries(&call, link.upstream, &repository, EntryKind::Manifests).await?;
        manifests.retain(|cached| cached.content.is_some());
        details.is_complete &= is_complete;
        details.newest_digest = details.newest_digest.or(manifests.first().map(|cached| cached.digest.to_string()));
        let rules = rules_of(&call, registry.id, link.upstream, &repository);
        let gone = gone_tags(&call, link.upstream, repository).await?;
        details.tags.extend(manifests.iter().filter_map(|cached| tag(&call, cached, pulls, &gone, rules.as_ref())));
    }

    details.tags.sort_by_key(|tag| Reverse(tag.pulls));
    details.teams = teams.into_iter().map(|(team, pulls)| TeamPulls { team: team.to_owned(), pulls }).collect();
    details.teams.sort_by_key(|team| Reverse(team.pulls));
    Ok(details)
}

/// The rules that a registry applies to a repository for clients without a team.
fn rules_of(
    call: &ReportCall,
    registry: RegistryId,
    upstream: UpstreamId,
    repository: &RepositoryName,
) -> Option<ImageRules> {
    let snapshot = call.snapshot();
    let registry = snapshot.registries.get(&registry)?;
    let name = registry.upstream(upstream)?.full_name(repository);
    Some(registry.rules_for(|| ANONYMOUS.to_owned(), call.now()).of_image(&name))
}

/// The cached tags that their upstream no longer has.
async fn gone_tags(
    call: &ReportCall,
    upstream: UpstreamId,
    repository: RepositoryName,
) -> Result<BTreeSet<Tag>, ApiError> {
    let stored = call.common.newest_available(&StoredTagsQuery { upstream, repository }).await?;
    Ok(stored.into_iter().filter(|stored| !stored.entry.exists()).map(|stored| stored.tag).collect())
}

/// The API form of a cached tag. `None` if the cache entry is for a digest, or if its upstream is unknown.
fn tag(
    call: &ReportCall,
    cached: &CachedEntry,
    pulls: Option<&ImagePulls>,
    gone: &BTreeSet<Tag>,
    rules: Option<&ImageRules>,
) -> Option<ImageTag> {
    let tag = cached.entry.reference.tag()?;
    let view = call.snapshot().upstream(cached.entry.upstream)?;
    let (ttl, _) = view.upstream.settings.lifetime(tag);
    let is_pinned = rules.is_some_and(|rules| rules.pin(tag).is_some());
    Some(ImageTag {
        tag: tag.to_string(),
        upstream_id: cached.entry.upstream.0,
        digest: cached.digest.to_string(),
        fresh_until: (!ttl.is_zero() && !is_pinned).then(|| cached.checked_at.after(ttl).into()),
        is_gone: gone.contains(tag),
        pulls: pulls.and_then(|pulls| pulls.tags.get(tag)).copied().unwrap_or_default(),
        counterpart: pulls.and_then(|pulls| pulls.counterparts.get(tag.as_str())).cloned(),
    })
}

#[derive(Clone, Copy, PartialEq)]
enum EntryKind {
    Manifests,
    Blobs,
    /// The tags that were cached before the upstream's cache was purged. Only their names are still recorded.
    ReservedTags,
}

/// The cache entries of a repository, newest first, and whether the list is complete.
async fn entries(
    call: &ReportCall,
    upstream: UpstreamId,
    repository: &RepositoryName,
    kind: EntryKind,
) -> Result<(Vec<CachedEntry>, bool), ApiError> {
    let folder = if kind == EntryKind::Blobs { "blobs" } else { "manifests" };
    let mut query = EntryQuery {
        repository: Some(repository.clone()),
        search: Some(format!("/{repository}/{folder}/")),
        reserved: kind == EntryKind::ReservedTags,
        ..EntryQuery::first(upstream, limits::PER_PAGE_MAX)
    };

    let mut entries = Vec::new();
    loop {
        let page = call.common.newest_available(&query).await?;
        entries.extend(page.entries);
        if !page.has_next || query.page == PAGES_MAX {
            return Ok((entries, !page.has_next && !page.is_cut));
        }
        query.page += 1;
    }
}

async fn purge(
    call: ReportCall,
    id: u64,
    ImagePurgeFields { image, reference }: ImagePurgeFields,
) -> Result<PurgedImage, ApiError> {
    let reference = reference.map(|text| text.parse()).transpose().map_err(|_| ApiError::invalid("reference"))?;
    let upstream = call.load_upstream(id).await?;
    let path = image.strip_prefix(&format!("{}/", upstream.host_for(upstream.group))).unwrap_or(&image);
    let repository: RepositoryName = path.parse().map_err(|_| ApiError::invalid("image"))?;
    let upstream = upstream.id;

    if let Some(reference) = reference {
        let entries = u64::from(call.purge_entry(EntryRef { upstream, repository, reference }).await?);
        return Ok(PurgedImage { entries, is_complete: true });
    }

    // The purge is examined before the first entry is deleted, so that a refusal changes nothing.
    call.examine_purge(Purged::Repository(upstream, &repository)).await?;
    let mut purged = PurgedImage { entries: 0, is_complete: true };
    if call.step.is_some() {
        return Ok(purged);
    }

    let confirmed = Call { accepted: AcceptedHazards::all(), ..Call::clone(&call) };
    for kind in [EntryKind::Manifests, EntryKind::Blobs, EntryKind::ReservedTags] {
        let (mut entries, is_complete) = entries(&call, upstream, &repository, kind).await?;
        // Tags are deleted first. That also deletes their manifests and layers, and the audit log then shows tag names
        // instead of digests.
        entries.sort_by_key(|cached| cached.entry.reference.tag().is_none());
        purged.is_complete &= is_complete;
        for cached in entries {
            purged.entries += u64::from(confirmed.purge_entry(cached.entry).await?);
        }
    }
    Ok(purged)
}
