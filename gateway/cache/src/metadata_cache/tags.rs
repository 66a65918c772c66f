//! What each upstream last answered for a tag. The entry is the same for all registries, whatever their order and their rules are.
//!
//! A changed tag is announced over the watch, with its row. Otherwise each gateway would serve what it has in memory until that
//! expires. If the new manifest is not stored within a second, the tag is recorded without it. Other gateways then ask the upstream,
//! and fail rather than serve the older image.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};
use roadstead_proto::cache::entry::{Absence, TagEntry};
use roadstead_proto::configuration::registry::{Registry, RegistryId};
use roadstead_proto::epoch::{Epoch, Revision};
use roadstead_proto::time::Timestamp;

/// A tag of one upstream. Clones share their state. A purge removes the tag from the cache, so that an answer that was requested
/// before the purge reaches only the requests that already hold a clone.
#[derive(Debug, Clone, Default)]
pub struct CachedTag(Arc<RwLock<SharedTag>>);

#[derive(Debug, Default)]
struct SharedTag {
    entry: Option<TagEntry>,
    is_recorded: bool,
    /// The epoch of a [`TagEntry::missing`]. It is no `entry`, because it reserves no name.
    missing: Option<Epoch>,
    registries: BTreeMap<RegistryId, InRegistry>,
}

/// The fields of [`TagAnswers`] that belong to a registry.
#[derive(Debug, Clone, Copy, Default)]
struct InRegistry {
    absence: Option<(Absence, Revision)>,
    served: Option<Revision>,
}

/// The last answers of an upstream for a tag, as one registry knows them.
#[derive(Debug, Clone, Default)]
pub struct TagAnswers {
    /// Set if it has delivered the tag, in any epoch.
    pub entry: Option<TagEntry>,
    /// Set if a lookup went on to a lower upstream, with the registry's routing revision at that time.
    pub absence: Option<(Absence, Revision)>,
    /// Set if the registry has served the tag from this upstream, with its routing revision at the last time.
    pub served: Option<Revision>,
}

impl CachedTag {
    fn read(&self) -> RwLockReadGuard<'_, SharedTag> {
        self.0.read()
    }

    pub fn entry(&self) -> Option<TagEntry> {
        self.read().entry.clone()
    }

    /// Whether the metadata has an entry, so that other gateways may serve it.
    pub fn is_recorded(&self) -> bool {
        self.read().is_recorded
    }

    /// Whether the last known answer of the upstream in this epoch is "not here".
    pub fn is_missing(&self, epoch: Epoch) -> bool {
        let shared = self.read();
        let entry = shared.entry.as_ref().filter(|entry| entry.upstream_epoch == epoch);
        entry.map_or(shared.missing == Some(epoch), |entry| entry.gone_since.is_some())
    }

    pub fn get(&self, registry: RegistryId) -> TagAnswers {
        let shared = self.read();
        let InRegistry { absence, served } = shared.registries.get(&registry).copied().unwrap_or_default();
        TagAnswers { entry: shared.entry.clone(), absence, served }
    }

    fn change<T>(&self, change: impl FnOnce(&mut SharedTag) -> T) -> T {
        change(&mut self.0.write())
    }

    /// Keeps what the upstream has just answered to this gateway.
    pub fn set_entry(&self, entry: TagEntry) {
        self.replace_entry(entry, |new, known| new.upstream_epoch >= known.upstream_epoch);
    }

    /// Keeps a row of the metadata, unless a later answer is known. An announced row is the later one of two with the same time. A time
    /// in the future counts as earlier than any other, except in an announcement: that row was just recorded.
    pub(super) fn merge_entry(&self, mut entry: TagEntry, is_announced: bool, now: Timestamp) {
        self.change(|shared| shared.is_recorded = true);
        let checked_at = |entry: &TagEntry| now.age_of(entry.checked_at).map(|_| entry.checked_at);
        if is_announced {
            entry.checked_at = checked_at(&entry).unwrap_or(now);
        }
        let recorded = entry.history.clone();
        self.replace_entry(entry, |new, known| {
            (new.upstream_epoch, checked_at(new), is_announced) > (known.upstream_epoch, checked_at(known), false)
        });
        // An answer that arrived while the metadata was unavailable may lack the earlier digests.
        self.change(|shared| {
            if let Some(known) = shared.entry.as_mut().filter(|known| known.history != recorded) {
                let current = recorded.first().map(|seen| seen.digest);
                let unrecorded = known.history.iter().take_while(|seen| Some(seen.digest) != current);
                let unrecorded: Vec<_> = unrecorded.copied().collect();
                known.history = unrecorded.into_iter().rev().fold(recorded, |history, seen| history.with(seen));
            }
        });
    }

    fn replace_entry(&self, mut entry: TagEntry, is_later: impl FnOnce(&TagEntry, &TagEntry) -> bool) {
        // Each pull clones the entry, and none needs this text.
        entry.upstream_etag = None;
        self.change(|answers| {
            if entry.is_missing() {
                answers.missing = Some(entry.upstream_epoch);
            } else if answers.entry.as_ref().is_none_or(|known| is_later(&entry, known)) {
                answers.entry = Some(entry);
            }
        });
    }

    /// Notes that a registry serves the tag from this upstream. Returns whether that is new since its routing has changed: the
    /// recorded route may then name another upstream.
    pub fn set_served(&self, registry: &Registry) -> bool {
        let before =
            self.change(|shared| shared.registries.entry(registry.id).or_default().served.replace(registry.routing));
        before != Some(registry.routing)
    }

    pub fn set_absence(&self, registry: RegistryId, absence: Absence, routing: Revision) {
        self.change(|shared| shared.registries.entry(registry).or_default().absence = Some((absence, routing)));
    }
}
