//! The handlers of `/api/v4`, which is compatible with GitLab's container virtual registry. Comments call that API the contract.

mod cache_entries;
mod cleanup_policies;
mod connection_test;
mod links;
pub(crate) mod registries;
mod upstream_credentials;
pub(crate) mod upstreams;

use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    [
        registries::routes(),
        upstreams::routes(),
        connection_test::routes(),
        links::routes(),
        cache_entries::routes(),
        cleanup_policies::routes(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
