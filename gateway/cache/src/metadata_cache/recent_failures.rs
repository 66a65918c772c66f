//! Recent responses of upstreams without content: "not here" and faults. Also objects that the store has not answered.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::ttl_cache::{Remembered, Timed};
use roadstead_base::metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{ContentKind, EntryRef, ObjectKey};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::CredentialId;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::time::{Monotonic, Timestamp};
use roadstead_upstream::error::{UpstreamFault, UpstreamMiss};

/// How long other upstreams are asked first for a blob whose download has failed: longer than clients retry.
const FAILED_DOWNLOAD_TTL: Duration = Duration::from_secs(10 * 60);

/// How long a blob is not downloaded after it has arrived damaged for the first time, the second time, and so on. Once may be an accident
/// on the way.
const DAMAGE_PAUSES: [Duration; 3] = [Duration::ZERO, Duration::from_secs(5), Duration::from_secs(30)];

/// How long a deleted image is reported: longer than a change of the raft leader takes.
const DELETION_REPORTED_FOR: Duration = Duration::from_secs(5);
/// Most repositories with deleted images in one report.
const REPORTED_DELETIONS_MAX: usize = 16;

/// A read of the store that fails after this time has timed out.
const SILENCE: Duration = Duration::from_secs(4);
/// How long such an object is not read again: longer than a pull takes to get it from the upstream.
const SILENT_OBJECT_TTL: Duration = Duration::from_secs(15);

/// A request for a manifest or blob.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RequestKey {
    pub entry: EntryRef,
    pub kind: ContentKind,
    /// Whether a manifest of the upstream names the digest. Such a manifest disproves an earlier "not here".
    pub is_named: bool,
}

impl RequestKey {
    pub fn of_tag(entry: EntryRef) -> Self {
        Self { entry, kind: ContentKind::Manifest, is_named: false }
    }
}

/// A response without content.
type Failure = Result<UpstreamMiss, UpstreamFault>;

/// Remembers which upstreams recently did not have a manifest or blob, or failed.
pub struct RecentFailures {
    pub(super) entries: Remembered<RequestKey, ((Epoch, CredentialId), Failure)>,
    /// When an upstream last did not have content that a manifest of this repository names.
    deleted_images: Cache<(UpstreamId, RepositoryName), Timestamp>,
    /// The content that this gateway has recently found missing in this way. The other gateways learn of it.
    reported: Mutex<Vec<Timed<EntryRef>>>,
    /// Whether there are any. Nearly always false, so that warm pulls need no lookup.
    has_deleted_images: AtomicBool,
    downloads: Remembered<EntryRef, Monotonic>,
    /// Blobs that have arrived damaged. With the index of their pause, its beginning, and the cause.
    damaged: Remembered<(EntryRef, Epoch), (usize, Monotonic, String)>,
    silent_objects: Remembered<ObjectKey, ()>,
    clock: Arc<dyn Clock>,
}

/// A response applies only while this stays the same.
fn account(view: &UpstreamView) -> (Epoch, CredentialId) {
    (view.upstream.epoch, view.source.credential)
}

