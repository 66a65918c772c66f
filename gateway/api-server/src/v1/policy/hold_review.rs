//! The handler that shows what accepting a held repository would release.
//!
//! Accepting ends the TTL of every tag, so the cache alone cannot tell. The review first asks the upstreams about the tags
//! that were pulled most recently, and then asks the admission decision which images the hold keeps waiting.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use roadstead_access::authentication::Principal;
use roadstead_api::{AcceptRepository, GroupName, HoldReview, NewImage, v1};
use roadstead_cache::admission::facts;
use roadstead_cache::warm_up::{WarmUpError, WarmUpRequest};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image::tag_history::{SeenDigest, TagHistory};
use roadstead_proto::metadata::query::MovedTagsQuery;
use roadstead_proto::policy::{Audience, ImageRules, Obstacle, StoredEvidence};
use roadstead_proto::records::facts::InUseQuery;
use roadstead_proto::time::Timestamp;
use tokio::time::{Instant, timeout_at};

use super::holds::{Source, holds_to_end, sources};
use crate::call::{Call, MaintenanceCall};
use crate::error::ApiError;
use crate::router::Route;

/// The most tags that one review revalidates.
const CHECKED_TAGS_MAX: usize = 50;
const CONCURRENT_CHECKS: usize = 10;
/// How long a review waits for the upstreams altogether.
const PATIENCE: Duration = Duration::from_secs(10);
/// The most tags in the answer to a [`MovedTagsQuery`].
const MOVED_TAGS_MAX: usize = 100;
/// The most digests in one query.
const BATCH: usize = 200;

type Tags = BTreeMap<(UpstreamId, Tag), KnownTag>;

struct KnownTag {
    history: TagHistory,
    /// When a client last pulled one of the tag's images, to within an hour, or else when a request found its newest one.
    pulled_at: Timestamp,
}

/// Images by tag and digest, with the time at which each was first seen.
type Images = BTreeMap<(Tag, Digest), Timestamp>;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::REVIEW_HOLD, review)]
}

async fn review(
    call: MaintenanceCall,
    group_name: GroupName,
    request: AcceptRepository,
) -> Result<HoldReview, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?.id;
    let holds = holds_to_end(&call, &configuration, group, &request)?;
    let name = &holds[0].name;

    call.common.snapshots.wait_for(configuration.revision).await;
    let snapshot = call.snapshot();
    let sources = sources(&snapshot, name, |group| holds.iter().any(|hold| hold.covers(group)));

    let mut review = HoldReview::default();
    let mut tags = known_tags(&call, name, &sources, &mut review.gaps).await?;
    revalidate(&call, name, &sources, &mut tags, &mut review).await;

    let (mut waiting, mut returned) = (Images::new(), Images::new());
    for source in &sources {
        let of_source = || tags.iter().filter(|((upstream, _), _)| *upstream == source.view.upstream.id);
        let digests = of_source().flat_map(|(_, known)| known.history.iter().map(|seen| seen.digest)).collect();
        let facts = read_facts(&call, source, digests).await?;

        let registry = source.registry;
        for Audience { of_image: rules, .. } in registry.policy.audiences(&registry.registry.name, name, call.now()) {
            for ((_, tag), known) in of_source() {
                let evidence = facts.with_history(known.history.clone());
                let entry = |seen: &SeenDigest| ((tag.clone(), seen.digest), seen.first_seen_at);
                waiting.extend(known.history.iter().filter(|seen| is_waiting(&rules, tag, seen, &evidence)).map(entry));
                returned.extend(known.history.first().filter(|seen| is_back(&rules, tag, seen, &evidence)).map(entry));
            }
        }
    }

    Ok(HoldReview { waiting: listed(name, waiting), returned: listed(name, returned), ..review })
}

