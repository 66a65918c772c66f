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
        reports::adoption::routes(),
        reports::audit::routes(),
        reports::usage::routes(),
        diagnosis::cluster::routes(),
        diagnosis::explain::routes(),
        reports::image_details_and_purge::routes(),
        reports::images::routes(),
        maintenance::scrub_and_gc::routes(),
        diagnosis::last_pull_and_deletion::routes(),
        settings::registries::routes(),
        settings::rules::routes(),
        reports::storage::routes(),
        reports::traffic::routes(),
        settings::upstreams::routes(),
        maintenance::warm_up::routes(),
        diagnosis::why_cause_and_visibility::routes(),
    ]
    .concat()
}

/// The group whose objects are listed: the requested one, else the caller's own. `None` means all groups, for admins.
fn listed_group(
    call: &Call,
    configuration: &Configuration,
    requested: Option<&GroupName>,
) -> Result<Option<GroupId>, ApiError> {
    let group = match requested {
        Some(name) => find_group(configuration, name)?.id,
        None if call.caller.role == Role::Admin => return Ok(None),
        None => call.caller.group,
    };
    // This check is needed even for the caller's own group, because it also checks the caller's role. For example, the
    // audit log requires the maintainer role.
    call.authorise(group)?;
    Ok(Some(group))
}
