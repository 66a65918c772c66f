//! Content access: stored blobs and running downloads are only served to repositories whose upstream has the blob.

use std::sync::Arc;

use async_trait::async_trait;
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{Consistency, EntryUsageQuery};
use roadstead_proto::metadata::{AnyAnswer, AnyQuery, MetaError, MetaStore, MetaStoreExt as _, Watch};
use roadstead_state::memory::InMemoryMeta;
use roadstead_synthetic::image::{Image, Manifest};
use roadstead_synthetic::registry::{self, Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, OtherGateway, blob, client, eventually, manifest, pause_time, read};

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[500_000]).build()
}

#[tokio::test]
async fn a_manifest_does_not_grant_access_to_its_layers() {
    // The second upstream is hostile: its manifest refers to a layer that only the first one has.
    let gateway = GatewayFixture::with(vec![registry::Config::default(), registry::Config::default()], |_| {}).await;
    let secret = image(1);
    gateway.upstreams[0].push("tenant/secret", "x", &secret);
    let layer = secret.layers()[0].digest();
    gateway.upstreams[1].push(
        "hostile/copy",
        "x",
        &Manifest::raw(secret.manifest().media_type(), secret.manifest().bytes().clone()),
    );

    // The layer is stored.
    gateway.get(&manifest("tenant/secret", "x")).await;
    assert_eq!(gateway.get(&blob("tenant/secret", layer)).await.digest(), layer);
    gateway.settle(layer).await;
    assert_eq!(
        gateway.get(&manifest("hostile/copy", "x")).await.status.as_u16(),
        200,
        "the manifest itself is its own"
    );
    let stolen = gateway.get(&blob("hostile/copy", layer)).await;
    assert_eq!((stolen.status.as_u16(), stolen.code().as_str()), (404, "BLOB_UNKNOWN"));
}

#[tokio::test]
async fn a_running_download_requires_content_access() {
    let gateway = GatewayFixture::start().await;
    let secret = image(2);
    gateway.upstream().push("tenant/secret", "x", &secret);
    let layer = secret.layers()[0].digest();
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 100_000 }).on(Kind::BlobGet)]);

    let running = gateway.begin(&blob("tenant/secret", layer)).await;
    assert_eq!(gateway.get(&blob("other/repository", layer)).await.status.as_u16(), 404, "not in that repository");

    gateway.upstream().push("shares/it", "x", &secret);
    let joins = gateway.begin(&blob("shares/it", layer)).await;
    gateway.upstream().release();
    assert_eq!(read(running).await.unwrap(), read(joins).await.unwrap());
    assert_eq!(
        gateway.upstream().counters().bytes_of(layer),
        layer_size(&secret),
        "a repository that has it too joins the download"
    );

    // The content access is kept after a restart, as if the image had been pulled.
    let mut gateway = gateway;
    gateway.restart().await;
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&blob("shares/it", layer)).await.digest(), layer);
    assert!(!gateway.get(&blob("other/repository", layer)).await.status.is_success());
}

#[tokio::test]
async fn a_stored_blob_of_the_same_registry_costs_one_head() {
    let gateway = GatewayFixture::start().await;
    let shared = image(3);
    gateway.upstream().push("one", "x", &shared);
    gateway.upstream().push("two", "x", &shared);
    let layer = shared.layers()[0].digest();
    gateway.get(&blob("one", layer)).await;
    gateway.settle(layer).await;
    assert_eq!(gateway.get(&blob("three", layer)).await.status.as_u16(), 404);
    for _ in 0..2 {
        assert_eq!(gateway.get(&blob("two", layer)).await.digest(), layer);
    }
    let counters = gateway.upstream().counters();
    assert_eq!(
        (counters.bytes_of(layer), counters.of(Kind::BlobHead)),
        (layer_size(&shared), 2),
        "one HEAD per repository, no download"
    );
}

