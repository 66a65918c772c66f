//! Helpers of the conformance checks: they prepare a store, and send the commands that a gateway would send.

use std::time::Duration;

use roadstead_proto::cache::entry::{ContentKind, Descriptor, EntryRef, ObjectKey};
use roadstead_proto::cache::lease::{
    AcquireRequest, Acquired, Completion, FetchedContent, GatewayId, LeaseKey, SessionId, TagOutcome,
};
use roadstead_proto::configuration::registry::{GroupId, RegionId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, Rule, Rules};
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::upstream::{CredentialId, Credentials, Upstream, UpstreamSettings};
use roadstead_proto::epoch::{FencingToken, Revision};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Bootstrap, Command};
use roadstead_proto::metadata::fleet::Registration;
use roadstead_proto::metadata::outcome::CompletionResult;
use roadstead_proto::metadata::query::{Consistency, ContentQuery, ContentView};
use roadstead_proto::metadata::{Leases, MetaStore, MetaStoreExt as _};

/// Timeout for events that the check expects.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) const LAYER: &[u8] = b"layer";

pub(super) fn digest() -> Digest {
    Digest::sha256(LAYER)
}

pub(super) fn region() -> RegionId {
    RegionId::default_region()
}

pub(super) fn settings(name: &str, url: &str) -> UpstreamSettings {
    UpstreamSettings::new(name, url.parse().expect("a valid url"))
}

/// An upstream with every field at its maximum length, in the characters with the longest encoding.
pub fn largest_upstream(host: &str) -> UpstreamSettings {
    let text = |count: usize| "\u{1F433}".repeat(count);
    let note = || Some(text(limits::RULE_NOTE_MAX).parse().expect("a note"));
    let rule = Rule {
        tag: Some("a".repeat(limits::TAG_MAX).parse().expect("a pattern")),
        instead: note(),
        reason: note(),
        ..Rule::new(Effect::Deny, "a".repeat(limits::REPOSITORY_NAME_MAX).parse().expect("a pattern"))
    };
    let password = SealedSecret { key_id: [1; 8], nonce: [1; 12], ciphertext: vec![1; limits::CREDENTIAL_MAX + 16] };
    UpstreamSettings {
        description: Some(text(limits::DESCRIPTION_MAX)),
        credentials: Some(Credentials {
            username: text(limits::CREDENTIAL_MAX / 4),
            password,
            id: CredentialId::default(),
            former_ids: vec![],
            rotation: None,
        }),
        rules: Rules::new(vec![rule; limits::RULES_MAX]).expect("RULES_MAX rules"),
        ..settings(&text(limits::NAME_MAX), &format!("https://{host}.example/{}", "a".repeat(200)))
    }
}

pub(super) fn two_upstreams() -> Command {
    Command::Bootstrap(Bootstrap {
        group_path: "default".into(),
        registry_name: "default".into(),
        upstreams: vec![settings("a", "https://a.example"), settings("b", "https://b.example")],
        auto_upstreams: false,
    })
}

/// Creates registry 1 with upstreams 1 and 2, and returns the session of a gateway.
pub(super) async fn prepared<S: MetaStore + Leases>(store: &S) -> SessionId {
    store.propose(two_upstreams()).await.expect("bootstrap");
    session(store, "gateway-1").await
}

pub(super) fn registration(gateway: &str) -> Registration {
    Registration {
        gateway: GatewayId(gateway.into()),
        region: region(),
        address: "127.0.0.1:1".to_owned(),
        version: "0.0.0".to_owned(),
    }
}

pub(super) async fn session<S: Leases>(store: &S, gateway: &str) -> SessionId {
    store.open_session(&registration(gateway)).await.expect("a session")
}

pub(super) async fn upstream<S: MetaStore>(store: &S, id: u64) -> Upstream {
    let configuration = store.configuration(Consistency::Linearizable).await.expect("the configuration");
    configuration.upstreams.into_iter().find(|upstream| upstream.id.0 == id).expect("the upstream")
}

pub(super) fn entry(upstream: u64, repository: &str, reference: Reference) -> EntryRef {
    EntryRef { upstream: UpstreamId(upstream), repository: repository.parse().expect("a name"), reference }
}

