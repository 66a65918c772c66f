//! One repository: its tags and pulls (IM2), and its deletion from the cache (IM3).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use http::StatusCode;
use roadstead_proto::domain::command::Command;
use roadstead_proto::domain::entry::{CachedEntry, EntryRef};
use roadstead_proto::domain::image::RepositoryName;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::query::EntryQuery;
use roadstead_proto::domain::registry::UpstreamId;

use super::images::{listing, shown};
use super::listed_group;
use crate::api::{ImageDetails, ImageDetailsQuery, ImagePurgeFields, ImageTag, PurgedImage, TeamPulls};
use crate::manage::endpoint::Endpoint;
use crate::manage::error::ApiError;
use crate::manage::image_listing::ImagePulls;
use crate::manage::reply::Reply;
use crate::manage::request::Call;
use crate::manage::serve::Route;

/// Most pages of one search for entries. Each page examines all entries of the repository.
const PAGES_MAX: u64 = 10;

pub(super) fn routes() -> Vec<Route> {
    let show = Endpoint::get("IM2", "/api/v1/registries/{id}/image", "Show the cached tags and the pulls of an image");
    let purge = Endpoint::post("IM3", "/api/v1/upstreams/{id}/purge_image", "Delete an image from the cache");
    vec![
        Route::with(show.answers::<ImageDetails>(), self::show),
        Route::with(purge.success(StatusCode::OK).answers::<PurgedImage>(), self::purge),
    ]
}

async fn show(call: Call, ImageDetailsQuery { image }: ImageDetailsQuery) -> Result<Reply, ApiError> {
    let repository: RepositoryName = image.parse().map_err(|_| ApiError::invalid("image"))?;
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, call.id())?;
    let group = listed_group(&call, &configuration, None)?;
    let listing = listing(&call, &configuration, group).await?;
    let mut details = ImageDetails { is_complete: true, ..ImageDetails::default() };
    let mut teams = BTreeMap::<&str, u64>::new();
    for link in configuration.links.iter().filter(|link| link.registry == registry.id) {
        let key = (repository.clone(), link.upstream);
        let pulls = listing.pulls.get(&key);
        for (team, count) in pulls.into_iter().flat_map(|pulls| &pulls.teams) {
            let sum = teams.entry(team).or_default();
            *sum = sum.saturating_add(*count);
        }
        let upstream = configuration.upstreams.iter().find(|upstream| upstream.id == link.upstream);
        // The entries of an upstream of another group would show which images that group uses.
        if upstream.is_none_or(|upstream| group.is_some_and(|group| upstream.group != group)) {
            continue;
        }
        let listed = listing.images.get(&key);
        details.stored.extend(listed.map(|listed| shown(&call, &configuration, &listing, &key, listed)));
        let (mut manifests, is_complete) = entries(&call, link.upstream, &repository, "manifests", false).await?;
        manifests.retain(|cached| cached.content.is_some());
        details.is_complete &= is_complete;
        details.newest_digest = details.newest_digest.or(manifests.first().map(|cached| cached.digest.to_string()));
        details.tags.extend(manifests.iter().filter_map(|cached| tag(&call, cached, pulls)));
    }
    details.tags.sort_by_key(|tag| Reverse(tag.pulls));
    details.teams = teams.into_iter().map(|(team, pulls)| TeamPulls { team: team.to_owned(), pulls }).collect();
    details.teams.sort_by_key(|team| Reverse(team.pulls));
    Reply::json(&details)
}

/// `None` if the entry is no tag.
fn tag(call: &Call, cached: &CachedEntry, pulls: Option<&ImagePulls>) -> Option<ImageTag> {
    let tag = cached.entry.reference.tag()?;
    let view = call.manage.snapshots.current().upstream(cached.entry.upstream)?;
    let validity = call.manage.client.validity(&view, cached.checked_at, call.manage.clock.now());
    Some(ImageTag {
        tag: tag.to_string(),
        upstream_id: cached.entry.upstream.0,
        digest: cached.digest.to_string(),
        fresh_until: (!validity.is_zero()).then(|| cached.checked_at.after(validity).into()),
        pulls: pulls.and_then(|pulls| pulls.tags.get(tag)).copied().unwrap_or_default(),
        counterpart: pulls.and_then(|pulls| pulls.counterparts.get(tag.as_str())).cloned(),
    })
}

/// The entries below `manifests` or `blobs` of a repository, newest first, and whether they are all.
async fn entries(
    call: &Call,
    upstream: UpstreamId,
    repository: &RepositoryName,
    kind: &str,
    reserved: bool,
) -> Result<(Vec<CachedEntry>, bool), ApiError> {
    let search = Some(format!("/{repository}/{kind}/"));
    let mut query = EntryQuery {
        upstream,
        repository: Some(repository.clone()),
        search,
        reserved,
        page: 1,
        per_page: limits::ENTRIES_PER_PAGE_MAX,
    };
    let mut entries = Vec::new();
    loop {
        let page = call.manage.entries(&query).await?;
        // A node of the previous version only searches, and also finds repositories whose name ends like this one.
        entries.extend(page.entries.into_iter().filter(|cached| cached.entry.repository == *repository));
        if !page.has_next || query.page == PAGES_MAX {
            return Ok((entries, !page.has_next && !page.is_cut));
        }
        query.page += 1;
    }
}

async fn purge(call: Call, ImagePurgeFields { image, reference }: ImagePurgeFields) -> Result<Reply, ApiError> {
    let repository: RepositoryName = image.parse().map_err(|_| ApiError::invalid("image"))?;
    let reference = reference.map(|text| text.parse()).transpose().map_err(|_| ApiError::invalid("reference"))?;
    let upstream = call.upstream(&call.configuration().await?, call.id())?.id;
    if let Some(reference) = reference {
        let entries = delete(&call, EntryRef { upstream, repository, reference }).await?;
        return Reply::json(&PurgedImage { entries, is_complete: true });
    }
    let mut purged = PurgedImage { entries: 0, is_complete: true };
    for (kind, reserved) in [("manifests", false), ("blobs", false), ("manifests", true)] {
        let (mut entries, is_complete) = entries(&call, upstream, &repository, kind, reserved).await?;
        // A tag takes its manifests and layers with it, and the audit log then has its name.
        entries.sort_by_key(|cached| cached.entry.reference.tag().is_none());
        purged.is_complete &= is_complete;
        for cached in entries {
            purged.entries += delete(&call, cached.entry).await?;
        }
    }
    Reply::json(&purged)
}

/// Returns 0 if the entry does not exist, and otherwise 1.
async fn delete(call: &Call, entry: EntryRef) -> Result<u64, ApiError> {
    if call.manage.entry(&entry).await?.is_none() {
        return Ok(0);
    }
    call.change(Command::PurgeEntry(entry)).await?;
    Ok(1)
}
