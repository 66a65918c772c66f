//! The steps of startup and shutdown that `serve`, `gateway` and `node` share.

pub(crate) mod admin_token;
pub(crate) mod banner;
pub(crate) mod blob_stores;
pub(crate) mod bootstrap;
pub(crate) mod bucket_check;
pub(crate) mod certificate_reload;
mod default_blob_memory;
pub(crate) mod error;
pub(crate) mod first_start;
pub(crate) mod gateway_config;
pub(crate) mod http_clients;
pub(crate) mod listen;
pub(crate) mod probes;
pub(crate) mod process;
pub(crate) mod process_metrics;
pub(crate) mod restore;
pub(crate) mod seed;
pub(crate) mod signals;