/// Reads the tags that clients have pulled, and those that have moved most recently, which include the refused ones.
async fn known_tags(
    call: &Call,
    name: &FullName,
    sources: &[Source<'_>],
    gaps: &mut Vec<String>,
) -> Result<Tags, ApiError> {
    let mut tags = Tags::new();

    // At a shared upstream, the tags of a group without this hold must be neither revealed nor moved.
    let upstreams: BTreeMap<_, _> =
        sources.iter().map(|source| ((source.view.upstream.id, source.registry.registry.group), source)).collect();
    for (&(upstream, group), source) in &upstreams {
        if !call.caller.can_see(source.view.upstream.group) {
            gaps.push("At a shared upstream, only the tags that your group has pulled were reviewed.".to_owned());
        }

        let repository = source.repository.clone();
        let query = MovedTagsQuery { upstream, repository, after: Timestamp(0), group: Some(group) };
        let moved = call.common.newest_available(&query).await?;
        if moved.len() >= MOVED_TAGS_MAX {
            gaps.push(format!(
                "Tags that no client has received were reviewed only if they are among the {MOVED_TAGS_MAX} newest."
            ));
        }
        for view in moved {
            let (Some(tag), Some(current)) = (view.entry.reference.tag(), view.history.first()) else { continue };
            let pulled_at = current.first_seen_at;
            tags.insert((upstream, tag.clone()), KnownTag { history: view.history, pulled_at });
        }
    }
    gaps.dedup();

    for group in BTreeSet::from_iter(sources.iter().map(|source| source.registry.registry.group)) {
        let mut query =
            InUseQuery { group, name: Some(name.clone()), now: call.now(), with_platforms: true, after: None };
        loop {
            let page = call.common.newest_available(&query).await?;
            for image in page.images.into_iter().filter(|image| upstreams.contains_key(&(image.upstream, group))) {
                for cached in image.tag_entries.into_iter().filter(|cached| cached.tag.subject().is_none()) {
                    let new = KnownTag { history: cached.entry.history, pulled_at: image.last_used_at };
                    let known = tags.entry((image.upstream, cached.tag)).or_insert(new);
                    known.pulled_at = known.pulled_at.max(image.last_used_at);
                }
            }

            query.after = page.next;
            if query.after.is_none() {
                break;
            }
        }
    }
    Ok(tags)
}

/// Updates the most recently pulled of `tags` from their upstreams, and notes in `review` which ones were left out.
async fn revalidate(
    call: &MaintenanceCall,
    name: &FullName,
    sources: &[Source<'_>],
    tags: &mut Tags,
    review: &mut HoldReview,
) {
    // Pulls are known only to the hour. Within one, tags that have moved before come first, so that a tag for every
    // commit does not crowd out `latest`.
    let now = call.now();
    let mut chosen: Vec<_> = tags.keys().cloned().collect();
    chosen.sort_by_cached_key(|key| {
        let KnownTag { history, pulled_at } = &tags[key];
        (now.since(*pulled_at).as_secs() / 3600, history.len() == 1, Reverse(*pulled_at))
    });
    chosen.truncate(CHECKED_TAGS_MAX);
    if tags.len() > chosen.len() {
        review.gaps.push(format!(
            "Only the {CHECKED_TAGS_MAX} most recently pulled of {} tags were checked. To check another, run `roadstead \
             image warm {name}:TAG`.",
            tags.len()
        ));
    }

    let deadline = Instant::now() + PATIENCE;
    let mut checks = Vec::new();
    for (upstream, tag) in chosen {
        checks.push(async move {
            let answer = current_digest(call, sources, upstream, format!("{name}:{tag}"), deadline).await;
            ((upstream, tag), answer)
        });
    }
    let answers: Vec<_> = futures::stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS).collect().await;

    let mut failures = BTreeMap::<String, BTreeSet<String>>::new();
    for (key, answer) in answers {
        match answer {
            Ok(digest) => {
                review.checked_tags += 1;
                if let (Some(digest), Some(known)) = (digest, tags.get_mut(&key)) {
                    known.history = known.history.with(SeenDigest::new(digest, call.now()));
                }
            }
            Err(reason) => {
                failures.entry(reason).or_default().insert(key.1.to_string());
            }
        }
    }
    for (reason, tags) in failures {
        review.gaps.push(format!("Could not check {}: {reason}.", Vec::from_iter(tags).join(", ")));
    }
}

/// Asks an upstream for the digest of a tag, through the first registry whose rules lead there. `None` if the tag is gone.
async fn current_digest(
    call: &MaintenanceCall,
    sources: &[Source<'_>],
    upstream: UpstreamId,
    image: String,
    deadline: Instant,
) -> Result<Option<Digest>, String> {
    const TOO_SLOW: &str = "the upstream did not answer in time";
    if Instant::now() >= deadline {
        return Err(TOO_SLOW.to_owned());
    }

    let principal = Principal::Authenticated(call.caller.clone());
    let mut answer = Err(WarmUpError::NoRegistry);
    for source in sources {
        if source.view.upstream.id != upstream {
            continue;
        }

        let request = WarmUpRequest {
            principal: &principal,
            anonymous_pull: call.common.anonymous_pull,
            registry: source.registry.registry.id,
            platforms: &[],
        };
        let check = call.services.warm_up.revalidate(request, &image, upstream);
        answer = timeout_at(deadline, check).await.map_err(|_| TOO_SLOW)?;
        if !matches!(answer, Err(WarmUpError::Denied(_) | WarmUpError::Rerouted)) {
            break;
        }
    }
    answer.map_err(|error| match error {
        WarmUpError::Unconfirmed => {
            "the upstream gave no usable answer (`roadstead image explain` shows why)".to_owned()
        }
        error => error.to_string(),
    })
}

async fn read_facts(call: &Call, source: &Source<'_>, digests: BTreeSet<Digest>) -> Result<StoredEvidence, ApiError> {
    let mut all = Vec::new();
    for batch in Vec::from_iter(digests).chunks(BATCH) {
        let mut query = facts::query(source.registry, source.view, &source.repository, batch.to_vec());
        query.with_platforms = true;
        all.extend(call.common.newest_available(&query).await?.facts);
    }
    Ok(StoredEvidence::new(all))
}

/// Whether the hold keeps the digest from the tag. A recalled digest does not wait, because accepting leaves it blocked.
fn is_waiting(rules: &ImageRules, tag: &Tag, seen: &SeenDigest, evidence: &StoredEvidence) -> bool {
    matches!(rules.obstacle_of_hold(tag, seen, evidence), Ok(Some(Obstacle::Unaccepted { .. })))
        && !matches!(rules.recall_within(seen.digest, evidence), Ok(Some(_)))
}

/// Whether the tag has moved back to the digest during the hold, and serves it.
fn is_back(rules: &ImageRules, tag: &Tag, seen: &SeenDigest, evidence: &StoredEvidence) -> bool {
    rules.open_hold().is_some_and(|hold| seen.returned_at > Some(hold.since))
        && rules.decide(&Reference::Tag(tag.clone()), evidence).digest() == Some(seen.digest)
}

fn listed(name: &FullName, images: Images) -> Vec<NewImage> {
    let mut images = Vec::from_iter(images);
    images.sort_by_key(|(_, first_seen_at)| Reverse(*first_seen_at));

    let shown = |((tag, digest), at): ((Tag, Digest), Timestamp)| NewImage {
        image: format!("{name}:{tag}"),
        digest: digest.to_string(),
        first_seen_at: at.into(),
    };
    images.into_iter().map(shown).collect()
}
