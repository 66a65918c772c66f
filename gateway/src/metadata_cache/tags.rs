//! What each upstream last answered for a tag. Registries, their order and their rules are not part of it: they decide when the tag
//! is served which of the answers counts.

use std::sync::{Arc, PoisonError, RwLock};

use roadstead_proto::domain::entry::{Absence, TagEntry};
use roadstead_proto::domain::epoch::Revision;

/// A tag of one upstream. Clones share their state. A purge removes the tag from the cache, so that an answer that was requested
/// before the purge reaches only the requests that already hold a clone.
#[derive(Debug, Clone, Default)]
pub struct CachedTag(Arc<RwLock<TagAnswers>>);

/// The last answers of an upstream for a tag.
#[derive(Debug, Clone, Default)]
pub struct TagAnswers {
    /// Set if it has delivered the tag, in any epoch.
    pub entry: Option<TagEntry>,
    /// Set if a lookup went on to a lower upstream, with the revision of the configuration at that time.
    pub absence: Option<(Absence, Revision)>,
}

impl CachedTag {
    pub fn get(&self) -> TagAnswers {
        // A poisoned lock stays usable: every critical section only assigns.
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn change(&self, change: impl FnOnce(&mut TagAnswers)) {
        change(&mut self.0.write().unwrap_or_else(PoisonError::into_inner));
    }

    /// Keeps what the upstream has just answered to this gateway.
    pub fn set_entry(&self, entry: TagEntry) {
        self.replace_entry(entry, |new, known| new.upstream_epoch >= known.upstream_epoch);
    }

    /// Keeps a row of the metadata, unless a later answer is known. An announced row is the later one of two with the same time.
    pub(super) fn merge_entry(&self, entry: TagEntry, is_announced: bool) {
        self.replace_entry(entry, |new, known| {
            (new.upstream_epoch, new.checked_at, is_announced) > (known.upstream_epoch, known.checked_at, false)
        });
    }

    fn replace_entry(&self, mut entry: TagEntry, is_later: impl FnOnce(&TagEntry, &TagEntry) -> bool) {
        // Each pull clones the entry, and none needs this text.
        entry.upstream_etag = None;
        self.change(|answers| {
            if answers.entry.as_ref().is_none_or(|known| is_later(&entry, known)) {
                answers.entry = Some(entry);
            }
        });
    }

    pub fn set_absence(&self, absence: Absence, revision: Revision) {
        self.change(|answers| answers.absence = Some((absence, revision)));
    }

    /// Keeps an absence that the metadata has for a registry with this routing, unless a later one is known.
    pub(super) fn merge_absence(&self, absence: Absence, routing: Revision) {
        self.change(|answers| match answers.absence {
            Some((known, revision)) if revision >= routing && known.asked_at >= absence.asked_at => {}
            _ => answers.absence = Some((absence, routing)),
        });
    }
}
