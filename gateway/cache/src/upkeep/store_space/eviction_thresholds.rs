//! How much space the object store may take, and how much has to be evicted.

use roadstead_proto::cache::object::StoreUsage;
use roadstead_storage::free_space::Volume;

/// Eviction begins when the store takes this share of its limit, in percent: before it is full, because deletions take some seconds.
const HIGH_MARK: u64 = 92;
/// Eviction ends when the live objects take this share. With 80 %, the hit ratio was 8 % below that of an ideal cache of the same
/// size, and with this value 4 %.
const LOW_MARK: u64 = 89;
/// Share of a volume that may be in use if there is no budget, in percent: the value of the kubelet.
pub(super) const VOLUME_IN_USE: u64 = 85;

/// Sizes of an object store at which something happens, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marks {
    /// What the store may take.
    pub limit: u64,
    /// Eviction begins.
    pub high: u64,
    /// Eviction ends.
    pub low: u64,
}

pub(super) fn percent(bytes: u64, percent: u64) -> u64 {
    (u128::from(bytes) * u128::from(percent) / 100) as u64
}

impl Marks {
    pub fn of_budget(budget: u64) -> Self {
        Self { limit: budget, high: percent(budget, HIGH_MARK), low: percent(budget, LOW_MARK) }
    }

    /// The marks of a store that takes `stored` bytes of a volume: the volume stays below 85 %. If other files take more
    /// than 80 % of it, the store may use a quarter of the rest.
    pub fn of_volume(volume: Volume, stored: u64) -> Self {
        let others = volume.total.saturating_sub(volume.free).saturating_sub(stored);
        let rest = volume.total.saturating_sub(others);
        Self::of_budget(percent(volume.total, VOLUME_IN_USE).saturating_sub(others).max(rest / 4))
    }

    /// The bytes that live objects may take after an eviction. `None` if none is needed, or if the objects that are to be
    /// deleted make enough room.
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
        let marks = Marks::of_budget(100 * GB);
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
                assert_eq!(Marks::of_volume(volume, stored * GB), Marks::of_budget(limit * GB), "{others}");
            }
        }
    }
}