#[tokio::test]
async fn a_blob_that_was_stored_while_waiting_is_not_downloaded_again() {
    pause_time();
    let gateway = GatewayFixture::start().await;
    let shared = image(12);
    gateway.upstream().push("one", "x", &shared);
    gateway.upstream().push("two", "x", &shared);
    let layer = shared.layers()[0].digest();

    let slow = Fault::latency(std::time::Duration::from_secs(3)).on(Kind::BlobHead).times(1);
    let fails = Fault::status(503, "UNAVAILABLE").on(Kind::BlobGet).times(1);
    let held = Fault::new(Effect::Hold).on(Kind::BlobGet).times(1);
    gateway.upstream().set_faults([slow, held, fails]);
    let first = blob("one", layer);
    let second = blob("two", layer);

    // The second request joins a download that fails, and detects the failure late.
    let others = async {
        gateway.upstream().wait_for(|counters| counters.of(Kind::BlobHead) == 1).await;
        gateway.upstream().release();
        while !gateway.get(&first).await.status.is_success() {}
        gateway.settle(layer).await;
    };
    let begins = async {
        gateway.upstream().wait_for(|counters| counters.of(Kind::BlobGet) == 1).await;
        gateway.get(&second).await
    };
    let (_, answer, ()) = tokio::join!(gateway.get(&first), begins, others);

    assert_eq!(answer.digest(), layer);
    assert_eq!(gateway.upstream().counters().bytes_of(layer), layer_size(&shared), "one download");
}

/// Metadata that is slow enough for another client to pull a blob between the lease of a download and its last lookup.
struct RacingMeta {
    inner: Arc<InMemoryMeta>,
    other_pull: String,
}

#[async_trait]
impl MetaStore for RacingMeta {
    async fn read(&self, query: AnyQuery, consistency: Consistency) -> Result<AnyAnswer, MetaError> {
        match (&query, consistency) {
            // The request has to miss the stored blob, so that it asks for a lease.
            (AnyQuery::Content(_), Consistency::Local) => return Err(MetaError::Unavailable("not yet".to_owned())),
            (AnyQuery::Content(_), Consistency::Linearizable) => {
                assert_eq!(client().get(&self.other_pull).send().await.unwrap().status(), 200);
            }
            _ => {}
        }
        self.inner.read(query, consistency).await
    }

    async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        self.inner.propose(command).await
    }

    async fn watch(&self, after: Revision) -> Result<Watch, MetaError> {
        self.inner.watch(after).await
    }
}

#[tokio::test]
async fn a_blob_whose_content_access_was_recorded_after_the_lease_is_not_downloaded_again() {
    let gateway = GatewayFixture::start().await;
    let shared = image(13);
    gateway.upstream().push("one", "x", &shared);
    gateway.upstream().push("two", "x", &shared);
    let layer = shared.layers()[0].digest();
    gateway.get(&blob("one", layer)).await;
    gateway.settle(layer).await;

    let (config, mut components) = gateway.parts("second", Telemetry::new().unwrap());
    components.meta =
        Arc::new(RacingMeta { inner: Arc::clone(&gateway.meta), other_pull: gateway.url(&blob("two", layer)) });
    let second = OtherGateway::start("second", config, components).await;
    assert_eq!(gateway.get_url(&second.url(&blob("two", layer))).await.digest(), layer);
    assert_eq!(gateway.upstream().counters().blob_gets(layer), 1);
}

#[tokio::test]
async fn a_redirect_does_not_prove_content_access() {
    // Without access to the blob, the upstream redirects to a sign-in page.
    let gateway = GatewayFixture::start().await;
    let secret = image(9);
    gateway.upstream().push("tenant/secret", "x", &secret);
    let layer = secret.layers()[0].digest();
    gateway.get(&blob("tenant/secret", layer)).await;
    gateway.settle(layer).await;
    let gate = |kind| Fault::redirect_to("{registry}/v2/").on(kind).in_repository("no/business");
    gateway.upstream().set_faults([gate(Kind::BlobHead), gate(Kind::BlobGet)]);
    let answer = gateway.get(&blob("no/business", layer)).await;
    assert_eq!((answer.status.as_u16(), answer.code().as_str()), (502, "UNAVAILABLE"));

    // The redirect gives no access to a blob whose download is still running, either.
    let running = image(10);
    gateway.upstream().push("tenant/secret", "y", &running);
    let layer = running.layers()[0].digest();
    let hang = Fault::new(Effect::Hang { after: 100_000 }).on(Kind::BlobGet).in_repository("tenant/secret");
    gateway.upstream().set_faults([gate(Kind::BlobHead), gate(Kind::BlobGet), hang]);
    let owner = gateway.begin(&blob("tenant/secret", layer)).await;
    assert_eq!(gateway.get(&blob("no/business", layer)).await.status.as_u16(), 502);
    gateway.upstream().release();
    read(owner).await.unwrap();
}

