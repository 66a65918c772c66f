//! The metadata accepts no writes: pulls continue, each gateway downloads for its own clients, and the results are recorded after
//! the outage.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::{Clock as _, ManualClock};
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::{Command, PutToken};
use roadstead_proto::metadata::query::{Consistency, TagEntryQuery};
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_proto::time::Timestamp;
use roadstead_rpc::{Dialer, Identity, IdentityPem};
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Authority, Effect, Fault, Kind, Signed};

use crate::support::gateway::{GatewayFixture, OtherGateway, blob, eventually, manifest, read};

const SIZE: u64 = 3_000_000;

fn hang(after: u64) -> Fault {
    Fault::new(Effect::Hang { after }).on(Kind::BlobGet)
}

/// Three gateways that are peers.
async fn three_gateways() -> (GatewayFixture, [OtherGateway; 2], Image) {
    let gateway = GatewayFixture::start().await;
    let others = [gateway.peer_named("second").await, gateway.peer_named("third").await];
    let image = Image::builder(1).layers(&[SIZE]).build();
    gateway.upstream().push("a", "x", &image);
    let know = async || {
        let mut all = gateway.counted("roadstead_fleet_gateways", " 3").await;
        for other in &others {
            all &= other.counted("roadstead_fleet_gateways", " 3").await;
        }
        all
    };
    eventually("the gateways see each other", know).await;
    (gateway, others, image)
}

fn purge(digest: &str) -> Command {
    let reference = Reference::Digest(digest.parse().unwrap());
    Command::PurgeEntry(EntryRef { upstream: UpstreamId(1), repository: "a".parse().unwrap(), reference })
}

async fn bodies(gateway: &GatewayFixture, others: &[OtherGateway], path: &str) -> Vec<reqwest::Response> {
    let mut bodies = vec![gateway.begin(path).await];
    for other in others {
        bodies.push(gateway.send(Method::GET, &other.url(path), &[]).await.unwrap());
    }
    bodies
}

#[tokio::test]
async fn during_an_outage_each_gateway_downloads_a_blob_once_and_one_copy_is_kept() {
    let (gateway, others, image) = three_gateways().await;
    let digest = image.layers()[0].digest();
    let path = blob("a", digest);
    let downloads = || gateway.upstream().counters().blob_gets(digest);
    let copies =
        || gateway.files().iter().filter(|file| file.starts_with(&digest[7..]) && !file.ends_with(".sums")).count();
    let pull_everywhere = async || {
        for body in bodies(&gateway, &others, &path).await {
            assert_eq!(digest_of(&read(body).await.unwrap()), digest);
        }
    };

    gateway.upstream().set_faults([hang(1_000_000)]);
    gateway.meta.set_outage(true);
    let mut clients = bodies(&gateway, &others, &path).await;
    clients.extend(bodies(&gateway, &others, &path).await);
    gateway.upstream().set_faults([]);
    gateway.upstream().release();
    for body in clients {
        assert_eq!(digest_of(&read(body).await.unwrap()), digest);
    }

    assert_eq!(downloads(), 3, "two clients at each of three gateways");
    eventually("each gateway has stored its copy", async || copies() == 3).await;

    pull_everywhere().await;
    assert_eq!(downloads(), 3, "each gateway knows its own copy");

    gateway.meta.set_outage(false);
    gateway.settle(digest).await;
    assert!(gateway.live(digest).await.unwrap().key.token >= FencingToken::provisional(0));
    eventually("the other copies are deleted", async || copies() == 1).await;
    pull_everywhere().await;
    assert_eq!(downloads(), 3);
}

