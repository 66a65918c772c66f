//! Keeps the object store of a region within its size limit, and deletes the objects that are no longer needed.
//!
//! An object is first *retired*, which means scheduled for deletion. Gateways start no new reads of retired objects,
//! and report in their heartbeats which ones they are still reading. The longest-running gateway of the region, the
//! *keeper*, evicts images and deletes the retired objects that no gateway reads. Its work is idempotent, so it is harmless
//! if two gateways briefly act as keeper, and another gateway can take over at any point.
//!
//! `roadstead_state::stored::objects` decides when an object is retired.
//! `roadstead_state::eviction` chooses what to evict. [`roadstead_cache::stored_objects`] counts
//! reads.

mod audit_indexing;
mod audit_quota;
mod bucket_owner;
mod eviction_thresholds;
mod scrubber;
mod store_check;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use roadstead_base::config::{SpaceSettings, StorageLimit};
use roadstead_base::metrics::KeyValue;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::cache::lease::SessionId;
use roadstead_proto::cache::object::{EvictObjects, Evicted, Retired, StorageQuery, StoreUsage};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::fleet::{FleetMember, Report};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::offload::offload;
use roadstead_records::audit::AuditRetention;
use roadstead_records::audit::read::AuditReader;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::disk_tier::DiskTier;
use roadstead_storage::local_files::free_space::{Volume, volume_of};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use roadstead_cache::cluster::session::Session;
use roadstead_cache::stored_objects::StoredObjects;

use crate::metrics::UpkeepMetrics;
pub use bucket_owner::{BucketOwner, OwnerError, owner_name};
pub use eviction_thresholds::EvictionThresholds;
pub use scrubber::{ListedObjects, ScrubError, Scrubber, VerifiedObjects};
pub use store_check::StoreCheck;

/// The background verification of stored objects runs for this long, and then pauses for as long. After each pause, the
/// store is also searched for unreferenced objects if that is due.
const SCRUB_EVERY: Duration = Duration::from_mins(10);
/// Bytes per second that are read to verify stored objects: one percent of a core, and 170 GB a day.
const VERIFIED_PER_SECOND: u64 = 2 * 1024 * 1024;
/// Pause after an eviction that freed too little space because the remaining images are protected from eviction. By the
/// next attempt, new pulls may have added images that can be evicted.
const EVICTION_PAUSE: Duration = Duration::from_secs(30);
/// Eviction skips protected images, and checks them again at this interval. A protected tag may have moved to a new
/// digest, so that its former content can be evicted.
const PROTECTED_CHECK_EVERY: Duration = Duration::from_hours(24);
/// Pause for each damaged object that the background verification finds. Damaged objects are fetched again, so without
/// the pause a store with many of them would overload the upstreams.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);
/// Most objects that are deleted from the store in one batch. The deletions are recorded in the metadata after each
/// batch.
const DELETED_AT_ONCE: usize = 1000;
/// Concurrent deletions. A bucket takes some 50 ms for each.
const DELETIONS: usize = 16;

/// Keeps the object store within its size limit: evicts images, deletes objects that are no longer needed, and verifies
/// the others.
pub struct SpaceManager {
    pub meta: Arc<dyn MetaStore>,
    pub store: Arc<dyn BlobStore>,
    pub disk: Option<Arc<DiskTier>>,
    pub objects: Arc<StoredObjects>,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub metrics: UpkeepMetrics,
    pub scrubber: Arc<Scrubber>,
    pub audit: AuditRetention,
    pub audit_reader: Arc<AuditReader>,
    pub settings: SpaceSettings,
    /// How long a presigned URL of the object store stays valid. Zero if clients are not redirected to such URLs.
    pub url_expiry: Duration,
}

/// Repeats the eviction command `step`, which evicts one batch, until nothing is left to evict. Returns the totals of
/// all batches.
///
/// # Errors
/// If the metadata is unavailable.
pub async fn evict(meta: &dyn MetaStore, step: Command) -> Result<Evicted, MetaError> {
    let mut sum = Evicted::default();
    while let Outcome::Evicted(evicted) = meta.propose(step.clone()).await? {
        sum.objects += evicted.objects;
        sum.bytes += evicted.bytes;
        sum.is_complete = evicted.is_complete;
        if evicted.is_complete {
            break;
        }
    }
    Ok(sum)
}

/// State that is kept between two checks of the store, so that work is not repeated.
#[derive(Default)]
struct KeeperProgress {
    /// The configuration revision for which invalidated cache entries were last removed. A configuration change can
    /// invalidate entries, for example by deleting their upstream.
    configuration: Option<Revision>,
    next_eviction: Option<Instant>,
    /// When the images that are protected from eviction were last re-evaluated. It is `None` at startup, which triggers
    /// a re-evaluation at once: the configured protections may have changed while this process was not running.
    protected_forgotten_at: Option<Instant>,
    is_full: bool,
    /// The gateways of the region at the last check.
    sessions: BTreeSet<SessionId>,
    /// When this gateway last noticed that another gateway of the region had stopped. The first check after startup
    /// also sets it, in case one stopped shortly before.
    gateway_ended_at: Option<Instant>,
    protected: LogLimit,
    undeleted: LogLimit,
}