#[tokio::test]
async fn one_byte_from_the_redirect_target_proves_content_access() {
    let redirect = Some(registry::Redirect { heads: true, ..registry::Redirect::default() });
    let gateway =
        GatewayFixture::with(vec![registry::Config { redirect, ..registry::Config::default() }], |_| {}).await;
    let shared = image(11);
    gateway.upstream().push("one", "x", &shared);
    gateway.upstream().push("two", "x", &shared);
    let layer = shared.layers()[0].digest();
    gateway.get(&blob("one", layer)).await;
    gateway.settle(layer).await;
    assert_eq!(gateway.get(&blob("two", layer)).await.digest(), layer);
    let counters = gateway.upstream().counters();
    assert_eq!(counters.bytes_of(layer), layer_size(&shared) + 1, "a byte of it was asked for, and no more");
    assert_eq!(counters.cdn_authorizations(), 0);
}

fn layer_size(image: &Image) -> u64 {
    image.layers()[0].size()
}

#[tokio::test]
async fn a_purged_entry_is_downloaded_again() {
    let gateway = GatewayFixture::start().await;
    let image = image(4);
    gateway.upstream().push("a", "x", &image);
    gateway.get(&manifest("a", "x")).await;
    gateway.settle(image.digest()).await;

    let purge = |reference: &str| {
        let reference: Reference = reference.parse().unwrap();
        Command::PurgeEntry(EntryRef { upstream: UpstreamId(1), repository: "a".parse().unwrap(), reference })
    };
    let gets = gateway.upstream().counters().of(Kind::ManifestGet);
    gateway.meta.propose(purge("x")).await.unwrap();
    gateway.meta.propose(purge(image.digest())).await.unwrap();

    // The gateway learns of the purge by its watch.
    let requests = async || {
        gateway.get(&manifest("a", "x")).await;
        gateway.upstream().counters().of(Kind::ManifestGet) > gets
    };
    eventually("the purged manifest is requested again", requests).await;
}

#[tokio::test]
async fn a_changed_url_invalidates_cached_content() {
    let gateway = GatewayFixture::with(vec![registry::Config::default()], |_| {}).await;
    let old = image(5);
    let new = image(6);
    gateway.upstream().push("a", "x", &old);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), old.digest());
    let new_upstream = registry::Upstream::start(registry::Config::default()).await.unwrap();
    new_upstream.push("a", "x", &new);
    let settings = UpstreamSettings::new("first", new_upstream.url().parse().unwrap());
    gateway.meta.propose(Command::UpdateUpstream { id: UpstreamId(1), settings, if_updated_at: None }).await.unwrap();
    let moved = async || gateway.get(&manifest("a", "x")).await.digest() == new.digest();
    eventually("the new upstream's image is served", moved).await;
    let by_digest = gateway.get(&manifest("a", old.digest())).await;
    assert_eq!(by_digest.status.as_u16(), 404, "what the old address delivered is invalidated");
}

#[tokio::test]
async fn downloads_are_counted_in_batches() {
    let mut gateway = GatewayFixture::start().await;
    let image = image(7);
    gateway.upstream().push("a", "x", &image);
    for _ in 0..3 {
        gateway.get(&manifest("a", "x")).await;
    }
    gateway.head(&manifest("a", "x")).await;
    gateway.stop().await;
    let entry = EntryRef { upstream: UpstreamId(1), repository: "a".parse().unwrap(), reference: "x".parse().unwrap() };
    let usage = gateway.meta.query(&EntryUsageQuery(entry.clone()), Consistency::Local).await.unwrap().unwrap();
    assert_eq!(usage.downloads, 3);
}

