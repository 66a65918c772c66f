//! The objects in the store of each region: their state, and the order in which they are evicted.

pub(crate) mod eviction_order_and_group_shares;
pub(crate) mod objects;
