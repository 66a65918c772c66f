//! Keeps the object store of a region within its limit, and deletes the objects that are no longer needed.
//!
//! Every gateway follows the list of retired objects, closes them to new reads, and reports with its keep-alives which of
//! them it still reads. One gateway of each region, the *keeper*, evicts and deletes. It is the one with the oldest
//! session. All its work can be repeated, so that two keepers for a moment do no harm, and another one continues when it
//! dies.
//!
//! `roadstead_state::stored::objects` decides when an object is retired, and `roadstead_state::stored::eviction` which one is evicted next.
//! [`crate::stored_objects`] counts reads.

mod audit_log_size_limit;
mod bucket_owner;
mod eviction_thresholds;
mod scrub_and_gc;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use roadstead_base::config::{SpaceSettings, StorageLimit};
use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_base::metrics::SpaceMetrics;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::cache::lease::SessionId;
use roadstead_proto::cache::object::{EvictObjects, Evicted, Retired, StorageQuery, StoreUsage};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::fleet::{FleetMember, Report};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_records::audit::AuditRetention;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::free_space::volume_of;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::cluster::leases::Session;
use crate::stored_objects::StoredObjects;
pub use bucket_owner::{BucketOwner, OwnerError};
pub use eviction_thresholds::Marks;
pub use scrub_and_gc::{ListedObjects, ScrubError, Scrubber, VerifiedObjects};

/// How often at least each gateway reads the list of retired objects. It is one small read of the nearest node.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long objects are verified before the store is compared with the metadata again, if that is due.
const SCRUB_EVERY: Duration = Duration::from_secs(600);
/// Bytes per second that are read to verify them: one percent of a core, and 170 GB a day.
const VERIFIED_PER_SECOND: u64 = 2 * 1024 * 1024;
/// Pause after an eviction that found too many protected images. Other images that are pulled afterwards can be evicted.
const EVICTION_PAUSE: Duration = Duration::from_secs(30);
/// How often protected images are examined again. A tag may have moved, so that its former content is no longer protected.
const PROTECTED_CHECK_EVERY: Duration = Duration::from_secs(24 * 3600);
/// The same if they fill the store.
const PROTECTED_CHECK_WHEN_FULL: Duration = Duration::from_secs(600);
/// How often a gateway checks whether the store belongs to this cluster and region.
const OWNER_CHECK_EVERY: Duration = Duration::from_secs(600);
/// The same while that is unknown, or while it belongs to another one: any gateway may take it over.
const OWNER_CHECK_AGAIN: Duration = Duration::from_secs(10);
/// Time for each repair in the background, on average. A lost store is not filled again at the expense of its upstreams.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);
/// Most objects that are deleted before the metadata is updated.
const DELETED_AT_ONCE: usize = 1000;
/// Concurrent deletions. A bucket takes some 50 ms for each.
const DELETIONS: usize = 16;

/// Keeps the object store within its limit. See the module documentation.
pub struct SpaceManager {
    pub meta: Arc<dyn MetaStore>,
    pub store: Arc<dyn BlobStore>,
    pub objects: Arc<StoredObjects>,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub metrics: SpaceMetrics,
    pub scrubber: Arc<Scrubber>,
    pub audit: AuditRetention,
    pub settings: SpaceSettings,
    /// How long clients may use a URL of the object store. Zero without such URLs.
    pub url_expiry: Duration,
}

/// Evicts objects until the live ones take at most the given number of bytes.
///
/// # Errors
/// If the metadata is unavailable.
pub async fn evict(meta: &dyn MetaStore, eviction: &EvictObjects) -> Result<Evicted, MetaError> {
    let mut sum = Evicted::default();
    while let Outcome::Evicted(evicted) = meta.propose(Command::EvictObjects(eviction.clone())).await? {
        sum.objects += evicted.objects;
        sum.bytes += evicted.bytes;
        sum.is_complete = evicted.is_complete;
        if evicted.is_complete {
            break;
        }
    }
    Ok(sum)
}

