//! What goes with a deleted upstream, in sentences for the confirmation.

use roadstead_api::FullUpstream;
use roadstead_cli_common::api::{Api, Received};

use crate::error::Result;
use crate::find::{ResolvedObject, find};
use crate::names::Names;
use crate::output::joined;

pub(super) async fn of_deletion(api: &Api, upstream: &ResolvedObject) -> Result<Vec<String>> {
    let stored: Received<FullUpstream> = find(api, &upstream.id.to_string()).await?;
    let names = Names::of_groups(api).await?.with_registries(api).await?;
    let name = |id| names.known_registry(id).unwrap_or_else(|| "a registry in another group".to_owned());
    let users: Vec<_> = stored.registry_upstreams.iter().map(|link| name(link.registry_id)).collect();
    let mut all = vec![format!("Upstream {upstream} will be deleted, along with its password and cached images.")];
    all.extend(users.first().map(|_| format!("These registries will lose its images: {}.", joined(&users))));
    Ok(all)
}
