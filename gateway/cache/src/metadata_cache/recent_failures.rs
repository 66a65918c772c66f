//! Remembers recent failures: upstreams that answered "not found", downloads that failed, and stored objects whose read timed out.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::ttl_cache::{Timed, TtlCache};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{ContentKind, EntryRef, ObjectKey};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::CredentialId;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_proto::time::{Monotonic, Timestamp};
use roadstead_upstream::error::UpstreamMiss;

use crate::fetch::error::FetchError;

/// After a blob download from one upstream has failed, other upstreams are asked first for this long. This is longer
/// than clients keep retrying.
const FAILED_DOWNLOAD_TTL: Duration = Duration::from_mins(10);

/// How long a failed part of an image is remembered if nobody tries it again.
const FAILED_PART_TTL: Duration = Duration::from_hours(24);
/// Most failed parts that are remembered for a repository. One is enough for each image.
const FAILED_PARTS_MAX: usize = 64;

/// When a gateway finds that an upstream has deleted an image, it repeats the news in its keep-alive messages for this
/// long. This is longer than a change of the raft leader takes.
const DELETION_REPORTED_FOR: Duration = Duration::from_secs(5);
/// A keep-alive message reports the repositories whose upstream has deleted images. This limits their number per
/// message.
const REPORTED_DELETIONS_MAX: usize = 16;

/// A read of the object store that fails after at least this long counts as timed out.
const SILENCE: Duration = Duration::from_secs(4);
/// How long a stored object is not read again after a read of it has timed out. This is longer than a pull takes to get
/// the content from the upstream.
const SILENT_OBJECT_TTL: Duration = Duration::from_secs(15);

/// Identifies a request to an upstream for a manifest or blob. Failures are remembered under this key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RequestKey {
    pub entry: EntryRef,
    pub kind: ContentKind,
    /// Whether one of the upstream's cached manifests refers to the requested digest. When such a manifest arrives,
    /// this field changes the key. An earlier "not found" for the digest then no longer matches, and the upstream is
    /// asked again.
    pub is_named: bool,
}

impl RequestKey {
    pub fn of_tag(entry: EntryRef) -> Self {
        Self { entry, kind: ContentKind::Manifest, is_named: false }
    }
}

/// A manifest or blob of an image that its upstream has failed to deliver.
#[derive(Debug, Clone)]
pub(crate) struct FailedPart {
    pub(crate) digest: Digest,
    pub(crate) kind: ContentKind,
    pub(crate) error: FetchError,
    pub(crate) at: Monotonic,
}

/// Remembers which upstreams recently did not have a manifest or blob.
pub struct RecentFailures {
    pub(super) entries: TtlCache<RequestKey, ((Epoch, CredentialId), UpstreamMiss)>,
    /// For each repository, when its upstream was last found to have deleted an image. A deletion is assumed if the
    /// upstream lacks content that a cached manifest refers to.
    deleted_images: Cache<(UpstreamId, RepositoryName), Timestamp>,
    /// The content that this gateway has recently found deleted at an upstream. It is reported to the other gateways.
    reported: Mutex<Vec<Timed<EntryRef>>>,
    /// Whether `deleted_images` has any entries. This is nearly always false, which saves cached pulls a lookup in that
    /// map.
    has_deleted_images: AtomicBool,
    downloads: TtlCache<EntryRef, Monotonic>,
    /// Blobs whose clients have recently left another repository's download.
    left_downloads: TtlCache<EntryRef, ()>,
    /// The parts of cached images whose last download has failed, the latest first.
    parts: TtlCache<(UpstreamId, RepositoryName), Arc<Mutex<Vec<FailedPart>>>>,
    silent_objects: TtlCache<ObjectKey, ()>,
    pub(super) clock: Arc<dyn Clock>,
}

/// Identifies the address and credentials of an upstream. A remembered response applies only while this value stays the
/// same.
fn account(view: &UpstreamView) -> (Epoch, CredentialId) {
    (view.upstream.epoch, view.source.credential)
}

impl RecentFailures {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            entries: TtlCache::bounded(&clock),
            deleted_images: Cache::new(limits::TOKENS_IN_MEMORY),
            reported: Mutex::default(),
            has_deleted_images: AtomicBool::new(false),
            silent_objects: TtlCache::bounded(&clock),
            parts: TtlCache::bounded(&clock),
            left_downloads: TtlCache::bounded(&clock),
            downloads: TtlCache::bounded(&clock),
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

