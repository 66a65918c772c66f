//! Applies the commands that change the configuration. These modules enforce unique names, detect conflicting changes,
//! and delete dependent objects.

pub(crate) mod automatic_upstreams;
pub(crate) mod cleanup_policies;
pub(crate) mod decisions;
pub(crate) mod first_start;
pub(crate) mod groups;
pub(crate) mod holds;
pub(crate) mod identity_providers;
pub(crate) mod links;
pub(crate) mod prefixes;
pub(crate) mod registries;
pub(crate) mod rules;
pub(crate) mod served_hosts;
pub(crate) mod signing_keys;
pub mod size_limit;
pub(crate) mod tokens;
pub(crate) mod upstreams;
pub(crate) mod webhooks;
