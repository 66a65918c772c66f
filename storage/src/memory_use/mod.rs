//! The bounded memory that the tiers share.

pub(crate) mod buffer_pool;
pub(crate) mod caches;
pub(crate) mod read_budget;
