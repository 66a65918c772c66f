//! The handlers of `/api/v1`, Roadstead's own API for everything that `/api/v4` does not cover. Authentication, errors, parameters
//! and pages are the same.
//!
//! These handlers read and change settings. Pulls apply them elsewhere: `roadstead_access::authorization` decides which images a client may pull.

mod access;
mod diagnosis;
mod maintenance;
mod reports;
mod settings;

use roadstead_api::GroupName;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::Role;

use crate::call::{Call, find_group};
use crate::error::ApiError;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    [
        access::routes(),
        diagnosis::activity::routes(),
        reports::adoption::routes(),
        reports::audit::routes(),
        reports::usage::routes(),
        diagnosis::cluster::routes(),
        diagnosis::explain::routes(),
        reports::image_details::routes(),
        reports::images::routes(),
        maintenance::scrub_and_gc::routes(),
        diagnosis::recent_pulls::routes(),
        settings::registries::routes(),
        settings::rules::routes(),
        reports::storage::routes(),
        reports::traffic::routes(),
        settings::upstreams::routes(),
        maintenance::warm_up::routes(),
        diagnosis::why::routes(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// The group whose objects are listed: the requested one, else the caller's own. `None` means all groups, for admins.
fn listed_group(
    call: &Call,
    configuration: &Configuration,
    requested: Option<&GroupName>,
) -> Result<Option<GroupId>, ApiError> {
    match requested {
        Some(name) => {
            let group = find_group(configuration, name)?;
            call.authorise(group.id)?;
            Ok(Some(group.id))
        }
        None if call.caller.role == Role::Admin => Ok(None),
        None => Ok(Some(call.caller.group)),
    }
}