impl KeeperProgress {
    /// Stores the gateways that run in the region now (`sessions`). If one has stopped since the last check, notes the
    /// time.
    fn note_sessions(&mut self, sessions: BTreeSet<SessionId>) {
        if self.gateway_ended_at.is_none() || !self.sessions.is_subset(&sessions) {
            self.gateway_ended_at = Some(Instant::now());
        }
        self.sessions = sessions;
    }

    /// Whether an object must be kept because a client may still have a valid presigned URL for it. This concerns only
    /// URLs from a gateway that has stopped, because running gateways report theirs. `retired_for` is the time since
    /// the object was scheduled for deletion.
    fn may_have_url(&self, retired_for: Duration, url_expiry: Duration) -> bool {
        retired_for < url_expiry && self.gateway_ended_at.is_some_and(|at| at.elapsed() < url_expiry)
    }
}

/// Measures a volume off the async threads, because a network file system may not respond. Only the calling loop waits
/// for it then.
async fn measure_volume(path: &std::path::Path) -> std::io::Result<Volume> {
    let path = path.to_owned();
    offload(move || volume_of(&path)).await?
}

impl SpaceManager {
    /// Checks the space in use, evicts, verifies objects, and limits and indexes the audit log, for ever.
    pub async fn run(self) {
        let mut progress = KeeperProgress::default();
        let work = async {
            loop {
                match self.manage_space(&mut progress).await {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(error) => debug!(%error, "the object store could not be checked"),
                }
                drop(timeout(limits::FAST_CHECK_EVERY, self.objects.until_check_due()).await);
            }
        };
        tokio::join!(work, self.scrub(), self.limit_audit_log(), self.index_audit_log());
    }

