//! The handler that lists the cached images.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use roadstead_api::{
    DeletedTags, IMAGE_USE_DAYS, Image, ImageCounts, ImageKind, ImageOrder, ImageQuery, ImageStateCount, Images,
    TagState, v1,
};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::day::Day;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, EntryCountsQuery};
use roadstead_proto::records::statistics::Series;
use roadstead_proto::records::story::search::{STORIES_FOUND_MAX, StoryQuery};
use roadstead_proto::time::Timestamp;

use super::adoption::read_weeks;
use super::deleted_tags::Place;
use super::storage::for_each_object;
use super::unavailable_tags;
use crate::adoption::report::AdoptionReport;
use crate::adoption::weeks::{PullFilter, TeamCache};
use crate::call::{AllServicesCall, Call, DiagnosisCall, FromCall as _, ReportCall};
use crate::error::ApiError;
use crate::image_listing::{ImageKey, ImageListing, ListedImage};
use crate::reply::Reply;
use crate::report_cache::{ComputedReport, CountSource};
use crate::router::Route;
use crate::tag_statuses::{Recency, RepositoryStatus, TagStatuses};
use crate::v1::settings::upstreams::used_by;

/// Time limit of the search for failed pulls. Without a raft quorum the search takes longer, and the images are then
/// listed without their failures.
const FAILURES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the list waits for the states of the tags. Their computation continues, and a later request gets them.
const STATES_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_IMAGES, list)]
}

async fn list(call: AllServicesCall, query: ImageQuery) -> Result<Reply<Images>, ApiError> {
    let diagnosis = DiagnosisCall::from_call(Call::clone(&call), &call.services);
    let call = ReportCall::from_call(Call::clone(&call), &call.services);
    let configuration = call.configuration_for_page().await?;
    let group = call.listed_group(&configuration, query.group_id.as_ref())?;
    let listing = match &query.image {
        Some(name) => Arc::new(listing_of_image(&call, &configuration, group, name).await?),
        None => listing_of_all(&call, &configuration, group).await?,
    };

    let search = query.search.map(|text| text.to_ascii_lowercase());
    let digests = query.digest.map(|text| if text.contains(':') { text } else { format!("sha256:{text}") });
    let digests = digests.map(|start| listing.with_digest(&start.to_ascii_lowercase()));
    let hosts: HashMap<_, _> =
        configuration.upstreams.iter().map(|upstream| (upstream.id, upstream.settings.host())).collect();
    let name = |(repository, upstream): &ImageKey| {
        let host = hosts.get(upstream).map_or("", String::as_str);
        format!("{host}/{repository}")
    };
    // A plain word is not searched in hosts, or `docker` would find all images of Docker Hub.
    let contains = |key: &ImageKey, text: &str| {
        key.0.as_str().contains(text) || (text.contains(['.', ':']) && name(key).contains(text))
    };
    let matches = |key: &ImageKey| {
        query.image.as_deref().is_none_or(|text| key.0.as_str() == text || name(key) == text)
            && search.as_deref().is_none_or(|text| contains(key, text))
            && digests.as_ref().is_none_or(|digests| digests.contains_key(key))
    };
    let mut images: Vec<_> = listing.images.iter().filter(|(key, _)| matches(key)).collect();

    let used_since = Day::of(call.now()).before(IMAGE_USE_DAYS - 1).start();
    let attachments = images.iter().filter(|(_, image)| image.has_only_attachments()).count() as u64;
    let is_search = query.image.is_some() || search.is_some() || digests.is_some();
    let is_listed = |image: &ListedImage| is_search || !image.has_only_attachments();
    let listed = images.iter().map(|(_, image)| *image).filter(|image| is_listed(image));
    let matching = ImageCounts { attachments, ..counts(&call, listed, used_since) };
    images.retain(|(_, image)| is_listed(image) || query.only == Some(ImageKind::Attachments));

    // The states are computed for a whole group, which a request for one image must not cause.
    let states = if query.image.is_some() {
        ImageStates::default()
    } else {
        ImageStates::read(&call, &configuration, group).await
    };
    let state_counts = states.counts(images.iter().map(|(key, _)| *key));
    images.retain(|(key, _)| query.state.is_none() || states.of(key) == query.state);
    images.retain(|(_, image)| query.only.is_none_or(|kind| is_of_kind(&call, image, kind, used_since)));

    // The sort is stable, so ties stay in the order of their names.
    images.sort_by_key(|(_, image)| match query.order_by.unwrap_or(ImageOrder::Pulls) {
        ImageOrder::Pulls => Reverse(image.pulls),
        ImageOrder::Bytes => Reverse(image.bytes),
        ImageOrder::LastUsed => Reverse(image.last_used().0),
    });
    let (mut images, extent) = call.page.cut(images, |(key, image)| Image {
        digest: digests.as_ref().and_then(|digests| digests.get(key)).map(ToString::to_string),
        state: states.of(key),
        tags_in_state: states.status_of(key).map_or(0, |status| status.tags),
        refuses_pulls: states.status_of(key).is_some_and(|status| status.refuses_pulls),
        ..shown(&call, &configuration, &listing, key, image)
    });
    if query.image.is_none() {
        for image in &mut images {
            image.deleted_tags = deleted_tags(&call, &listing, image).await?;
        }
        tokio::time::timeout(unavailable_tags::TIMEOUT, states.add_unavailable_tags(&diagnosis, &mut images))
            .await
            .ok();
    }

    let similar = if matching.all == 0 { search.and_then(|text| listing.similar(&text)) } else { None };
    let body = Images {
        images,
        matching,
        states: state_counts,
        total_images: listing.images.len() as u64,
        total_bytes: listing.bytes,
        similar: similar.map(name),
        is_complete: !(listing.is_cut || (digests.is_some() && listing.lacks_digests)),
    };
    call.paged(&body, extent)
}

