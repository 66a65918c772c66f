//! The handlers that show what a gateway does now, and why a pull went as it did.

pub(crate) mod activity;
pub(crate) mod cluster;
pub(crate) mod explain;
pub(crate) mod recent_pulls;
mod story_outline;
pub(crate) mod why;
