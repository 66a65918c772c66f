//! The handlers for registries, upstreams and webhooks.

pub(crate) mod registries;
pub(crate) mod upstreams;
pub(crate) mod webhooks;
