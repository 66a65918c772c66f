//! The space of the store: how much is in use, and what may still be stored.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_proto::configuration::registry::GroupId;

use super::StoredObjects;

/// No more layers are stored when the store takes this share of its limit, in percent. Clients still get what they
/// pull.
const FULL: u64 = 95;

/// When a gateway has stored this percentage of the store's limit since it last measured the used space, it measures
/// again at once. Its own estimate is too low, because other gateways store objects too.
const UNCHECKED_MAX: u64 = 2;

/// Objects up to this size are also stored if the store is full. This covers config blobs. Without its config blob, an
/// image could not be pulled while the upstream is unavailable, although all its layers are stored.
const SMALL: u64 = 64 * 1024;
/// In a small store, an object counts as small only up to the store's limit divided by this.
const SMALL_PART: u64 = 1000;

/// Why an object is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StoreAs {
    New,
    /// The object replaces a missing or damaged one. It needs no room, because the replaced object is still counted in
    /// the space in use.
    Replacement,
}

impl StoredObjects {
    /// Reserves room for an object. `None` if the store is full, or if the object would take more than half of it: the
    /// blob is then served to clients without being stored.
    pub fn reserve(self: &Arc<Self>, group: GroupId, size: Option<u64>, store_as: StoreAs) -> Option<StoreReservation> {
        let is_replacement = store_as == StoreAs::Replacement;
        let mut reservation = StoreReservation { objects: Arc::clone(self), group, bytes: 0, is_replacement };
        if !is_replacement && self.is_full_for(group) {
            return None;
        }
        reservation.try_reserve(size).then_some(reservation)
    }

    /// Whether the store would take a new layer of `bytes` for `group`. Reserves nothing.
    pub(crate) fn has_room_for(&self, group: GroupId, bytes: u64) -> bool {
        !(self.is_closed() || self.is_too_large(bytes) || self.is_full() || self.is_full_for(group))
    }

    /// Whether the store is too full for more layers. Manifests and config blobs are still stored then: they are small,
    /// and manifest requests count against the rate limits of upstreams.
    pub fn is_full(&self) -> bool {
        self.is_full_for_layers(None, 0)
    }

    /// Whether the store is too full for another layer of `group` (a tenant). Space that running downloads have
    /// reserved counts as used, except for `ignored` bytes of this group's reservations.
    ///
    /// One group must not block the others by reserving space for blobs that never arrive. So the check leaves out the
    /// other group with the most reserved space, and caps the sum of the reservations at half of the store. The cap
    /// never reduces the reservations of `group` itself.
    fn is_full_for_layers(&self, group: Option<GroupId>, ignored: u64) -> bool {
        let limit = self.limit.load(Ordering::Relaxed);
        let reserved = self.reserved.lock();
        let own = group.and_then(|group| reserved.get(&group)).copied().unwrap_or_default();
        let others = reserved.iter().filter(|(other, _)| group.is_some_and(|group| group != **other));
        let largest = others.map(|(_, bytes)| *bytes).max().unwrap_or_default();

        let counted = reserved.values().sum::<u64>() - ignored - largest;
        let being_stored = counted.min(limit / 2).max(own - ignored);
        self.used.load(Ordering::Relaxed).saturating_add(being_stored) >= limit / 100 * FULL
    }

    /// Whether not even a manifest may be stored: the store belongs to another cluster, or other files take its whole
    /// volume.
    pub fn is_closed(&self) -> bool {
        self.has_other_owner() || self.limit.load(Ordering::Relaxed) == 0
    }

    /// Sets the groups (tenants) that are far over their quota of cache entries. Nothing new is stored for them.
    pub fn set_full_groups(&self, groups: HashSet<GroupId>) {
        *self.full_groups.lock() = groups;
    }

    /// Whether a group (tenant) is so far over its quota of cache entries that its new content is served without being
    /// stored.
    pub fn is_full_for(&self, group: GroupId) -> bool {
        self.full_groups.lock().contains(&group)
    }

    fn is_small(&self, bytes: u64) -> bool {
        bytes <= SMALL.min(self.limit.load(Ordering::Relaxed) / SMALL_PART)
    }

    /// Whether an object would take more than half of the store.
    fn is_too_large(&self, bytes: u64) -> bool {
        bytes > self.limit.load(Ordering::Relaxed) / 2
    }

    /// Waits until an object of `bytes` can be stored. Eviction makes room within seconds, unless protected images fill
    /// the store. Returns whether there is room now.
    pub async fn until_room(&self, bytes: u64, timeout: Duration) -> bool {
        if self.is_too_large(bytes) {
            return false;
        }

        let room = async {
            loop {
                let checked = self.checked.notified();
                if !self.is_full() {
                    return;
                }
                checked.await;
            }
        };
        tokio::time::timeout(timeout, room).await.is_ok()
    }

    /// The size limit of the store in bytes. `None` without a limit.
    pub fn limit(&self) -> Option<u64> {
        match self.limit.load(Ordering::Relaxed) {
            u64::MAX => None,
            limit => Some(limit),
        }
    }

    /// The bytes in use at the last measurement.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Sets the size limit of the store and the bytes in use, as just measured.
    pub fn set_limit(&self, limit: Option<u64>, used: u64) {
        self.limit.store(limit.unwrap_or(u64::MAX), Ordering::Relaxed);
        self.used.store(used, Ordering::Relaxed);
        self.unchecked.store(0, Ordering::Relaxed);
        self.checked.notify_waiters();
    }