async fn deleted_tags(
    call: &ReportCall,
    listing: &ImageListing,
    image: &Image,
) -> Result<Option<DeletedTags>, ApiError> {
    let snapshot = call.snapshot();
    let registry = image.registry_id.and_then(|id| snapshot.registries.get(&RegistryId(id)));
    let (Some(registry), Ok(repository)) = (registry, image.image.parse::<RepositoryName>()) else { return Ok(None) };

    let key = (repository, UpstreamId(image.upstream_id));
    let (Some(view), Some(pulls)) = (registry.upstream(key.1), listing.pulls.get(&key)) else { return Ok(None) };
    let place = Place { call, registry, view, repository: &key.0 };
    Ok(place.deleted_tags(&pulls.tags).await?)
}

/// The statuses of the tags of each upstream, in the group that owns the upstream.
#[derive(Default)]
struct ImageStates(HashMap<UpstreamId, Arc<TagStatuses>>);

impl ImageStates {
    /// Leaves out the upstreams of any group whose statuses cannot be read in time.
    async fn read(call: &ReportCall, configuration: &Configuration, group: Option<GroupId>) -> Self {
        let owners: BTreeSet<GroupId> = owned_upstreams(configuration, group).map(|upstream| upstream.group).collect();
        let mut reads = Vec::new();
        for owner in &owners {
            let read = TagStatuses::of_group(&call.services.tag_statuses, &call.common, *owner, Recency::Current);
            reads.push(tokio::time::timeout(STATES_TIMEOUT, read));
        }
        let results = join_all(reads).await;

        let mut states = Self::default();
        for (owner, result) in owners.into_iter().zip(results) {
            let Ok(Ok(statuses)) = result else { continue };
            for upstream in owned_upstreams(configuration, Some(owner)) {
                states.0.insert(upstream.id, Arc::clone(&statuses));
            }
        }
        states
    }

    /// The most serious state of an image's tags. `None` if it is unknown.
    fn of(&self, key: &ImageKey) -> Option<TagState> {
        let statuses = self.0.get(&key.1)?;
        match statuses.repositories.get(key) {
            Some(status) => Some(status.state.into()),
            None => statuses.is_complete.then_some(TagState::Serving),
        }
    }

    async fn add_unavailable_tags(&self, call: &DiagnosisCall, images: &mut [Image]) {
        for image in images.iter_mut().filter(|image| image.tags_in_state > 0) {
            let Some(statuses) = self.0.get(&UpstreamId(image.upstream_id)) else { continue };
            image.unavailable_tags = unavailable_tags::count(call, statuses, image).await;
        }
    }

    fn status_of(&self, key: &ImageKey) -> Option<RepositoryStatus> {
        self.0.get(&key.1)?.repositories.get(key).copied()
    }

    fn counts<'a>(&self, keys: impl Iterator<Item = &'a ImageKey>) -> Vec<ImageStateCount> {
        let states: Vec<TagState> = keys.filter_map(|key| self.of(key)).collect();
        let count = |&state: &TagState| {
            let images = states.iter().filter(|other| **other == state).count() as u64;
            (images > 0).then_some(ImageStateCount { state, images })
        };
        TagState::ALL.iter().filter_map(count).collect()
    }
}

