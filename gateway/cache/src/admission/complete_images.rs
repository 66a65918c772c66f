//! Finds the earlier images of a tag that serve its clients better than the one that it has moved to, while the rest of
//! that one cannot be downloaded. That is so while the tag cannot be confirmed, the pull limit is used up, or a part of the
//! image has failed its last download. Each pull tries such a part again. The failures of other images are no reason.
//!
//! A request for a tag does not say which platform the client will pull. The image is therefore judged for all
//! [platforms in use](crate::platforms).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use roadstead_access::authorization::Permit;
use roadstead_api::Platform;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::oci::manifest::IndexEntry;
use roadstead_base::single_flight::SingleFlight;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{ContentKind, EntryRef};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image::tag_history::SeenDigest;
use roadstead_proto::metadata::MetaError;
use roadstead_upstream::FAILING_WAIT;
use roadstead_upstream::requests::pacing::FAILURE_REUSED_FOR;
use tokio::time::timeout;

use crate::fetch::blobs::Blobs;
use crate::fetch::manifests::{Manifest, Manifests};
use crate::metadata_cache::FailedPart;
use crate::platforms::{Stored, StoredImages, UsedPlatform, platform_of};
use crate::resolve::{Resolved, Resolver};

/// How long a result is reused. A download can still complete an image while its upstream is only slow.
const REUSED_FOR: Duration = Duration::from_secs(2);

/// How long a pull waits for a search if there is no earlier result. Without one, it may get an image that it cannot
/// download, so it waits for as long as clients safely do.
const FIRST_SEARCH_MAX: Duration = Duration::from_secs(10);

/// A group's tag, and the image that it would get.
type Key = (GroupId, EntryRef, Digest);

pub(super) struct CompleteImages {
    resolver: Arc<Resolver>,
    manifests: Arc<Manifests>,
    blobs: Arc<Blobs>,
    /// How long a pull waits for a search before it uses the previous result.
    patience: Duration,
    known: TtlCache<Key, Vec<Digest>>,
    running: SingleFlight<Key, Vec<Digest>>,
}

/// For how many platforms an image is stored. More is better, and the first field matters most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Coverage {
    platforms: usize,
    with_attestations: usize,
    /// This decides if nobody has pulled the tag for months, or it was only warmed up.
    has_any_platform: bool,
}

impl CompleteImages {
    pub(super) fn new(resolver: Arc<Resolver>, blobs: Arc<Blobs>, patience: Duration) -> Self {
        let manifests = resolver.manifests();
        let known = TtlCache::bounded(&manifests.clock);
        Self { resolver, manifests, blobs, patience, known, running: SingleFlight::default() }
    }

    /// Whether an earlier image of the tag may have to replace `current`. This reads only memory.
    pub(super) fn may_fall_back(&self, permit: &Permit, current: &Resolved) -> bool {
        let Manifests { client, metadata, .. } = &*self.manifests;
        let has_trouble = |view: &Arc<UpstreamView>| {
            client.is_rate_budget_used_up(view) || !metadata.failures.failed_parts(view, permit.repository()).is_empty()
        };
        current.history.as_ref().is_some_and(|history| history.len() > 1)
            && (current.status.is_outage() || permit.registry().upstream(current.upstream).is_some_and(has_trouble))
    }

    /// If `current` cannot be downloaded, returns the status of a response with an earlier image.
    pub(super) async fn outage(&self, permit: &Permit, current: &Resolved) -> Option<CacheStatus> {
        if current.status.is_outage() {
            return Some(current.status);
        }

        let view = permit.registry().upstream(current.upstream)?;
        let reason = if self.manifests.client.is_rate_budget_used_up(view) {
            "rate_limited"
        } else {
            let permit = &permit.at(view);
            let parts = self.failed_parts(permit, view, &current.manifest).await;
            let retries = parts.iter().map(async |part| (part, self.has_recovered(permit, view, part).await));
            let (part, _) = join_all(retries).await.into_iter().find(|(_, has_recovered)| !has_recovered)?;
            part.error.reason()
        };
        Some(CacheStatus::Stale { reason, by: Duration::ZERO })
    }

    /// The parts of `image` whose last download has failed.
    pub(super) async fn failed_parts(
        &self,
        permit: &Permit,
        view: &Arc<UpstreamView>,
        image: &Manifest,
    ) -> Vec<FailedPart> {
        let mut failed = self.manifests.metadata.failures.failed_parts(view, permit.repository());
        if !failed.is_empty() {
            let parts = StoredImages { manifests: &self.manifests, permit, view }.parts(image).await;
            failed.retain(|part| parts.contains(&part.digest));
        }
        failed
    }