    /// Remembers that a client of `blob` has left another repository's download.
    pub fn download_left(&self, blob: EntryRef) {
        self.left_downloads.insert(blob, (), FAILED_DOWNLOAD_TTL);
    }

    /// Whether a client of `blob` has recently left another repository's download.
    pub fn has_left_download(&self, blob: &EntryRef) -> bool {
        self.left_downloads.get(blob).is_some()
    }

    pub(super) fn part_failed(&self, view: &UpstreamView, repository: &RepositoryName, part: FailedPart) {
        let key = (view.upstream.id, repository.clone());
        let parts = self.parts.get(&key).unwrap_or_default();
        self.parts.insert(key, Arc::clone(&parts), FAILED_PART_TTL);

        let mut parts = parts.lock();
        parts.retain(|other| other.digest != part.digest);
        parts.insert(0, part);
        parts.truncate(FAILED_PARTS_MAX);
    }

    pub(crate) fn forget_part(&self, view: &UpstreamView, repository: &RepositoryName, digest: Digest) {
        if let Some(parts) = self.parts.get(&(view.upstream.id, repository.clone())) {
            parts.lock().retain(|part| part.digest != digest);
        }
    }

    pub(crate) fn failed_parts(&self, view: &UpstreamView, repository: &RepositoryName) -> Vec<FailedPart> {
        self.parts.get(&(view.upstream.id, repository.clone())).map(|parts| parts.lock().clone()).unwrap_or_default()
    }

    /// Notes that a read of an object has failed after `took`. An object whose read timed out is avoided for a while.
    /// The store's circuit breaker does not cover this case, because the store may answer all other requests.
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

    /// When the upstream was last found to have deleted a part of one of this repository's cached images.
    pub fn image_deleted_at(&self, view: &UpstreamView, repository: &RepositoryName) -> Option<Timestamp> {
        if !self.has_deleted_images.load(Ordering::Relaxed) {
            return None;
        }
        self.deleted_images.get(&(view.upstream.id, repository.clone()))
    }

    /// Notes that an upstream no longer has a blob or manifest that one of its cached manifests refers to.
    pub fn image_deleted(&self, content: &EntryRef) {
        self.deleted_images.insert((content.upstream, content.repository.clone()), self.clock.now());
        self.has_deleted_images.store(true, Ordering::Relaxed);
    }

    /// The content that this gateway has recently found deleted at upstreams, for its report to the other gateways.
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

        let deletion = Timed { answer: content.clone(), at: self.clock.monotonic(), ttl: DELETION_REPORTED_FOR };
        reported.insert(0, deletion);
        reported.truncate(REPORTED_DELETIONS_MAX);
    }

    /// Remembers that an upstream has just answered a request with "not found".
    pub fn insert(&self, view: &UpstreamView, key: RequestKey, miss: UpstreamMiss) {
        if key.is_named {
            self.image_deleted(&key.entry);
            self.report_deletion(&key.entry);
        }

        // Docker asks for such a tag in every pull, and it is nearly always missing.
        let lists_referrers = key.entry.reference.tag().is_some_and(Tag::lists_referrers);
        let ttl = if lists_referrers { limits::LIST_TTL } else { view.upstream.settings.not_here_ttl() };
        self.entries.insert(key, (account(view), miss), ttl);
    }

    /// The remembered "not found" for a request, unless the upstream's address or credentials have changed since.
    pub fn get(&self, view: &UpstreamView, key: &RequestKey) -> Option<UpstreamMiss> {
        self.recent_miss(view, key).map(|(miss, _)| miss)
    }

    /// Like [`Self::get`], with the age of the answer.
    pub(crate) fn recent_miss(&self, view: &UpstreamView, key: &RequestKey) -> Option<(UpstreamMiss, Duration)> {
        let last = self.entries.last(key)?;
        let now = self.clock.monotonic();
        let (is_valid, age) = (last.is_valid(now), now.since(last.at));
        let (asked_with, miss) = last.answer;
        (is_valid && asked_with == account(view)).then_some((miss, age))
    }

    /// The upstream's last answer to a request if that was "not found", even if it has expired.
    pub(crate) fn last_miss(&self, view: &UpstreamView, key: &RequestKey) -> Option<UpstreamMiss> {
        let (asked_with, miss) = self.entries.last(key)?.answer;
        (asked_with == account(view)).then_some(miss)
    }

    /// Forgets the remembered "not found" for a tag, so that its upstream is asked again.
    pub fn forget_tag(&self, entry: &EntryRef) {
        self.entries.remove(&RequestKey::of_tag(entry.clone()));
    }
}
