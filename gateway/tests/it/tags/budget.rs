//! The rate budget: HEAD before GET, and pauses after a 429.

use std::time::Duration;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, blob, manifest, read};

const TTL: Duration = Duration::from_secs(24 * 3600);

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[100_000]).build()
}

async fn pulled(gateway: &GatewayFixture, tag: &str, image: &Image) {
    gateway.upstream().push("a", tag, image);
    assert_eq!(gateway.get(&manifest("a", tag)).await.digest(), image.digest());
    gateway.tag_recorded("a", tag).await;
}

/// Docker Hub's rate limit headers.
fn left(remaining: u64) -> Vec<Fault> {
    let value = format!("{remaining};w=21600");
    vec![
        Fault::header("ratelimit-limit", "100;w=21600").on_manifests(),
        Fault::header("ratelimit-remaining", &value).on_manifests(),
        Fault::header("docker-ratelimit-source", "203.0.113.7").on_manifests(),
    ]
}

fn limited(retry_after: &str) -> Vec<Fault> {
    vec![Fault::status(429, "TOOMANYREQUESTS"), Fault::header("retry-after", retry_after)]
}

#[tokio::test]
async fn a_tag_of_a_cached_manifest_costs_a_head_request_only() {
    let mut gateway = GatewayFixture::start().await;
    gateway.upstream().set_faults(left(90));
    let one = image(1);
    let two = image(2);
    pulled(&gateway, "1.0", &one).await;
    pulled(&gateway, "2.0", &two).await;
    let gets = |gateway: &GatewayFixture| gateway.upstream().counters().of(Kind::ManifestGet);
    assert_eq!(gets(&gateway), 2);

    // A tag that is not cached.
    gateway.upstream().retag("a", "latest", one.digest());
    let answer = gateway.get(&manifest("a", "latest")).await;
    assert_eq!((answer.header("docker-content-digest"), answer.digest().as_str()), (one.digest(), one.digest()));
    assert_eq!(answer.header("cache-status"), "roadstead; fwd=uri-miss; fwd-status=200; detail=known_digest");
    gateway.tag_recorded("a", "latest").await;

    // The tag has moved to another cached manifest.
    gateway.upstream().retag("a", "latest", two.digest());
    gateway.clock.advance(TTL);
    assert_eq!(gateway.get(&manifest("a", "latest")).await.digest(), two.digest());
    gateway.tag_recorded("a", "latest").await;

    // The tag is recorded like any other.
    gateway.restart().await;
    let again = gateway.get(&manifest("a", "latest")).await;
    assert_eq!((again.header("cache-status"), again.digest().as_str()), ("roadstead; hit", two.digest()));
    assert_eq!(gets(&gateway), 2);
}

#[tokio::test]
async fn a_low_rate_budget_is_reported_and_does_not_extend_the_ttl() {
    for remaining in [5, 0] {
        let gateway = GatewayFixture::start().await;
        gateway.upstream().set_faults(left(remaining));
        pulled(&gateway, "x", &image(3)).await;
        for gauge in ["roadstead_upstream_rate_limit", "roadstead_upstream_rate_remaining"] {
            assert!(gateway.metrics().await.contains(&format!("{gauge}{{group=\"default\"")), "{gauge}");
        }

        gateway.clock.advance(TTL - Duration::from_mins(1));
        gateway.get(&manifest("b", "cold")).await;
        gateway.clock.advance(Duration::from_mins(1));
        pulled(&gateway, "x", &image(4)).await;
    }
}

#[tokio::test]
async fn after_a_429_no_requests_are_sent_until_retry_after() {
    // In seconds, and as a date (the clock is at 00:16:40).
    for retry_after in ["30", "Thu, 01 Jan 1970 00:17:10 GMT"] {
        let gateway = GatewayFixture::start().await;
        let image = image(6);
        gateway.upstream().push("a", "x", &image);
        gateway.upstream().set_faults(limited(retry_after));

        for path in [manifest("a", "x"), manifest("a", "y"), manifest("a", image.digest())] {
            let refused = gateway.get(&path).await;
            assert_eq!((refused.status.as_u16(), refused.header("retry-after")), (429, "30"), "{path}");
            assert_eq!(refused.code(), "TOOMANYREQUESTS");
        }

        gateway.clock.advance(Duration::from_secs(12));
        assert_eq!(gateway.get(&manifest("a", "z")).await.header("retry-after"), "18");
        assert_eq!(gateway.upstream().counters().total(), 1, "one question, and no more");
        assert!(gateway.counted("roadstead_upstream_left_alone_total", "reason=\"rate_limited\"").await);

        gateway.upstream().set_faults([]);
        gateway.clock.advance(Duration::from_secs(18));
        assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    }
}

#[tokio::test]
async fn stale_copies_are_served_while_their_namespace_is_paused() {
    let gateway = GatewayFixture::start().await;
    let cold = image(8);
    let image = image(7);
    pulled(&gateway, "x", &image).await;
    gateway.upstream().push("a", "cold", &cold);
    gateway.clock.advance(TTL);
    gateway.upstream().set_faults(limited("60"));
    assert_eq!(gateway.get(&manifest("a", "cold")).await.status.as_u16(), 429);
    // HEAD requests may have a limit of their own, so three are tried.
    for _ in 0..3 {
        assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    }
    gateway.clock.advance(Duration::from_secs(5));
    let requests = gateway.upstream().counters().total();
    let answer = gateway.get(&manifest("a", "x")).await;
    assert_eq!((answer.status.as_u16(), answer.digest().as_str()), (200, image.digest()));
    assert_eq!(answer.header("cache-status"), "roadstead; hit; ttl=-5; detail=rate_limited");
    assert_eq!(gateway.upstream().counters().total(), requests);
    assert!(gateway.counted("roadstead_stale_answers_total", "reason=\"rate_limited\"").await);
}

#[tokio::test]
async fn a_running_download_continues_while_its_namespace_is_paused() {
    let gateway = GatewayFixture::start().await;
    let large = Image::builder(30).layers(&[2_000_000]).build();
    let small = image(31);
    gateway.upstream().push("a", "large", &large);
    gateway.upstream().push("a", "small", &small);
    let running = large.layers()[0].digest();
    let refused = small.layers()[0].digest();
    let hang = Fault::new(Effect::Hang { after: 1_000_000 }).of(running).times(1);
    let limit = limited("30").into_iter().map(|fault| fault.of(refused));
    gateway.upstream().set_faults(limit.chain([hang]));

    let body = gateway.begin(&blob("a", running)).await;
    assert_eq!(gateway.get(&blob("a", refused)).await.status.as_u16(), 429);
    assert_eq!(gateway.get(&blob("a", refused)).await.status.as_u16(), 429);
    assert_eq!(gateway.upstream().counters().blob_gets(refused), 1, "the namespace is paused");

    // The connection of the running download breaks, and the gateway requests the rest.
    gateway.upstream().stop().await;
    gateway.upstream().resume().await.unwrap();
    assert_eq!(roadstead_synthetic::content::digest_of(&read(body).await.unwrap()), running);

    gateway.upstream().set_faults([]);
    assert_eq!(gateway.get(&blob("a", refused)).await.status.as_u16(), 200, "the resumed download has ended the pause");
}
