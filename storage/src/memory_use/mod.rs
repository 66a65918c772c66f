//! The caches, buffer pools and budgets that bound the memory use of blob storage.

pub(crate) mod buffer_pool;
pub(crate) mod caches;
pub(crate) mod read_budget;
