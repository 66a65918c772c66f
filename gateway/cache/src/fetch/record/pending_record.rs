//! The result of a fetch from an upstream, while it waits to be written to the metadata.

use roadstead_base::metrics::RunningGuard;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::lease::{Completion, FetchedContent, LeaseKey, TagOutcome};
use roadstead_proto::epoch::{Epoch, FencingToken, Revision};
use roadstead_proto::time::Monotonic;

use crate::stored_objects::StoredRead;

/// The cache entry that content was fetched for. The fetched content is discarded if, since the fetch began, the entry
/// was deleted or the upstream's address or account has changed.
#[derive(Debug, Clone)]
pub(crate) struct RecordTarget {
    pub(crate) entry: EntryRef,
    pub(crate) upstream_epoch: Epoch,
    /// The revision of the metadata when the fetch began. If several gateways took part in the fetch, this is the
    /// earliest of their revisions.
    pub(crate) began: Revision,
}

impl RecordTarget {
    pub(super) fn completion(
        &self,
        key: LeaseKey,
        token: FencingToken,
        fetched: Option<FetchedContent>,
        tag: Option<TagOutcome>,
    ) -> Completion {
        Completion { key, token, began: self.began, entry: self.entry.clone(), fetched, tag }
    }
}

pub(super) struct PendingRecord {
    pub(super) key: LeaseKey,
    pub(super) target: RecordTarget,
    /// The fetched content, if any.
    pub(super) content: Option<FetchedContent>,
    /// Keeps the content from being deleted as an object that nothing refers to.
    pub(super) _held: Option<StoredRead>,
    /// What the upstream answered for the requested tag, and when.
    pub(super) tag: Option<(TagOutcome, Monotonic)>,
    /// Keeps this record counted in the `roadstead_unrecorded` gauge until it is dropped.
    pub(super) _unrecorded: RunningGuard,
}

impl PendingRecord {
    /// Builds the command that writes this record to the metadata. The command carries the age of the upstream's answer
    /// for the tag, so that a delayed write never overwrites a newer answer.
    pub(super) fn completion(&self, key: LeaseKey, token: FencingToken, now: Monotonic) -> Completion {
        let tag = self.tag.clone().map(|(mut decision, answered_at)| {
            if let TagOutcome::Names { age, .. } = &mut decision {
                *age = now.since(answered_at);
            }
            decision
        });
        self.target.completion(key, token, self.content.clone(), tag)
    }
}
