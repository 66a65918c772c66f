//! Random numbers for the simulation itself. Each user has a separate stream, so that an additional draw in one place
//! does not change the others.

use std::cell::Cell;
use std::time::Duration;

/// A random stream (SplitMix64).
#[derive(Debug)]
pub(crate) struct Draw(Cell<u64>);

impl Draw {
    /// The stream of `user` for `seed`.
    pub(crate) fn of(seed: u64, user: &str) -> Self {
        let name = user
            .bytes()
            .fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
        Self(Cell::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ name))
    }

    pub(crate) fn any(&self) -> u64 {
        self.0.set(self.0.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
        let mut drawn = self.0.get();
        drawn = (drawn ^ (drawn >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        drawn = (drawn ^ (drawn >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        drawn ^ (drawn >> 31)
    }

    /// A number of at least `from` and less than `to`.
    pub(crate) fn between(&self, from: u64, to: u64) -> u64 {
        from + self.any() % (to - from).max(1)
    }

    /// True with this probability.
    pub(crate) fn percent(&self, percent: u64) -> bool {
        self.between(0, 100) < percent
    }

    pub(crate) fn millis(&self, from: u64, to: u64) -> Duration {
        Duration::from_millis(self.between(from, to))
    }

    pub(crate) fn one_of<T: Copy>(&self, of: &[T]) -> T {
        of[usize::try_from(self.between(0, of.len() as u64)).expect("an index")]
    }
}
