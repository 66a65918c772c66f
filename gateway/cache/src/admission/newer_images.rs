//! Downloads the newer images of a tag in the background, for the [platforms in use](super::tag_use).
//!
//! A tag can get ahead of what is stored in two ways:
//!
//! - It has moved, and the client that noticed only looked it up, or pulled another platform. The new image is
//!   downloaded so that it can be served in an outage.
//! - A rule still gives clients an older image. The newer ones are downloaded so that they are cached when the rule
//!   admits them.
//!
//! Both add little traffic, because clients would soon download these images anyway.
//!
//! If a rule pins a tag to a digest, pulls do not ask the upstream for the tag. The tag is looked up here instead, so
//! that a newer image is noticed and its cooldown begins.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::{Candidate, Permit};
use roadstead_base::headers::loop_detection;
use roadstead_base::limits::concurrency::{ClientKey, ConcurrencyLimits};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::oci::manifest::index_entries;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image::tag_history::{SeenDigest, TagHistory};
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use roadstead_upstream::health::source::Circuit;
use tracing::warn;

use super::Served;
use super::tag_use::{StoredImages, TagUse, UsedPlatform};
use crate::fetch::error::FetchError;
use crate::fetch::prefetch::has_image_layers;
use crate::warm_up::{WarmUp, WarmUpError};

/// Requests for a tag repeat its downloads this often. That adds the platforms that clients have begun to use, and
/// delays the eviction of images that a rule withholds.
const RECHECK_AFTER: Duration = Duration::from_hours(1);
/// The pause after a download has failed, or was not worth its cost.
const RETRY_AFTER: Duration = Duration::from_mins(5);
/// A moved tag is followed for this long after a client has last downloaded one of its images. Without a limit, a tag
/// that is only looked up would be downloaded for ever.
const FOLLOWED_FOR: Duration = Duration::from_hours(7 * 24);
/// The time within which every gateway reports its downloads to the metadata.
const PULLS_REPORTED_WITHIN: Duration = Duration::from_secs(6);
/// The most attestations that are downloaded for one platform. Real images have one.
const ATTESTATIONS_MAX: usize = 8;
/// The maximum number of tags per group whose images are downloaded concurrently.
const TAGS_AT_ONCE: usize = 2;
/// The maximum number of tags per group whose background downloads are queued or running. A tag above the limit is
/// queued when it is next requested.
const PENDING_MAX: usize = 1000;

/// A tag, the served manifest, and where and when the tag has last moved.
type Key = (EntryRef, Digest, Option<(Digest, Timestamp)>);

pub struct NewerImages {
    warm_up: Arc<WarmUp>,
    /// Whether moved tags are followed, and not only those whose newest image a rule withholds.
    follows_moves: bool,
    /// Remembers recently started background downloads, so that not every pull starts one.
    started: TtlCache<Key, ()>,
    pending: ConcurrencyLimits<GroupId>,
    running: ConcurrencyLimits<GroupId>,
}

/// The background downloads for one tag.
struct TagDownload {
    warm_up: Arc<WarmUp>,
    /// Valid only for `view`.
    permit: Permit,
    view: Arc<UpstreamView>,
    history: TagHistory,
    served: Digest,
    /// Whether clients get `served` in place of `images`.
    is_withheld: bool,
    /// The oldest first, because a cooldown admits that one first.
    images: Vec<Digest>,
}

impl NewerImages {
    pub fn new(warm_up: Arc<WarmUp>, clock: Arc<dyn Clock>, follows_moves: bool) -> Self {
        Self {
            warm_up,
            follows_moves,
            started: TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock),
            pending: ConcurrencyLimits::new(8 * PENDING_MAX, PENDING_MAX),
            running: ConcurrencyLimits::new(8 * TAGS_AT_ONCE, TAGS_AT_ONCE),
        }
    }

    /// Called when a manifest is served. If a tag has led to it, downloads the tag's newer images in the background.
    /// Returns without waiting.
    pub fn served(&self, candidate: &Candidate, Served { resolved, is_selected, .. }: &Served) {
        let history = resolved.history.as_deref().unwrap_or_default();
        let served = resolved.manifest.digest;
        let newest = history.first().map(|newest| newest.digest);
        // Without a rule, that happens while an upstream is too slow to be waited for. No client would then ever download
        // the newest image.
        let is_withheld = newest.is_some_and(|newest| newest != served);
        let is_followed = self.follows_moves && history.len() > 1;
        if !is_selected && !is_withheld && !is_followed {
            return;
        }
        let Some(tag) = candidate.tag().filter(|tag| tag.subject().is_none()) else { return };

        let permit = &candidate.permit;
        let last_move = newest.zip(moved_at(history));
        let key = (permit.entry(resolved.upstream, Reference::Tag(tag.clone())), served, last_move);
        if self.started.get(&key).is_some() {
            return;
        }
        let Some(view) = permit.registry().upstream(resolved.upstream) else { return };
        let Some(place) = self.pending.try_take(&permit.group()) else { return };
        self.started.insert(key.clone(), (), RECHECK_AFTER);

        let warm_up = Arc::clone(&self.warm_up);
        // A request for a tag delays only the eviction of its newest image.
        if newest != Some(served) {
            warm_up
                .usage
                .record_revalidation(permit.group(), permit.entry(resolved.upstream, Reference::Digest(served)));
        }

        let Some(history) = resolved.history.clone() else {
            let permit = permit.clone().for_client(ClientKey::Background, None);
            let tag = Reference::Tag(tag.clone());
            tokio::spawn(loop_detection::carried(async move {
                drop(warm_up.resolver.manifest(&permit, &tag).await);
                drop(place);
            }));
            return;
        };

        let mut images = Vec::from_iter(newest);
        if *is_selected {
            images = history.iter().map(|seen| seen.digest).take_while(|digest| *digest != served).collect();
            images.reverse();
        }
        let rules = candidate.rules_at(resolved.upstream);
        images.retain(|digest| rules.is_none_or(|rules| rules.recall(*digest).is_none()));
        if images.is_empty() {
            return;
        }

        let permit = permit.at(view).for_client(ClientKey::Background, None);
        let view = Arc::clone(view);
        let download = TagDownload { warm_up, permit, view, history, served, is_withheld, images };
        let started = self.started.clone();
        let running = self.running.clone();
        tokio::spawn(loop_detection::carried(async move {
            let _place = place;
            let mut pause = download.run_in_turn(&running).await;
            if download.has_just_moved() {
                tokio::time::sleep(PULLS_REPORTED_WITHIN).await;
                pause = download.run_in_turn(&running).await;
            }
            if let Some(pause) = pause {
                started.insert(key, (), pause);
            }
        }));
    }
}

