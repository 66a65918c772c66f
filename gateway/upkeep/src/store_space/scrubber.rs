//! Compares the object store with the metadata, in both directions, verifies stored bytes, and repairs what is damaged.
//!
//! One gateway of each region does this slowly in the background, and the management API does it on request.
//! Unreferenced objects are only scheduled for deletion, so that no running upload or read of any gateway is disturbed.
//! Damaged objects are fetched again.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_base::reference_clock::ReferenceClock;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::cache::object::{ObjectsQuery, ReferencedObject, SizedObject, StorageQuery};
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::{Digest, Verifier};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{Consistency, UnknownObjectsQuery};
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::time::Timestamp;
use roadstead_storage::blob::{BlobStore, ListedObject, ListingScope, PutPart};
use roadstead_storage::error::StorageError;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use super::bucket_owner::{BucketOwner, OwnerError};
use roadstead_cache::warm_up::WarmUp;

/// Number of listed objects that are looked up in the metadata in one request.
const LISTED_AT_ONCE: usize = 1000;
/// Pause after each batch of listed objects while the store is compared with the metadata. With a million entries, the
/// comparison then takes seven minutes and a twelfth of a core.
const LIST_PAUSE: Duration = Duration::from_millis(200);
/// How long one call of `Scrubber::verify` checks stored objects before it returns its results.
const VERIFY_FOR: Duration = Duration::from_secs(1);

/// Compares the store of a region with the metadata.
pub struct Scrubber {
    pub meta: Arc<dyn MetaStore>,
    pub store: Arc<dyn BlobStore>,
    pub owner: BucketOwner,
    pub clock: Arc<ReferenceClock>,
    pub region: RegionId,
    /// Objects and uploads are left alone until they have this age. A younger one may belong to a download that is not
    /// recorded yet.
    pub unknown_after: Duration,
    /// Fetches damaged objects again.
    pub warm_up: Arc<WarmUp>,
}

/// What a comparison of the store with the metadata has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ListedObjects {
    /// All objects in the store.
    pub objects: u64,
    /// The number of stored objects that the metadata does not refer to.
    pub unknown_objects: u64,
    pub unknown_bytes: u64,
    /// The size of the unreferenced objects that are kept, because they are recent and may belong to a running
    /// download.
    pub young_bytes: u64,
}

#[derive(Debug, Default)]
pub struct VerifiedObjects {
    pub objects: u64,
    pub bytes: u64,
    /// Missing and damaged objects, and whether they were fetched again.
    pub damaged: Vec<(ReferencedObject, bool)>,
    /// The object store's last read error, if any. The affected object could not be verified.
    pub unread: Option<StorageError>,
    /// The digest after which the next call continues the verification. `None` if all objects are verified.
    pub next: Option<Digest>,
}

impl Scrubber {
    /// Finds the objects that the metadata does not refer to. They are left behind when a gateway crashes or metadata
    /// is lost. With `delete`, those that are at least `age` old are deleted, and old unfinished uploads are aborted.
    /// `report` gets the running totals after each page.
    ///
    /// # Errors
    /// If the metadata or the store is unavailable, or if the store belongs to another cluster.
    pub async fn find_unknown(
        &self,
        age: Duration,
        delete: bool,
        report: impl Fn(ListedObjects) + Send + Sync,
    ) -> Result<ListedObjects, ScrubError> {
        if delete {
            self.owner.check().await?;
        }

        let now = self.store_time().await;
        if delete {
            self.abort_uploads(now).await;
        }

        let mut pages = self.store.list(ListingScope::All).try_ready_chunks(LISTED_AT_ONCE);
        let mut found = ListedObjects::default();
        let mut retired = None;
        while let Some(page) = pages.next().await {
            let page = page.map_err(|error| error.1)?;
            found.objects += page.iter().filter(|listed| listed.part == PutPart::Object).count() as u64;

            let unknown = self.unreferenced_objects(&page, &mut retired).await?;
            let old = now.before(age);
            let young: HashSet<_> =
                page.iter().filter(|listed| listed.modified > old).map(|listed| listed.key).collect();
            let (young, objects): (Vec<_>, Vec<_>) =
                unknown.into_iter().partition(|unknown| young.contains(&unknown.object));

            let size = |objects: &[SizedObject]| objects.iter().map(|object| object.size).sum::<u64>();
            found.unknown_objects += objects.len() as u64;
            found.unknown_bytes += size(&objects);
            found.young_bytes += size(&young);

            if delete && !objects.is_empty() {
                let region = self.region.clone();
                self.meta.propose(Command::RetireObjects { region, objects }).await?;
            }

            report(found);
            sleep(LIST_PAUSE).await;
        }

        if delete && found.unknown_objects > 0 {
            info!(objects = found.unknown_objects, "deleting unreferenced objects from the object store");
        }
        Ok(found)
    }

    /// The current time is taken from the object store, because the objects' timestamps come from its clock. If that
    /// fails, this gateway's clock is the fallback. If the gateway's clock is known to be wrong, the result is zero, so
    /// that no object looks old enough to delete.
    async fn store_time(&self) -> Timestamp {
        if let Ok(Some(time)) = self.store.time().await {
            return time;
        }

        match self.clock.compare() {
            Some(compared) => compared.unwrap_or_default(),
            None => self.clock.now(),
        }
    }

