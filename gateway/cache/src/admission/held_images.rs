//! Downloads the newer images of a tag in the background, while a cooldown rule (a minimum age for images) still gives
//! clients an older one.
//!
//! Such an image is then cached when its cooldown ends. This adds little traffic, because the image would be downloaded
//! at that time anyway.
//!
//! If a rule pins a tag to a digest, pulls do not ask the upstream for the tag. The tag is looked up here instead, so
//! that a newer image is noticed and its cooldown begins.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::{Candidate, Permit};
use roadstead_api::Platform;
use roadstead_base::headers::loop_detection;
use roadstead_base::limits::concurrency::{ClientKey, ConcurrencyLimits};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::oci::manifest::{self, EntryPlatform, IndexEntry};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use tracing::warn;

use crate::fetch::error::FetchError;
use crate::fetch::manifests::Manifest;
use crate::resolve::Resolved;
use crate::warm_up::{WarmUp, WarmUpError};

/// While a rule withholds an image as too new, pulls of its tag download the image in the background. This is the
/// minimum interval between two such downloads. Repeating the download adds the platforms that clients have begun to
/// use, and delays the image's eviction.
const RECHECK_AFTER: Duration = Duration::from_hours(1);
/// The pause before a failed background download of a withheld (too new) image is tried again.
const FAILED_DOWNLOAD_PAUSE: Duration = Duration::from_mins(5);
/// The maximum number of tags per group whose withheld (too new) images are downloaded concurrently.
const TAGS_AT_ONCE: usize = 2;
/// The maximum number of tags per group whose background downloads are queued or running. A tag above the limit is
/// queued when it is next pulled.
const PENDING_MAX: usize = 1000;

pub struct HeldImages {
    warm_up: Arc<WarmUp>,
    /// Remembers recently started background downloads, so that not every pull starts one. The key consists of the
    /// served manifest and the tag's newest digest.
    started: TtlCache<(EntryRef, Option<Digest>), ()>,
    pending: ConcurrencyLimits<GroupId>,
    running: ConcurrencyLimits<GroupId>,
}

impl HeldImages {
    pub fn new(warm_up: Arc<WarmUp>, clock: Arc<dyn Clock>) -> Self {
        Self {
            warm_up,
            started: TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock),
            pending: ConcurrencyLimits::new(8 * PENDING_MAX, PENDING_MAX),
            running: ConcurrencyLimits::new(8 * TAGS_AT_ONCE, TAGS_AT_ONCE),
        }
    }

    /// Called after a rule has chosen the manifest `served` for `tag`. Looks for newer images of the tag and downloads
    /// them in the background. Returns without waiting.
    pub fn served(&self, candidate: &Candidate, tag: &Reference, served: &Resolved) {
        let permit = &candidate.permit;
        let history = served.history.as_deref().unwrap_or_default();
        let entry = permit.entry(served.upstream, Reference::Digest(served.manifest.digest));
        let key = (entry, history.first().map(|newest| newest.digest));
        if self.started.get(&key).is_some() {
            return;
        }
        let Some(view) = permit.registry().upstream(served.upstream) else { return };
        let Some(place) = self.pending.try_take(&permit.group()) else { return };
        self.started.insert(key.clone(), (), RECHECK_AFTER);
        // Marks the served manifest as recently used, which delays its eviction. The normal pull path marks only the
        // tag's newest manifest, but a rule may have served an older one instead.
        self.warm_up.usage.record_revalidation(permit.group(), key.0.clone());
        if served.history.is_none() {
            let warm_up = Arc::clone(&self.warm_up);
            let permit = permit.clone().for_client(ClientKey::Background, None);
            let tag = tag.clone();
            tokio::spawn(loop_detection::carried(async move {
                drop(warm_up.resolver.manifest(&permit, &tag).await);
                drop(place);
            }));
            return;
        }
        let held = history.iter().map(|seen| seen.digest).take_while(|digest| *digest != served.manifest.digest);
        let rules = candidate.rules_at(served.upstream);
        let held: Vec<Digest> =
            held.filter(|digest| rules.is_none_or(|rules| rules.recall(*digest).is_none())).collect();
        if held.is_empty() || self.warm_up.client.is_rate_budget_low(view) {
            return;
        }

        let permit = permit.at(view).for_client(ClientKey::Background, None);
        let warm_up = Arc::clone(&self.warm_up);
        let started = self.started.clone();
        let running = self.running.clone();
        let served = served.manifest.clone();
        tokio::spawn(loop_detection::carried(async move {
            let _slots = (place, running.take(&permit.group()).await);
            let platforms = platforms_in_use(&warm_up, &permit, &served).await;
            // The oldest withheld image is downloaded first, because it will be the first to become old enough to be
            // served.
            for digest in held.into_iter().rev() {
                if let Err(error) = warm_up.held_image(&permit, digest, &platforms).await
                    && !matches!(error, WarmUpError::Fetch(FetchError::NotFound))
                {
                    warn!(repository = %permit.repository(), %digest, error = error.detail(), "failed to prefetch an \
                         image that is held by a cooldown");
                    started.insert(key.clone(), (), FAILED_DOWNLOAD_PAUSE);
                }
            }
        }));
    }
}

/// Guesses which platforms of a multi-platform image clients use: those whose manifests are cached. Returns the default
/// platform if there are none.
async fn platforms_in_use(warm_up: &WarmUp, permit: &Permit, image: &Manifest) -> Vec<Platform> {
    let mut platforms = Vec::new();
    for IndexEntry { digest, platform, .. } in manifest::index_entries(&image.bytes) {
        let Some(EntryPlatform { os, architecture, variant }) = platform else { continue };
        let found = warm_up.metadata.look_up(permit, &digest).await;
        if found.is_ok_and(|found| !found.known.is_empty()) {
            platforms.push(Platform { os, architecture, variant });
        }
    }
    if platforms.is_empty() {
        platforms.push(Platform::default());
    }
    platforms
}