/// What the checks have found and done, so that they do not repeat it.
#[derive(Default)]
struct KeeperProgress {
    /// The configuration that was examined last.
    configuration: Option<Revision>,
    next_eviction: Option<Instant>,
    /// When protected images were last to be examined again. The patterns may have changed before this process began.
    protected_forgotten_at: Option<Instant>,
    next_owner_check: Option<Instant>,
    is_full: bool,
    /// The gateways of the region at the last check.
    sessions: BTreeSet<SessionId>,
    /// When a gateway was last found to have ended. This one may have begun after the end of another.
    gateway_ended_at: Option<Instant>,
    protected: LogLimit,
    undeleted: LogLimit,
}

impl KeeperProgress {
    /// Notes which gateways of the region have ended since the last check.
    fn note_sessions(&mut self, sessions: BTreeSet<SessionId>) {
        if self.gateway_ended_at.is_none() || !self.sessions.is_subset(&sessions) {
            self.gateway_ended_at = Some(Instant::now());
        }
        self.sessions = sessions;
    }

    /// Whether a client may still have a URL for an object that was retired that long ago. The URLs of gateways that have ended are
    /// unknown.
    fn may_have_url(&self, retired_for: Duration, url_expiry: Duration) -> bool {
        retired_for < url_expiry && self.gateway_ended_at.is_some_and(|at| at.elapsed() < url_expiry)
    }
}

