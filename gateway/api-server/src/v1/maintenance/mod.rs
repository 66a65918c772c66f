//! The handlers that act on cached images: purges, cleanup policies, scrubs, garbage collection and warm-ups.

pub(crate) mod cache;
pub(crate) mod storage;
pub(crate) mod warm_up;
