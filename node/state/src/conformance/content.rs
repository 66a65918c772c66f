//! Checks what a completed download records, and which repositories get access to the downloaded content.

use roadstead_proto::cache::entry::TagAnswer;
use roadstead_proto::cache::entry::{ContentKind, EntryRef, TagKey, Touch};
use roadstead_proto::cache::lease::{
    AccessByHead, Acquired, Completion, FetchedContent, LeaseKey, SessionId, TagOutcome,
};
use roadstead_proto::configuration::registry::{GroupId, RegionId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, Rule, Rules};
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::upstream::{CredentialId, Credentials, UpstreamSettings};
use roadstead_proto::epoch::{Epoch, Revision};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::{Bootstrap, Command};
use roadstead_proto::metadata::outcome::{CompletionResult, Outcome};
use roadstead_proto::metadata::query::{Consistency, ContentQuery, EntryUsageQuery, RouteQuery, TagEntryQuery};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{Leases, MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::time::Timestamp;

use super::helpers::*;

pub(super) async fn a_completion_records_tag_route_and_content<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let entry = tag(2, "1.0");
    let (key, token) = acquire(store, session, &entry).await;
    store.complete(manifest_completion(key.clone(), token, &entry)).await.expect("recorded");

    let Reference::Tag(name) = &entry.reference else { unreachable!("made from a tag") };
    let tag_key = TagKey { registry: RegistryId(1), repository: entry.repository.clone(), tag: name.clone() };
    let route = store
        .query(&RouteQuery(tag_key.clone()), Consistency::Linearizable)
        .await
        .expect("a response")
        .expect("a route");
    assert_eq!((route.served.upstream, route.routing), (UpstreamId(2), Revision(3)));
    assert_eq!(route.not_here.iter().map(|absence| absence.upstream).collect::<Vec<_>>(), [UpstreamId(1)]);
    let direct = store
        .query(&TagEntryQuery::new(UpstreamId(2), &entry.repository, name), Consistency::Linearizable)
        .await
        .expect("a response");
    assert_eq!(direct.map(|entry| entry.digest), Some(digest()));

    // If the client named the upstream itself, there was no upstream lookup, and no registry may get a route from it.
    let unrouted = tag(2, "unrouted");
    let (unrouted_key, unrouted_token) = acquire(store, session, &unrouted).await;
    let mut completion = manifest_completion(unrouted_key, unrouted_token, &unrouted);
    if let Some(TagOutcome::Names { registry, .. }) = &mut completion.tag {
        *registry = None;
    }
    store.complete(completion).await.expect("recorded");
    let Reference::Tag(name) = &unrouted.reference else { unreachable!("made from a tag") };
    let tag_key = TagKey { registry: RegistryId(1), repository: unrouted.repository.clone(), tag: name.clone() };
    assert_eq!(store.query(&RouteQuery(tag_key.clone()), Consistency::Linearizable).await.expect("a response"), None);
    let query = TagEntryQuery::new(UpstreamId(2), &unrouted.repository, name);
    let direct = store.query(&query, Consistency::Linearizable).await;
    assert_eq!(direct.expect("a response").map(|entry| entry.digest), Some(digest()));

    let manifest = content(store, &blob(2, "library/x")).await;
    assert_eq!(manifest.location.expect("a location").key.token, token);
    let access = manifest.upstreams[0].access.clone().expect("content access");
    assert_eq!((access.kind, access.size), (ContentKind::Manifest, LAYER.len() as u64));
    let child = ContentQuery {
        upstreams: vec![UpstreamId(1), UpstreamId(2)],
        repository: entry.repository.clone(),
        digest: Digest::sha256(b"child"),
        region: region(),
    };
    let child = store.query(&child, Consistency::Linearizable).await.expect("a response");
    assert!(child.upstreams[0].descriptor.is_none());
    assert_eq!(child.upstreams[1].descriptor.as_ref().map(|descriptor| descriptor.size), Some(5));
    assert!(child.upstreams[1].access.is_none(), "a reference in a manifest grants no content access");
    let repeated = store.complete(manifest_completion(key, token, &entry)).await;
    assert_eq!(repeated, Err(MetaError::Refused(Refusal::LeaseLost)));
}

