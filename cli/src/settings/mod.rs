//! The settings of the server commands. A flag overrides an environment variable, which overrides the configuration
//! file, which overrides the default. All settings are validated before a port is bound or a file is written.
//!
//! Settings that only `gateway` or `node` has are in the folder of that command. Some defaults and limits are constants
//! of `roadstead_proto::limits`.

pub(crate) mod anonymous_pull;
mod check_config;
pub(crate) mod cluster_options;
pub(crate) mod log_format;
mod oidc;
mod options;
mod precedence;
mod secret_reference;
mod storage;
mod storage_options;
pub(crate) mod tls;
mod token_strength;
mod upstream_connections;
pub(crate) mod upstreams;
mod validate;

pub(crate) use options::PullOptions;
#[cfg(test)]
pub(crate) use precedence::tests::merged;
pub(crate) use precedence::{Overrides, without_empty_variables, write_options};
pub(crate) use secret_reference::Variable;
pub(crate) use storage::{StorageSettings, resolve as resolve_storage};
pub(crate) use token_strength::{RANDOM_TOKEN, is_random_token};
pub(crate) use validate::{
    ADMIN_TOKEN_VARIABLE, RoleDefaults, SECRET_KEY_VARIABLE, Settings, metrics_token, read_transport, resolve,
};
