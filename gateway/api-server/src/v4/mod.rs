//! The handlers of `/api/v4`, which is compatible with the API of GitLab's container virtual registry. They translate
//! between GitLab's types and the [operations](crate::operations).

mod connection_test;
mod registries;
mod upstreams;

use roadstead_api::v4;

use crate::operations::{cache_entries, cleanup_policies, links};
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    let untranslated = vec![
        Route::new(v4::CREATE_LINK, links::create),
        Route::new(v4::MOVE_LINK, links::move_link),
        Route::new(v4::DELETE_LINK, links::delete),
        Route::new(v4::LIST_CACHE_ENTRIES, cache_entries::list),
        Route::new(v4::DELETE_CACHE_ENTRY, cache_entries::delete),
        Route::new(v4::SHOW_CLEANUP_POLICY, cleanup_policies::show),
        Route::new(v4::CREATE_CLEANUP_POLICY, cleanup_policies::create),
        Route::new(v4::UPDATE_CLEANUP_POLICY, cleanup_policies::update),
        Route::new(v4::DELETE_CLEANUP_POLICY, cleanup_policies::delete),
    ];
    [registries::routes(), upstreams::routes(), connection_test::routes(), untranslated].concat()
}
