//! The handlers for registries, upstreams and webhooks, and for the configuration as a whole.

pub(crate) mod configuration;
pub(crate) mod registries;
pub(crate) mod upstreams;
pub(crate) mod webhooks;
