//! The handlers of `/api/v1`, Roadstead's own API for everything that the GitLab-compatible `/api/v4` does not cover.
//! Both APIs share authentication, errors, parameters and pagination.
//!
//! These handlers read and change settings. Pulls apply them elsewhere: `roadstead_access::authorization` decides which
//! images a client may pull.

mod access;
mod diagnosis;
mod maintenance;
mod reports;
mod settings;

use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    [
        access::routes(),
        reports::adoption::routes(),
        reports::audit::routes(),
        reports::usage::routes(),
        diagnosis::cluster::routes(),
        diagnosis::explain::routes(),
        reports::image_details_and_purge::routes(),
        reports::images::routes(),
        maintenance::scrub_and_gc::routes(),
        diagnosis::last_pull_and_deletion::routes(),
        reports::who_pulled::routes(),
        maintenance::recall_and_release::routes(),
        maintenance::checks::routes(),
        settings::webhooks::routes(),
        settings::registries::routes(),
        settings::rules::routes(),
        reports::storage::routes(),
        reports::traffic_savings_and_refusals::routes(),
        settings::upstreams::routes(),
        maintenance::warm_up::routes(),
        diagnosis::why_cause_and_visibility::routes(),
    ]
    .concat()
}