pub(super) fn blob(upstream: u64, repository: &str) -> EntryRef {
    entry(upstream, repository, Reference::Digest(digest()))
}

pub(super) fn tag(upstream: u64, name: &str) -> EntryRef {
    entry(upstream, "library/x", Reference::Tag(name.parse().expect("a tag")))
}

pub(super) fn blob_key(upstream: &Upstream) -> LeaseKey {
    LeaseKey::Blob { region: region(), source: upstream.source(), digest: digest() }
}

pub(super) async fn request<S: MetaStore>(store: &S, session: SessionId, entry: &EntryRef) -> AcquireRequest {
    let upstream = upstream(store, entry.upstream.0).await;
    let key = match &entry.reference {
        Reference::Digest(_) => blob_key(&upstream),
        Reference::Tag(_) => LeaseKey::Manifest(entry.clone()),
    };
    AcquireRequest {
        session,
        key,
        entry: entry.clone(),
        upstream_epoch: upstream.epoch,
        region: region(),
        unreadable: None,
    }
}

pub(super) async fn acquire<S: MetaStore + Leases>(
    store: &S,
    session: SessionId,
    entry: &EntryRef,
) -> (LeaseKey, FencingToken) {
    let request = request(store, session, entry).await;
    match store.acquire(request.clone()).await.expect("a response") {
        Acquired::Granted(token) => (request.key, token),
        other => panic!("expected a grant, got {other:?}"),
    }
}

pub(super) fn fetched(token: FencingToken) -> FetchedContent {
    FetchedContent {
        object: ObjectKey { digest: digest(), token },
        region: region(),
        size: LAYER.len() as u64,
        media_type: MediaType::octet_stream(),
        kind: ContentKind::Blob,
        children: Vec::new(),
        unreadable: None,
        copied: false,
        group: GroupId(1),
        is_prefetched: false,
    }
}

pub(super) fn completion(key: LeaseKey, token: FencingToken, entry: &EntryRef) -> Completion {
    Completion { key, token, began: Revision(token.0), entry: entry.clone(), fetched: Some(fetched(token)), tag: None }
}

/// Records `entry` as downloaded from its upstream, as a gateway does.
pub(super) async fn download<S: MetaStore + Leases>(store: &S, session: SessionId, entry: &EntryRef) -> ObjectKey {
    let (key, token) = acquire(store, session, entry).await;
    match store.complete(completion(key, token, entry)).await.expect("recorded") {
        CompletionResult::Live(Some(location)) => location.key,
        other => panic!("expected a live object, got {other:?}"),
    }
}

pub(super) async fn content<S: MetaStore>(store: &S, entry: &EntryRef) -> ContentView {
    let query = ContentQuery {
        upstreams: vec![entry.upstream],
        repository: entry.repository.clone(),
        digest: digest(),
        region: region(),
    };
    store.query(&query, Consistency::Linearizable).await.expect("a response")
}

pub(super) async fn has_content_access<S: MetaStore>(store: &S, entry: &EntryRef) -> bool {
    content(store, entry).await.upstreams[0].access.is_some()
}

pub(super) fn manifest_completion(key: LeaseKey, token: FencingToken, entry: &EntryRef) -> Completion {
    let child = Digest::sha256(b"child");
    let mut fetched = fetched(token);
    fetched.kind = ContentKind::Manifest;
    fetched.media_type = roadstead_proto::image::media_type::OCI_MANIFEST.parse().expect("a media type");
    fetched.children =
        vec![Descriptor { digest: child, size: 5, media_type: MediaType::octet_stream(), kind: ContentKind::Blob }];
    let decision = TagOutcome::Names {
        digest: digest(),
        upstream_etag: Some("\"etag\"".into()),
        registry: Some(RegistryId(1)),
        not_here: vec![UpstreamId(1)],
        routing: Revision(3),
        age: Duration::ZERO,
        group: GroupId(1),
    };
    Completion { fetched: Some(fetched), tag: Some(decision), ..completion(key, token, entry) }
}
