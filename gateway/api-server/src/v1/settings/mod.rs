//! The handlers for settings of registries and upstreams that `/api/v4` does not have.

pub(crate) mod registries;
pub(crate) mod upstreams;
pub(crate) mod webhooks;
