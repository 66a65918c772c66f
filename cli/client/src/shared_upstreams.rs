//! What commands say about upstreams of other groups. A token sees those that its registries use, but not their cache, and cannot
//! change them.

use roadstead_api::{FullUpstream, Role, v1};
use roadstead_cli_common::api::Api;

use crate::error::{ClientError, FindError};
use crate::find::{Identified, Named as _, identify};
use crate::names::{self, Names};

/// The ID, the name and the group's path of each upstream that the token sees and does not own.
pub(super) async fn of_other_groups(api: &Api) -> Result<Vec<(u64, String, String)>, ClientError> {
    let caller = api.call("find the token's group", v1::WHOAMI).await?;
    if caller.role == Role::Admin {
        return Ok(Vec::new());
    }
    let all = names::all::<FullUpstream>(api).await?;
    let groups = Names::of_groups(api).await?;
    let labels = groups.labels(&all);
    let shared = all.iter().filter(|upstream| upstream.group() != caller.group_id);
    Ok(shared.map(|one| (one.id(), names::name(&labels, one.id()), groups.group(one.group()))).collect())
}

/// Identifies an upstream for a command that only its own group may use.
pub(super) async fn own_upstream(api: &Api, name: &str) -> Result<Identified, ClientError> {
    let upstream = identify::<FullUpstream>(api, name).await?;
    match of_other_groups(api).await?.into_iter().find(|(id, ..)| *id == upstream.id) {
        Some((_, name, group)) => Err(FindError::Shared { name, group }.into()),
        None => Ok(upstream),
    }
}

/// A paragraph about the caches that a command has left out. Empty if there are none.
pub(super) async fn note(api: &Api) -> Result<String, ClientError> {
    let shared = of_other_groups(api).await?;
    let shared: Vec<String> = shared.iter().map(|(_, name, group)| format!("`{name}` of group `{group}`")).collect();
    if shared.is_empty() {
        return Ok(String::new());
    }
    Ok(format!(
        "\nOnly its own group sees and deletes the cache of an upstream, so this leaves out {}.\n",
        shared.join(", ")
    ))
}
