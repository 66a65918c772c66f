//! The handlers that act on cached images: recalls, scrubs and warm-ups.

pub(crate) mod checks;
pub(crate) mod recall_and_release;
pub(crate) mod scrub_and_gc;
pub(crate) mod warm_up;
