//! How much space the object store may take, and how much has to be evicted.

use roadstead_proto::cache::object::StoreUsage;
use roadstead_storage::local_files::free_space::Volume;

/// Eviction begins when the store reaches this percentage of its size limit. It begins before the store is full,
/// because deletions take some seconds.
const HIGH_MARK: u64 = 92;
/// Eviction stops when the store has shrunk to this percentage of its size limit. A lower value costs cache hits:
/// compared with an ideal cache, the measured hit ratio was 4 % lower at 89, and 8 % lower at 80.
const LOW_MARK: u64 = 89;
/// Share of a volume that may be in use if no storage budget is set, in percent. This is the kubelet's default
/// threshold for deleting images.
pub(super) const VOLUME_IN_USE: u64 = 85;

/// The size limit of an object store, and the sizes at which eviction begins and ends, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EvictionThresholds {
    /// The size limit of the store.
    pub limit: u64,
    /// Eviction begins at this size.
    pub high: u64,
    /// Eviction ends at this size.
    pub low: u64,
}

pub(super) fn percent(bytes: u64, percent: u64) -> u64 {
    (u128::from(bytes) * u128::from(percent) / 100) as u64
}

impl EvictionThresholds {
    pub fn of_budget(budget: u64) -> Self {
        Self { limit: budget, high: percent(budget, HIGH_MARK), low: percent(budget, LOW_MARK) }
    }

    /// The eviction thresholds for a store that shares a volume with other files, and currently takes `stored` bytes.
    /// They keep the volume below 85 % full. If the other files alone fill more than 80 %, the store may still use a
    /// quarter of the remaining space.
    pub fn of_volume(volume: Volume, stored: u64) -> Self {
        let others = volume.total.saturating_sub(volume.free).saturating_sub(stored);
        let rest = volume.total.saturating_sub(others);
        Self::of_budget(percent(volume.total, VOLUME_IN_USE).saturating_sub(others).max(rest / 4))
    }

    /// The target of an eviction: the total size of the remaining objects, in bytes. `None` if the store is not too
    /// full, or if the objects that already await deletion will free enough space.
    pub fn eviction_target(self, usage: StoreUsage) -> Option<u64> {
        (usage.bytes() >= self.high && usage.live_bytes > self.low).then_some(self.low)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    #[test]
    fn eviction_begins_at_the_high_mark_and_ends_at_the_low_one() {
        let marks = EvictionThresholds::of_budget(100 * GB);
        for (live, retired, target) in [
            (91, 0, None),
            (92, 0, Some(89 * GB)),
            (90, 5, Some(89 * GB)),
            // The last eviction has retired enough, and its objects are still read.
            (89, 6, None),
        ] {
            let usage = StoreUsage { live_bytes: live * GB, retired_bytes: retired * GB, ..StoreUsage::default() };
            assert_eq!(marks.eviction_target(usage), target, "{live} {retired}");
        }
    }

    #[test]
    fn a_volume_stays_below_85_percent() {
        for (others, limit) in [(0, 850), (500, 350), (790, 60), (800, 50), (900, 25), (1000, 0)] {
            // What the store itself takes makes no difference.
            for stored in [0, (1000 - others) / 2] {
                let volume = Volume { total: 1000 * GB, free: (1000 - others - stored) * GB };
                assert_eq!(
                    EvictionThresholds::of_volume(volume, stored * GB),
                    EvictionThresholds::of_budget(limit * GB),
                    "{others}"
                );
            }
        }
    }
}
