//! What each upstream last answered for a tag. The entry is the same for all registries, whatever their order and their
//! rules are.
//!
//! When a tag changes, the metadata sends the new row to all gateways. Without that, each gateway would serve what it
//! has in memory until it expires. If the new manifest is not stored within a second, the tag is recorded without it.
//! Other gateways then ask the upstream, and fail rather than serve the older image.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use roadstead_access::authorization::Permit;
use roadstead_proto::cache::entry::{Absence, EntryRef, Route, TagAnswer, TagEntry};
use roadstead_proto::configuration::registry::{Registry, RegistryId};
use roadstead_proto::epoch::{Epoch, Revision};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::tag_history::{SeenDigest, first_image};
use roadstead_proto::time::Timestamp;

use crate::fetch::error::FetchError;

/// A shared handle to the in-memory state of a tag at one upstream.
///
/// When the cache is cleared, existing handles keep the old state and later requests get a new one. So an upstream
/// response that was still in flight cannot put outdated data back into the cache.
#[derive(Debug, Clone, Default)]
pub struct CachedTag(Arc<RwLock<SharedTag>>);

#[derive(Debug, Default)]
struct SharedTag {
    entry: Option<TagEntry>,
    /// When the upstream last confirmed `entry` to this gateway alone. It is kept apart from `entry.checked_at`, which
    /// orders the answers that gateways share. Otherwise a slow confirmation of the old digest could outrank the
    /// announcement of a new one.
    reconfirmed_at: Option<Timestamp>,
    /// See [`CachedTag::round`].
    round: Timestamp,
    /// The running requests that have been given a new answer.
    moves: Weak<()>,
    has_move_failed: bool,
    is_recorded: bool,
    /// Whether the metadata has answered for this tag, with or without an entry.
    is_read: bool,
    /// Set if the upstream has answered that this signature tag does not exist ([`TagEntry::missing`]). The answer is
    /// valid only while the upstream still has this epoch (the version of its cache).
    ///
    /// The answer is not kept in `entry`, because an `entry` means that this upstream has served the tag. The next
    /// upstreams would then not be asked for the signature.
    missing: Option<Epoch>,
    /// Usually one registry. A map would allocate room for many, which would double the memory of a tag.
    registries: Vec<(RegistryId, InRegistry)>,
}

impl SharedTag {
    fn position_of(&self, registry: RegistryId) -> Option<usize> {
        self.registries.iter().position(|(id, _)| *id == registry)
    }

    fn in_registry_mut(&mut self, registry: RegistryId) -> &mut InRegistry {
        let position = self.position_of(registry).unwrap_or(self.registries.len());
        if position == self.registries.len() {
            self.registries.reserve_exact(1);
            self.registries.push((registry, InRegistry::default()));
        }
        &mut self.registries[position].1
    }

    fn latest_entry(&self) -> Option<TagEntry> {
        let mut entry = self.entry.clone()?;
        if let Some(reconfirmed_at) = self.reconfirmed_at {
            entry.checked_at = entry.checked_at.max(reconfirmed_at);
        }
        Some(entry)
    }

    fn has_answer_of(&self, other: &TagEntry) -> bool {
        let answer = |entry: &TagEntry| (entry.digest, entry.upstream_epoch, entry.answer);
        self.entry.as_ref().is_some_and(|entry| answer(entry) == answer(other))
    }
}

/// Several registries can use the same upstream. This is the per-registry part of a tag's state at that upstream. The
/// fields are described in [`TagAnswers`].
#[derive(Debug, Clone, Copy, Default)]
struct InRegistry {
    absence: Option<(Absence, Revision)>,
    served: Option<Revision>,
}

/// What an upstream last answered for a tag, together with how one registry has used that upstream for the tag.
#[derive(Debug, Clone, Default)]
pub struct TagAnswers {
    /// Set if the upstream has ever served the tag, even if its cache was cleared or its address has changed since.
    pub entry: Option<TagEntry>,
    /// Set if this upstream did not have the tag, and the registry found it at a later upstream. The `Revision` is the
    /// version of the registry's upstream order and rules at that time.
    pub absence: Option<(Absence, Revision)>,
    /// Set if the registry has served the tag from this upstream. Holds the revision of the registry's upstream order
    /// and rules when it last did.
    pub served: Option<Revision>,
    /// Whether the tag has been read from the metadata. Change notifications have kept it up to date since.
    pub is_read: bool,
}

