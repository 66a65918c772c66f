//! Downloads the images that a cooldown holds, while clients get an older one.
//!
//! An image is then in the cache when its turn comes, also if the upstream is down by then or has deleted it. The cache would
//! download it anyway.
//!
//! No pull waits for the upstream of a pinned tag. The tag is looked up here, so that its history shows a correction, and the
//! cooldown of that runs.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_api::Platform;
use roadstead_base::headers::loop_detection;
use roadstead_base::limits::concurrency::{ClientKey, ConcurrencyLimits};
use roadstead_base::memory::ttl_cache::Remembered;
use roadstead_base::oci::manifest::{self, EntryPlatform, IndexEntry};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use tracing::warn;

use crate::fetch::manifests::Manifest;
use crate::resolve::Resolved;
use crate::warm_up::WarmUp;

/// When a pull checks again that all is stored, for platforms that are new. That also counts as a use of the images.
const CHECK_EVERY: Duration = Duration::from_secs(3600);
/// The same after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(300);
/// Tags of a group whose images are downloaded at the same time.
const TAGS_AT_ONCE: usize = 2;
/// Most tags of a group that wait for that. Later pulls start the others.
const PENDING_MAX: usize = 1000;

pub struct HeldImages {
    warm_up: Arc<WarmUp>,
    /// By the served manifest and the newest digest of its tag.
    started: Remembered<(EntryRef, Option<Digest>), ()>,
    pending: ConcurrencyLimits<GroupId>,
    running: ConcurrencyLimits<GroupId>,
}

impl HeldImages {
    pub fn new(warm_up: Arc<WarmUp>, clock: Arc<dyn Clock>) -> Self {
        Self {
            warm_up,
            started: Remembered::new(limits::NEGATIVE_ANSWERS_MAX, clock),
            pending: ConcurrencyLimits::new(8 * PENDING_MAX, PENDING_MAX),
            running: ConcurrencyLimits::new(8 * TAGS_AT_ONCE, TAGS_AT_ONCE),
        }
    }

    /// Called when a rule has selected the manifest for a tag. Never waits.
    pub fn served(&self, permit: &Permit, tag: &Reference, served: &Resolved) {
        let history = served.history.as_deref().unwrap_or_default();
        let reference = Reference::Digest(served.manifest.digest);
        let entry = EntryRef { upstream: served.upstream, repository: permit.repository().clone(), reference };
        let key = (entry, history.first().map(|newest| newest.digest));
        if self.started.get(&key).is_some() {
            return;
        }
        let Some(view) = permit.registry().upstream(served.upstream) else { return };
        let Some(place) = self.pending.try_take(&permit.group()) else { return };
        self.started.insert(key.clone(), (), CHECK_EVERY);
        // The use of a tag only counts for its current digest.
        self.warm_up.usage.record_revalidation(permit.group(), key.0.clone());
        if served.history.is_none() {
            let (warm_up, permit, tag) =
                (Arc::clone(&self.warm_up), permit.clone().for_client(ClientKey::Background, None), tag.clone());
            tokio::spawn(loop_detection::carried(async move {
                drop((warm_up.resolver.manifest(&permit, &tag).await, place))
            }));
            return;
        }
        let held = history.iter().map(|seen| seen.digest).take_while(|digest| *digest != served.manifest.digest);
        let held: Vec<Digest> = held.collect();
        if held.is_empty() || self.warm_up.client.is_rate_budget_low(view) {
            return;
        }
        let permit = permit.at(view).for_client(ClientKey::Background, None);
        let (warm_up, started, running) = (Arc::clone(&self.warm_up), self.started.clone(), self.running.clone());
        let served = served.manifest.clone();
        tokio::spawn(loop_detection::carried(async move {
            let _slots = (place, running.take(&permit.group()).await);
            let platforms = platforms_in_use(&warm_up, &permit, &served).await;
            // The oldest is served next.
            for digest in held.into_iter().rev() {
                if let Err(error) = warm_up.held_image(&permit, digest, &platforms).await {
                    warn!(repository = %permit.repository(), %digest, error = error.detail(), "an image that a cooldown holds cannot be downloaded ahead");
                    started.insert(key.clone(), (), RETRY_AFTER);
                }
            }
        }));
    }
}

/// The platforms of an index that are cached, or else the usual one.
async fn platforms_in_use(warm_up: &WarmUp, permit: &Permit, image: &Manifest) -> Vec<Platform> {
    let mut platforms = Vec::new();
    for IndexEntry { digest, platform } in manifest::index_entries(&image.bytes) {
        let Some(EntryPlatform { os, architecture, variant }) = platform else { continue };
        let found = warm_up.metadata.look_up(permit.registry(), permit.repository(), &digest).await;
        platforms.extend(found.is_ok_and(|found| !found.known.is_empty()).then_some(Platform {
            os,
            architecture,
            variant,
        }));
    }
    platforms.extend(platforms.is_empty().then(Platform::default));
    platforms
}
