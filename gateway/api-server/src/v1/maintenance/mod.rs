//! The handlers that start long work on the cache.

pub(crate) mod scrub_and_gc;
pub(crate) mod warm_up;
