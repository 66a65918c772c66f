//! Downloads the newer images of a tag in the background, for the [platforms in use](crate::platforms).
//!
//! A tag can get ahead of what is stored in two ways:
//!
//! - It has moved, and the client that noticed only looked it up, or pulled another platform. The new image is
//!   downloaded so that it can be served in an outage.
//! - A rule still gives clients an older image. The newer ones are downloaded so that they are cached when the rule
//!   admits them.
//!
//! Both add little traffic, because clients would soon download these images anyway. They pause while the upstream is
//! failing.
//!
//! If a rule pins a tag to a digest, pulls do not ask the upstream for the tag. The tag is looked up here instead, so
//! that a newer image is noticed and its cooldown begins.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::time::Timestamp;
use roadstead_upstream::health::account::Circuit;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::last_pull::RecentPulls;
use super::{WarmUp, WarmUpError};
use crate::admission::Served;
use crate::fetch::error::FetchError;
use crate::fetch::prefetch::has_image_layers;
use crate::platforms::{StoredImages, UsedPlatform};

/// Requests for a tag repeat its downloads after as much time as has passed since it moved, within these bounds. That
/// retries failures, notices pulls that other gateways report late, adds the platforms that clients have begun to use,
/// and delays the eviction of images that a rule withholds.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_hours(1);
/// A moved tag is followed for this long after a client has last pulled one of its images. Without a limit, a tag that
/// is only looked up would be downloaded for ever.
const FOLLOWED_FOR: Duration = Duration::from_hours(7 * 24);
/// The most attestations that are downloaded for one platform. Real images have one.
const ATTESTATIONS_MAX: usize = 8;
/// The maximum number of tags per group whose images are downloaded concurrently.
const TAGS_AT_ONCE: usize = 2;
/// The maximum number of tags per group whose background downloads are queued or running. A tag above the limit is
/// queued when it is next requested.
const PENDING_MAX: usize = 1000;

/// A group's tag, the served manifest, and where and when the tag has last moved.
type Key = (GroupId, EntryRef, Digest, Option<(Digest, Timestamp)>);

pub struct NewerImages {
    warm_up: Arc<WarmUp>,
    /// Whether moved tags are followed, and not only those whose newest image is withheld.
    follows_moves: bool,
    /// Remembers recently started background downloads, so that not every pull starts one.
    /// The value says whether one of them has demoted the earlier images.
    started: TtlCache<Key, Arc<AtomicBool>>,
    pending: ConcurrencyLimits<GroupId>,
    running: ConcurrencyLimits<GroupId>,
    stopped: CancellationToken,
}

/// Why the newer images of a tag are downloaded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// Clients get the newest image.
    Moved,
    /// A rule gives clients an older one.
    Rule,
    /// Clients get an older one until the upstream works again.
    Outage,
}

/// The background downloads for one tag.
struct TagDownload {
    warm_up: Arc<WarmUp>,
    /// Valid only for `view`.
    permit: Permit,
    view: Arc<UpstreamView>,
    history: TagHistory,
    reason: Reason,
    /// The oldest first, because a cooldown admits that one first.
    images: Vec<Digest>,
    /// The earlier images, which no client gets under the tag once `images` are stored.
    left: Vec<Digest>,
    has_demoted: Arc<AtomicBool>,
}

/// What is downloaded of each image.
struct Wanted {
    platforms: Vec<UsedPlatform>,
    /// Positions in [`Tag::signatures`].
    signature_kinds: Vec<usize>,
}