fn moved_at(history: &[SeenDigest]) -> Option<Timestamp> {
    history.first().map(|newest| newest.returned_at.unwrap_or(newest.first_seen_at))
}

impl TagDownload {
    /// Whether other gateways may not have reported the last pulls of the previous image yet.
    fn has_just_moved(&self) -> bool {
        moved_at(&self.history).is_some_and(|at| self.warm_up.clock.now().since(at) < PULLS_REPORTED_WITHIN)
    }

    async fn run_in_turn(&self, running: &ConcurrencyLimits<GroupId>) -> Option<Duration> {
        let _slot = running.take(&self.permit.group()).await;
        Box::pin(self.run()).await
    }

    /// If something is left to do, returns the pause before the next attempt.
    async fn run(&self) -> Option<Duration> {
        let WarmUp { resolver, client, usage, clock, .. } = &*self.warm_up;
        let repository = self.permit.repository();
        let is_paused = |circuit| client.is_paused(&self.view, circuit, repository);
        if is_paused(Circuit::Manifests) || is_paused(Circuit::Blobs) {
            return Some(limits::FAULT_TTL);
        }

        // The previous image may have been pulled only a moment ago.
        if self.has_just_moved() {
            usage.send().await;
        }

        let manifests = resolver.manifests();
        let stored = StoredImages { manifests: &manifests, permit: &self.permit, view: &self.view };
        let Ok(mut tag_use) = stored.tag_use(&self.history, self.served).await else { return Some(RETRY_AFTER) };

        if self.is_withheld && tag_use.platforms.is_empty() {
            tag_use.platforms.push(UsedPlatform::default());
        }
        if !self.is_withheld && tag_use.last_pulled_at.is_none_or(|at| clock.now().since(at) >= FOLLOWED_FOR) {
            return Some(RETRY_AFTER);
        }

        let mut pause = None;
        for digest in &self.images {
            match self.download(&stored, *digest, &tag_use).await {
                Ok(()) | Err(WarmUpError::Fetch(FetchError::NotFound)) => {}
                Err(WarmUpError::RateBudget) => return Some(RETRY_AFTER),
                Err(error) => {
                    warn!(%repository, %digest, error = error.detail(), "failed to prefetch a newer image of a tag");
                    pause = Some(RETRY_AFTER);
                }
            }
        }
        pause
    }

    async fn download(&self, stored: &StoredImages<'_>, digest: Digest, tag_use: &TagUse) -> Result<(), WarmUpError> {
        let Self { warm_up, permit, .. } = self;

        // Clients read only parts of artifacts such as build caches, and these move with every build.
        if !self.is_withheld
            && let Some(manifest) = stored.manifest(digest).await
            && manifest.traits.inner_indexes.is_empty()
            && index_entries(&manifest.bytes).iter().all(|entry| entry.platform.is_none())
            && !has_image_layers(&manifest.bytes)
        {
            return Ok(());
        }

        // Signatures come first, so that an image is never complete without them.
        let mut signatures = Vec::new();
        for (kind, tag) in Tag::signatures(&digest).enumerate() {
            if tag_use.signature_kinds.contains(&kind) && !stored.has_answer(&tag).await {
                signatures.push(tag);
            }
        }
        if !signatures.is_empty() {
            self.spare_rate_limit()?;
            warm_up.fetch_signatures(permit, signatures).await?;
        }

        for UsedPlatform { platform, with_attestation } in &tag_use.platforms {
            self.spare_rate_limit()?;
            let attestations = warm_up.newer_image(permit, digest, std::slice::from_ref(platform)).await?.attestations;
            if !with_attestation {
                continue;
            }

            for attestation in attestations.into_iter().take(ATTESTATIONS_MAX) {
                if !stored.has_attestation(attestation).await {
                    self.spare_rate_limit()?;
                    warm_up.fetch_attestation(permit, attestation).await?;
                    warm_up.fetch_referrers(permit, attestation).await?;
                }
            }
        }
        Ok(())
    }

    fn spare_rate_limit(&self) -> Result<(), WarmUpError> {
        if self.warm_up.client.is_rate_budget_low(&self.view) { Err(WarmUpError::RateBudget) } else { Ok(()) }
    }
}