/// When a pull of the image last failed. Hidden from callers with the reader role, who may not see the failed pulls of
/// others.
fn failed_at(call: &ReportCall, image: &ListedImage) -> Option<Timestamp> {
    if call.caller.role > Role::Reader { image.failed_at } else { None }
}

fn is_of_kind(call: &ReportCall, image: &ListedImage, kind: ImageKind, used_since: Timestamp) -> bool {
    match kind {
        ImageKind::Hardened => image.is_hardened,
        ImageKind::Replaceable => image.is_replaceable,
        ImageKind::Unused => image.last_used() < used_since,
        ImageKind::Failing => failed_at(call, image).is_some(),
        ImageKind::Attachments => image.has_only_attachments(),
    }
}

fn counts<'a>(call: &ReportCall, images: impl Iterator<Item = &'a ListedImage>, used_since: Timestamp) -> ImageCounts {
    let mut counts = ImageCounts::default();
    for image in images {
        counts.all += 1;
        counts.hardened += u64::from(image.is_hardened);
        counts.replaceable += u64::from(image.is_replaceable);
        counts.failing += u64::from(failed_at(call, image).is_some());
        if is_of_kind(call, image, ImageKind::Unused, used_since) {
            counts.unused += 1;
            counts.unused_bytes += image.bytes - image.shared_bytes;
        }
    }
    counts
}

pub(super) fn shown(
    call: &ReportCall,
    configuration: &Configuration,
    listing: &ImageListing,
    key: &ImageKey,
    image: &ListedImage,
) -> Image {
    let (repository, id) = key;
    let upstream = configuration.upstream(*id);
    let registries: Vec<_> =
        configuration.registries_using(*id).filter(|registry| call.caller.can_see(registry.group)).collect();
    let snapshot = call.snapshot();
    let is_denied_by_registries = !registries.is_empty()
        && registries.iter().filter_map(|registry| snapshot.registries.get(&registry.id)).all(|view| {
            let Some(at) = view.upstream(*id) else { return false };
            let audiences = view.policy.audiences(&view.registry.name, &at.full_name(repository), call.now());
            audiences.iter().all(|audience| audience.of_image.denial(None).is_some())
        });

    // Another group may know the upstream under another host.
    let first = registries
        .iter()
        .min_by_key(|registry| (upstream.is_some_and(|own| own.group != registry.group), registry.id.0));
    let name = match upstream {
        Some(upstream) => upstream.full_name(upstream.group, repository).into(),
        None => repository.to_string(),
    };

    let pulled_tags = listing.pulls.get(key).into_iter().flat_map(|pulls| pulls.tags.keys());
    Image {
        image: repository.to_string(),
        name,
        upstream_id: id.0,
        upstream_name: upstream.map(|upstream| upstream.settings.name.clone()).unwrap_or_default(),
        registry_id: first.map(|registry| registry.id.0),
        bytes: image.bytes,
        shared_bytes: image.shared_bytes,
        pulls: image.pulls,
        pulled_tags: pulled_tags.filter(|tag| tag.subject().is_none()).count() as u64,
        state: None,
        tags_in_state: 0,
        refuses_pulls: false,
        deleted_tags: None,
        unavailable_tags: 0,
        last_used_at: image.last_used().into(),
        failed_at: failed_at(call, image).map(Into::into),
        denied: is_denied_by_registries
            || upstream.is_some_and(|upstream| !upstream.settings.policy().decide(repository, None).allowed),
        hardened: image.is_hardened,
        replaceable: image.is_replaceable,
        digest: None,
    }
}

/// The images of the upstreams that a group owns, and the pulls through its registries.
pub(super) async fn listing_of_all(
    call: &ReportCall,
    configuration: &Configuration,
    group: Option<GroupId>,
) -> Result<Arc<ImageListing>, ApiError> {
    let owned: BTreeSet<_> = owned_upstreams(configuration, group).map(|upstream| upstream.id).collect();
    let changes = call.common.changes.load(Ordering::Relaxed);
    let counts = call.common.meta.query(&EntryCountsQuery, Consistency::Local).await?.0.into_iter();
    let counts = counts.filter(|(id, _)| owned.contains(id));
    let source = CountSource { changes, entries: counts.map(|(id, count)| (id, count.epoch, count.entries)).collect() };

    let count = || compute_listing(call.clone(), configuration.clone(), group);
    call.services.image_listings.get(group, source, call.caller.group, count, call.until_end()).await
}

