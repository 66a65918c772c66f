//! Recent responses of upstreams without content: "not here" and faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_proto::clock::Clock;
use roadstead_proto::domain::entry::{ContentKind, EntryRef};
use roadstead_proto::domain::epoch::Epoch;
use roadstead_proto::domain::image::RepositoryName;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::registry::UpstreamId;
use roadstead_proto::domain::time::Timestamp;
use roadstead_proto::domain::upstream::CredentialId;

use crate::cache::Cache;
use crate::meta::snapshot::UpstreamView;
use crate::remembered::Remembered;
use crate::upstream::error::{UpstreamFault, UpstreamMiss};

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
    deleted_images: Cache<(UpstreamId, Epoch, RepositoryName), Timestamp>,
    /// Whether there are any. Nearly always false, so that warm pulls need no lookup.
    has_deleted_images: AtomicBool,
}

/// A response applies only while this stays the same.
fn account(view: &UpstreamView) -> (Epoch, CredentialId) {
    (view.upstream.epoch, view.source.credential)
}

impl RecentFailures {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        let (entries, deleted_images) =
            (Remembered::new(limits::NEGATIVE_ANSWERS_MAX, clock), Cache::new(limits::TOKENS_IN_MEMORY));
        Self { entries, deleted_images, has_deleted_images: AtomicBool::new(false) }
    }

    pub(super) fn clear(&self) {
        self.entries.clear();
        self.has_deleted_images.store(false, Ordering::Relaxed);
        self.deleted_images.clear();
    }

    /// Remembers that an upstream has deleted an image whose manifest is cached.
    pub fn remember_deleted_image(&self, view: &UpstreamView, repository: &RepositoryName, now: Timestamp) {
        self.deleted_images.insert((view.upstream.id, view.upstream.epoch, repository.clone()), now);
        self.has_deleted_images.store(true, Ordering::Relaxed);
    }

    /// When a repository was last found to have a cached manifest of a deleted image.
    pub fn image_deleted_at(&self, view: &UpstreamView, repository: &RepositoryName) -> Option<Timestamp> {
        if !self.has_deleted_images.load(Ordering::Relaxed) {
            return None;
        }
        self.deleted_images.get(&(view.upstream.id, view.upstream.epoch, repository.clone()))
    }

    /// Remembers a response that has just arrived.
    pub fn insert(&self, view: &UpstreamView, key: RequestKey, failure: Failure) {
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
