//! At startup, finds one working repository for each upstream that has a password.
//!
//! Some registries refuse a nonexistent repository in the same way as a wrong password. To tell the two apart, the
//! gateway tries the password on a repository that is known to work. Otherwise one mistyped image name would look like
//! a wrong password, and would pause sign-ins to that upstream for all clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::metadata::query::{Consistency, EntryQuery};
use roadstead_proto::metadata::{MetaStore, MetaStoreExt as _};

use crate::UpstreamClient;

/// For each upstream with credentials, tells `client` the repository of its newest cache entry. That repository is
/// known to work, so it can be used to test the password. Gives up if the metadata is unavailable.
pub async fn load(meta: Arc<dyn MetaStore>, snapshot: Arc<Snapshot>, client: Arc<UpstreamClient>) {
    let views = snapshot.upstreams().filter(|view| view.upstream.settings.has_account());
    let views_by_id: BTreeMap<_, _> = views.map(|view| (view.upstream.id, view)).collect();

    for (upstream, view) in views_by_id {
        let query = EntryQuery::first(upstream, 1);
        let Ok(page) = meta.query(&query, Consistency::Local).await else { return };
        if let Some(newest) = page.entries.first() {
            client.add_known_repository(view, &newest.entry.repository);
        }
    }
}
