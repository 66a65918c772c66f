//! Compares the object store with the metadata, in both directions, verifies stored bytes, and repairs what is damaged.
//!
//! The keeper does this slowly in the background, and the management API on request. What nothing refers to
//! is retired like everything that is no longer needed, so that the running uploads and reads of all gateways are respected. What is damaged
//! is fetched again.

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
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::time::Timestamp;
use roadstead_storage::blob::{BlobStore, ListedObject, ListingScope, PutPart};
use roadstead_storage::error::StorageError;
use tokio::time::Instant;
use tracing::{info, warn};

use super::bucket_owner::{BucketOwner, OwnerError};
use crate::warm_up::WarmUp;

/// Objects that are looked up together.
const LISTED_AT_ONCE: usize = 1000;
/// Pause after that many objects. With a million entries, a comparison takes a twelfth of a core, and seven minutes.
const LIST_PAUSE: Duration = Duration::from_millis(200);
/// How long objects are verified before the caller hears of them.
const VERIFY_FOR: Duration = Duration::from_secs(1);

/// Compares the store of a region with the metadata.
pub struct Scrubber {
    pub meta: Arc<dyn MetaStore>,
    pub store: Arc<dyn BlobStore>,
    pub owner: BucketOwner,
    pub clock: Arc<ReferenceClock>,
    pub region: RegionId,
    /// Younger objects and uploads may belong to a download that is not recorded yet.
    pub unknown_after: Duration,
    /// Fetches damaged objects again.
    pub warm_up: Arc<WarmUp>,
}

/// What a comparison of the store with the metadata has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ListedObjects {
    /// All objects in the store.
    pub objects: u64,
    /// Objects that nothing refers to.
    pub unknown_objects: u64,
    pub unknown_bytes: u64,
    /// The size of those that stay, because they are young and may belong to a running download.
    pub young_bytes: u64,
}

#[derive(Debug)]
pub struct VerifiedObjects {
    pub objects: u64,
    pub bytes: u64,
    /// Missing and damaged objects, and whether they were fetched again.
    pub damaged: Vec<(ReferencedObject, bool)>,
    /// Why the last of the other objects could not be read.
    pub unread: Option<StorageError>,
    /// Where to continue; `None` after the last object.
    pub next: Option<Digest>,
}

