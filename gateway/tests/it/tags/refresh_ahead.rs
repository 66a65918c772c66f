//! Tags that expire soon and are in use are refreshed in the background: with jitter, and once per tag and validity
//! period in the cluster.

use std::time::Duration;

use reqwest::Method;
use roadstead_proto::configuration::upstream::OnNotFound;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, eventually, manifest};

const VALIDITY: Duration = Duration::from_secs(24 * 3600);
/// After the refresh time of every gateway, and before the expiry.
const BEFORE_EXPIRY: Duration = Duration::from_secs(24 * 3600 * 99 / 100);

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[10]).build()
}

async fn pulled(world: &GatewayFixture, image: &Image) {
    world.upstream().push("a", "x", image);
    assert_eq!(world.get(&manifest("a", "x")).await.digest(), image.digest());
    world.tag_recorded("a", "x").await;
}

#[tokio::test]
async fn row_soon_to_expire_is_refreshed_by_head_in_the_background() {
    let world = GatewayFixture::start().await;
    let image = image(1);
    pulled(&world, &image).await;
    world.clock.advance(VALIDITY * 89 / 100);
    assert_eq!(world.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
    assert_eq!(world.upstream().counters().of(Kind::ManifestHead), 0, "it is not time yet");

    world.clock.advance(BEFORE_EXPIRY - VALIDITY * 89 / 100);
    world.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::ManifestHead)]);
    for _ in 0..5 {
        // The upstream holds its answer, but no client waits for it.
        assert_eq!(world.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
    }
    world.upstream().wait_for(|counters| counters.of(Kind::ManifestHead) == 1).await;
    world.upstream().set_faults([]);
    world.upstream().release();
    world.tag_recorded("a", "x").await;
    eventually("the age is reset", async || world.get(&manifest("a", "x")).await.header("age") == "0").await;

    world.clock.advance(VALIDITY / 2);
    let later = world.get(&manifest("a", "x")).await;
    assert_eq!((later.header("cache-status"), later.digest().as_str()), ("roadstead; hit", image.digest()));
    let counters = world.upstream().counters();
    assert_eq!((counters.of(Kind::ManifestGet), counters.of(Kind::ManifestHead)), (1, 1));
    assert!(world.counted("roadstead_refreshes_total", "outcome=\"same\"").await);
}

#[tokio::test]
async fn row_soon_to_expire_a_new_digest_is_fetched_and_swapped_in_one_step() {
    let world = GatewayFixture::start().await;
    let old = image(2);
    let new = image(3);
    pulled(&world, &old).await;
    world.upstream().push("a", "x", &new);
    world.clock.advance(BEFORE_EXPIRY);
    let swapped = async || {
        let answer = world.get(&manifest("a", "x")).await;
        assert_eq!(answer.header("cache-status"), "roadstead; hit", "the request does not wait");
        assert_eq!(answer.header("docker-content-digest"), answer.digest(), "never new digest with old bytes");
        answer.digest() == new.digest()
    };
    eventually("the new image is served, before the validity of the old one ended", swapped).await;
    let counters = world.upstream().counters();
    assert_eq!((counters.of(Kind::ManifestGet), counters.of(Kind::ManifestHead)), (2, 1));
}

#[tokio::test]
async fn row_soon_to_expire_is_one_check_per_window_per_cluster() {
    let world = GatewayFixture::start().await;
    let image = image(4);
    pulled(&world, &image).await;
    let second = world.second_gateway().await;
    let first = world.url(&manifest("a", "x"));
    let other = second.url(&manifest("a", "x"));

    let ages = async || {
        let (first, other) = tokio::join!(world.get_url(&first), world.get_url(&other));
        for answer in [&first, &other] {
            assert_eq!((answer.header("cache-status"), answer.digest().as_str()), ("roadstead; hit", image.digest()));
        }
        (first.header("age").to_owned(), other.header("age").to_owned())
    };
    ages().await;

    for window in 1..=3 {
        world.clock.advance(BEFORE_EXPIRY);
        eventually("both gateways have the refreshed tag", async || ages().await == ("0".to_owned(), "0".to_owned()))
            .await;
        assert_eq!(world.upstream().counters().of(Kind::ManifestHead), window);
    }

    assert_eq!(world.upstream().counters().of(Kind::ManifestGet), 1);
}

#[tokio::test]
async fn row_soon_to_expire_a_failed_refresh_has_no_effect_and_is_not_repeated() {
    let mut world = GatewayFixture::start().await;
    let image = image(5);
    pulled(&world, &image).await;
    world.clock.advance(BEFORE_EXPIRY);
    world.upstream().set_faults([Fault::status(500, "UNKNOWN")]);
    let failed = async || {
        assert_eq!(world.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
        world.counted("roadstead_refreshes_total", "outcome=\"failed\"").await
    };
    eventually("the refresh has failed", failed).await;
    world.clock.advance(Duration::from_secs(60));
    assert_eq!(world.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
    assert!(!world.counted("roadstead_stale_answers_total", "").await, "nothing stale was served");
    world.stop().await;
    assert_eq!(world.upstream().counters().of(Kind::ManifestHead), 3, "one request and its two repeats");
}

#[tokio::test]
async fn row_soon_to_expire_is_not_refreshed_with_unlimited_validity_or_without_use() {
    let mut world =
        GatewayFixture::with(vec![Config::default()], |settings| settings[0].validity = Duration::ZERO).await;
    pulled(&world, &image(6)).await;
    world.clock.advance(VALIDITY * 1000);
    assert_eq!(world.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
    world.stop().await;
    assert_eq!(world.upstream().counters().of(Kind::ManifestHead), 0);

    let mut world = GatewayFixture::start().await;
    pulled(&world, &image(7)).await;
    world.clock.advance(BEFORE_EXPIRY);
    // The manifest is in use by digest, the tag is not.
    world.get(&manifest("a", image(7).digest())).await;
    world.stop().await;
    assert_eq!(world.upstream().counters().of(Kind::ManifestHead), 0);
}

#[tokio::test]
async fn row_soon_to_expire_is_not_refreshed_while_its_namespace_is_paused() {
    let mut world = GatewayFixture::start().await;
    pulled(&world, &image(8)).await;
    world.clock.advance(BEFORE_EXPIRY);
    world.upstream().set_faults([Fault::status(429, "TOOMANYREQUESTS")]);
    assert_eq!(world.get(&manifest("a", image(9).digest())).await.status.as_u16(), 429);
    assert_eq!(world.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
    world.stop().await;
    assert_eq!(world.upstream().counters().of(Kind::ManifestHead), 0);
}

#[tokio::test]
async fn row_soon_to_expire_a_deleted_tag_is_handled_by_on_not_found() {
    for (on_not_found, expected) in [(OnNotFound::Stale, 200), (OnNotFound::Gone, 404)] {
        let world =
            GatewayFixture::with(vec![Config::default()], |settings| settings[0].on_not_found = on_not_found).await;
        pulled(&world, &image(9)).await;
        world.upstream().remove("a", "x");
        world.clock.advance(BEFORE_EXPIRY);
        world.get(&manifest("a", "x")).await;
        let gone = async || world.counted("roadstead_refreshes_total", "outcome=\"gone\"").await;
        eventually("the refresh has ended", gone).await;
        world.clock.advance(VALIDITY - BEFORE_EXPIRY);
        let answer = world.request(Method::GET, &manifest("a", "x"), &[]).await;
        assert_eq!(answer.status.as_u16(), expected, "{on_not_found:?}");
    }
}
