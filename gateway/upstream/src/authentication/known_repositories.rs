//! At startup, finds one working repository for each upstream that has a password.
//!
//! Some registries check passwords only in requests for a repository. Without a repository that is known to work, the
//! refusal of a nonexistent name would look like a wrong password, and would suspend the sign-ins with that account for
//! all clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::query::{Consistency, EntryQuery};

use crate::UpstreamClient;

/// For each upstream with credentials, tells `client` the repository of its newest cache entry. That repository is
/// known to work, so it can be used to test the password. Gives up if the metadata is unavailable.
pub async fn load(meta: Arc<dyn MetaStore>, snapshot: Arc<Snapshot>, client: Arc<UpstreamClient>) {
    let views = snapshot.upstreams().filter(|view| view.upstream.settings.has_account());
    for (upstream, view) in views.map(|view| (view.upstream.id, view)).collect::<BTreeMap<_, _>>() {
        let query = EntryQuery { upstream, repository: None, search: None, reserved: false, page: 1, per_page: 1 };
        let Ok(page) = meta.entries(&query, Consistency::Local).await else { return };
        if let Some(newest) = page.entries.first() {
            client.add_known_repository(view, &newest.entry.repository);
        }
    }
}
