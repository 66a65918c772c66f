//! What a change of an upstream deletes or publishes, in sentences for the confirmation.

use roadstead_api::{FullUpstream, UpstreamSpec, v4};
use roadstead_cli_common::api::{Api, Received};

use crate::error::Result;
use crate::find::{Identified, Named as _, find};
use crate::names::{self, Names};
use crate::output::joined;

pub(crate) fn cache_is_lost(upstream: &str) -> String {
    format!("The cached images of `{upstream}` are deleted, also those that it no longer has.")
}

pub(super) async fn of_deletion(api: &Api, upstream: &Identified) -> Result<Vec<String>> {
    let stored: Received<FullUpstream> = find(api, &upstream.id.to_string()).await?;
    let names = Names::of_groups(api).await?.with_registries(api).await?;
    let name = |id| names.known_registry(id).unwrap_or_else(|| "one of another group".to_owned());
    let users: Vec<_> = stored.registry_upstreams.iter().map(|link| name(link.registry_id)).collect();
    let mut all = vec![format!("Upstream {upstream} is deleted, with its password and its cached images.")];
    all.extend(users.first().map(|_| format!("These registries lose its images: {}.", joined(&users))));
    Ok(all)
}

/// A cache belongs to one account at one address.
pub(super) async fn of_update(api: &Api, stored: &FullUpstream, fields: &UpstreamSpec) -> Result<Vec<String>> {
    let mut all = Vec::new();
    let has_new_account = fields.changes_account(stored);
    if has_new_account && fields.has_account() {
        all = stored.published_by_new_account(&names::all(api).await?);
    }
    let url = fields.common.connection.parsed_url().ok().flatten();
    if has_new_account || url.is_some_and(|url| url.as_str() != stored.common.url) {
        let entries = api.list_first(1, "read the cache", v4::LIST_CACHE_ENTRIES.id(stored.id()).unfiltered()).await?;
        all.extend(entries.first().map(|_| cache_is_lost(stored.name())));
    }
    Ok(all)
}