#[tokio::test]
async fn a_blob_whose_download_began_in_an_outage_is_recorded_when_it_ends() {
    let (gateway, _others, image) = three_gateways().await;
    let digest = image.layers()[0].digest();
    gateway.upstream().set_faults([hang(1_000_000).times(1)]);
    gateway.meta.set_outage(true);
    let body = gateway.begin(&blob("a", digest)).await;
    gateway.meta.set_outage(false);
    let marker = image.config().digest();
    gateway.get(&blob("a", marker)).await;
    gateway.settle(marker).await;
    gateway.upstream().release();
    assert_eq!(digest_of(&read(body).await.unwrap()), digest);
    gateway.settle(digest).await;
    assert_eq!(gateway.upstream().counters().blob_gets(digest), 1);
}

#[tokio::test]
async fn a_tag_is_recorded_after_the_outage_with_its_original_time() {
    let (gateway, _others, image) = three_gateways().await;
    gateway.meta.set_outage(true);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    let checked_at = gateway.clock.now();
    gateway.clock.advance(Duration::from_secs(600));
    gateway.meta.set_outage(false);
    let recorded = async || {
        let repository = "a".parse().unwrap();
        let tag = "x".parse().unwrap();
        let query = TagEntryQuery::new(UpstreamId(1), &repository, &tag);
        gateway.meta.query(&query, Consistency::Local).await.unwrap()
    };
    eventually("the tag is recorded", async || recorded().await.is_some()).await;
    assert_eq!(recorded().await.unwrap().checked_at, checked_at);
    gateway.settle(image.digest()).await;
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestGet), 1);
}

#[tokio::test]
async fn a_download_that_spans_the_end_of_an_outage_is_recorded() {
    let (gateway, _others, image) = three_gateways().await;
    let marker = image.config().digest();
    let recorded = async || {
        let repository = "a".parse().unwrap();
        let tag = "x".parse().unwrap();
        let query = TagEntryQuery::new(UpstreamId(1), &repository, &tag);
        gateway.meta.query(&query, Consistency::Local).await.unwrap()
    };

    // First by GET, then by HEAD: the manifest is cached already, and only the tag has to be recorded.
    for kind in [Kind::ManifestGet, Kind::ManifestHead] {
        gateway.upstream().set_faults([Fault::new(Effect::Hold).on(kind)]);
        gateway.meta.set_outage(true);

        let pull = async { assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest()) };
        let release = async {
            gateway.upstream().wait_for(|counters| counters.of(kind) == 1).await;
            gateway.meta.set_outage(false);
            eventually("the gateway has detected the outage", async || {
                gateway.get(&blob("a", marker)).await;
                gateway.is_recorded(marker).await
            })
            .await;
            gateway.upstream().release();
        };
        tokio::join!(pull, release);

        let checked_at = gateway.clock.now();
        eventually("the tag is recorded", async || recorded().await.is_some_and(|tag| tag.checked_at == checked_at))
            .await;
        gateway.settle(image.digest()).await;
        gateway.clock.advance(Duration::from_secs(25 * 3600));
    }
}

#[tokio::test]
async fn a_leader_without_metadata_completes_the_download_for_its_followers() {
    let (gateway, others, image) = three_gateways().await;
    let digest = image.layers()[0].digest();
    let path = blob("a", digest);
    gateway.upstream().set_faults([hang(1_000_000).times(1)]);
    let bodies = bodies(&gateway, &others, &path).await;
    gateway.meta.set_outage(true);
    gateway.upstream().release();
    for body in bodies {
        assert_eq!(digest_of(&read(body).await.unwrap()), digest);
    }
    gateway.meta.set_outage(false);
    gateway.settle(digest).await;
    assert_eq!(gateway.upstream().counters().blob_gets(digest), 1);
}

