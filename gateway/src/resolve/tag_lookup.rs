//! The state of one upstream lookup of a tag, and what is recorded as its result.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::domain::digest::Digest;
use roadstead_proto::domain::entry::{Absence, TagEntry};
use roadstead_proto::domain::image::{Reference, Tag};
use roadstead_proto::domain::lease::TagVerdict;
use roadstead_proto::domain::registry::UpstreamId;
use roadstead_proto::domain::time::Timestamp;
use roadstead_proto::domain::upstream::OnError;

use super::cached_copy::CachedCopy;
use crate::meta::snapshot::{TagScope, UpstreamView};
use crate::metadata_cache::{CacheGeneration, CachedTag, MetadataCache, TagName};
use crate::policy::Permit;
use crate::upstream::deadline::Deadline;

/// Which answers a lookup accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequiredFreshness {
    /// Any fresh answer.
    Fresh,
    /// Only an answer newer than this confirmation, for a refresh ahead.
    NewerThan(Timestamp),
}

impl RequiredFreshness {
    /// Whether an entry that is fresh by its validity may be used.
    pub(super) fn accepts(self, entry: &TagEntry) -> bool {
        match self {
            Self::Fresh => true,
            Self::NewerThan(confirmed) => entry.checked_at > confirmed,
        }
    }
}

/// The state of one upstream lookup.
pub(super) struct TagLookup<'a> {
    pub(super) permit: &'a Permit,
    pub(super) name: &'a TagName,
    pub(super) reference: Reference,
    pub(super) tag: &'a Tag,
    pub(super) copy: Option<Arc<CachedCopy>>,
    pub(super) required: RequiredFreshness,
    pub(super) deadline: Deadline,
    pub(super) now: Timestamp,
    pub(super) generation: CacheGeneration,
    pub(super) not_here: Vec<UpstreamId>,
}

impl TagLookup<'_> {
    /// The deadline for one upstream. If its faults are skipped, half of the time is left for the next upstream.
    pub(super) fn deadline_for(&self, view: &UpstreamView) -> Deadline {
        let last = self.permit.registry().upstreams.last().is_some_and(|last| last.upstream.id == view.upstream.id);
        let has_next = view.upstream.settings.on_error == OnError::Next && !last;
        if has_next { self.deadline.half() } else { self.deadline.clone() }
    }

    /// The cached copy, if it came from this upstream.
    pub(super) fn copy_of(&self, view: &UpstreamView) -> Option<&Arc<CachedCopy>> {
        self.copy.as_ref().filter(|copy| copy.view.upstream.id == view.upstream.id)
    }

    /// What is recorded if the upstream names this digest.
    pub(super) fn verdict(&self, digest: Digest, upstream_etag: Option<String>) -> TagVerdict {
        TagVerdict::Names {
            digest,
            upstream_etag,
            registry: match self.name.scope {
                TagScope::Registry(id) => Some(id),
                TagScope::Upstream(_) => None,
            },
            not_here: self.not_here.clone(),
            routing: self.permit.registry().registry.routing,
            age: Duration::ZERO,
            group: Some(self.permit.group()),
        }
    }

    /// The cache entry of the tag with this digest.
    pub(super) fn new_entry(&self, view: &UpstreamView, digest: Digest) -> TagEntry {
        let previous = self.copy_of(view).map(|copy| &copy.entry);
        let unchanged = previous.filter(|previous| previous.digest == digest);
        TagEntry {
            digest,
            checked_at: self.now,
            created_at: previous.map_or(self.now, |previous| previous.created_at),
            updated_at: unchanged.map_or(self.now, |unchanged| unchanged.updated_at),
            upstream_etag: None,
            gone_since: None,
            upstream_epoch: view.upstream.epoch,
        }
    }

    /// Keeps the result of the lookup in the metadata cache.
    pub(super) fn remember(&self, metadata: &MetadataCache, view: &UpstreamView, entry: TagEntry) {
        let routing = self.permit.registry().registry.routing;
        let absence = |id: &UpstreamId| Absence { upstream: *id, asked_at: self.now, times: 1 };
        let not_here = (!self.not_here.is_empty()).then(|| self.not_here.iter().map(absence).collect());
        let cached = CachedTag { upstream: view.upstream.id, entry, routing, not_here };
        metadata.insert_tag(self.generation, self.name, cached);
    }
}
