//! Tests that leases are exclusive, and are released.

use roadstead_proto::cache::entry::{ContentKind, ObjectKey};
use roadstead_proto::cache::lease::FetchedContent;
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::{CredentialId, RegistryBaseUrl, SourceId, UpstreamSettings};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Bootstrap, Command};
use roadstead_proto::time::Timestamp;
use roadstead_state::memory::InMemoryMeta;
use tokio::time::Instant;

use super::*;

/// Sessions do not expire in these tests, so another gateway gets a lease only when it is released.
struct Cluster {
    meta: Arc<InMemoryMeta>,
    epoch: Epoch,
}

impl Cluster {
    async fn new() -> Self {
        let meta = Arc::new(InMemoryMeta::new(Arc::new(ManualClock::at(Timestamp(1_000)))));
        let bootstrap = Bootstrap {
            group_path: "default".into(),
            registry_name: "default".into(),
            upstreams: vec![UpstreamSettings::new("one", "https://one".parse().unwrap())],
            auto_upstreams: false,
        };
        meta.propose(Command::Bootstrap(bootstrap)).await.unwrap();
        let configuration = meta.configuration(roadstead_proto::metadata::query::Consistency::Local).await.unwrap();
        Self { meta, epoch: configuration.upstreams[0].epoch }
    }

    fn gateway(&self, name: &str) -> Arc<Session> {
        let registration = Registration::alone(GatewayId(name.into()), RegionId::default_region());
        Arc::new(Session::new(Arc::clone(&self.meta) as Arc<_>, registration, || 0))
    }

    async fn acquire(&self, gateway: &Arc<Session>) -> LeaseResponse {
        gateway.acquire(key(), entry(), self.epoch, None).await.unwrap()
    }

    async fn acquire_held(&self, gateway: &Arc<Session>) -> HeldLease {
        match self.acquire(gateway).await {
            LeaseResponse::Held(held) => held,
            _ => panic!("the lease is not granted"),
        }
    }

    /// Lets a gateway's request for the lease fail, and grants it afterwards. Returns the lease's token.
    async fn grant_without_response(&self, gateway: &Arc<Session>) -> FencingToken {
        let session = gateway.current().await.unwrap();
        self.meta.set_outage(true);
        assert!(gateway.acquire(key(), entry(), self.epoch, None).await.is_err());
        self.meta.set_outage(false);

        let region = RegionId::default_region();
        let request = AcquireRequest {
            session,
            key: key(),
            entry: entry(),
            upstream_epoch: self.epoch,
            region,
            unreadable: None,
        };
        let Ok(Acquired::Granted(token)) = self.meta.acquire(request).await else { panic!("the lease is not granted") };

        gateway.record_answer(Ok(&Fleet::default()));
        let gateway = Arc::clone(gateway);
        tokio::spawn(async move { gateway.release_unanswered().await });
        token
    }

    async fn is_released_soon(&self, token: FencingToken) -> bool {
        self.meta.await_release(&key(), token, RELEASE_RETRY_PAUSE * 2).await.unwrap()
    }

    /// Returns how long a gateway waits for a lease that another one releases.
    async fn wait_for_lease(&self, gateway: &Arc<Session>) -> Duration {
        let began = Instant::now();
        while let LeaseResponse::HeldElsewhere(holder) = self.acquire(gateway).await {
            gateway.ended(&key(), &holder, Duration::from_secs(5)).await;
            assert!(began.elapsed() < Duration::from_secs(60), "the lease is never released");
        }
        began.elapsed()
    }
}

fn digest() -> Digest {
    Digest::sha256(b"a layer")
}

fn key() -> LeaseKey {
    let source =
        SourceId { base: RegistryBaseUrl::from_stored("https://one:443".into()), credential: CredentialId::default() };
    LeaseKey::Blob { region: RegionId::default_region(), source, digest: digest() }
}