impl RecentFailures {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            entries: Remembered::new(limits::NEGATIVE_ANSWERS_MAX, Arc::clone(&clock)),
            deleted_images: Cache::new(limits::TOKENS_IN_MEMORY),
            reported: Mutex::default(),
            has_deleted_images: AtomicBool::new(false),
            silent_objects: Remembered::new(limits::NEGATIVE_ANSWERS_MAX, Arc::clone(&clock)),
            damaged: Remembered::new(limits::NEGATIVE_ANSWERS_MAX, Arc::clone(&clock)),
            downloads: Remembered::new(limits::NEGATIVE_ANSWERS_MAX, Arc::clone(&clock)),
            clock,
        }
    }

    pub(super) fn clear(&self) {
        self.entries.clear();
        self.has_deleted_images.store(false, Ordering::Relaxed);
        self.deleted_images.clear();
    }

    /// Remembers that the download of a blob has failed.
    pub fn download_failed(&self, blob: EntryRef) {
        self.downloads.insert(blob, self.clock.monotonic(), FAILED_DOWNLOAD_TTL);
    }

    /// Remembers that a blob has arrived damaged.
    pub fn download_damaged(&self, view: &UpstreamView, blob: EntryRef, cause: String) {
        let key = (blob, view.upstream.epoch);
        let pause = self.damaged.get(&key).map_or(0, |(before, ..)| (before + 1).min(DAMAGE_PAUSES.len() - 1));
        self.damaged.insert(key, (pause, self.clock.monotonic(), cause), FAILED_DOWNLOAD_TTL);
    }

    /// The fault to answer with, without a download, if a blob has just arrived damaged again.
    pub fn repeated_damage(&self, view: &UpstreamView, blob: &EntryRef) -> Option<UpstreamFault> {
        let (pause, at, cause) = self.damaged.get(&(blob.clone(), view.upstream.epoch))?;
        (self.clock.monotonic().since(at) < DAMAGE_PAUSES[pause]).then_some(UpstreamFault::Damaged(cause))
    }

    /// Notes that a read of an object has failed after this time. The store may answer all other requests, so that its circuit breaker
    /// stays closed.
    pub fn read_failed(&self, object: ObjectKey, took: Duration) {
        if took >= SILENCE {
            self.silent_objects.insert(object, (), SILENT_OBJECT_TTL);
        }
    }

    /// Whether a read of this object has just timed out.
    pub fn is_silent(&self, object: &ObjectKey) -> bool {
        self.silent_objects.get(object).is_some()
    }

    /// When the download of a blob last failed, if that was recently.
    pub fn download_failed_at(&self, blob: &EntryRef) -> Option<Monotonic> {
        self.downloads.get(blob)
    }

    /// When a repository was last found to have a cached manifest of a deleted image.
    pub fn image_deleted_at(&self, view: &UpstreamView, repository: &RepositoryName) -> Option<Timestamp> {
        if !self.has_deleted_images.load(Ordering::Relaxed) {
            return None;
        }
        self.deleted_images.get(&(view.upstream.id, repository.clone()))
    }

    /// Notes that an upstream no longer has content that one of its manifests names.
    pub fn image_deleted(&self, content: &EntryRef) {
        self.deleted_images.insert((content.upstream, content.repository.clone()), self.clock.now());
        self.has_deleted_images.store(true, Ordering::Relaxed);
    }

    /// Such content that this gateway has found recently, for the other gateways.
    pub fn deleted_content(&self) -> Vec<EntryRef> {
        let mut reported = self.reported.lock();
        let now = self.clock.monotonic();
        reported.retain(|content| content.is_valid(now));
        reported.iter().map(|content| content.answer.clone()).collect()
    }

    fn report_deletion(&self, content: &EntryRef) {
        let mut reported = self.reported.lock();
        reported.retain(|known| {
            (known.answer.upstream, &known.answer.repository) != (content.upstream, &content.repository)
        });
        reported
            .insert(0, Timed { answer: content.clone(), at: self.clock.monotonic(), validity: DELETION_REPORTED_FOR });
        reported.truncate(REPORTED_DELETIONS_MAX);
    }

    /// Remembers a response that has just arrived.
    pub fn insert(&self, view: &UpstreamView, key: RequestKey, failure: Failure) {
        if key.is_named && failure.is_ok() {
            self.image_deleted(&key.entry);
            self.report_deletion(&key.entry);
        }
        let time = if failure.is_ok() { limits::NOT_HERE_TTL } else { limits::FAULT_TTL };
        self.entries.insert(key, (account(view), failure), time);
    }

    /// The recent response to a request.
    pub fn get(&self, view: &UpstreamView, key: &RequestKey) -> Option<Failure> {
        self.entries.get(key).filter(|(then, _)| *then == account(view)).map(|(_, failure)| failure)
    }

    /// Forgets the response for a tag that the upstream has delivered since.
    pub fn forget_tag(&self, entry: &EntryRef) {
        self.entries.remove(&RequestKey::of_tag(entry.clone()));
    }
}