pub(super) async fn the_second_writer_of_a_digest_gets_the_object_of_the_first<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let first = download(store, session, &blob(1, "library/x")).await;
    let second = download(store, session, &blob(2, "library/x")).await;
    assert_eq!(first, second, "the first object stays, and the second writer receives its key");
    let again = request(store, session, &blob(1, "library/x")).await;
    match store.acquire(again).await.expect("a response") {
        Acquired::Stored { location, access } => {
            assert_eq!((location.key, access.size), (first, LAYER.len() as u64));
        }
        other => panic!("expected stored content, got {other:?}"),
    }
}

pub(super) async fn a_damaged_object_is_replaced<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let entry = blob(1, "library/x");
    let damaged = download(store, session, &entry).await;
    let mut request = request(store, session, &entry).await;
    request.unreadable = Some(damaged.token);
    let Ok(Acquired::Granted(token)) = store.acquire(request.clone()).await else { panic!("expected a grant") };
    let mut replacement = completion(request.key, token, &entry);
    replacement.fetched.as_mut().expect("delivered").unreadable = Some(damaged.token);
    match store.complete(replacement).await.expect("recorded") {
        CompletionResult::Live(Some(location)) => assert_eq!(location.key.token, token),
        other => panic!("expected a live object, got {other:?}"),
    }
}

/// Returns `key` with another region, for a download into that region's object store.
fn in_other_region(key: LeaseKey) -> LeaseKey {
    match key {
        LeaseKey::Blob { source, digest, .. } => {
            LeaseKey::Blob { region: "elsewhere".parse().expect("a region"), source, digest }
        }
        other => other,
    }
}

/// Copies an entry to another region.
async fn copy_to_other_region<S: MetaStore + Leases>(
    store: &S,
    session: SessionId,
    entry: &EntryRef,
) -> Result<CompletionResult, MetaError> {
    let mut request = request(store, session, entry).await;
    request.key = in_other_region(request.key);
    request.region = "elsewhere".parse().expect("a region");
    let key = request.key.clone();
    let region = request.region.clone();
    let Acquired::Granted(token) = store.acquire(request).await? else { panic!("expected a grant") };
    let copied = FetchedContent { region, copied: true, ..fetched(token) };
    store.complete(Completion { fetched: Some(copied), ..completion(key, token, entry) }).await
}

pub(super) async fn a_copy_records_only_a_location<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let entry = blob(1, "library/x");
    let original = download(store, session, &entry).await;
    let before = content(store, &entry).await;
    assert_eq!(before.elsewhere, [], "other regions are only listed if this one has no object");
    let copied = copy_to_other_region(store, session, &entry).await;
    let Ok(CompletionResult::Live(Some(copy))) = copied else { panic!("expected a live object, got {copied:?}") };
    assert_ne!(copy.key, original);
    let after = content(store, &entry).await;
    assert_eq!((after.location, after.upstreams), (before.location, before.upstreams), "content access is unchanged");
    let from = async |region: &str| {
        let upstreams = vec![entry.upstream];
        let repository = entry.repository.clone();
        let region = region.parse().expect("a region");
        let query = ContentQuery { upstreams, repository, digest: digest(), region };
        store.query(&query, Consistency::Linearizable).await.expect("a response")
    };
    assert_eq!(from("elsewhere").await.location, Some(copy));
    let third = from("third").await;
    let objects: Vec<_> = third.elsewhere.iter().map(|(region, location)| (region.as_str(), location.key)).collect();
    assert_eq!(objects, [("default", original), ("elsewhere", copy.key)]);
    assert!(third.upstreams[0].access.is_some(), "content access applies in every region");
}

pub(super) async fn a_copy_requires_content_access<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    download(store, session, &blob(1, "library/x")).await;
    for no_access in [blob(1, "library/y"), blob(2, "library/x")] {
        assert_eq!(
            copy_to_other_region(store, session, &no_access).await,
            Ok(CompletionResult::Outdated),
            "{no_access:?}"
        );
        assert!(!has_content_access(store, &no_access).await);
    }
    let entry = blob(1, "library/x");
    store.propose(Command::PurgeEntry(entry.clone())).await.expect("purged");
    assert_eq!(copy_to_other_region(store, session, &entry).await, Ok(CompletionResult::Outdated), "it was purged");
}

pub(super) async fn content_access_covers_one_repository<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    download(store, session, &blob(1, "library/x")).await;
    assert!(has_content_access(store, &blob(1, "library/x")).await);
    assert!(!has_content_access(store, &blob(1, "library/y")).await, "another repository of the upstream");
    assert!(!has_content_access(store, &blob(2, "library/x")).await, "another upstream");
    let request = request(store, session, &blob(1, "library/y")).await;
    let acquired = store.acquire(request).await.expect("a response");
    assert!(matches!(acquired, Acquired::Granted(_)), "no stored content without content access: {acquired:?}");
}