#[tokio::test]
async fn a_refusal_of_one_repository_does_not_affect_another() {
    for fault in [Fault::status(404, "BLOB_UNKNOWN"), Fault::status(503, "UNKNOWN")] {
        let gateway = GatewayFixture::start().await;
        let image = image(8);
        gateway.upstream().push("has/it", "x", &image);
        let layer = image.layers()[0].digest();
        let other_request = || Fault { repository: Some("nope".into()), ..fault.clone().on(Kind::BlobGet) };
        let held = Fault::new(Effect::Hold).on(Kind::BlobGet).in_repository("nope");
        gateway.upstream().set_faults([held, other_request()]);

        let path = blob("nope", layer);
        let other = gateway.get(&path);
        let owner = async {
            gateway.upstream().wait_for(|counters| counters.of(Kind::BlobGet) == 1).await;
            let path = blob("has/it", layer);
            let pull = gateway.get(&path);
            let release = async {
                gateway.upstream().wait_for(|counters| counters.of(Kind::BlobHead) == 1).await;
                gateway.upstream().release();
            };
            tokio::join!(pull, release).0
        };
        let (refused, served) = tokio::join!(other, owner);

        assert!(!refused.status.is_success());
        assert_eq!(served.digest(), layer, "{fault:?}");
    }
}

#[tokio::test]
async fn a_redirect_does_not_allow_joining_a_pending_download() {
    let gateway = GatewayFixture::start().await;
    let secret = image(13);
    gateway.upstream().push("tenant/secret", "x", &secret);
    let layer = secret.layers()[0].digest();
    let gate = |kind| Fault::redirect_to("{registry}/v2/").on(kind).in_repository("no/business");
    let hold = Fault::new(Effect::Hold).on(Kind::BlobGet).in_repository("tenant/secret");
    gateway.upstream().set_faults([gate(Kind::BlobHead), gate(Kind::BlobGet), hold]);

    let owner_path = blob("tenant/secret", layer);
    let other = blob("no/business", layer);
    let other_request = async {
        gateway.upstream().wait_for(|counters| counters.of(Kind::BlobGet) >= 1).await;
        let release = async {
            // The page that the other request was redirected to.
            gateway.upstream().wait_for(|counters| counters.of(Kind::Ping) >= 1).await;
            gateway.upstream().release();
        };
        tokio::join!(gateway.get(&other), release).0
    };
    let (owner, other_request) = tokio::join!(gateway.get(&owner_path), other_request);

    assert_eq!((owner.digest().as_str(), other_request.status.as_u16()), (layer, 502));
}

#[tokio::test]
async fn what_an_earlier_password_delivered_is_not_shared() {
    let credentials = Some(GatewayFixture::credentials("robot", "strong"));
    let gateway =
        GatewayFixture::with(vec![registry::Config::default()], |settings| settings[0].credentials = credentials).await;
    let mut api = crate::support::api::ApiFixture::over(gateway).await;
    let image = Image::builder(1).layers(&[500_000, 600_000]).build();
    let gateway = &api.gateway;
    let [stored, running] = [0, 1].map(|layer| image.layers()[layer].digest());
    for repository in ["secret", "other"] {
        gateway.upstream().push(repository, "x", &image);
    }

    gateway.get(&blob("secret", stored)).await;
    gateway.settle(stored).await;
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 100_000 }).on(Kind::BlobGet).times(1)]);
    let download = gateway.begin(&blob("secret", running)).await;

    gateway.clock.advance(std::time::Duration::from_secs(1));
    api.admin().patch("/api/v1/upstreams/1", serde_json::json!({ "password": "weak" })).await;
    gateway.upstream().release();
    read(download).await.unwrap();
    api.gateway.restart().await;

    for layer in [stored, running] {
        api.gateway.get(&blob("other", layer)).await;
        assert_eq!(api.gateway.upstream().counters().blob_gets(layer), 2, "the new password downloads it again");
    }
}
