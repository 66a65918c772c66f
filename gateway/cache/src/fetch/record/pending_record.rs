//! A result that waits to be written to the metadata.

use roadstead_base::metrics::GaugeGuard;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::lease::{Completion, FetchedContent, LeaseKey, TagVerdict};
use roadstead_proto::epoch::{Epoch, FencingToken, Revision};
use roadstead_proto::time::Monotonic;

use crate::stored_objects::StoredRead;

/// What a result was fetched for. A purge of the entry or a change of the upstream since then discards the result.
#[derive(Debug, Clone)]
pub(crate) struct RecordTarget {
    pub(crate) entry: EntryRef,
    pub(crate) upstream_epoch: Epoch,
    /// The earliest revision at which a gateway began to fetch it.
    pub(crate) began: Revision,
}

impl RecordTarget {
    pub(super) fn completion(
        &self,
        key: LeaseKey,
        token: FencingToken,
        fetched: Option<FetchedContent>,
        tag: Option<TagVerdict>,
    ) -> Completion {
        Completion { key, token, began: self.began, entry: self.entry.clone(), fetched, tag }
    }
}

#[derive(Debug)]
pub(super) struct PendingRecord {
    pub(super) key: LeaseKey,
    pub(super) target: RecordTarget,
    /// The fetched content, if any.
    pub(super) content: Option<FetchedContent>,
    /// Keeps the content from being deleted as an object that nothing refers to.
    pub(super) _held: Option<StoredRead>,
    /// The upstream's answer for the tag, and its time.
    pub(super) tag: Option<(TagVerdict, Monotonic)>,
    /// Counts the result as unrecorded until dropped.
    pub(super) _unrecorded: GaugeGuard,
}

impl PendingRecord {
    /// The completion to record under a lease. A tag is recorded as of the time of its answer, so that it never replaces a later one.
    pub(super) fn completion(&self, key: LeaseKey, token: FencingToken, now: Monotonic) -> Completion {
        let tag = self.tag.clone().map(|(mut verdict, answered_at)| {
            if let TagVerdict::Names { age, .. } = &mut verdict {
                *age = now.since(answered_at);
            }
            verdict
        });
        self.target.completion(key, token, self.content.clone(), tag)
    }
}