async fn compute_listing(
    call: ReportCall,
    configuration: Configuration,
    group: Option<GroupId>,
) -> Result<ComputedReport<ImageListing>, ApiError> {
    let mut listing = ImageListing::default();
    add_images(&call, &configuration, group, None, &mut listing).await?;
    add_failures(&call, &configuration, group, &mut listing).await;
    Ok(ComputedReport {
        rows_read: listing.rows_read,
        rows: listing.rows(),
        is_provisional: false,
        result: Arc::new(listing),
    })
}

/// Like [`listing_of_all`], but only for the repositories that `name` may refer to, with or without a host. It reads no
/// rows of other repositories, so its cost does not depend on the size of the cache.
pub(super) async fn listing_of_image(
    call: &ReportCall,
    configuration: &Configuration,
    group: Option<GroupId>,
    name: &str,
) -> Result<ImageListing, ApiError> {
    // Recognising the host of another group's upstream would reveal that the upstream exists.
    let used = group.map(|group| used_by(configuration, group)).unwrap_or_default();
    let hosts = configuration
        .upstreams
        .iter()
        .filter(|upstream| group.is_none_or(|group| upstream.group == group) || used.contains(&upstream.id))
        .flat_map(|upstream| [upstream.host_for(upstream.group), upstream.settings.host()]);
    let paths = hosts.filter_map(|host| name.strip_prefix(&host)?.strip_prefix('/')).chain([name]);
    let repositories: BTreeSet<RepositoryName> = paths.filter_map(|path| path.parse().ok()).collect();

    let mut listing = ImageListing::default();
    for repository in &repositories {
        add_images(call, configuration, group, Some(repository), &mut listing).await?;
    }
    add_failures(call, configuration, group, &mut listing).await;
    Ok(listing)
}

fn owned_upstreams(configuration: &Configuration, group: Option<GroupId>) -> impl Iterator<Item = &Upstream> {
    configuration.upstreams.iter().filter(move |upstream| group.is_none_or(|group| upstream.group == group))
}

/// Adds the sizes, pulls and hardened counterparts of one repository, or of all if `repository` is `None`.
async fn add_images(
    call: &ReportCall,
    configuration: &Configuration,
    group: Option<GroupId>,
    repository: Option<&RepositoryName>,
    listing: &mut ImageListing,
) -> Result<(), ApiError> {
    let hardened: HashMap<UpstreamId, bool> =
        owned_upstreams(configuration, group).map(|upstream| (upstream.id, upstream.settings.hardened)).collect();
    let is_complete =
        for_each_object(call, repository, |object| listing.add_object(object, &hardened, repository)).await?;
    listing.is_cut |= !is_complete;

    let mut report =
        AdoptionReport::new(&call.services.hardened_tags, configuration, &call.snapshot(), group).without_waiting();
    let filter = PullFilter { group, registry: None, repository };
    let mut teams = TeamCache::new(configuration);
    let mut weeks = read_weeks(call, Series::Images, filter, IMAGE_USE_DAYS).await;
    while let Some(week) = weeks.next().await {
        let week = week?;
        listing.is_cut |= !week.is_complete;
        for pulls in &week.pulls {
            listing.add_pulls(pulls, teams.of(pulls.image.group, &pulls.account));
        }
        report.add(week).await;
    }

    for replaceable in report.finish().images {
        let Ok(repository) = replaceable.image.parse() else { continue };
        let key = (repository, UpstreamId(replaceable.upstream_id));
        listing.add_counterpart(&key, replaceable.tag.unwrap_or_default(), replaceable.counterpart.tagged());
    }
    Ok(())
}

/// Marks the images whose pulls failed recently. The record of a failed pull names a registry but no upstream, so the
/// image is marked at every upstream of that registry.
async fn add_failures(
    call: &ReportCall,
    configuration: &Configuration,
    group: Option<GroupId>,
    listing: &mut ImageListing,
) {
    let now = call.now();
    let last_failures_since = Some(now.before(limits::FAILURES_SHOWN_FOR));
    let query = StoryQuery { group, last_failures_since, now, limit: STORIES_FOUND_MAX, ..StoryQuery::default() };
    let Ok((found, _)) = tokio::time::timeout(FAILURES_TIMEOUT, call.services.stories.search(&query)).await else {
        return;
    };

    for story in found.stories {
        // A 401, 403 or 404 is the correct response to a bad request, so it does not mark the image as failing.
        let is_fault = story.reference.is_some() && !matches!(story.status, 401 | 403 | 404);
        if !is_fault {
            continue;
        }

        let Some(repository) = story.repository else { continue };
        for link in configuration.links.iter().filter(|link| Some(link.registry) == story.registry) {
            listing.add_failure(&(repository.clone(), link.upstream), story.at);
        }
    }
}
