//! The handlers that act on cached images: scrubs, garbage collection and warm-ups.

pub(crate) mod storage;
pub(crate) mod warm_up;