#[tokio::test]
async fn pending_results_are_counted_as_unrecorded() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(3).layers(&[SIZE, 1_000]).build();
    gateway.upstream().push("a", "x", &image);

    gateway.meta.set_outage(true);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    for layer in image.layers() {
        assert_eq!(gateway.get(&blob("a", layer.digest())).await.digest(), layer.digest());
    }

    let wait = async || {
        let metrics = gateway.metrics().await;
        let has_line = |line| metrics.lines().any(|there| there == line);
        has_line("roadstead_downloads_running 0") && has_line("roadstead_unrecorded 3")
    };
    eventually("the manifest and two layers are unrecorded", wait).await;

    gateway.meta.set_outage(false);
    for digest in image.layers().iter().map(|layer| layer.digest()).chain([image.digest()]) {
        gateway.settle(digest).await;
    }
    eventually("no result is unrecorded", async || gateway.counted("roadstead_unrecorded", " 0").await).await;
}

#[tokio::test]
async fn a_pending_result_is_dropped_if_it_was_purged() {
    let (gateway, _others, image) = three_gateways().await;
    let digest = image.layers()[0].digest();
    gateway.meta.set_outage(true);
    assert_eq!(gateway.get(&blob("a", digest)).await.digest(), digest);
    gateway.meta.set_outage(false);
    // Before the gateway detects the end of the outage, which it checks four times a second.
    gateway.meta.propose(purge(digest)).await.unwrap();
    let marker = image.config().digest();
    assert_eq!(gateway.get(&blob("a", marker)).await.digest(), marker);
    gateway.settle(marker).await;
    eventually("the object is discarded", async || gateway.files().iter().all(|file| !file.contains(&digest[7..])))
        .await;
    assert!(!gateway.is_recorded(digest).await);
}

#[tokio::test]
async fn a_replaced_object_is_the_one_that_is_recorded() {
    let is_gone = |path: &Path| std::fs::remove_file(path).unwrap();
    let is_unreadable = |path: &Path| {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[10] ^= 1;
        std::fs::write(path, bytes).unwrap();
    };

    for (harm, harms) in [("gone", &is_gone as &dyn Fn(&Path)), ("damaged", &is_unreadable)] {
        let mut gateway = GatewayFixture::start().await;
        let image = Image::builder(2).layers(&[SIZE]).build();
        gateway.upstream().push("a", "x", &image);
        let digest = image.layers()[0].digest();
        let path = blob("a", digest);
        assert_eq!(gateway.get(&path).await.digest(), digest);
        gateway.settle(digest).await;
        let harmed = gateway.live(digest).await.unwrap();

        gateway.stop().await;
        let file = gateway.files().into_iter().find(|file| file.starts_with(&digest[7..]) && !file.ends_with(".sums"));
        harms(&gateway.folder.path().join("blobs/sha256").join(file.unwrap()));
        gateway.start_again().await;

        // The gateway knows the location of the object, but has not read it.
        assert_eq!(gateway.head(&path).await.status.as_u16(), 200);

        gateway.meta.set_outage(true);
        assert_eq!(gateway.get(&path).await.digest(), digest, "{harm}");
        assert_eq!(gateway.upstream().counters().blob_gets(digest), 2, "{harm}");
        gateway.meta.set_outage(false);
        let is_another = async || gateway.live(digest).await.is_some_and(|live| live.key != harmed.key);
        eventually("the new object is recorded", is_another).await;
        gateway.restart().await;
        gateway.upstream().stop().await;
        assert_eq!(gateway.get(&path).await.digest(), digest, "{harm}, and healed");
    }
}

#[tokio::test]
async fn content_that_was_purged_before_the_outage_is_recorded_again() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[SIZE]).build();
    gateway.upstream().push("a", "x", &image);
    let digest = image.layers()[0].digest();
    let marker = image.config().digest();
    assert_eq!(gateway.get(&blob("a", marker)).await.digest(), marker);
    gateway.settle(marker).await;

    for purged in [digest, marker] {
        gateway.meta.propose(purge(purged)).await.unwrap();
    }
    // Purges arrive in order.
    let requests = gateway.upstream().counters().total();
    eventually("the gateway has received the purges", async || {
        gateway.get(&blob("a", marker)).await;
        gateway.upstream().counters().total() > requests
    })
    .await;

    gateway.meta.set_outage(true);
    assert_eq!(gateway.get(&blob("a", digest)).await.digest(), digest);
    gateway.meta.set_outage(false);
    gateway.settle(digest).await;
}