fn entry() -> EntryRef {
    EntryRef { upstream: UpstreamId(1), repository: "a".parse().unwrap(), reference: Reference::Digest(digest()) }
}

fn completion(key: LeaseKey, token: FencingToken) -> Completion {
    let fetched = FetchedContent {
        object: ObjectKey { digest: digest(), token },
        region: RegionId::default_region(),
        size: 7,
        media_type: MediaType::octet_stream(),
        kind: ContentKind::Blob,
        children: Vec::new(),
        unreadable: None,
        copied: false,
        group: GroupId(1),
        is_prefetched: false,
    };
    Completion { key, token, began: Revision(token.0), entry: entry(), fetched: Some(fetched), tag: None }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_does_not_replace_its_own_lease() {
    let cluster = Cluster::new().await;
    let one = cluster.gateway("one");
    let held = cluster.acquire_held(&one).await;

    assert!(matches!(cluster.acquire(&one).await, LeaseResponse::HeldHere));

    let (second, completed) = tokio::join!(cluster.acquire(&one), held.complete(completion));
    assert!(matches!(completed, Ok(CompletionResult::Live(Some(_)))));
    assert!(matches!(second, LeaseResponse::Stored(_)));
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_released_after_an_outage_of_the_metadata() {
    let cluster = Cluster::new().await;
    let one = cluster.gateway("one");
    let other = cluster.gateway("other");
    let held = cluster.acquire_held(&one).await;
    cluster.meta.set_outage(true);
    drop(held);
    // Two attempts to release the lease fail.
    tokio::time::sleep(RELEASE_RETRY_PAUSE * 3 / 2).await;
    cluster.meta.set_outage(false);
    assert!(cluster.wait_for_lease(&other).await <= RELEASE_RETRY_PAUSE);
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_released_after_its_result_could_not_be_recorded() {
    let cluster = Cluster::new().await;
    let one = cluster.gateway("one");
    let other = cluster.gateway("other");
    let held = cluster.acquire_held(&one).await;
    cluster.meta.set_outage(true);
    assert!(held.complete(completion).await.is_err());
    cluster.meta.set_outage(false);
    assert!(cluster.wait_for_lease(&other).await <= RELEASE_RETRY_PAUSE);
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_released_if_the_response_that_granted_it_was_lost() {
    let cluster = Cluster::new().await;
    cluster.grant_without_response(&cluster.gateway("one")).await;
    assert!(cluster.wait_for_lease(&cluster.gateway("other")).await <= RELEASE_RETRY_PAUSE);
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_acquired_again_after_a_lost_response_is_kept() {
    let cluster = Cluster::new().await;
    let one = cluster.gateway("one");
    cluster.grant_without_response(&one).await;

    let held = cluster.acquire_held(&one).await;

    assert!(!cluster.is_released_soon(held.token).await);
}

#[tokio::test(start_paused = true)]
async fn a_lease_whose_response_was_lost_is_released_although_its_content_is_stored_by_then() {
    let cluster = Cluster::new().await;
    let token = cluster.grant_without_response(&cluster.gateway("one")).await;

    let other = cluster.gateway("other").acquire(LeaseKey::Manifest(entry()), entry(), cluster.epoch, None).await;
    let Ok(LeaseResponse::Held(other)) = other else { panic!("the lease is not granted") };
    other.complete(completion).await.unwrap();

    assert!(cluster.is_released_soon(token).await);
}

#[tokio::test(start_paused = true)]
async fn a_lease_whose_response_was_lost_ends_with_the_session_if_its_upstream_has_changed() {
    let cluster = Cluster::new().await;
    let one = cluster.gateway("one");
    let token = cluster.grant_without_response(&one).await;

    cluster.meta.propose(Command::PurgeUpstream(UpstreamId(1))).await.unwrap();
    tokio::time::sleep(RELEASE_RETRY_PAUSE * 2).await;
    // The next keep-alive does this.
    one.current().await.unwrap();

    assert!(cluster.is_released_soon(token).await);
}
