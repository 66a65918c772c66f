//! Handles upstreams that another group shares with the caller's group. The caller's token can list such an upstream,
//! but can neither see its cache nor change it.

use anyhow::bail;
use roadstead_api::{FullUpstream, Role, v1};
use roadstead_cli_common::api::Api;

use crate::error::Result;
use crate::find::{Named as _, ResolvedObject, identify};
use crate::names::{self, Names};

/// Lists the upstreams that other groups share with the caller's group. Each item is the upstream's ID, its name and
/// the path of its group. Empty for an admin, because admins have full access to all upstreams.
pub(super) async fn of_other_groups(api: &Api) -> Result<Vec<(u64, String, String)>> {
    let caller = api.call("identify the caller", v1::WHOAMI).await?;
    if caller.role == Role::Admin {
        return Ok(Vec::new());
    }

    let all = names::all::<FullUpstream>(api).await?;
    let groups = Names::of_groups(api).await?;
    let labels = groups.labels(&all);
    let shared = all.iter().filter(|upstream| upstream.group() != caller.group_id);
    Ok(shared
        .map(|upstream| (upstream.id(), names::name(&labels, upstream.id()), groups.group(upstream.group())))
        .collect())
}

/// Looks up an upstream, and fails with an explanation if another group owns it.
pub(super) async fn own_upstream(api: &Api, name: &str) -> Result<ResolvedObject> {
    let upstream = identify::<FullUpstream>(api, name).await?;
    match of_other_groups(api).await?.into_iter().find(|(id, ..)| *id == upstream.id) {
        Some((_, name, group)) => {
            bail!("upstream `{name}` belongs to group `{group}`, and only that group or an admin can do this")
        }
        None => Ok(upstream),
    }
}

/// Builds a note for the user that lists the upstreams shared by other groups. The caller can neither list nor delete
/// their caches. Empty if there are no such upstreams.
pub(super) async fn note(api: &Api) -> Result<String> {
    let shared = of_other_groups(api).await?;
    let shared: Vec<String> = shared.iter().map(|(_, name, group)| format!("`{name}` of group `{group}`")).collect();
    if shared.is_empty() {
        return Ok(String::new());
    }
    Ok(format!(
        "\nOnly the group that owns an upstream can see or delete its cache, so this omits {}.\n",
        shared.join(", ")
    ))
}
