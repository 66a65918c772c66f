//! What goes with a deleted upstream, in sentences for the confirmation.

use roadstead_api::{FullRegistry, FullUpstream};
use roadstead_cli_common::api::{Api, Received};
use roadstead_proto::configuration::upstream::AutomaticHost;

use crate::error::Result;
use crate::find::{ResolvedObject, find};
use crate::names::{self, Names};
use crate::output::joined;

pub(super) async fn of_deletion(api: &Api, upstream: &ResolvedObject) -> Result<Vec<String>> {
    let stored: Received<FullUpstream> = find(api, &upstream.id.to_string()).await?;
    let names = Names::of_groups(api).await?.with_registries(api).await?;
    let name = |id| names.known_registry(id).unwrap_or_else(|| "a registry in another group".to_owned());
    let users: Vec<_> = stored.registry_ids().map(name).collect();
    let mut all = vec![format!("Upstream {upstream} will be deleted, along with its password and cached images.")];
    all.extend(users.first().map(|_| format!("These registries will lose its images: {}.", joined(&users))));

    let host = stored.naming().and_then(|naming| AutomaticHost::new(&naming.host().parse().ok()?).ok());
    let registries = names::all::<FullRegistry>(api).await?;
    let creates = |id| registries.iter().any(|registry| registry.common.id == id && registry.auto_upstreams);
    if let Some(host) = host
        && stored.registry_ids().any(creates)
    {
        let host = host.name();
        all.push(format!("{host} gets no automatic upstream until you run `roadstead registry restore-host {host}`."));
    }
    Ok(all)
}
