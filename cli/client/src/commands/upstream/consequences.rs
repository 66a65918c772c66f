//! What a change of an upstream deletes or publishes, in sentences for the confirmation.

use roadstead_api::{FullUpstream, UpstreamSpec, cache_is_lost, v4};
use roadstead_cli_common::api::{Api, Received};

use crate::error::Result;
use crate::find::{Named as _, ResolvedObject, find};
use crate::names::{self, Names};
use crate::output::joined;

pub(super) async fn of_deletion(api: &Api, upstream: &ResolvedObject) -> Result<Vec<String>> {
    let stored: Received<FullUpstream> = find(api, &upstream.id.to_string()).await?;
    let names = Names::of_groups(api).await?.with_registries(api).await?;
    let name = |id| names.known_registry(id).unwrap_or_else(|| "one of another group".to_owned());
    let users: Vec<_> = stored.registry_upstreams.iter().map(|link| name(link.registry_id)).collect();
    let mut all = vec![format!("Upstream {upstream} is deleted, with its password and its cached images.")];
    all.extend(users.first().map(|_| format!("These registries lose its images: {}.", joined(&users))));
    all.extend(users.first().and_then(|_| stored.lost_ownership(&[])));
    Ok(all)
}

pub(super) async fn of_update(api: &Api, stored: &FullUpstream, fields: &UpstreamSpec) -> Result<Vec<String>> {
    let mut all = stored.published_by_update(fields, &names::all(api).await?);
    all.extend(lost_cache(api, stored, fields).await?);
    all.extend(fields.owns.as_ref().and_then(|kept| stored.lost_ownership(kept)));
    Ok(all)
}

/// The sentence for an update that empties a cache which has entries.
pub(crate) async fn lost_cache(api: &Api, stored: &FullUpstream, fields: &UpstreamSpec) -> Result<Option<String>> {
    if !fields.changes_source(stored) {
        return Ok(None);
    }
    let entries = api.list_first(1, "read the cache", v4::LIST_CACHE_ENTRIES.id(stored.id()).unfiltered()).await?;
    Ok(entries.first().map(|_| cache_is_lost(stored.name())))
}
