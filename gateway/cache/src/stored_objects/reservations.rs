//! The space of the store: how much is in use, and what may still be stored.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_proto::configuration::registry::GroupId;

use super::StoredObjects;

/// No more layers are stored when the store takes this share of its limit, in percent. Clients still get what they pull.
const FULL: u64 = 95;

/// A gateway that has stored this share of the limit since its last check, in percent, checks the store again at once: the others
/// store objects too.
const UNCHECKED_MAX: u64 = 2;

/// Objects up to this size are also stored if the store is full. Without its configuration, an image could not be pulled while the
/// upstream is unavailable, although all its layers are stored.
const SMALL: u64 = 64 * 1024;
/// The same as a part of the limit.
const SMALL_PART: u64 = 1000;

impl StoredObjects {
    /// Reserves room for an object. `None` if the store is full, or if the object would take more than half of it: the download is
    /// then served and not stored. An object that replaces a missing or damaged one needs no room, because that one still counts.
    pub fn reserve(
        self: &Arc<Self>,
        group: GroupId,
        size: Option<u64>,
        is_replacement: bool,
    ) -> Option<StoreReservation> {
        let mut reservation = StoreReservation { objects: Arc::clone(self), group, bytes: 0, is_replacement };
        ((is_replacement || !self.is_full_for(group)) && reservation.request(size)).then_some(reservation)
    }

    /// Whether no more layers are stored now. Manifests and configurations still are: they are small, and upstreams count the requests
    /// for manifests.
    pub fn is_full(&self) -> bool {
        self.is_full_for_layers(None, 0)
    }

    /// The same for the layers of a group. Upstreams announce sizes and may never deliver them. So what is being stored for others
    /// counts as at most half of the store, and without the group that has announced most. The `ignored` bytes of the group do not count.
    fn is_full_for_layers(&self, group: Option<GroupId>, ignored: u64) -> bool {
        let limit = self.limit.load(Ordering::Relaxed);
        let reserved = self.reserved.lock();
        let own = group.and_then(|group| reserved.get(&group)).copied().unwrap_or_default();
        let others = reserved.iter().filter(|(other, _)| group.is_some_and(|group| group != **other));
        let largest = others.map(|(_, bytes)| *bytes).max().unwrap_or_default();
        let being_stored = (reserved.values().sum::<u64>() - ignored - largest).min(limit / 2).max(own - ignored);
        self.used.load(Ordering::Relaxed).saturating_add(being_stored) >= limit / 100 * FULL
    }

    /// Whether not even a manifest may be stored: the store belongs to another cluster, or other files take its whole volume.
    pub fn is_closed(&self) -> bool {
        self.has_other_owner() || self.limit.load(Ordering::Relaxed) == 0
    }

    /// Sets the groups with far more cache entries than their quota.
    pub fn set_full_groups(&self, groups: HashSet<GroupId>) {
        *self.full_groups.lock() = groups;
    }

    /// Whether new content of a group is served without being stored.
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

    /// Waits until an object of `bytes` can be stored. Eviction makes room within seconds, unless protected images fill the store.
    /// Returns whether there is room now.
    pub async fn until_room(&self, bytes: u64, timeout: Duration) -> bool {
        let room = async {
            loop {
                let checked = self.checked.notified();
                if !self.is_full() {
                    return;
                }
                checked.await;
            }
        };
        !self.is_too_large(bytes) && tokio::time::timeout(timeout, room).await.is_ok()
    }

    /// What the store may take. `None` without a limit.
    pub fn limit(&self) -> Option<u64> {
        Some(self.limit.load(Ordering::Relaxed)).filter(|limit| *limit != u64::MAX)
    }

    /// Sets the limit, and how much of it is in use.
    pub fn set_limit(&self, limit: Option<u64>, used: u64) {
        self.limit.store(limit.unwrap_or(u64::MAX), Ordering::Relaxed);
        self.used.store(used, Ordering::Relaxed);
        self.unchecked.store(0, Ordering::Relaxed);
        self.checked.notify_waiters();
    }

    /// Waits until this gateway has stored so much that it must check the space in use.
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
    /// Sets the size of the object, which may be unknown or wrong before the upstream answers. Returns false if the object has grown,
    /// and a new one of this size would get no room.
    pub fn resize(&mut self, bytes: u64) -> bool {
        if bytes > self.bytes {
            return self.request(Some(bytes));
        }
        self.set(bytes);
        true
    }

    fn request(&mut self, size: Option<u64>) -> bool {
        let objects = &self.objects;
        let bytes = size.unwrap_or(0);
        let needs_room = !self.is_replacement && !size.is_some_and(|size| objects.is_small(size));
        let is_full = needs_room && objects.is_full_for_layers(Some(self.group), self.bytes);
        if objects.is_closed() || objects.is_too_large(bytes) || is_full {
            return false;
        }
        self.set(bytes);
        true
    }

    fn set(&mut self, bytes: u64) {
        let mut reserved = self.objects.reserved.lock();
        let own = reserved.entry(self.group).or_default();
        *own = *own - self.bytes + bytes;
        if *own == 0 {
            reserved.remove(&self.group);
        }
        self.bytes = bytes;
    }

    /// Counts the object as stored until the next check.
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
        self.set(0);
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
        let [mut first, mut second, mut third] = [(); 3].map(|()| objects.reserve(GroupId(1), None, false).unwrap());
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
        objects.reserve(GroupId(1), Some(10), false).unwrap().stored();
        assert!(objects.until_check_due().now_or_never().is_none());
        objects.reserve(GroupId(1), Some(10), false).unwrap().stored();
        assert!(objects.until_check_due().now_or_never().is_some());
        objects.set_limit(Some(1000), 20);
        objects.reserve(GroupId(1), Some(10), false).unwrap().stored();
        assert!(objects.until_check_due().now_or_never().is_none());
    }

    #[test]
    fn announced_sizes_leave_space_to_other_groups() {
        let objects = store(1000);
        let reserve = |group| objects.reserve(GroupId(group), Some(490), false);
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
        assert_eq!([1, 2].map(|group| objects.reserve(GroupId(group), Some(1), false).is_some()), [false, true]);
    }

    #[test]
    fn a_full_store_still_takes_small_objects_and_replacements() {
        let objects = store(1_000_000);
        let is_taken = |size, is_replacement| objects.reserve(GroupId(1), size, is_replacement).is_some();
        objects.set_limit(Some(1_000_000), 960_000);
        assert_eq!(
            [is_taken(Some(1000), false), is_taken(Some(1001), false), is_taken(None, false)],
            [true, false, false]
        );
        assert_eq!([is_taken(Some(400_000), true), is_taken(Some(600_000), true)], [true, false]);
        objects.set_limit(Some(0), 0);
        assert_eq!(
            [is_taken(Some(0), false), is_taken(None, true)],
            [false, false],
            "the store belongs to another cluster"
        );
    }
}
