//! A fast hasher for the keys of in-memory maps. Each process gets a random seed from the operating system, so clients
//! cannot choose names that collide. The simulation tests replace that source of randomness, so they stay reproducible.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use foldhash::SharedSeed;
use foldhash::quality::{FoldHasher, SeedableRandomState};

/// Builds hashers that share one seed.
#[derive(Clone)]
pub struct SeededHasher(SeedableRandomState);

impl Default for SeededHasher {
    fn default() -> Self {
        static SEED: LazyLock<SharedSeed> = LazyLock::new(|| SharedSeed::from_u64(RandomState::new().hash_one(0)));
        Self(SeedableRandomState::with_seed(0, &SEED))
    }
}

impl BuildHasher for SeededHasher {
    type Hasher = FoldHasher<'static>;

    fn build_hasher(&self) -> FoldHasher<'static> {
        self.0.build_hasher()
    }
}
