//! Spreads the work of gateways over time, without coordination between them.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

/// A pseudo-random number below 1,000. The same `key` always gives the same number.
pub(crate) fn jitter(key: impl Hash) -> u32 {
    (BuildHasherDefault::<DefaultHasher>::new().hash_one(key) % 1000) as u32
}
