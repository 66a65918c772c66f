//! The handlers of `/api/v1`, Roadstead's own API. It shares authentication, errors, parameters, pagination and the
//! [operations](crate::operations) with the GitLab-compatible `/api/v4`.
//!
//! These handlers read and change settings. Pulls apply them elsewhere: `roadstead_access::authorization` decides which
//! images a client may pull.

mod access;
pub(crate) mod attention;
mod diagnosis;
mod maintenance;
pub(crate) mod policy;
mod reports;
pub(crate) mod settings;

use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    [
        access::routes(),
        attention::routes(),
        policy::trials::routes(),
        reports::adoption::routes(),
        reports::audit::routes(),
        reports::usage::routes(),
        diagnosis::cluster::routes(),
        diagnosis::explain::routes(),
        diagnosis::pull_paths::routes(),
        reports::image::routes(),
        reports::images::routes(),
        maintenance::cache::routes(),
        maintenance::sources::routes(),
        maintenance::storage::routes(),
        diagnosis::recent_activity::routes(),
        reports::pullers::routes(),
        reports::machines::routes(),
        reports::coverage::routes(),
        policy::decisions::routes(),
        policy::checks::routes(),
        policy::withheld::routes(),
        policy::holds::routes(),
        policy::hold_review::routes(),
        settings::configuration::routes(),
        settings::webhooks::routes(),
        settings::registries::routes(),
        policy::rules::routes(),
        policy::inherited_rules::routes(),
        reports::storage::routes(),
        reports::traffic::routes(),
        settings::upstreams::routes(),
        maintenance::warm_up::routes(),
        diagnosis::why::routes(),
    ]
    .concat()
}
