//! The objects in the store of each region: which are still needed, and which are evicted when the store is full.

pub(crate) mod eviction_and_protection;
mod eviction_order;
pub(crate) mod objects;
pub(crate) mod references;