    /// Tries a failed part again, and waits a second for its first byte. The download goes on after that.
    async fn has_recovered(&self, permit: &Permit, view: &UpstreamView, part: &FailedPart) -> bool {
        if self.manifests.clock.monotonic().since(part.at) < FAILURE_REUSED_FOR {
            return false;
        }

        let retry = async {
            if part.kind == ContentKind::Manifest {
                return self.resolver.manifest(permit, &Reference::Digest(part.digest)).await.is_ok();
            }
            match self.blobs.find(permit, &part.digest, &[]).await {
                // Only the last byte shows whether damage has been repaired.
                Ok(source) if part.error.is_damage_anywhere() => self.blobs.until_stored(source, drop).await,
                source => source.is_ok(),
            }
        };

        let has_recovered = timeout(FAILING_WAIT, retry).await == Ok(true);
        if has_recovered {
            self.manifests.metadata.failures.forget_part(view, permit.repository(), part.digest);
        }
        has_recovered
    }

    /// The earlier images of `tag` that are stored for more clients than `current` is, the best one first.
    pub(super) async fn better_than(&self, permit: &Permit, tag: &Tag, current: &Resolved) -> Vec<Digest> {
        let (Some(view), Some(history)) = (permit.registry().upstream(current.upstream), &current.history) else {
            return Vec::new();
        };
        if history.last().is_none_or(|oldest| oldest.digest == current.manifest.digest) {
            return Vec::new();
        }

        let entry = permit.entry(current.upstream, Reference::Tag(tag.clone()));
        let key = (permit.group(), entry, current.manifest.digest);
        if let Some(better) = self.known.get(&key) {
            return better;
        }

        let manifests = Arc::clone(&self.manifests);
        let permit = permit.at(view);
        let view = Arc::clone(view);
        let history = history.clone();
        let image = current.manifest.clone();
        let (known, known_key) = (self.known.clone(), key.clone());
        let search = move || async move {
            let stored = StoredImages { manifests: &manifests, permit: &permit, view: &view };
            // What cannot be read must neither take a tag back to an earlier image, nor undo an earlier result.
            let previous = || known.last(&known_key).map(|last| last.answer).unwrap_or_default();
            let better = rank_earlier_images(&stored, &history, &image).await.unwrap_or_else(|_| previous());
            known.insert(known_key, better.clone(), REUSED_FOR);
            better
        };

        let previous = self.known.last(&key).map(|last| last.answer);
        let patience = if previous.is_some() { self.patience } else { FIRST_SEARCH_MAX };
        match timeout(patience, self.running.run(key, search)).await {
            Ok(Ok((better, _))) => better,
            _ => previous.unwrap_or_default(),
        }
    }
}

async fn rank_earlier_images(
    stored: &StoredImages<'_>,
    history: &[SeenDigest],
    current: &Manifest,
) -> Result<Vec<Digest>, MetaError> {
    // The upstream would not serve a platform that the publisher has dropped either.
    let entries = stored.entries(current).await;
    let mut wanted = stored.platforms_in_use().await?;
    wanted.retain(|used| used.is_offered_by(&entries));

    let to_beat = coverage(stored, current, &wanted).await;
    if to_beat.has_any_platform && to_beat.with_attestations == wanted.len() {
        return Ok(Vec::new());
    }

    let mut better = Vec::new();
    let position = history.iter().position(|seen| seen.digest == current.digest).unwrap_or(history.len());
    for seen in history.iter().skip(position + 1) {
        if let Some(image) = stored.manifest(seen.digest).await {
            let coverage = coverage(stored, &image, &wanted).await;
            if coverage > to_beat {
                better.push((coverage, seen.digest));
            }
        }
    }

    // The sort is stable, so the newest of equally good images comes first.
    better.sort_by_key(|(coverage, _)| std::cmp::Reverse(*coverage));
    Ok(better.into_iter().map(|(_, digest)| digest).collect())
}

async fn coverage(stored: &StoredImages<'_>, image: &Manifest, wanted: &[UsedPlatform]) -> Coverage {
    let entries = stored.entries(image).await;
    let mut coverage = Coverage::default();
    for used in wanted {
        let part = stored.stored_for(image, &entries, used).await;
        coverage.platforms += usize::from(part >= Stored::WithoutAttestation);
        coverage.with_attestations += usize::from(part == Stored::Everything);
    }

    coverage.has_any_platform = coverage.platforms > 0 || has_any_platform(stored, image, &entries).await;
    coverage
}

async fn has_any_platform(stored: &StoredImages<'_>, image: &Manifest, entries: &[IndexEntry]) -> bool {
    let mut listed: Vec<_> = entries.iter().filter_map(platform_of).collect();
    listed.push(Platform::default());

    for platform in listed {
        let used = UsedPlatform { platform, with_attestation: false };
        if stored.stored_for(image, entries, &used).await == Stored::Everything {
            return true;
        }
    }
    false
}