pub(super) async fn content_access_by_head_requires_a_download_from_the_same_registry<S: MetaStore + Leases>(
    store: &S,
) {
    let session = prepared(store).await;
    let record = async |entry: EntryRef, epoch: Epoch, began: Revision| {
        let command = Command::RecordAccess(AccessByHead {
            entry,
            upstream_epoch: epoch,
            began,
            region: region(),
            media_type: MediaType::octet_stream(),
            kind: ContentKind::Blob,
            group: GroupId(1),
        });
        store.propose(command).await
    };
    let epoch = upstream(store, 1).await.epoch;
    let now = content(store, &blob(1, "library/y")).await.revision;
    let early = record(blob(1, "library/y"), epoch, now).await;
    assert_eq!(early, Err(MetaError::Refused(Refusal::NotFetched)), "nothing is stored yet");
    download(store, session, &blob(1, "library/x")).await;
    let foreign = record(blob(2, "library/y"), upstream(store, 2).await.epoch, now).await;
    assert_eq!(foreign, Err(MetaError::Refused(Refusal::NotFetched)), "another registry delivered it");
    let other_tenant = settings("c", "https://a.example/another-tenant");
    let create = Command::CreateUpstream { registry: RegistryId(1), settings: other_tenant, at_most: usize::MAX };
    store.propose(create).await.expect("an upstream on another path of the host");
    let revision = content(store, &blob(3, "library/y")).await.revision;
    let foreign = record(blob(3, "library/y"), upstream(store, 3).await.epoch, revision).await;
    assert_eq!(foreign, Err(MetaError::Refused(Refusal::NotFetched)), "another tenant of the host delivered it");
    let outdated = record(blob(1, "library/y"), Epoch(epoch.0 + 1), now).await;
    assert_eq!(outdated, Err(MetaError::Refused(Refusal::EpochChanged)));
    assert_eq!(record(blob(1, "library/y"), epoch, now).await, Ok(Outcome::Done));
    assert!(has_content_access(store, &blob(1, "library/y")).await);
}

pub(super) async fn content_is_shared_by_upstreams_that_could_download_it<S: MetaStore + Leases>(store: &S) {
    let upstream = |url: &str, account: u8, denied: &str| {
        let rule = Rule::new(Effect::Deny, denied.parse().expect("a pattern"));
        let password = SealedSecret { key_id: [1; 8], nonce: [1; 12], ciphertext: vec![1; 16] };
        let credentials = Credentials {
            username: "u".into(),
            password,
            id: CredentialId([account; 16]),
            former_ids: vec![],
            rotation: None,
        };
        let rules = Rules::new(vec![rule]).expect("one rule");
        UpstreamSettings { credentials: (account > 0).then_some(credentials), rules, ..settings("a", url) }
    };
    let registry = "https://a.example";
    let part = "https://a.example/v2/tenant";
    let cases = [
        (true, "the one that delivered it", upstream(registry, 1, "other/**")),
        (true, "the same address and account", upstream(registry, 1, "other/**")),
        (false, "another account", upstream(registry, 2, "other/**")),
        (false, "no account", upstream(registry, 0, "other/**")),
        (false, "another part of the registry", upstream(part, 1, "other/**")),
        (false, "its rules deny the repository that it came from", upstream(registry, 1, "library/**")),
        (false, "its rules deny that repository with its host", upstream(registry, 1, "a.example/library/**")),
    ];
    let upstreams = cases.iter().map(|(_, _, settings)| settings.clone()).collect();
    let bootstrap =
        Bootstrap { group_path: "default".into(), registry_name: "default".into(), upstreams, auto_upstreams: false };
    store.propose(Command::Bootstrap(bootstrap)).await.expect("bootstrap");
    let session = session(store, "gateway-1").await;
    let may_share = async |id| !content(store, &blob(id, "team/app")).await.upstreams[0].reusable_from.is_empty();
    assert!(!may_share(1).await, "nothing is stored yet");
    download(store, session, &blob(1, "library/x")).await;
    for (id, (expected, case, _)) in (1..).zip(&cases) {
        assert_eq!(may_share(id).await, *expected, "{case}");
    }
}