impl NewerImages {
    pub fn new(warm_up: Arc<WarmUp>, clock: Arc<dyn Clock>, follows_moves: bool) -> Self {
        Self {
            warm_up,
            follows_moves,
            started: TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock),
            pending: ConcurrencyLimits::new(8 * PENDING_MAX, PENDING_MAX),
            running: ConcurrencyLimits::new(8 * TAGS_AT_ONCE, TAGS_AT_ONCE),
            stopped: CancellationToken::new(),
        }
    }

    /// Begins no more downloads.
    pub fn stop(&self) {
        self.stopped.cancel();
    }

    /// Called when a manifest is served. If a tag has led to it, downloads the tag's newer images in the background.
    /// Returns without waiting.
    pub fn served(&self, candidate: &Candidate, served: &Served) {
        let Served { resolved, is_selected, .. } = served;
        let history = resolved.history.as_deref().unwrap_or_default();
        let digest = resolved.manifest.digest;
        let newest = history.first().map(|newest| newest.digest);
        let is_withheld = newest.is_some_and(|newest| newest != digest);
        let is_followed = self.follows_moves && history.len() > 1;
        if !is_selected && !is_withheld && !is_followed {
            return;
        }
        let Some(tag) = candidate.tag().filter(|tag| tag.subject().is_none()) else { return };

        let permit = &candidate.permit;
        let entry = permit.entry(resolved.upstream, Reference::Tag(tag.clone()));
        let key = (permit.group(), entry, digest, newest.zip(moved_at(history)));
        if self.started.get(&key).is_some() {
            return;
        }

        let Some(place) = self.pending.try_take(&permit.group()) else { return };
        let has_demoted = self.started.last(&key).map(|last| last.answer).unwrap_or_default();
        self.started.insert(key.clone(), Arc::clone(&has_demoted), PAUSE_MAX);

        // A request for a tag delays only the eviction of its newest image.
        if newest != Some(digest) {
            self.warm_up.record_use(permit, resolved.upstream, Reference::Digest(digest));
        }

        if resolved.history.is_none() {
            let warm_up = Arc::clone(&self.warm_up);
            let permit = permit.clone().for_client(ClientKey::Background, None);
            let tag = Reference::Tag(tag.clone());
            self.spawn(async move {
                drop(warm_up.resolver.manifest(&permit, &tag).await);
                drop(place);
            });
            return;
        }

        let Some(download) = TagDownload::new(&self.warm_up, candidate, served, has_demoted) else { return };
        let (started, running) = (self.started.clone(), self.running.clone());
        self.spawn(async move {
            let pause = download.run(&running).await;
            started.insert(key, download.has_demoted, pause);
            drop(place);
        });
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(loop_detection::carried(self.stopped.clone().run_until_cancelled_owned(task)));
    }
}

fn moved_at(history: &[SeenDigest]) -> Option<Timestamp> {
    history.first().map(|newest| newest.returned_at.unwrap_or(newest.first_seen_at))
}

impl TagDownload {
    /// `None` if there is nothing to download.
    fn new(
        warm_up: &Arc<WarmUp>,
        candidate: &Candidate,
        served: &Served,
        has_demoted: Arc<AtomicBool>,
    ) -> Option<Self> {
        let Served { resolved, is_selected, .. } = served;
        let history = resolved.history.clone()?;
        let view = candidate.permit.registry().upstream(resolved.upstream)?;
        let digests: Vec<_> = history.iter().map(|seen| seen.digest).collect();

        let position = digests.iter().position(|digest| *digest == resolved.manifest.digest).unwrap_or(digests.len());
        let reason = match position {
            0 => Reason::Moved,
            _ if *is_selected && !resolved.status.is_outage() => Reason::Rule,
            _ => Reason::Outage,
        };

        let (newer, needed) = if *is_selected { (position, position + 1) } else { (1, 1) };
        let mut images: Vec<_> = digests.iter().copied().take(newer).rev().collect();
        let rules = candidate.rules_at(resolved.upstream);
        images.retain(|digest| rules.is_none_or(|rules| rules.recall(*digest).is_none()));
        if images.is_empty() {
            return None;
        }

        Some(Self {
            warm_up: Arc::clone(warm_up),
            permit: candidate.permit.at(view).for_client(ClientKey::Background, None),
            view: Arc::clone(view),
            history,
            reason,
            images,
            left: digests.into_iter().skip(needed).take(limits::DEMOTED_IMAGES_MAX).collect(),
            has_demoted,
        })
    }

    /// Downloads the images, and returns the pause before a request may repeat that.
    async fn run(&self, running: &ConcurrencyLimits<GroupId>) -> Duration {
        let _slot = running.take(&self.permit.group()).await;
        let is_done = Box::pin(self.attempt()).await;

        let is_interrupted = !is_done && (self.reason == Reason::Outage || self.is_paused());
        if is_interrupted { PAUSE_MIN } else { self.time_since_move().clamp(PAUSE_MIN, PAUSE_MAX) }
    }

    /// Returns whether nothing is left to do.
    async fn attempt(&self) -> bool {
        if self.is_paused() {
            return false;
        }

        let manifests = self.warm_up.resolver.manifests();
        let stored = StoredImages { manifests: &manifests, permit: &self.permit, view: &self.view };
        let wanted = match self.wanted(&stored).await {
            Ok(Some(wanted)) => wanted,
            Ok(None) => return true,
            Err(_) => return false,
        };

        let repository = self.permit.repository();
        let mut is_done = true;
        for digest in &self.images {
            match self.download(&stored, *digest, &wanted).await {
                Ok(()) | Err(WarmUpError::Fetch(FetchError::NotFound)) => {}
                Err(WarmUpError::RateBudget) => return false,
                Err(error) if self.is_paused() => {
                    debug!(%repository, %digest, error = error.detail(), "a newer image of a tag waits for its upstream");
                    return false;
                }
                Err(error) => {
                    warn!(%repository, %digest, error = error.detail(), "failed to prefetch a newer image of a tag");
                    is_done = false;
                }
            }
        }

        if is_done {
            self.demote_left_images(&stored, &wanted).await;
        }
        is_done
    }

