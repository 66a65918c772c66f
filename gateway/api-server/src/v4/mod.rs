//! The handlers of `/api/v4`, which is compatible with the API of GitLab's container virtual registry.

mod cache_entries;
mod cleanup_policies;
mod connection_test;
mod credentials;
mod links;
pub(crate) mod own_secrets;
pub(crate) mod registries;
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
    .concat()
}
