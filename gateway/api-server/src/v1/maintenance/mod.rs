//! The handlers that act on cached images: purges, sources, cleanup policies, scrubs, garbage collection and warm-ups.

pub(crate) mod cache;
pub(crate) mod sources;
pub(crate) mod storage;
pub(crate) mod warm_up;
