//! The handlers that show what a gateway does now, and why a pull went as it did.

pub(crate) mod cluster;
pub(crate) mod explain;
pub(crate) mod pull_paths;
pub(crate) mod recent_activity;
mod story_outline;
pub(crate) mod why;