impl SpaceManager {
    /// Works until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let mut progress = KeeperProgress::default();
        let work = async {
            loop {
                while match self.check(&mut progress).await {
                    Ok(has_changed) => has_changed,
                    Err(error) => {
                        debug!(%error, "the object store could not be checked");
                        false
                    }
                } {}
                drop(tokio::time::timeout(CHECK_EVERY, self.objects.until_check_due()).await);
            }
        };
        stop.run_until_cancelled(async { tokio::join!(work, self.scrub(), self.limit_audit_log()) }).await;
    }

    /// Compares the store with the metadata, again and again.
    async fn scrub(&self) {
        let mut compared_at: Option<Instant> = None;
        // Where the verification continues. It begins with a comparison, and may take longer than the time to the next one, or than
        // this process runs. So the first one begins anywhere.
        let mut verified = Some(Some(Digest::sha256(&self.scrubber.clock.now().0.to_be_bytes())));
        loop {
            tokio::time::sleep(SCRUB_EVERY.min(self.settings.unknown_after)).await;
            if !self.is_keeper() {
                continue;
            }
            if compared_at.is_none_or(|at| at.elapsed() >= self.settings.unknown_after) {
                compared_at = Some(Instant::now());
                verified.get_or_insert(None);
                if let Err(error) = self.scrubber.find_unknown(self.settings.unknown_after, true, |_| ()).await {
                    warn!(%error, "the object store could not be compared with the metadata");
                }
            }
            let end = Instant::now() + SCRUB_EVERY;
            while let Some(after) = verified
                && Instant::now() < end
            {
                match self.scrubber.verify(after, VERIFIED_PER_SECOND).await {
                    Ok(objects) => {
                        verified = objects.next.map(Some);
                        let damaged = u32::try_from(objects.damaged.len()).unwrap_or(u32::MAX);
                        tokio::time::sleep(REPAIR_PAUSE * damaged).await;
                    }
                    Err(error) => {
                        debug!(%error, "stored objects could not be verified");
                        break;
                    }
                }
            }
        }
    }

    fn is_keeper(&self) -> bool {
        self.session.has_oldest_session(&self.session.region_members())
    }

    /// Returns whether the space in use has changed, so that it is checked again at once.
    ///
    /// # Errors
    /// If the metadata is unavailable. The next check continues.
    async fn check(&self, progress: &mut KeeperProgress) -> Result<bool, MetaError> {
        let usage = self.close_retired().await?;
        let marks = self.marks(usage);
        let limit = marks.map(|marks| marks.limit);
        self.metrics.store_usage(usage, limit);
        let is_owner = self.owns_store(progress).await;
        self.metrics.has_other_owner(!is_owner);
        self.objects.set_limit(limit, usage.bytes());
        let is_full = is_owner && self.objects.is_full();
        if is_full && !progress.is_full {
            let used = usage.bytes();
            info!(used, ?limit, "the object store is full: no more layers are stored until unused images are deleted");
        }
        progress.is_full = is_full;
        let members = self.session.region_members();
        progress.note_sessions(members.iter().map(|member| member.session).collect());
        if !self.session.has_oldest_session(&members) || !is_owner {
            return Ok(false);
        }
        let configuration = self.snapshots.current().revision;
        if progress.configuration != Some(configuration) {
            let has_dropped = self.drop_invalidated_entries().await?;
            progress.configuration = Some(configuration);
            if has_dropped {
                // Less space is in use now, so it is read again before anything is evicted.
                return Ok(true);
            }
        }
        if progress.protected_forgotten_at.is_none_or(|at| at.elapsed() >= PROTECTED_CHECK_EVERY) {
            evict(&*self.meta, &EvictObjects { forget_protected: true, ..self.eviction(u64::MAX) }).await?;
            progress.protected_forgotten_at = Some(Instant::now());
        }
        if let Some(live_bytes) = marks.and_then(|marks| marks.eviction_target(usage))
            && progress.next_eviction.is_none_or(|at| Instant::now() >= at)
        {
            let evicted = self.evict(live_bytes).await?;
            // A purge may have made room meanwhile.
            if usage.live_bytes.saturating_sub(evicted) > live_bytes
                && self.close_retired().await?.live_bytes > live_bytes
            {
                progress.next_eviction = Some(Instant::now() + EVICTION_PAUSE);
                progress.protected_forgotten_at.take_if(|at| at.elapsed() >= PROTECTED_CHECK_WHEN_FULL);
                if progress.protected.allows() {
                    warn!(
                        "the object store is full of protected images: raise storage_budget, or protect fewer images"
                    );
                }
            }
        }
        if usage.retired_objects > 0 { self.delete_retired(&members, progress).await } else { Ok(false) }
    }

    /// Whether objects may be stored and deleted.
    async fn owns_store(&self, progress: &mut KeeperProgress) -> bool {
        if progress.next_owner_check.is_none_or(|at| Instant::now() >= at) {
            // An outage says nothing about the owner.
            let checked = self.scrubber.owner.check().await;
            let checked =
                checked.inspect_err(|error| debug!(%error, "the object store is not known to be this cluster's"));
            progress.next_owner_check =
                Some(Instant::now() + checked.map_or(OWNER_CHECK_AGAIN, |()| OWNER_CHECK_EVERY));
        }
        !self.objects.has_other_owner()
    }

    /// Closes objects that were retired since the last check. Returns the space in use.
    async fn close_retired(&self) -> Result<StoreUsage, MetaError> {
        loop {
            let region = self.session.region().clone();
            let after = self.objects.closed();
            let view = self.meta.storage(&StorageQuery { region, after }, Consistency::Local).await?;
            let Some(last) = view.retired.last() else { return Ok(view.usage) };
            self.objects.close(&view.retired, last.revision);
            if let Some(disk) = self.store.disk_tier() {
                for retired in view.retired.iter().filter(|retired| !retired.is_live) {
                    disk.remove(retired.object);
                }
            }
        }
    }

    fn marks(&self, usage: StoreUsage) -> Option<Marks> {
        match &self.settings.limit {
            StorageLimit::Budget(bytes) => Some(Marks::of_budget(*bytes)),
            StorageLimit::Volume(path) => match volume_of(path) {
                Ok(volume) => Some(Marks::of_volume(volume, usage.bytes() + self.audit.space.stored())),
                Err(error) => {
                    debug!(path = %path.display(), %error, "the free space of the volume is unknown");
                    None
                }
            },
            StorageLimit::Unlimited => None,
        }
    }

    /// Removes the entries that a purge, a change or a deletion of an upstream invalidated. Their objects are retired.
    async fn drop_invalidated_entries(&self) -> Result<bool, MetaError> {
        let mut has_dropped = false;
        while let Outcome::InvalidatedDropped { is_complete: false, .. } =
            self.meta.propose(Command::DropInvalidated).await?
        {
            has_dropped = true;
        }
        Ok(has_dropped)
    }

    fn eviction(&self, live_bytes: u64) -> EvictObjects {
        EvictObjects {
            region: self.session.region().clone(),
            live_bytes,
            protected: self.settings.protected_images.clone(),
            selected: Vec::new(),
            forget_protected: false,
            divided_bytes: live_bytes,
        }
    }

    /// Evicts images until the live ones take at most `live_bytes`. Returns the size of the evicted objects.
    async fn evict(&self, live_bytes: u64) -> Result<u64, MetaError> {
        let Evicted { objects, bytes, .. } = evict(&*self.meta, &self.eviction(live_bytes)).await?;
        self.metrics.evicted(objects, bytes);
        if objects > 0 {
            info!(objects, bytes, "images that were not used for longest were evicted from the object store");
        }
        Ok(bytes)
    }

    /// Deletes retired objects that no gateway of the region reads. `members` must be older than the list that is read
    /// here: an object that a gateway records meanwhile is live in the list.
    async fn delete_retired(&self, members: &[FleetMember], progress: &KeeperProgress) -> Result<bool, MetaError> {
        let Some((released, read)) = released_by_all(members) else { return Ok(false) };
        let region = self.session.region().clone();
        let query = StorageQuery { region: region.clone(), after: Revision(0) };
        let mut retired = self.meta.storage(&query, Consistency::Linearizable).await?.retired;
        retired.retain(|retired| retired.revision <= released && !read.contains(&retired.object));
        let now = self.scrubber.clock.now();
        retired.retain(|retired| !progress.may_have_url(now.since(retired.retired_at), self.url_expiry));
        retired.truncate(DELETED_AT_ONCE);
        let deleted = futures::stream::iter(retired).map(|retired| self.delete(retired, &progress.undeleted));
        let objects = deleted.buffer_unordered(DELETIONS).filter_map(std::future::ready);
        let objects: Vec<(Revision, ObjectKey)> = objects.collect().await;
        if objects.is_empty() {
            return Ok(false);
        }
        debug!(objects = objects.len(), "objects were deleted that nothing refers to");
        self.meta.propose(Command::ForgetRetired { region, objects }).await?;
        Ok(true)
    }

    /// Deletes an object. Returns it if its row can be removed.
    async fn delete(&self, retired: Retired, undeleted: &LogLimit) -> Option<(Revision, ObjectKey)> {
        let Retired { revision, object, is_live, .. } = retired;
        if !is_live && let Err(error) = self.store.delete(&object).await {
            if undeleted.allows() {
                let error = &error as &dyn std::error::Error;
                warn!(%object, error, "the object store does not delete objects: check its permissions; this is tried again");
            }
            return None;
        }
        Some((revision, object))
    }
}

