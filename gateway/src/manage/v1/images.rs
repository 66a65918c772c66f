//! The list of cached images (IM1).

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use futures::StreamExt as _;
use roadstead_proto::domain::configuration::Configuration;
use roadstead_proto::domain::daily::Day;
use roadstead_proto::domain::object::ObjectsQuery;
use roadstead_proto::domain::query::Consistency;
use roadstead_proto::domain::registry::{GroupId, UpstreamId};
use roadstead_proto::domain::time::Timestamp;
use tokio::time::Instant;

use super::adoption::{read_weeks, registries_of};
use super::listed_group;
use super::storage::COUNT_TIMEOUT;
use crate::adoption::report::AdoptionReport;
use crate::api::{IMAGE_USE_DAYS, Image, ImageCounts, ImageKind, ImageOrder, ImageQuery, Images};
use crate::manage::endpoint::Endpoint;
use crate::manage::error::ApiError;
use crate::manage::image_listing::{ImageKey, ImageListing, ListedImage, ListingSource};
use crate::manage::reply::Reply;
use crate::manage::request::Call;
use crate::manage::serve::Route;

pub(super) fn routes() -> Vec<Route> {
    let endpoint = Endpoint::get("IM1", "/api/v1/images", "List the cached images with their sizes and pulls");
    vec![Route::with(endpoint.may_miss().in_pages().answers::<Images>(), list)]
}

async fn list(call: Call, query: ImageQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let group = listed_group(&call, &configuration, query.group_id.as_ref())?;
    let listing = listing(&call, &configuration, group).await?;
    let search = query.search.map(|text| text.to_ascii_lowercase());
    let digests = query.digest.map(|text| if text.contains(':') { text } else { format!("sha256:{text}") });
    let digests = digests.map(|start| listing.with_digest(&start.to_ascii_lowercase()));
    let matches = |key: &ImageKey| {
        query.image.as_deref().is_none_or(|name| key.0.as_str() == name)
            && search.as_deref().is_none_or(|text| key.0.as_str().contains(text))
            && digests.as_ref().is_none_or(|digests| digests.contains_key(key))
    };
    let mut images: Vec<_> = listing.images.iter().filter(|(key, _)| matches(key)).collect();
    let used_since = Day::of(call.manage.clock.now()).before(IMAGE_USE_DAYS - 1).start();
    let matching = counts(images.iter().map(|(_, image)| *image), used_since);
    images.retain(|(_, image)| query.only.is_none_or(|kind| is_of_kind(image, kind, used_since)));
    // The sort is stable, so ties stay in the order of their names.
    images.sort_by_key(|(_, image)| match query.order_by.unwrap_or(ImageOrder::Pulls) {
        ImageOrder::Pulls => Reverse(image.pulls),
        ImageOrder::Bytes => Reverse(image.bytes),
        ImageOrder::LastUsed => Reverse(image.last_used().0),
    });
    let (images, extent) = call.page.cut(images, |(key, image)| Image {
        digest: digests.as_ref().and_then(|digests| digests.get(key)).map(ToString::to_string),
        ..shown(&call, &configuration, key, image)
    });
    let similar = search.filter(|_| matching.all == 0).and_then(|text| listing.similar(&text));
    let reply = Reply::json(&Images {
        images,
        matching,
        total_images: listing.images.len() as u64,
        total_bytes: listing.bytes,
        similar: similar.map(ToString::to_string),
        is_complete: !listing.is_cut,
    })?;
    Ok(reply.with(call.page.headers(extent, &call.base, &call.uri)))
}

fn is_of_kind(image: &ListedImage, kind: ImageKind, used_since: Timestamp) -> bool {
    match kind {
        ImageKind::Hardened => image.is_hardened,
        ImageKind::Replaceable => image.is_replaceable,
        ImageKind::Unused => image.last_used() < used_since,
    }
}

fn counts<'a>(images: impl Iterator<Item = &'a ListedImage>, used_since: Timestamp) -> ImageCounts {
    let mut counts = ImageCounts::default();
    for image in images {
        counts.all += 1;
        counts.hardened += u64::from(image.is_hardened);
        counts.replaceable += u64::from(image.is_replaceable);
        if is_of_kind(image, ImageKind::Unused, used_since) {
            counts.unused += 1;
            counts.unused_bytes += image.bytes - image.shared_bytes;
        }
    }
    counts
}