pub(super) async fn a_tag_that_was_deleted_upstream_is_marked<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let entry = tag(1, "1.0");
    let (key, token) = acquire(store, session, &entry).await;
    store.complete(manifest_completion(key, token, &entry)).await.expect("recorded");
    let (key, token) = acquire(store, session, &entry).await;
    let Reference::Tag(name) = &entry.reference else { unreachable!("made from a tag") };
    let answer_after_miss = async |key, token, forbidden| {
        let tag = Some(TagOutcome::NotHere { forbidden, registry: None });
        let not_here = Completion { fetched: None, tag, ..completion(key, token, &entry) };
        assert_eq!(store.complete(not_here).await, Ok(CompletionResult::Live(None)));
        let query = TagEntryQuery::new(UpstreamId(1), &entry.repository, name);
        let tag_entry = store.query(&query, Consistency::Linearizable).await;
        let tag_entry = tag_entry.expect("a response").expect("an entry");
        assert_eq!(tag_entry.digest, digest());
        tag_entry.answer
    };
    assert!(matches!(answer_after_miss(key, token, false).await, TagAnswer::Gone { .. }));
    let (key, token) = acquire(store, session, &entry).await;
    assert_eq!(answer_after_miss(key, token, true).await, TagAnswer::Withdrawn, "a cached copy must not be served");
}

pub(super) async fn a_route_counts_negative_answers_and_is_removed_by_a_purge<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let first = tag(1, "1.0");
    let second = tag(2, "1.0");
    let Reference::Tag(name) = &second.reference else { unreachable!("made from a tag") };
    let tag_key = TagKey { registry: RegistryId(1), repository: second.repository.clone(), tag: name.clone() };
    let route =
        async || store.query(&RouteQuery(tag_key.clone()), Consistency::Linearizable).await.expect("a response");
    let not_here = async || {
        let absence = route().await.expect("a route").not_here[0];
        assert!(absence.asked_at > Timestamp(0));
        (absence.upstream, absence.times)
    };
    let (key, token) = acquire(store, session, &second).await;
    store.complete(manifest_completion(key, token, &second)).await.expect("recorded");
    assert_eq!(not_here().await, (UpstreamId(1), 1));
    let (key, token) = acquire(store, session, &first).await;
    let again = Some(TagOutcome::NotHere { forbidden: false, registry: Some(RegistryId(1)) });
    let again = Completion { fetched: None, tag: again, ..completion(key, token, &first) };
    store.complete(again).await.expect("recorded");
    assert_eq!(not_here().await, (UpstreamId(1), 2));
    store.propose(Command::PurgeEntry(first)).await.expect("purged");
    assert!(route().await.is_some(), "the route leads to another upstream");
    store.propose(Command::PurgeEntry(second)).await.expect("purged");
    assert_eq!(route().await, None);
}

pub(super) async fn usage_adds_up<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let entry = blob(1, "library/x");
    download(store, session, &entry).await;
    let touch =
        |downloads, at| Touch { entry: entry.clone(), group: GroupId(1), downloads, downloaded_at: Timestamp(at) };
    assert_eq!(store.query(&EntryUsageQuery(entry.clone()), Consistency::Linearizable).await, Ok(None));
    store
        .propose(Command::RecordUsage { region: RegionId::default_region(), touches: vec![touch(3, 50), touch(1, 40)] })
        .await
        .expect("recorded");
    store
        .propose(Command::RecordUsage { region: RegionId::default_region(), touches: vec![touch(1, 60)] })
        .await
        .expect("recorded");
    let usage = store
        .query(&EntryUsageQuery(entry.clone()), Consistency::Linearizable)
        .await
        .expect("a response")
        .expect("a row");
    assert_eq!((usage.downloads, usage.downloaded_at), (5, Timestamp(60)));
}

pub(super) async fn locations_in_other_regions_are_returned<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    let entry = blob(1, "library/x");
    let key = download(store, session, &entry).await;
    let from = async |region: RegionId| {
        let query = ContentQuery {
            upstreams: vec![entry.upstream],
            repository: entry.repository.clone(),
            digest: digest(),
            region,
        };
        store.query(&query, Consistency::Linearizable).await.expect("a response")
    };
    let remote = from("elsewhere".parse().expect("a region")).await;
    assert!(remote.location.is_none());
    let [(region_id, location)] = &remote.elsewhere[..] else {
        panic!("expected one region, got {:?}", remote.elsewhere)
    };
    assert_eq!((region_id, &location.key), (&region(), &key));
    let local = from(region()).await;
    assert_eq!(local.location.map(|location| location.key), Some(key));
    assert_eq!(local.elsewhere, [], "other regions are only listed if this one has no object");
}