/// The revision up to which no gateway reads a retired object, and the exceptions. `None` if a gateway has not reported yet.
fn released_by_all(members: &[FleetMember]) -> Option<(Revision, HashSet<ObjectKey>)> {
    let reports: Vec<&Report> = members.iter().map(|member| member.report.as_ref()).collect::<Option<_>>()?;
    let released = reports.iter().map(|report| report.released).min()?;
    Some((released, reports.iter().flat_map(|report| report.read_objects.iter().copied()).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn objects_outlive_the_urls_of_gateways_that_have_ended() {
        const EXPIRY: Duration = Duration::from_secs(300);
        let mut progress = KeeperProgress::default();
        let sessions = |ids: &[u64]| ids.iter().map(|id| SessionId(*id)).collect::<BTreeSet<_>>();
        progress.note_sessions(sessions(&[1, 2]));
        let may_have = |progress: &KeeperProgress, seconds| progress.may_have_url(Duration::from_secs(seconds), EXPIRY);
        assert_eq!([may_have(&progress, 10), may_have(&progress, 300)], [true, false], "this gateway has just begun");
        tokio::time::advance(EXPIRY).await;
        progress.note_sessions(sessions(&[1, 2, 3]));
        assert!(!may_have(&progress, 10), "the running gateways report what is read by their URLs");
        progress.note_sessions(sessions(&[1, 3]));
        assert!(may_have(&progress, 10), "gateway 2 has ended");
        assert!(!progress.may_have_url(Duration::ZERO, Duration::ZERO), "there are no such URLs");
    }
}
