//! Tags that expire soon and are in use are refreshed in the background: with jitter, and once per tag and TTL
//! period in the cluster.

use std::time::Duration;

use reqwest::Method;
use roadstead_proto::configuration::upstream::OnNotFound;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, eventually, manifest};

const TTL: Duration = Duration::from_secs(24 * 3600);
/// After the refresh time of every gateway, and before the expiry.
const BEFORE_EXPIRY: Duration = Duration::from_secs(24 * 3600 * 99 / 100);

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[10]).build()
}

async fn pulled(gateway: &GatewayFixture, image: &Image) {
    gateway.upstream().push("a", "x", image);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    gateway.tag_recorded("a", "x").await;
}

#[tokio::test]
async fn row_soon_to_expire_is_refreshed_by_head_in_the_background() {
    let gateway = GatewayFixture::start().await;
    let image = image(1);
    pulled(&gateway, &image).await;
    gateway.clock.advance(TTL * 89 / 100);
    assert_eq!(gateway.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestHead), 0, "it is not time yet");

    gateway.clock.advance(BEFORE_EXPIRY - TTL * 89 / 100);
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::ManifestHead)]);
    for _ in 0..5 {
        // The upstream holds its answer, but no client waits for it.
        assert_eq!(gateway.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
    }
    gateway.upstream().wait_for(|counters| counters.of(Kind::ManifestHead) == 1).await;
    gateway.upstream().set_faults([]);
    gateway.upstream().release();
    gateway.tag_recorded("a", "x").await;
    eventually("the age is reset", async || gateway.get(&manifest("a", "x")).await.header("age") == "0").await;

    gateway.clock.advance(TTL / 2);
    let later = gateway.get(&manifest("a", "x")).await;
    assert_eq!((later.header("cache-status"), later.digest().as_str()), ("roadstead; hit", image.digest()));
    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::ManifestGet), counters.of(Kind::ManifestHead)), (1, 1));
    assert!(gateway.counted("roadstead_refreshes_total", "outcome=\"same\"").await);
}

#[tokio::test]
async fn row_soon_to_expire_a_new_digest_is_fetched_and_swapped_in_one_step() {
    let gateway = GatewayFixture::start().await;
    let old = image(2);
    let new = image(3);
    pulled(&gateway, &old).await;
    gateway.upstream().push("a", "x", &new);
    gateway.clock.advance(BEFORE_EXPIRY);
    let swapped = async || {
        let answer = gateway.get(&manifest("a", "x")).await;
        assert_eq!(answer.header("cache-status"), "roadstead; hit", "the request does not wait");
        assert_eq!(answer.header("docker-content-digest"), answer.digest(), "never new digest with old bytes");
        answer.digest() == new.digest()
    };
    eventually("the new image is served, before the TTL of the old one ended", swapped).await;
    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::ManifestGet), counters.of(Kind::ManifestHead)), (2, 1));
}

#[tokio::test]
async fn row_soon_to_expire_is_one_check_per_window_per_cluster() {
    let gateway = GatewayFixture::start().await;
    let image = image(4);
    pulled(&gateway, &image).await;
    let second = gateway.second_gateway().await;
    let first = gateway.url(&manifest("a", "x"));
    let other = second.url(&manifest("a", "x"));

    let ages = async || {
        let (first, other) = tokio::join!(gateway.get_url(&first), gateway.get_url(&other));
        for answer in [&first, &other] {
            assert_eq!((answer.header("cache-status"), answer.digest().as_str()), ("roadstead; hit", image.digest()));
        }
        (first.header("age").to_owned(), other.header("age").to_owned())
    };
    ages().await;

    for window in 1..=3 {
        gateway.clock.advance(BEFORE_EXPIRY);
        eventually("both gateways have the refreshed tag", async || ages().await == ("0".to_owned(), "0".to_owned()))
            .await;
        assert_eq!(gateway.upstream().counters().of(Kind::ManifestHead), window);
    }

    assert_eq!(gateway.upstream().counters().of(Kind::ManifestGet), 1);
}

#[tokio::test]
async fn row_soon_to_expire_a_failed_refresh_has_no_effect_and_is_not_repeated() {
    let mut gateway = GatewayFixture::start().await;
    let image = image(5);
    pulled(&gateway, &image).await;
    gateway.clock.advance(BEFORE_EXPIRY);
    gateway.upstream().set_faults([Fault::status(500, "UNKNOWN")]);
    let failed = async || {
        assert_eq!(gateway.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
        gateway.counted("roadstead_refreshes_total", "outcome=\"failed\"").await
    };
    eventually("the refresh has failed", failed).await;
    gateway.clock.advance(Duration::from_secs(60));
    assert_eq!(gateway.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
    assert!(!gateway.counted("roadstead_stale_answers_total", "").await, "nothing stale was served");
    gateway.stop().await;
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestHead), 3, "one request and its two repeats");
}

#[tokio::test]
async fn row_soon_to_expire_is_not_refreshed_with_unlimited_ttl_or_without_use() {
    let mut gateway = GatewayFixture::with(vec![Config::default()], |settings| settings[0].ttl = Duration::ZERO).await;
    pulled(&gateway, &image(6)).await;
    gateway.clock.advance(TTL * 1000);
    assert_eq!(gateway.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
    gateway.stop().await;
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestHead), 0);

    let mut gateway = GatewayFixture::start().await;
    pulled(&gateway, &image(7)).await;
    gateway.clock.advance(BEFORE_EXPIRY);
    // The manifest is in use by digest, the tag is not.
    gateway.get(&manifest("a", image(7).digest())).await;
    gateway.stop().await;
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestHead), 0);
}

#[tokio::test]
async fn row_soon_to_expire_is_not_refreshed_while_its_namespace_is_paused() {
    let mut gateway = GatewayFixture::start().await;
    pulled(&gateway, &image(8)).await;
    gateway.clock.advance(BEFORE_EXPIRY);
    gateway.upstream().set_faults([Fault::status(429, "TOOMANYREQUESTS")]);
    assert_eq!(gateway.get(&manifest("a", image(9).digest())).await.status.as_u16(), 429);
    assert_eq!(gateway.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
    gateway.stop().await;
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestHead), 0);
}

#[tokio::test]
async fn row_soon_to_expire_a_deleted_tag_is_handled_by_on_not_found() {
    for (on_not_found, expected) in [(OnNotFound::Stale, 200), (OnNotFound::Gone, 404)] {
        let gateway =
            GatewayFixture::with(vec![Config::default()], |settings| settings[0].on_not_found = on_not_found).await;
        pulled(&gateway, &image(9)).await;
        gateway.upstream().remove("a", "x");
        gateway.clock.advance(BEFORE_EXPIRY);
        gateway.get(&manifest("a", "x")).await;
        let gone = async || gateway.counted("roadstead_refreshes_total", "outcome=\"gone\"").await;
        eventually("the refresh has ended", gone).await;
        gateway.clock.advance(TTL - BEFORE_EXPIRY);
        let answer = gateway.request(Method::GET, &manifest("a", "x"), &[]).await;
        assert_eq!(answer.status.as_u16(), expected, "{on_not_found:?}");
    }
}
