//! What a purge and a change of an upstream invalidate.

use std::time::Duration;

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::CompletionResult;
use roadstead_proto::metadata::query::{Consistency, TagEntryQuery};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{Leases, MetaError, MetaStore, MetaStoreExt as _};

use super::helpers::*;

pub(super) async fn a_purge_discards_results_of_running_work<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let entry = blob(1, "library/x");
    let (key, token) = acquire(store, session, &entry).await;
    store.propose(Command::PurgeEntry(entry.clone())).await.expect("purged");
    let late = store.complete(completion(key, token, &entry)).await;
    assert_eq!(late, Ok(CompletionResult::Outdated));
    assert!(!has_content_access(store, &entry).await);
    download(store, session, &entry).await;
    assert!(has_content_access(store, &entry).await, "work that began after the purge is recorded");
    store.propose(Command::PurgeEntry(entry.clone())).await.expect("purged");
    assert!(!has_content_access(store, &entry).await);
}

pub(super) async fn a_change_of_url_invalidates_all_entries<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let (key, token) = acquire(store, session, &tag(1, "1.0")).await;
    store.complete(manifest_completion(key, token, &tag(1, "1.0"))).await.expect("recorded");
    let before = request(store, session, &blob(1, "library/x")).await;
    let (running_key, running) = acquire(store, session, &tag(1, "2.0")).await;
    let moved = Command::UpdateUpstream {
        id: UpstreamId(1),
        settings: settings("a", "https://elsewhere.example"),
        if_updated_at: None,
    };
    store.propose(moved).await.expect("updated");

    assert!(!has_content_access(store, &blob(1, "library/x")).await);
    let name = "1.0".parse().expect("a tag");
    let repository = "library/x".parse().expect("a name");
    let query = TagEntryQuery::new(UpstreamId(1), &repository, &name);
    let entry = store.query(&query, Consistency::Linearizable).await;
    let upstream = store.configuration(Consistency::Linearizable).await.expect("a configuration").upstreams.remove(0);
    assert!(
        entry.expect("an entry").is_some_and(|entry| entry.upstream_epoch < upstream.epoch),
        "the old entry is returned with its earlier epoch"
    );
    assert_eq!(store.acquire(before).await, Err(MetaError::Refused(Refusal::EpochChanged)));
    let late = store.complete(manifest_completion(running_key, running, &tag(1, "2.0"))).await;
    assert_eq!(late, Ok(CompletionResult::Outdated));
}

pub(super) async fn a_change_of_ttl_keeps_all_entries<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    download(store, session, &blob(1, "library/x")).await;
    let mut longer = settings("renamed", "https://a.example");
    longer.ttl = Duration::from_secs(60);
    store
        .propose(Command::UpdateUpstream { id: UpstreamId(1), settings: longer, if_updated_at: None })
        .await
        .expect("updated");
    assert!(has_content_access(store, &blob(1, "library/x")).await);
    assert_eq!(upstream(store, 1).await.settings.ttl, Duration::from_secs(60));
}