    /// `None` if the tag is not worth following.
    async fn wanted(&self, stored: &StoredImages<'_>) -> Result<Option<Wanted>, MetaError> {
        // The previous image may have been pulled only a moment ago.
        if self.time_since_move() < PAUSE_MIN {
            self.warm_up.usage.send().await;
        }

        let mut platforms = stored.platforms_in_use().await?;
        if platforms.is_empty() {
            platforms.push(UsedPlatform::default());
        }

        let period = if self.reason == Reason::Moved { FOLLOWED_FOR } else { limits::PULLERS_KEPT };
        let pulls = RecentPulls { stored, since: self.warm_up.clock.now().before(period) };
        let signature_kinds = match pulls.newest_of(&self.history, &platforms).await? {
            Some(image) => pulls.signature_kinds(image).await?,
            None if self.reason == Reason::Moved => return Ok(None),
            None => Vec::new(),
        };
        Ok(Some(Wanted { platforms, signature_kinds }))
    }

    async fn download(&self, stored: &StoredImages<'_>, digest: Digest, wanted: &Wanted) -> Result<(), WarmUpError> {
        let Self { warm_up, permit, .. } = self;
        let image = stored.manifest(digest).await;

        // Clients read only parts of artifacts such as build caches, and these move with every build.
        if self.reason == Reason::Moved
            && let Some(image) = &image
            && image.traits.inner_indexes.is_empty()
            && index_entries(&image.bytes).iter().all(|entry| entry.platform.is_none())
            && !has_image_layers(&image.bytes)
        {
            return Ok(());
        }

        // Signatures come first, so that an image is never complete without them.
        let mut signatures = Vec::new();
        for (kind, tag) in Tag::signatures(&digest).enumerate() {
            if wanted.signature_kinds.contains(&kind) && !stored.has_answer(&tag).await {
                signatures.push(tag);
            }
        }
        if !signatures.is_empty() {
            self.spare_pull_limit()?;
            warm_up.fetch_signatures(permit, signatures).await?;
        }

        for UsedPlatform { platform, with_attestation } in &wanted.platforms {
            // Only manifests count towards a pull limit.
            if !stored.has_manifests(digest, platform).await {
                self.spare_pull_limit()?;
            }
            let attestations = warm_up.newer_image(permit, digest, std::slice::from_ref(platform)).await?.attestations;
            if !with_attestation {
                continue;
            }

            for attestation in attestations.into_iter().take(ATTESTATIONS_MAX) {
                if !stored.has_attestation(attestation).await {
                    self.spare_pull_limit()?;
                    warm_up.fetch_attestation(permit, attestation).await?;
                    warm_up.fetch_referrers(permit, attestation).await?;
                }
            }
        }
        Ok(())
    }

    /// Lets eviction begin with the earlier images that no client has pulled, unless an outage may still need them.
    async fn demote_left_images(&self, stored: &StoredImages<'_>, wanted: &Wanted) {
        if self.left.is_empty() || self.has_demoted.load(Ordering::Relaxed) {
            return;
        }
        for digest in &self.images {
            if !stored.is_complete(*digest, &wanted.platforms).await {
                return;
            }
        }

        let command = Command::DemoteImages {
            region: self.warm_up.metadata.region().clone(),
            upstream: self.view.upstream.id,
            repository: self.permit.repository().clone(),
            digests: self.left.clone(),
        };
        if self.warm_up.meta.propose(command).await.is_ok() {
            self.has_demoted.store(true, Ordering::Relaxed);
        }
    }

    /// Leaves the rest of a pull limit to clients.
    fn spare_pull_limit(&self) -> Result<(), WarmUpError> {
        if self.warm_up.client.is_rate_budget_low(&self.view) { Err(WarmUpError::RateBudget) } else { Ok(()) }
    }

    /// Whether the upstream is failing or limited. The requests of clients find out when that has ended.
    fn is_paused(&self) -> bool {
        let is_available = |circuit| self.warm_up.client.is_available(&self.view, circuit, self.permit.repository());
        !is_available(Circuit::Manifests) || !is_available(Circuit::Blobs)
    }

    fn time_since_move(&self) -> Duration {
        self.warm_up.clock.now().since(moved_at(&self.history).unwrap_or_default())
    }
}