impl CachedTag {
    pub fn entry(&self) -> Option<TagEntry> {
        self.0.read().latest_entry()
    }

    /// Whether the metadata has an entry for this tag, so that other gateways may be serving it.
    pub fn is_recorded(&self) -> bool {
        self.0.read().is_recorded
    }

    /// The start of the period, at most `length` long, in which pulls share a request for the tag. A request that is
    /// older may have been answered before a push, or be stuck.
    pub(crate) fn round(&self, length: Duration, now: Timestamp) -> Timestamp {
        let mut shared = self.0.write();
        if now.distance(shared.round) >= length {
            shared.round = now;
        }
        shared.round
    }

    /// Whether the upstream has given a new answer that is not stored yet.
    pub(crate) fn is_moving(&self) -> bool {
        self.0.read().moves.strong_count() > 0
    }

    /// Whether the upstream has failed to deliver the manifest of its new answer.
    pub(crate) fn has_move_failed(&self) -> bool {
        self.0.read().has_move_failed
    }

    /// Notes that the upstream has given a request a new answer. The tag is moving while the request keeps the result.
    pub(crate) fn begin_move(&self) -> Arc<()> {
        let moves = &mut self.0.write().moves;
        let running = moves.upgrade().unwrap_or_default();
        *moves = Arc::downgrade(&running);
        running
    }

    /// Notes how a request for the tag has ended.
    pub(crate) fn end_move(&self, error: Option<&FetchError>) {
        let mut shared = self.0.write();
        let is_moving = shared.moves.strong_count() > 0;
        shared.has_move_failed =
            error.is_some_and(|error| shared.has_move_failed || (is_moving && error.is_upstreams()));
    }

    pub(super) fn mark_read(&self) {
        self.0.write().is_read = true;
    }

    /// Whether `history`, which was taken from this tag, includes all that the metadata has recorded. It may not if the
    /// upstream answered while the metadata was unavailable.
    pub(crate) fn is_whole_history(&self, history: &[SeenDigest]) -> bool {
        let shared = self.0.read();
        shared.is_read && shared.entry.as_ref().is_some_and(|entry| first_image(&entry.history) == first_image(history))
    }

    /// Whether the upstream last answered that the tag does not exist. Answers from before the upstream's cache was
    /// last invalidated (another `epoch`) are ignored.
    pub fn is_missing(&self, epoch: Epoch) -> bool {
        let shared = self.0.read();
        match &shared.entry {
            Some(entry) if entry.upstream_epoch == epoch => !entry.exists(),
            _ => shared.missing == Some(epoch),
        }
    }

    pub fn get(&self, registry: RegistryId) -> TagAnswers {
        let shared = self.0.read();
        let in_registry = shared.position_of(registry).map(|position| shared.registries[position].1);
        let InRegistry { absence, served } = in_registry.unwrap_or_default();
        TagAnswers { entry: shared.latest_entry(), absence, served, is_read: shared.is_read }
    }

    /// Caches the answer for this tag that the upstream has just given to this gateway.
    pub fn set_entry(&self, entry: TagEntry) {
        self.replace_entry(entry, |new, known| new.upstream_epoch >= known.upstream_epoch);
        self.0.write().reconfirmed_at = None;
    }

    /// Notes that the upstream has just confirmed `entry`, and that no other gateway is told. Returns false, and changes
    /// nothing, if the tag has changed since `entry` was read.
    pub(crate) fn reconfirm(&self, entry: &TagEntry) -> bool {
        let mut shared = self.0.write();
        let is_unchanged = shared.has_answer_of(entry);
        if is_unchanged {
            shared.reconfirmed_at = Some(entry.checked_at);
        }
        is_unchanged
    }