impl Scrubber {
    /// Finds the objects that no row names: the remains of gateways that died, and of lost metadata. With `delete`, those that are at
    /// least `age` old are deleted, and the unfinished uploads of such gateways are aborted. `report` gets the sums after each page.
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
        // The times of the objects are those of the store's clock. A bucket that takes no writes can still be listed.
        // While the own clock is known to be wrong, no object counts as old.
        let own = || self.clock.compare().map_or_else(|| self.clock.now(), Result::unwrap_or_default);
        let now = self.store.time().await.ok().flatten().unwrap_or_else(own);
        if delete {
            self.abort_uploads(now).await;
        }
        let mut pages = self.store.list(ListingScope::All).try_ready_chunks(LISTED_AT_ONCE);
        let mut found = ListedObjects::default();
        let mut retired = None;
        while let Some(page) = pages.next().await {
            let page = page.map_err(|error| error.1)?;
            found.objects += page.iter().filter(|listed| listed.part == PutPart::Object).count() as u64;
            let unknown = self.unknown(&page, &mut retired).await?;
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
            tokio::time::sleep(LIST_PAUSE).await;
        }
        if delete && found.unknown_objects > 0 {
            info!(
                objects = found.unknown_objects,
                "the object store has objects that nothing refers to: they are deleted"
            );
        }
        Ok(found)
    }

    async fn abort_uploads(&self, now: Timestamp) {
        match self.store.abort_uploads(now.before(self.unknown_after)).await {
            Ok(0) => {}
            Ok(uploads) => info!(uploads, "unfinished uploads of stopped gateways were aborted"),
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                warn!(error, "unfinished uploads could not be aborted: the next comparison tries again");
            }
        }
    }

    /// Those of the listed objects that no row names, with the size of all their parts. `retired` are those that are about to be deleted.
    async fn unknown(
        &self,
        page: &[ListedObject],
        retired: &mut Option<HashSet<ObjectKey>>,
    ) -> Result<Vec<SizedObject>, MetaError> {
        let mut sizes: BTreeMap<ObjectKey, u64> = BTreeMap::new();
        for listed in page {
            *sizes.entry(listed.key).or_default() += listed.size;
        }
        let keys = sizes.keys().copied().collect();
        let mut unknown = self.meta.unknown_objects(&self.region, keys, Consistency::Linearizable).await?;
        if !unknown.is_empty() {
            let retired = match retired {
                Some(retired) => retired,
                None => retired.insert(self.retired().await?),
            };
            // Parts of one object can be on several pages.
            unknown.retain(|object| retired.insert(*object));
        }
        Ok(unknown.into_iter().map(|object| SizedObject { object, size: sizes[&object] }).collect())
    }

    async fn retired(&self) -> Result<HashSet<ObjectKey>, MetaError> {
        let mut retired = HashSet::new();
        let mut after = Revision(0);
        loop {
            let query = StorageQuery { region: self.region.clone(), after };
            let page = self.meta.storage(&query, Consistency::Linearizable).await?.retired;
            let Some(last) = page.last() else { return Ok(retired) };
            after = last.revision;
            retired.extend(page.iter().map(|retired| retired.object));
        }
    }

    /// Verifies the live objects after a digest for about a second, and repairs damaged ones. Reads at most `bytes_per_second`.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn verify(&self, after: Option<Digest>, bytes_per_second: u64) -> Result<VerifiedObjects, MetaError> {
        let end = Instant::now() + VERIFY_FOR;
        let query = ObjectsQuery { region: self.region.clone(), after, with_last_use: false };
        let page = self.meta.objects(&query, Consistency::Local).await?;
        let mut verified = VerifiedObjects { objects: 0, bytes: 0, damaged: Vec::new(), unread: None, next: page.next };
        for object in page.objects {
            let digest = object.object.digest;
            match self.is_intact(&object, bytes_per_second).await {
                Ok(is_intact) => {
                    verified.objects += 1;
                    verified.bytes += object.stored.size;
                    if !is_intact {
                        let repaired = self.repair(&object).await;
                        verified.damaged.push((object, repaired));
                    }
                }
                Err(error) => verified.unread = Some(error),
            }
            if Instant::now() >= end {
                verified.next = Some(digest);
                break;
            }
        }
        Ok(verified)
    }

    /// Fetches a damaged object again, which replaces it. Returns whether that succeeded. If not, the object keeps its row, so that
    /// the next verification finds it.
    async fn repair(&self, object: &ReferencedObject) -> bool {
        let key = object.object;
        let repaired = self.warm_up.repair(object).await;
        if repaired {
            warn!(object = %key, "a stored object was missing or damaged: it was fetched again");
        } else {
            warn!(
                object = %key,
                "a stored object is missing or damaged, and could not be fetched again: the next pull or verification tries it again"
            );
        }
        repaired
    }

    /// Reads the object and compares its digest. An outage of the store is an error, because it says nothing about the object.
    async fn is_intact(&self, object: &ReferencedObject, bytes_per_second: u64) -> Result<bool, StorageError> {
        match self.digest_matches(&object.object, object.stored.size, bytes_per_second).await {
            Err(error) if error.is_miss() => Ok(false),
            result => result,
        }
    }

    async fn digest_matches(&self, key: &ObjectKey, size: u64, bytes_per_second: u64) -> Result<bool, StorageError> {
        let began = Instant::now();
        let mut read = 0;
        let mut bytes = self.store.get_uncached(key, size, 0..size).await?;
        let mut verifier = Verifier::new(key.digest);
        while let Some(piece) = bytes.next().await {
            let piece = piece?;
            verifier.update(&piece);
            read += piece.len();
            tokio::time::sleep_until(began + Duration::from_secs_f64(read as f64 / bytes_per_second as f64)).await;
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
