//! The building blocks of the caches in memory.

pub mod bounded_cache;
pub mod hasher;
pub mod ttl_cache;
