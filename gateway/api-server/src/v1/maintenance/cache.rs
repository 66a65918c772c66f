//! The routes for cache entries, purges and cleanup policies.

use roadstead_api::v1;

use crate::operations::{cache_entries, cleanup_policies, registries, upstreams};
use crate::router::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_CACHE_ENTRIES, cache_entries::list),
        Route::new(v1::DELETE_CACHE_ENTRY, cache_entries::delete),
        Route::new(v1::PURGE_UPSTREAM, upstreams::purge),
        Route::new(v1::PURGE_REGISTRY, registries::purge),
        Route::new(v1::SHOW_CLEANUP_POLICY, cleanup_policies::show),
        Route::new(v1::CREATE_CLEANUP_POLICY, cleanup_policies::create),
        Route::new(v1::UPDATE_CLEANUP_POLICY, cleanup_policies::update),
        Route::new(v1::DELETE_CLEANUP_POLICY, cleanup_policies::delete),
    ]
}
