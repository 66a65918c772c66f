//! The handlers that show what a gateway does now, and why a pull went as it did.

pub(crate) mod cluster;
pub(crate) mod explain;
pub(crate) mod last_pull_and_deletion;
mod story_outline;
pub(crate) mod why_cause_and_visibility;
