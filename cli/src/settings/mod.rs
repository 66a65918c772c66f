//! Settings: command line over environment over configuration file over defaults. All are validated before anything is bound
//! or written.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `options.rs` | flags, file keys and defaults of `serve` and `gateway`: ports, memory, prefetch, quotas, draining |
//! | `storage_options.rs` | the same for `[storage]`: buckets, other regions, redirects of clients |
//! | `cluster_options.rs` | the same for `[cluster]`: nodes, region, peer address, secrets |
//! | `layers.rs` | flag over variable over file over default; the names of variables; `--check-config` |
//! | `pulls.rs` | why these are refused; when pulls need no token; length of the admin token; security warnings |
//! | `upstreams.rs` | the default upstreams of the first start, and why configured ones are refused |
//! | `storage.rs` | why storage options are refused; how short or long a redirect may be valid |
//! | `connections.rs` | `[[upstream_connection]]`: authority, client certificate, HTTP version of one upstream host |
//! | `oidc.rs` | `[oidc]`: the client with which people sign in to the web interface |
//! | `tls.rs` | certificate files of the cluster and of the listeners, and whether a certificate proves the role |
//! | `secret_reference.rs` | reads secrets by `KEY_file` or `KEY_env`, and refuses those in the configuration itself |
//!
//! Settings of a single role are in the folder of that role. Some defaults and limits are constants of
//! `proto::domain::limits`.

pub(crate) mod cluster_options;
mod connections;
mod layers;
mod oidc;
mod options;
mod pulls;
mod secret_reference;
mod storage;
mod storage_options;
pub(crate) mod tls;
pub(crate) mod upstreams;

#[cfg(test)]
pub(crate) use layers::merged;
pub(crate) use layers::{FileError, Overrides, without_empty_variables, write_options};
pub(crate) use options::PullOptions;
pub(crate) use pulls::{
    ADMIN_TOKEN_VARIABLE, MetricsTokenError, RANDOM_TOKEN, RoleDefaults, SECRET_KEY_VARIABLE, Settings, SettingsError,
    is_random_token, is_token, metrics_token, read_transport, resolve,
};
pub(crate) use secret_reference::Variable;