#[tokio::test]
async fn a_gateway_without_metadata_is_ready_and_reports_the_outage() {
    let gateway = GatewayFixture::start().await;
    let probe =
        async || String::from_utf8(gateway.get_url(&format!("{}/readyz", gateway.base())).await.body.to_vec()).unwrap();
    assert_eq!(probe().await, "ready\n");
    gateway.meta.set_outage(true);
    eventually("the readiness probe reports the outage", async || {
        probe().await.contains("the metadata is not accepting writes")
    })
    .await;
    assert_eq!(gateway.get_url(&format!("{}/readyz", gateway.base())).await.status.as_u16(), 200);
    gateway.meta.set_outage(false);
    eventually("the gateway reports ready again", async || probe().await == "ready\n").await;
}

#[tokio::test]
async fn without_any_node_tokens_are_accepted_for_an_hour_and_then_the_gateway_is_not_ready() {
    let gateway = GatewayFixture::closed().await;
    gateway.meta.propose(token("rst_ci")).await.unwrap();
    let headers = [("authorization", "Bearer rst_ci")];
    let status = async || {
        let answer = gateway.request(Method::GET, &manifest("a", "x"), &headers).await;
        (answer.status.as_u16(), answer.message())
    };
    eventually("the gateway has received the token", async || status().await.0 == 404).await;
    gateway.meta.set_outage(true);
    gateway.clock.advance(Duration::from_secs(3500));
    assert_eq!(status().await.0, 404, "the image is not there, and the token is good");
    assert_eq!(readiness(&gateway, &gateway.base()).await, 200);

    gateway.clock.advance(Duration::from_secs(200));
    let (code, message) = status().await;
    assert_eq!(code, 503, "{message}");
    assert!(message.contains("disconnected from the metadata nodes"), "{message}");
    assert_eq!(readiness(&gateway, &gateway.base()).await, 503);

    gateway.meta.set_outage(false);
    gateway.meta.propose(token("rst_ci")).await.unwrap();
    eventually("the gateway accepts tokens again", async || status().await.0 == 404).await;
    assert_eq!(readiness(&gateway, &gateway.base()).await, 200);
}

async fn readiness(gateway: &GatewayFixture, base: &str) -> u16 {
    gateway.get_url(&format!("{base}/readyz")).await.status.as_u16()
}

fn token(text: &str) -> Command {
    Command::PutToken(PutToken {
        name: "ci".into(),
        hash: TokenHash::of(text),
        group: GroupId(1),
        role: Role::Reader,
        expires_at: None,
    })
}

#[tokio::test]
async fn a_gateway_whose_certificate_has_expired_is_ready_during_the_grace_period() {
    let gateway = GatewayFixture::start().await;
    let authority = Authority::new("authority");
    let Signed { certificate, key } = authority.client("gateway");
    let identity =
        Identity::new(&IdentityPem { authority: authority.pem(), certificate, key: Secret::new(key) }).unwrap();
    let (config, mut components) = gateway.parts("expired", Telemetry::new().unwrap());
    components.dialer = Dialer::new(Some(identity));
    // In the year 5000.
    let clock = Arc::new(ManualClock::at(Timestamp(95_617_584_000_000)));
    components.clock = Arc::clone(&clock) as Arc<_>;
    let expired = OtherGateway::start("expired", config, components).await;

    gateway.meta.set_outage(true);
    eventually("the gateway notices the outage", async || {
        let probe = gateway.get_url(&format!("{}/readyz", expired.base())).await;
        String::from_utf8_lossy(&probe.body).contains("the metadata is not accepting writes")
    })
    .await;
    assert_eq!(readiness(&gateway, expired.base()).await, 200);

    clock.advance(Duration::from_mins(61));
    assert_eq!(readiness(&gateway, expired.base()).await, 503);
}