pub(super) fn shown(call: &Call, configuration: &Configuration, key: &ImageKey, image: &ListedImage) -> Image {
    let (repository, id) = key;
    let upstream = configuration.upstreams.iter().find(|upstream| upstream.id == *id);
    let links = configuration.links.iter().filter(|link| link.upstream == *id);
    let registries = links.filter_map(|link| configuration.registries.iter().find(|one| one.id == link.registry));
    Image {
        image: repository.to_string(),
        upstream_id: id.0,
        upstream_name: upstream.map(|upstream| upstream.settings.name.clone()).unwrap_or_default(),
        registry_id: registries.filter(|one| call.caller.can_see(one.group)).map(|one| one.id.0).min(),
        bytes: image.bytes,
        shared_bytes: image.shared_bytes,
        pulls: image.pulls,
        last_used_at: image.last_used().into(),
        hardened: image.is_hardened,
        replaceable: image.is_replaceable,
        digest: None,
    }
}

/// The images of the upstreams that a group owns, and the pulls through its registries.
pub(super) async fn listing(
    call: &Call,
    configuration: &Configuration,
    group: Option<GroupId>,
) -> Result<Arc<ImageListing>, ApiError> {
    let manage = &call.manage;
    let owned = configuration.upstreams.iter().filter(|upstream| group.is_none_or(|group| upstream.group == group));
    let hardened: HashMap<_, _> = owned.map(|upstream| (upstream.id, upstream.settings.hardened)).collect();
    let changes = manage.image_listings.changes();
    let counts = manage.meta.entry_counts(Consistency::Local).await?.0.into_iter();
    let counts = counts.filter(|(id, _)| hardened.contains_key(id));
    let source =
        ListingSource { changes, entries: counts.map(|(id, count)| (id, count.epoch, count.entries)).collect() };
    if let Some(listing) = manage.image_listings.get(group, &source) {
        return Ok(listing);
    }
    let _slot = manage.storage_counts.take(&call.caller.group).await;
    // The previous holder of the slot may have counted the same.
    if let Some(listing) = manage.image_listings.get(group, &source) {
        return Ok(listing);
    }
    let start = Instant::now();
    let mut listing = count_objects(call, &hardened).await?;
    count_pulls(call, configuration, group, &mut listing).await?;
    let listing = Arc::new(listing);
    manage.image_listings.keep(group, Arc::clone(&listing), source, start.elapsed());
    Ok(listing)
}

async fn count_objects(call: &Call, hardened: &HashMap<UpstreamId, bool>) -> Result<ImageListing, ApiError> {
    let end = Instant::now() + COUNT_TIMEOUT;
    let mut listing = ImageListing::default();
    let mut query = ObjectsQuery { region: call.manage.region.clone(), after: None, with_last_use: true };
    while Instant::now() < end {
        let page = call.manage.meta.objects(&query, Consistency::Local).await?;
        page.objects.iter().for_each(|object| listing.add_object(object, hardened));
        query.after = page.next;
        if query.after.is_none() {
            return Ok(listing);
        }
    }
    listing.is_cut = true;
    Ok(listing)
}

async fn count_pulls(
    call: &Call,
    configuration: &Configuration,
    group: Option<GroupId>,
    listing: &mut ImageListing,
) -> Result<(), ApiError> {
    let manage = &call.manage;
    let mut report =
        AdoptionReport::new(&manage.hardened_tags, configuration, &manage.snapshots.current(), group).without_waiting();
    let mut weeks = read_weeks(call, configuration, registries_of(configuration, group), IMAGE_USE_DAYS).await;
    while let Some(week) = weeks.next().await {
        let week = week?;
        listing.is_cut |= !week.is_complete;
        week.pulls.iter().for_each(|pulls| listing.add_pulls(pulls));
        report.add(week).await;
    }
    for replaceable in report.finish().images {
        let Ok(repository) = replaceable.image.parse() else { continue };
        let counterpart = format!("{}:{}", replaceable.counterpart.image, replaceable.counterpart.tag);
        let key = (repository, UpstreamId(replaceable.upstream_id));
        listing.add_counterpart(&key, replaceable.tag.unwrap_or_default(), counterpart);
    }
    Ok(())
}