    /// The time of the last answer that was shared with the other gateways.
    pub(crate) fn shared_at(&self) -> Option<Timestamp> {
        Some(self.0.read().entry.as_ref()?.checked_at)
    }

    /// Notes that the upstream has just confirmed a digest of the tag's history.
    pub(crate) fn confirm(&self, digest: Digest, now: Timestamp) {
        if let Some(entry) = &mut self.0.write().entry {
            entry.history = entry.history.confirmed(digest, now);
        }
    }

    /// Updates the tag from a metadata row, unless the entry in memory is newer. The two are compared by the time when
    /// the upstream was checked.
    ///
    /// `is_announced` is true if the row came in a change notification, and so was just written. Such a row wins a tie,
    /// and its time is capped at `now`. Any other row counts as older if its time lies in the future.
    pub(super) fn merge_entry(&self, mut entry: TagEntry, is_announced: bool, now: Timestamp) {
        self.0.write().is_recorded = true;
        let checked_at = |entry: &TagEntry| now.age_of(entry.checked_at).map(|_| entry.checked_at);
        if is_announced {
            entry.checked_at = checked_at(&entry).unwrap_or(now);
        }

        let recorded = entry.history.clone();
        self.replace_entry(entry, |new, known| {
            (new.upstream_epoch, checked_at(new), is_announced) > (known.upstream_epoch, checked_at(known), false)
        });

        // Merge the two lists of digests that the tag has pointed to. The list in memory may lack older digests, if the
        // upstream answered while the metadata was unavailable.
        let mut shared = self.0.write();
        if let Some(known) = &mut shared.entry
            && known.history != recorded
        {
            let current = recorded.first().map(|seen| seen.digest);
            let unrecorded = known.history.iter().take_while(|seen| Some(seen.digest) != current);
            let unrecorded: Vec<_> = unrecorded.copied().collect();
            known.history = unrecorded.into_iter().rev().fold(recorded, |history, seen| history.with(seen));
        }
    }

    fn replace_entry(&self, mut entry: TagEntry, is_later: impl FnOnce(&TagEntry, &TagEntry) -> bool) {
        // The ETag is dropped, because each pull clones the entry and no pull needs the ETag.
        entry.upstream_etag = None;

        let mut answers = self.0.write();
        if entry.answer == TagAnswer::Missing {
            answers.missing = Some(entry.upstream_epoch);
        } else if answers.entry.as_ref().is_none_or(|known| is_later(&entry, known)) {
            if !answers.has_answer_of(&entry) {
                answers.reconfirmed_at = None;
            }
            answers.entry = Some(entry);
        }
    }

    /// Notes that a registry serves the tag from this upstream. Returns true on the first call since the registry's
    /// upstream order or rules changed. The caller should then update the metadata, which may still name another
    /// upstream for the tag.
    pub fn set_served(&self, registry: &Registry) -> bool {
        let mut shared = self.0.write();
        let in_registry = shared.in_registry_mut(registry.id);
        let before = in_registry.served.replace(registry.routing);
        before != Some(registry.routing)
    }

    /// Takes over what the recorded route of the name that `permit` is for says about this tag, `entry`.
    pub(crate) fn apply_route(&self, permit: &Permit, entry: &EntryRef, route: &Route, now: Timestamp) {
        let registry = &permit.registry().registry;
        if route.served == *entry {
            let mut shared = self.0.write();
            let served = &mut shared.in_registry_mut(registry.id).served;
            *served = (*served).max(Some(route.routing));
            return;
        }

        let known = self.get(registry.id).absence.map(|(absence, routing)| (routing, absence.asked_at));
        if let Some(absence) = route.not_here.iter().find(|absence| absence.upstream == entry.upstream)
            && entry.repository == *permit.repository()
            && Some((route.routing, absence.asked_at)) > known
            && now.age_of(absence.asked_at).is_some()
        {
            self.set_absence(registry.id, *absence, route.routing);
        }
    }

    pub fn set_absence(&self, registry: RegistryId, absence: Absence, routing: Revision) {
        self.0.write().in_registry_mut(registry).absence = Some((absence, routing));
    }
}
