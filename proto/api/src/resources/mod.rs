//! The objects that callers create, change and delete: one file for each, with its requests and responses.

mod claim_rule;
mod cleanup_policy;
mod connection_test;
mod gitlab;
mod group;
mod identity_provider;
mod known_registries;
mod link;
mod pulls_changed_by_new_upstream;
mod registry;
mod rule;
mod secrets;
mod signing_key;
mod token;
mod upstream;
mod upstream_auth;
mod upstream_spec;
mod warm_up;

pub use claim_rule::*;
pub use cleanup_policy::*;
pub use connection_test::*;
pub use gitlab::*;
pub use group::*;
pub use identity_provider::*;
pub use known_registries::*;
pub use link::*;
pub use pulls_changed_by_new_upstream::pulls_changed_by;
pub use registry::*;
pub use rule::*;
pub use secrets::*;
pub use signing_key::*;
pub use token::*;
pub use upstream::*;
pub use upstream_auth::*;
pub use upstream_spec::*;
pub use warm_up::*;
