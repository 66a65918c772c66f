//! The steps of startup and shutdown that `serve`, `gateway` and `node` share.

pub(crate) mod banner;
pub(crate) mod blob_stores;
pub(crate) mod certificate_reload;
pub(crate) mod configure_or_warn;
mod default_blob_memory;
pub(crate) mod error;
pub(crate) mod gateway_config;
pub(crate) mod http_clients;
pub(crate) mod initial_registry_and_upstreams;
pub(crate) mod listen;
pub(crate) mod probes;
pub(crate) mod process;
pub(crate) mod process_metrics;
pub(crate) mod replace_admin_token;
pub(crate) mod restore;
pub(crate) mod signals;
