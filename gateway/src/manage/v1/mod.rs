//! Roadstead's own API, `/api/v1`, for everything that the contract of `/api/v4` does not cover. Authentication,
//! errors, parameters and pages are the same.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `groups` | lists, creates and deletes groups (G1 to G4) |
//! | `whoami` | shows the caller, its group and its role (W1) |
//! | `registries` | anonymous pulls, pull prefix and mirrored names of a virtual registry; replaces its upstreams (VR1 to VR4) |
//! | `upstreams` | creates or changes an upstream with its rules in one step (VU1 to VU4, VU6) |
//! | `rules` | shows and replaces the rules that allow or deny images of an upstream (RU1, RU2) |
//! | `tokens` | creates tokens: random value, expiry; lists and revokes them; replaces the admin token (T1 to T6) |
//! | `expiries` | certificates and tokens that expire, and which of them a caller sees (E1) |
//! | `signing_keys` | adds and retires the keys that sign short-lived tokens; which one signs (K1 to K3) |
//! | `secrets` | which keys encrypt the stored secrets; encrypts them again after a key change (S1, S2) |
//! | `explain` | where an image would come from, and whether its copy is fresh (X1) |
//! | `why` | why a pull failed or was slow; who may read which stories (X3) |
//! | `stored_images` | how much of an image is stored, as X1 shows it |
//! | `recent_pulls` | the last failed pull of an image, as X1 shows it; whether a registry has just served an image (X2) |
//! | `pullers` | who may pull from a group's registries, as X1 lists it |
//! | `storage` | the space that images take, by group, registry, upstream or image; what counts as shared; what a cleanup would free (ST1, ST4) |
//! | `images` | the list of cached images: filters, order, what a group sees (IM1) |
//! | `image` | the tags and pulls of one repository; deletes it from the cache (IM2, IM3) |
//! | `maintenance` | deletes what nothing refers to; verifies and repairs stored objects (ST2, ST3) |
//! | `warm_up` | downloads images before a client pulls them, now or regularly (WU1 to WU4) |
//! | `audit` | who may read the audit log and usage statistics; default time span, CSV (L1, L2) |
//! | `traffic` | traffic over time, savings, pull limits and refusals: default time spans, what a group sees of others (TR1 to TR4) |
//! | `savings` | the bytes, money and waiting time that traffic has saved (pure) |
//! | `adoption` | the report on hardened images, and the trial of a rule: whose pulls a caller sees; default time span, CSV (AD1, RU3) |
//! | `activity` | the current pulls and downloads of this gateway: what a group and a reader see of them (AC1) |
//! | `cluster` | the regions, gateways and nodes of the cluster (CL1) |
//! | `identity_providers` | providers whose ID tokens are accepted (I1) |
//! | `claim_rules` | which claims give a CI job its group and role; at most 200 rules per provider (I2) |
//! | `gitlab` | the GitLab instance whose job tokens are accepted, and the groups of its projects (I3) |
//!
//! An endpoint that needs another role than its method implies, such as admin for tokens, says so in its file.
//!
//! These files read and change settings. Pulls apply them elsewhere: `crate::policy` decides who may pull what,
//! `proto::domain::rule` which rule of an upstream decides, and `crate::auth` which tokens and jobs are accepted.

mod activity;
mod adoption;
mod audit;
mod claim_rules;
mod cluster;
mod expiries;
mod explain;
mod gitlab;
mod groups;
mod identity_providers;
mod image;
mod images;
mod maintenance;
mod pullers;
mod recent_pulls;
mod registries;
mod rules;
mod savings;
mod secrets;
mod signing_keys;
mod storage;
mod stored_images;
mod tokens;
mod traffic;
mod upstreams;
mod warm_up;
mod whoami;
mod why;

use roadstead_proto::domain::configuration::Configuration;
use roadstead_proto::domain::principal::Role;
use roadstead_proto::domain::registry::GroupId;

use super::error::ApiError;
use super::request::{Call, find_group};
use super::serve::Route;
use crate::api::GroupName;

pub(super) fn routes() -> Vec<Route> {
    [
        groups::routes(),
        whoami::routes(),
        registries::routes(),
        upstreams::routes(),
        rules::routes(),
        adoption::routes(),
        tokens::routes(),
        expiries::routes(),
        signing_keys::routes(),
        secrets::routes(),
        identity_providers::routes(),
        claim_rules::routes(),
        gitlab::routes(),
        explain::routes(),
        why::routes(),
        recent_pulls::routes(),
        storage::routes(),
        images::routes(),
        image::routes(),
        maintenance::routes(),
        warm_up::routes(),
        audit::routes(),
        traffic::routes(),
        activity::routes(),
        cluster::routes(),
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
