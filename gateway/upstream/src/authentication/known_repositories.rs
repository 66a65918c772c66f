//! Finds a repository that each upstream with a password has delivered before the start.
//!
//! Some registries check passwords only for repositories. Without one that is known to work, the refusal of an invented name would
//! look like a wrong password, and pause the account for all clients.

use std::collections::BTreeMap;

use roadstead_base::metadata::snapshot::Snapshot;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::query::{Consistency, EntryQuery};

use crate::UpstreamClient;

/// Reads the newest cache entry of each such upstream. Ends if the metadata is unavailable.
pub async fn load(meta: &dyn MetaStore, snapshot: &Snapshot, client: &UpstreamClient) {
    let views = snapshot.registries.values().flat_map(|registry| &registry.upstreams);
    let views = views.filter(|view| view.upstream.settings.has_account());
    for (upstream, view) in views.map(|view| (view.upstream.id, view)).collect::<BTreeMap<_, _>>() {
        let query = EntryQuery { upstream, repository: None, search: None, reserved: false, page: 1, per_page: 1 };
        let Ok(page) = meta.entries(&query, Consistency::Local).await else { return };
        page.entries.iter().for_each(|newest| client.add_known_repository(view, &newest.entry.repository));
    }
}