    async fn abort_uploads(&self, now: Timestamp) {
        match self.store.abort_uploads(now.before(self.unknown_after)).await {
            Ok(0) => {}
            Ok(uploads) => info!(uploads, "unfinished uploads of stopped gateways were aborted"),
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                warn!(error, "unfinished uploads could not be aborted; the next garbage collection retries");
            }
        }
    }

    /// The objects of `page` that the metadata does not refer to, each with the size of all its parts. Objects in
    /// `retired` are left out, because they are already due for deletion. That set is loaded when it is first needed.
    async fn unreferenced_objects(
        &self,
        page: &[ListedObject],
        retired: &mut Option<HashSet<ObjectKey>>,
    ) -> Result<Vec<SizedObject>, MetaError> {
        let mut sizes: BTreeMap<ObjectKey, u64> = BTreeMap::new();
        for listed in page {
            *sizes.entry(listed.key).or_default() += listed.size;
        }

        let keys = sizes.keys().copied().collect();
        let query = UnknownObjectsQuery { region: self.region.clone(), objects: keys };
        let mut unknown = self.meta.query(&query, Consistency::Linearizable).await?;
        if !unknown.is_empty() {
            let retired = match retired {
                Some(retired) => retired,
                None => retired.insert(self.load_retired().await?),
            };
            // Each unreferenced object is added to `retired`, the set of objects to skip. It is then reported only
            // once, even if its parts are on several pages of the listing.
            unknown.retain(|object| retired.insert(*object));
        }

        Ok(unknown.into_iter().map(|object| SizedObject { object, size: sizes[&object] }).collect())
    }

    async fn load_retired(&self) -> Result<HashSet<ObjectKey>, MetaError> {
        let mut retired = HashSet::new();
        let mut after = Revision(0);
        loop {
            let query = StorageQuery { region: self.region.clone(), after };
            let page = self.meta.query(&query, Consistency::Linearizable).await?.retired;
            let Some(last) = page.last() else { return Ok(retired) };
            after = last.revision;
            retired.extend(page.iter().map(|retired| retired.object));
        }
    }

    /// Verifies stored objects for about a second, beginning after the digest `after`, and repairs damaged ones. Reads
    /// at most `bytes_per_second`.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn verify(&self, after: Option<Digest>, bytes_per_second: u64) -> Result<VerifiedObjects, MetaError> {
        let end = Instant::now() + VERIFY_FOR;
        let query = ObjectsQuery { after, ..ObjectsQuery::all(self.region.clone()) };
        let page = self.meta.query(&query, Consistency::Local).await?;

        let mut verified = VerifiedObjects { next: page.next, ..VerifiedObjects::default() };
        for object in page.objects {
            let digest = object.object.digest;
            match self.digest_matches(&object.object, object.stored.size, bytes_per_second).await {
                // An outage of the store says nothing about the object. A missing or corrupt one counts as damaged.
                Err(error) if !error.is_miss() => verified.unread = Some(error),
                is_intact => {
                    verified.objects += 1;
                    verified.bytes += object.stored.size;
                    if !matches!(is_intact, Ok(true)) {
                        let repaired = self.repair(&object).await;
                        verified.damaged.push((object, repaired));
                    }
                }
            }

            if Instant::now() >= end {
                verified.next = Some(digest);
                break;
            }
        }
        Ok(verified)
    }

    /// Fetches a damaged object again, which replaces it. Returns whether that succeeded. If not, the object stays in
    /// the metadata, so that the next verification tries again.
    async fn repair(&self, object: &ReferencedObject) -> bool {
        let key = object.object;
        let repaired = self.warm_up.repair(object).await;
        if repaired {
            warn!(object = %key, "a stored object was missing or damaged: it was fetched again");
        } else {
            warn!(
                object = %key,
                "a stored object is missing or damaged, and could not be fetched again; the next pull or verification \
                 retries"
            );
        }
        repaired
    }

    /// Reads the object and compares its digest.
    async fn digest_matches(&self, key: &ObjectKey, size: u64, bytes_per_second: u64) -> Result<bool, StorageError> {
        let began = Instant::now();
        let mut read = 0;
        let mut bytes = self.store.get_uncached(key, size, 0..size).await?;
        let mut verifier = Verifier::new(key.digest);
        while let Some(piece) = bytes.next().await {
            let piece = piece?;
            verifier.update(&piece);
            read += piece.len();
            sleep_until(began + Duration::from_secs_f64(read as f64 / bytes_per_second as f64)).await;
        }

        Ok(verifier.finish().is_ok())
    }
}

/// Why the store could not be compared with the metadata.
#[derive(Debug, thiserror::Error)]
pub enum ScrubError {
    #[error(transparent)]
    Metadata(#[from] MetaError),
    #[error("the object store could not be listed: {0}")]
    Store(#[from] StorageError),
    #[error(transparent)]
    Owner(#[from] OwnerError),
}