    /// Periodically compares the store with the metadata, and verifies stored objects. Never returns.
    async fn scrub(&self) {
        let mut compared_at: Option<Instant> = None;
        // The cursor of the pass that verifies all stored objects. `Some(Some(digest))` continues after that digest,
        // `Some(None)` starts at the beginning, and `None` means that the pass is complete. The first pass starts at a
        // random digest. Otherwise, with frequent restarts, the last objects would never be verified.
        let mut verified = Some(Some(Digest::sha256(&self.scrubber.clock.now().0.to_be_bytes())));
        loop {
            sleep(SCRUB_EVERY.min(self.settings.unknown_after)).await;
            if !self.session.is_oldest_in_region() {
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
                        sleep(REPAIR_PAUSE * damaged).await;
                    }
                    Err(error) => {
                        debug!(%error, "stored objects could not be verified");
                        break;
                    }
                }
            }
        }
    }

    fn report_usage(&self, usage: StoreUsage, limit: Option<u64>) {
        for (state, objects, bytes) in
            [("live", usage.live_objects, usage.live_bytes), ("retired", usage.retired_objects, usage.retired_bytes)]
        {
            self.metrics.store_objects.set_with(KeyValue::new("state", state), objects);
            self.metrics.store_bytes.set_with(KeyValue::new("state", state), bytes);
        }
        if let Some(limit) = limit {
            self.metrics.store_limit.set(limit);
        }
    }

    /// Checks the space in use and, on the gateway that manages the region's store, evicts and deletes objects. Returns
    /// whether the space in use has changed, in which case the caller checks again at once.
    ///
    /// # Errors
    /// If the metadata is unavailable. The next check continues.
    async fn manage_space(&self, progress: &mut KeeperProgress) -> Result<bool, MetaError> {
        let usage = self.close_retired().await?;
        let thresholds = self.eviction_thresholds(usage).await;
        let limit = thresholds.map(|thresholds| thresholds.limit);
        self.report_usage(usage, limit);

        let is_owner = !self.objects.has_other_owner();
        self.metrics.other_owner.set((!is_owner).into());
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
                // Removing the entries has freed space. Returning `true` makes the caller check the store's size again
                // before anything is evicted.
                return Ok(true);
            }
        }

        self.recheck_protected_images(progress).await?;

        if let Some(target) = thresholds.and_then(|thresholds| thresholds.eviction_target(usage))
            && progress.next_eviction.is_none_or(|at| Instant::now() >= at)
        {
            self.evict_or_back_off(usage, target, progress).await?;
        }

        if usage.retired_objects > 0 { self.delete_retired(&members, progress).await } else { Ok(false) }
    }

    /// Has the metadata decide afresh which images are protected from eviction, if that is due.
    async fn recheck_protected_images(&self, progress: &mut KeeperProgress) -> Result<(), MetaError> {
        if progress.protected_forgotten_at.is_none_or(|at| at.elapsed() >= PROTECTED_CHECK_EVERY) {
            let step = EvictObjects { forget_protected: true, ..self.eviction(u64::MAX) };
            evict(&*self.meta, Command::EvictObjects(step)).await?;
            progress.protected_forgotten_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Evicts images until the remaining ones take at most `target` bytes. If protected images prevent that, warns and
    /// postpones the next eviction.
    async fn evict_or_back_off(
        &self,
        usage: StoreUsage,
        target: u64,
        progress: &mut KeeperProgress,
    ) -> Result<(), MetaError> {
        let evicted = self.evict(target).await?;
        if usage.live_bytes.saturating_sub(evicted) <= target {
            return Ok(());
        }

        // Before warning that the eviction freed too little, read the store's size again: a user may have deleted
        // images in the meantime.
        if self.close_retired().await?.live_bytes <= target {
            return Ok(());
        }

        progress.next_eviction = Some(Instant::now() + EVICTION_PAUSE);
        progress.protected_forgotten_at.take_if(|at| at.elapsed() >= limits::SLOW_CHECK_EVERY);
        if progress.protected.allows() {
            warn!("the object store is full of protected images: raise storage_budget, or protect fewer images");
        }
        Ok(())
    }

    /// Stops new reads of the objects that were scheduled for deletion since the last check. Returns the space in use.
    async fn close_retired(&self) -> Result<StoreUsage, MetaError> {
        loop {
            let region = self.session.region().clone();
            let after = self.objects.closed();
            let view = self.meta.query(&StorageQuery { region, after }, Consistency::Local).await?;
            let Some(last) = view.retired.last() else { return Ok(view.usage) };

            self.objects.close(&view.retired, last.revision);
            if let Some(disk) = &self.disk {
                for retired in view.retired.iter().filter(|retired| !retired.is_live) {
                    disk.remove(retired.object);
                }
            }
        }
    }

    async fn eviction_thresholds(&self, usage: StoreUsage) -> Option<EvictionThresholds> {
        match &self.settings.limit {
            StorageLimit::Budget(bytes) => Some(EvictionThresholds::of_budget(*bytes)),
            StorageLimit::Volume(path) => match measure_volume(path).await {
                Ok(volume) => Some(EvictionThresholds::of_volume(volume, usage.bytes() + self.audit.space.stored())),
                Err(error) => {
                    debug!(path = %path.display(), %error, "the free space of the volume is unknown");
                    None
                }
            },
            StorageLimit::Unlimited => None,
        }
    }

    /// Removes the cache entries of upstreams that were emptied, deleted, or given another address or account. The
    /// objects of these entries are scheduled for deletion.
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
            forget_protected: false,
            divided_bytes: live_bytes,
        }
    }

    /// Evicts images until the remaining ones take at most `live_bytes`. Returns the size of the evicted objects.
    async fn evict(&self, live_bytes: u64) -> Result<u64, MetaError> {
        let Evicted { objects, bytes, .. } =
            evict(&*self.meta, Command::EvictObjects(self.eviction(live_bytes))).await?;
        self.metrics.evicted_objects.add(objects);
        self.metrics.evicted_bytes.add(bytes);

        if objects > 0 {
            info!(objects, bytes, "evicted the least recently used images from the object store");
        }
        Ok(bytes)
    }

    /// Deletes the objects that are due for deletion, unless a gateway of the region still reads them.
    ///
    /// `members` holds the gateways' reports of the objects that they read. It must be fetched before this call, so
    /// that the metadata read here is newer than the reports. An object that a gateway has stored again since its
    /// report then appears as in use, and is kept.
    async fn delete_retired(&self, members: &[FleetMember], progress: &KeeperProgress) -> Result<bool, MetaError> {
        let Some((released, read)) = released_by_all(members) else { return Ok(false) };

        let region = self.session.region().clone();
        let query = StorageQuery { region: region.clone(), after: Revision(0) };
        let mut retired = self.meta.query(&query, Consistency::Linearizable).await?.retired;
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

        debug!(objects = objects.len(), "deleted unreferenced objects");
        self.meta.propose(Command::ForgetRetired { region, objects }).await?;
        Ok(true)
    }

    /// Deletes an object that was scheduled for deletion, unless it has been stored again since. Returns the object if
    /// it can be taken off the list of pending deletions.
    async fn delete(&self, retired: Retired, undeleted: &LogLimit) -> Option<(Revision, ObjectKey)> {
        let Retired { revision, object, is_live, .. } = retired;
        if !is_live && let Err(error) = self.store.delete(&object).await {
            if undeleted.allows() {
                let error = &error as &dyn std::error::Error;
                warn!(%object, error, "failed to delete objects from the object store and will retry: check its \
                                       permissions");
            }
            return None;
        }
        Some((revision, object))
    }
}

/// Combines the gateways' reports to find out which objects can be deleted. Returns the raft log position that all
/// gateways have processed, and the objects that are still being read. An object can be deleted if its deletion was
/// scheduled by that position, and no gateway reads it. `None` if a gateway has not reported yet.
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
