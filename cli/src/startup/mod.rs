//! The steps of start and shutdown that several roles share.

pub(crate) mod banner;
pub(crate) mod certificate_reload;
pub(crate) mod configure;
pub(crate) mod first_start;
pub(crate) mod gateway_config;
pub(crate) mod listen;
mod machine_memory;
pub(crate) mod open_buckets;
pub(crate) mod probes;
pub(crate) mod process;
pub(crate) mod process_metrics;
pub(crate) mod restore;
pub(crate) mod signals;
