//! The objects in the store of each region: their state, and the order in which they are evicted.

pub(crate) mod eviction_order;
pub(crate) mod objects;