    /// Waits until this gateway has stored so much that the used space of the store should be measured again.
    pub async fn until_check_due(&self) {
        self.check_due.notified().await;
    }
}

/// Room for an object that is being stored.
pub struct StoreReservation {
    objects: Arc<StoredObjects>,
    group: GroupId,
    bytes: u64,
    is_replacement: bool,
}

impl StoreReservation {
    /// Sets the size of the object, which may be unknown or wrong before the upstream answers. Returns false if the
    /// size has grown and the store has no room for it.
    pub fn resize(&mut self, bytes: u64) -> bool {
        if bytes > self.bytes {
            return self.try_reserve(Some(bytes));
        }
        self.set_reserved_bytes(bytes);
        true
    }

    fn try_reserve(&mut self, size: Option<u64>) -> bool {
        let objects = &self.objects;
        let bytes = size.unwrap_or(0);
        let needs_room = !self.is_replacement && !size.is_some_and(|size| objects.is_small(size));
        let is_full = needs_room && objects.is_full_for_layers(Some(self.group), self.bytes);
        if objects.is_closed() || objects.is_too_large(bytes) || is_full {
            return false;
        }

        self.set_reserved_bytes(bytes);
        true
    }

    fn set_reserved_bytes(&mut self, bytes: u64) {
        let mut reserved = self.objects.reserved.lock();
        let own = reserved.entry(self.group).or_default();
        *own = *own - self.bytes + bytes;
        if *own == 0 {
            reserved.remove(&self.group);
        }
        self.bytes = bytes;
    }

    /// Called once the object is stored. Adds the reserved bytes to the estimate of the used space, until the real
    /// value is next read from the metadata.
    pub fn stored(self) {
        let objects = &self.objects;
        let bytes = self.bytes;
        objects.used.fetch_add(bytes, Ordering::Relaxed);

        let unchecked = objects.unchecked.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if unchecked >= objects.limit.load(Ordering::Relaxed) / 100 * UNCHECKED_MAX {
            objects.check_due.notify_one();
        }
    }
}

impl Drop for StoreReservation {
    fn drop(&mut self) {
        self.set_reserved_bytes(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::stored_objects::tests::store;

    #[test]
    fn an_object_whose_size_is_learned_later_counts() {
        let objects = store(1000);
        let [mut first, mut second, mut third] =
            [(); 3].map(|()| objects.reserve(GroupId(1), None, StoreAs::New).unwrap());
        assert!(first.resize(480) && second.resize(480) && second.resize(490));
        assert!(!second.resize(501), "more than half of the store");
        assert!(!third.resize(10), "the others are being stored");
        first.stored();
        second.stored();
        assert!(objects.is_full(), "they are stored");
        objects.set_limit(Some(1000), 0);
        assert!(!objects.is_full());
    }

    #[test]
    fn the_store_is_checked_again_after_much_was_stored() {
        let objects = store(1000);
        objects.reserve(GroupId(1), Some(10), StoreAs::New).unwrap().stored();
        assert!(objects.until_check_due().now_or_never().is_none());
        objects.reserve(GroupId(1), Some(10), StoreAs::New).unwrap().stored();
        assert!(objects.until_check_due().now_or_never().is_some());
        objects.set_limit(Some(1000), 20);
        objects.reserve(GroupId(1), Some(10), StoreAs::New).unwrap().stored();
        assert!(objects.until_check_due().now_or_never().is_none());
    }

    #[test]
    fn announced_sizes_leave_space_to_other_groups() {
        let objects = store(1000);
        let reserve = |group| objects.reserve(GroupId(group), Some(490), StoreAs::New);
        let announced = [reserve(1), reserve(1)];
        assert!(announced.iter().all(Option::is_some) && reserve(1).is_none());
        assert!(!objects.is_full() && reserve(2).is_some(), "they may never arrive");
        objects.set_limit(Some(1000), 900);
        assert!(reserve(2).is_some(), "also in a store that is nearly full");
        drop(announced);
        assert!(!objects.is_full(), "they have not arrived");
    }

    #[test]
    fn a_group_far_beyond_its_quota_of_entries_stores_no_new_layers() {
        let objects = store(1000);
        objects.set_full_groups(HashSet::from([GroupId(1)]));
        assert_eq!([1, 2].map(|group| objects.reserve(GroupId(group), Some(1), StoreAs::New).is_some()), [false, true]);
    }

    #[test]
    fn a_full_store_still_takes_small_objects_and_replacements() {
        let objects = store(1_000_000);
        let is_taken = |size, store_as| objects.reserve(GroupId(1), size, store_as).is_some();
        objects.set_limit(Some(1_000_000), 960_000);
        assert_eq!(
            [is_taken(Some(1000), StoreAs::New), is_taken(Some(1001), StoreAs::New), is_taken(None, StoreAs::New)],
            [true, false, false]
        );
        assert_eq!(
            [is_taken(Some(400_000), StoreAs::Replacement), is_taken(Some(600_000), StoreAs::Replacement)],
            [true, false]
        );
        objects.set_limit(Some(0), 0);
        assert_eq!(
            [is_taken(Some(0), StoreAs::New), is_taken(None, StoreAs::Replacement)],
            [false, false],
            "the store belongs to another cluster"
        );
    }
}
