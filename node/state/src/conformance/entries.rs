//! The list of cache entries.

use roadstead_proto::cache::entry::{ContentKind, Touch};
use roadstead_proto::configuration::registry::{GroupId, RegionId, UpstreamId};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{CachedEntryQuery, Consistency, EntryCountsQuery, EntryPage, EntryQuery};
use roadstead_proto::metadata::{Leases, MetaStore, MetaStoreExt as _};
use roadstead_proto::time::Timestamp;

use super::helpers::*;

async fn page<S: MetaStore>(store: &S, upstream: u64, search: Option<&str>, number: u64, per_page: usize) -> EntryPage {
    let query = EntryQuery {
        upstream: UpstreamId(upstream),
        repository: None,
        search: search.map(str::to_owned),
        reserved: false,
        page: number,
        per_page,
        after: Vec::new(),
    };
    store.query(&query, Consistency::Linearizable).await.expect("a page")
}

fn paths(page: &EntryPage) -> Vec<String> {
    page.entries.iter().map(|row| row.entry.relative_path(row.kind)).collect()
}

pub(super) async fn entries_are_listed<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let entry = tag(1, "1.0");
    let (key, token) = acquire(store, session, &entry).await;
    store.complete(manifest_completion(key, token, &entry)).await.expect("recorded");
    download(store, session, &blob(1, "library/y")).await;
    let touch = Touch { entry: entry.clone(), group: GroupId(1), downloads: 3, downloaded_at: Timestamp(50) };
    store
        .propose(Command::RecordUsage { region: RegionId::default_region(), touches: vec![touch] })
        .await
        .expect("recorded");

    let first = page(store, 1, None, 1, 2).await;
    assert_eq!((first.entries.len(), first.has_next, first.total, first.is_cut), (2, true, Some(3), false));
    let second = page(store, 1, None, 2, 2).await;
    assert_eq!((second.entries.len(), second.has_next, second.total), (1, false, Some(3)));
    let found = page(store, 1, Some("/library/x/manifests/1"), 1, 20).await;
    assert_eq!((paths(&found), found.total), (vec!["library/x/manifests/1.0".to_owned()], Some(1)));
    let [row] = &found.entries[..] else { panic!("expected one row, got {:?}", found.entries) };
    assert_eq!((row.digest, row.usage.downloads, row.kind), (digest(), 3, ContentKind::Manifest));
    assert_eq!(row.upstream_etag.as_deref(), Some("\"etag\""));
    let single = store.query(&CachedEntryQuery(entry.clone()), Consistency::Linearizable).await;
    assert_eq!(single, Ok(Some(row.clone())));
    assert_eq!(store.query(&CachedEntryQuery(tag(1, "2.0")), Consistency::Linearizable).await, Ok(None));
    assert_eq!(page(store, 2, None, 1, 20).await.total, Some(0), "upstreams do not share entries");

    let repository = Some(entry.repository.clone());
    let query = EntryQuery { repository, ..EntryQuery::first(UpstreamId(1), 20) };
    let listed = store.query(&query, Consistency::Linearizable).await.expect("the entries of a repository");
    let found = page(store, 1, Some("/library/x/"), 1, 20).await;
    assert_eq!((listed.entries, listed.total), (found.entries, found.total), "the same as a search finds");

    let counts = store.query(&EntryCountsQuery, Consistency::Linearizable).await.expect("counts").0;
    assert_eq!(counts.iter().map(|(upstream, count)| (upstream.0, count.entries)).collect::<Vec<_>>(), [(1, 3)]);

    store.propose(Command::PurgeEntry(entry)).await.expect("purged");
    assert_eq!(page(store, 1, None, 1, 20).await.total, Some(1), "the manifest went with its tag");
    store.propose(Command::PurgeUpstream(UpstreamId(1))).await.expect("purged");
    assert_eq!(page(store, 1, None, 1, 20).await, EntryPage { total: Some(0), ..EntryPage::default() });
}

pub(super) async fn a_new_cluster_lists_its_entries_at_once<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    download(store, session, &blob(1, "library/x")).await;
    let listed = page(store, 1, None, 1, 20).await;
    assert_eq!((listed.entries.len(), listed.total, listed.is_cut), (1, Some(1), false));
    assert_eq!(page(store, 1, None, 1, 20).await, listed);
}
