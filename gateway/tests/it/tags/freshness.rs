//! Tags over time. Each test covers one state of a cached tag, with a TTL of a day. The default settings are tested in
//! `origin`, and tags that are not cached in `error_kinds`.

use std::time::Duration;

use roadstead_base::config::Timeouts;
use roadstead_proto::configuration::upstream::{OnError, OnNotFound, UpstreamSettings};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{self, Effect, Fault, Kind};
use serde_json::json;

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, pause_time};

const TTL: Duration = Duration::from_secs(24 * 3600);

async fn pulled(gateway: &GatewayFixture, image: &Image) {
    gateway.upstream().push("a", "x", image);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    gateway.tag_recorded("a", "x").await;
}

#[tokio::test]
async fn row_digest_addressed_content_is_never_stale_and_never_revalidated() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(20).layers(&[10]).build();
    pulled(&gateway, &image).await;
    let layer = image.layers()[0].digest();
    gateway.get(&blob("a", layer)).await;
    gateway.settle(layer).await;
    let requests = gateway.upstream().counters().total();
    for _ in 0..2 {
        gateway.clock.advance(TTL * 500);
        for path in [manifest("a", image.digest()), blob("a", layer)] {
            let answer = gateway.get(&path).await;
            assert_eq!((answer.header("cache-status"), answer.header("age")), ("roadstead; hit", ""), "{path}");
        }
        gateway.restart().await;
    }
    assert_eq!(gateway.upstream().counters().total(), requests);
}

#[tokio::test]
async fn row_tag_fresh_makes_no_upstream_contact() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(21).layers(&[10]).build();
    pulled(&gateway, &image).await;
    gateway.clock.advance(Duration::from_secs(100));
    let requests = gateway.upstream().counters().total();
    for _ in 0..2 {
        let answer = gateway.get(&manifest("a", "x")).await;
        assert_eq!((answer.header("cache-status"), answer.digest().as_str()), ("roadstead; hit", image.digest()));
        assert_eq!(answer.header("age"), "100", "seconds since the upstream confirmed it");
        gateway.restart().await;
    }
    assert_eq!(gateway.upstream().counters().total(), requests);
}

#[tokio::test]
async fn row_tag_fresh_is_checked_again_if_its_image_was_deleted_upstream() {
    let gateway = GatewayFixture::start().await;
    let [old, new] = [1, 2].map(|seed| Index::of_platforms(seed, &[("linux", "amd64")], &[1000]));
    let manifest_of = |index: &Index| index.images()[0].digest().to_owned();

    for is_layer_deleted in [false, true] {
        let repository = if is_layer_deleted { "layer" } else { "manifest" };
        let deleted = if is_layer_deleted { old.images()[0].layers()[0].digest() } else { old.images()[0].digest() };
        gateway.upstream().push(repository, "x", &old);
        assert_eq!(gateway.get(&manifest(repository, "x")).await.digest(), old.digest());
        if is_layer_deleted {
            assert_eq!(gateway.get(&manifest(repository, &manifest_of(&old))).await.status.as_u16(), 200);
        }
        gateway.tag_recorded(repository, "x").await;

        gateway.upstream().push(repository, "x", &new);
        gateway.upstream().remove(repository, deleted);
        gateway.clock.advance(Duration::from_secs(60));
        assert_eq!(gateway.get(&manifest(repository, "x")).await.digest(), old.digest());

        let path = if is_layer_deleted { blob(repository, deleted) } else { manifest(repository, deleted) };
        assert_eq!(gateway.get(&path).await.status.as_u16(), 404);
        assert_eq!(gateway.get(&manifest(repository, "x")).await.digest(), new.digest(), "{repository}");
    }
}

#[tokio::test]
async fn all_gateways_check_a_tag_whose_image_was_deleted_although_the_rate_budget_is_low() {
    let gateway = GatewayFixture::start().await;
    let second = gateway.second_gateway().await;
    let budget = [("ratelimit-limit", "100;w=21600"), ("ratelimit-remaining", "5;w=21600")];
    gateway.upstream().set_faults(budget.map(|(name, value)| Fault::header(name, value)));
    let [old, new] = [1, 2].map(|seed| Index::of_platforms(seed, &[("linux", "amd64")], &[1000]));
    gateway.upstream().push("a", "x", &old);
    gateway.get(&manifest("a", "x")).await;
    gateway.tag_recorded("a", "x").await;
    gateway.upstream().push("a", "x", &new);
    gateway.upstream().remove("a", old.images()[0].digest());
    gateway.clock.advance(Duration::from_secs(60));
    assert_eq!(gateway.get(&manifest("a", old.images()[0].digest())).await.status, 404);
    let has_moved = async || gateway.get_url(&second.url(&manifest("a", "x"))).await.digest() == new.digest();
    eventually("the second gateway serves the new image", has_moved).await;
}

#[tokio::test]
async fn row_tag_expired_with_the_same_digest_is_extended_by_head_alone() {
    let gateway = GatewayFixture::as_docker_hub().await;
    let image = Image::builder(1).layers(&[10]).build();
    gateway.upstream().push("team/a", "x", &image);
    let first = gateway.get(&manifest("team/a", "x")).await;
    assert_eq!(first.header("age"), "", "what has just come has no age");
    gateway.tag_recorded("team/a", "x").await;
    gateway.clock.advance(TTL);
    let answer = gateway.get(&manifest("team/a", "x")).await;
    assert_eq!(answer.header("cache-status"), "roadstead; fwd=stale; fwd-status=200; detail=revalidated");
    assert_eq!((answer.digest().as_str(), answer.header("age")), (image.digest(), "0"));
    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::ManifestGet), counters.of(Kind::ManifestHead)), (1, 1));
    assert_eq!(
        gateway.get(&manifest("team/a", "x")).await.header("cache-status"),
        "roadstead; hit",
        "the TTL is extended"
    );
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestHead), 1);
}

#[tokio::test]
async fn row_tag_expired_with_a_new_digest_is_swapped_in_one_step() {
    let gateway = GatewayFixture::start().await;
    let old = Image::builder(2).layers(&[10]).build();
    let new = Image::builder(3).layers(&[10]).build();
    pulled(&gateway, &old).await;
    gateway.upstream().push("a", "x", &new);
    gateway.clock.advance(TTL);

    // Many clients pull while the new manifest is being downloaded. All of them receive the new one.
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::ManifestGet)]);
    let path = manifest("a", "x");
    let pulls = futures::future::join_all((0..20).map(|_| gateway.get(&path)));
    let release = async {
        gateway.upstream().wait_for(|counters| counters.of(Kind::ManifestGet) == 2).await;
        gateway.upstream().set_faults([]);
        gateway.upstream().release();
    };

    for answer in tokio::join!(pulls, release).0 {
        assert_eq!((answer.header("docker-content-digest"), answer.digest().as_str()), (new.digest(), new.digest()));
    }
    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::ManifestGet), counters.of(Kind::ManifestHead)), (2, 1));
}

#[tokio::test]
async fn row_tag_expired_and_the_upstream_fails_is_the_stale_copy_for_as_long_as_it_fails() {
    pause_time();
    // The last fault is an upstream that does not answer, which takes this long.
    let timeouts = Timeouts { stale: Duration::from_secs(8), ..Timeouts::default() };
    let gateway = GatewayFixture::with_timeouts_and_settings(vec![registry::Config::default()], timeouts, |_| {}).await;
    let image = Image::builder(4).layers(&[10]).build();
    pulled(&gateway, &image).await;
    gateway.get(&blob("a", image.layers()[0].digest())).await;
    gateway.settle(image.layers()[0].digest()).await;

    let mut age = TTL;
    gateway.clock.advance(TTL);

    for (fault, reason) in [
        (Fault::status(500, "UNKNOWN"), "server_error"),
        (Fault::status(429, "TOOMANYREQUESTS"), "rate_limited"),
        (Fault::bare_status(401, "who are you"), "unauthorized"),
        (Fault::bare_status(403, "blocked"), "forbidden"),
        (Fault::new(Effect::Disconnect), "connection"),
        (Fault::new(Effect::Hold), "timeout"),
    ] {
        gateway.upstream().set_faults([fault]);
        let answer = gateway.get(&manifest("a", "x")).await;
        assert_eq!(
            (answer.digest().as_str(), answer.header("age")),
            (image.digest(), &*age.as_secs().to_string()),
            "{reason}"
        );
        let past = (age - TTL).as_secs();
        let sign = if past == 0 { "" } else { "-" };
        assert_eq!(answer.header("cache-status"), format!("roadstead; hit; ttl={sign}{past}; detail={reason}"));
        assert!(gateway.counted("roadstead_stale_answers_total", &format!("reason=\"{reason}\"")).await, "{reason}");

        gateway.clock.advance(Duration::from_secs(60));
        age += Duration::from_secs(60);
    }

    gateway.upstream().stop().await;
    gateway.clock.advance(TTL * 800);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    assert_eq!(gateway.get(&blob("a", image.layers()[0].digest())).await.status.as_u16(), 200);
}

#[tokio::test]
async fn a_tag_beyond_the_operators_limit_is_refused_with_that_limit() {
    let limit = |settings: &mut [UpstreamSettings]| settings[0].stale_if_error = TTL * 3;
    let api = ApiFixture::over(GatewayFixture::with(vec![registry::Config::default()], limit).await).await;
    let image = Image::builder(23).layers(&[10]).build();
    pulled(&api.gateway, &image).await;
    api.gateway.upstream().stop().await;
    api.gateway.clock.advance(TTL * 4);

    let error = async |tag| String::from_utf8(api.gateway.get(&manifest("a", tag)).await.body.to_vec()).unwrap();
    assert!(error("x").await.contains("the cached copy is older than stale_if_error (3 days) allows"));
    assert!(error("never-pulled").await.contains("there is no cached copy"));
    assert_eq!(api.gateway.get(&manifest("a", image.digest())).await.digest(), image.digest());
}

#[tokio::test]
async fn raising_the_limit_does_not_bring_a_deleted_tag_back() {
    let limit = |settings: &mut [UpstreamSettings]| settings[0].stale_if_error = TTL;
    let api = ApiFixture::over(GatewayFixture::with(vec![registry::Config::default()], limit).await).await;
    pulled(&api.gateway, &Image::builder(27).layers(&[10]).build()).await;
    api.gateway.upstream().remove("a", "x");
    api.gateway.clock.advance(TTL * 3);
    assert_eq!(api.gateway.get(&manifest("a", "x")).await.status, 404);

    let raised = api.admin().patch("/api/v1/upstreams/1", json!({ "stale_if_error_seconds": 10_000_000 })).await;
    assert_eq!(raised.status, 200, "{raised:?}");
    api.gateway.upstream().stop().await;
    api.gateway.clock.advance(Duration::from_mins(1));
    assert_eq!(api.gateway.get(&manifest("a", "x")).await.status, 502);
}

#[tokio::test]
async fn a_deleted_tag_gets_its_day_only_if_it_was_confirmed_within_its_ttl_and_a_week() {
    for (days, status) in [(7, 200), (9, 404)] {
        let mut gateway = GatewayFixture::start().await;
        pulled(&gateway, &Image::builder(24).layers(&[10]).build()).await;
        gateway.upstream().remove("a", "x");
        gateway.clock.advance(TTL * days);
        assert_eq!(gateway.get(&manifest("a", "x")).await.status, status, "{days}");

        gateway.restart().await;
        gateway.upstream().stop().await;
        let is_served = gateway.get(&manifest("a", "x")).await.status == 200;
        assert_eq!(is_served, status == 200, "an outage does not bring the tag back");
    }
}

#[tokio::test]
async fn a_mirror_that_never_recovers_freezes_its_tags_only_for_a_week() {
    let configs = vec![registry::Config::default(); 2];
    let gateway = GatewayFixture::with(configs, |settings| settings[0].on_error = OnError::Next).await;
    let [old, new] = [25, 26].map(|seed| Image::builder(seed).layers(&[10]).build());
    pulled(&gateway, &old).await;
    gateway.upstreams[0].stop().await;
    gateway.upstreams[1].push("a", "x", &new);
    let pull_after = async |days| {
        gateway.clock.advance(TTL * days);
        gateway.get(&manifest("a", "x")).await.digest()
    };

    assert_eq!(pull_after(7).await, old.digest());

    gateway.upstreams[1].set_faults([Fault::status(500, "UNKNOWN")]);
    assert_eq!(pull_after(2).await, old.digest(), "an old copy is better than none");

    gateway.upstreams[1].set_faults([]);
    assert_eq!(pull_after(1).await, new.digest());

    gateway.upstreams[1].stop().await;
    assert_eq!(pull_after(30).await, new.digest(), "the tag does not go back to the mirror's copy");
}

#[tokio::test]
async fn a_failing_upstream_is_not_asked_for_each_pull() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(5).layers(&[10]).build();
    pulled(&gateway, &image).await;
    gateway.clock.advance(TTL);
    gateway.upstream().set_faults([Fault::status(500, "UNKNOWN")]);

    for _ in 0..30 {
        assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    }

    let requests = gateway.upstream().counters().of(Kind::ManifestHead);
    assert!(requests <= 8, "{requests} requests");
}

#[tokio::test]
async fn row_tag_expired_and_the_upstream_says_404_is_stale_for_a_day() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(6).layers(&[10]).build();
    pulled(&gateway, &image).await;
    gateway.upstream().remove("a", "x");
    gateway.clock.advance(TTL);

    let answer = gateway.get(&manifest("a", "x")).await;
    assert_eq!(
        (answer.digest().as_str(), answer.header("cache-status")),
        (image.digest(), "roadstead; hit; ttl=0; detail=not-found")
    );

    // The event is counted, and a burst of pulls causes one request.
    assert!(gateway.counted("roadstead_stale_answers_total", "reason=\"not-found\"").await);
    for _ in 0..5 {
        assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    }
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestHead), 1);

    gateway.clock.advance(Duration::from_secs(23 * 3600));
    assert_eq!(gateway.get(&manifest("a", "x")).await.status.as_u16(), 200);
    gateway.clock.advance(Duration::from_secs(2 * 3600));
    assert_eq!(gateway.get(&manifest("a", "x")).await.status.as_u16(), 404);
}

#[tokio::test]
async fn row_tag_expired_and_the_upstream_says_404_can_be_404_at_once() {
    let gateway =
        GatewayFixture::with(vec![registry::Config::default()], |settings| settings[0].on_not_found = OnNotFound::Gone)
            .await;
    let image = Image::builder(7).layers(&[10]).build();
    pulled(&gateway, &image).await;
    gateway.upstream().remove("a", "x");
    gateway.clock.advance(TTL);
    assert_eq!(gateway.get(&manifest("a", "x")).await.status.as_u16(), 404);
}

#[tokio::test]
async fn a_tag_that_was_restored_is_served_again() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(23).layers(&[10]).build();
    pulled(&gateway, &image).await;
    gateway.upstream().remove("a", "x");
    gateway.clock.advance(TTL);
    gateway.get(&manifest("a", "x")).await;
    gateway.tag_recorded("a", "x").await;
    gateway.restart().await;
    gateway.upstream().push("a", "x", &image);
    assert_eq!(
        gateway.get(&manifest("a", "x")).await.header("cache-status"),
        "roadstead; fwd=stale; fwd-status=200; detail=revalidated"
    );
    assert_eq!(gateway.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
}

#[tokio::test]
async fn ttl_zero_means_no_revalidation() {
    let gateway =
        GatewayFixture::with(vec![registry::Config::default()], |settings| settings[0].ttl = Duration::ZERO).await;
    let image = Image::builder(8).layers(&[10]).build();
    pulled(&gateway, &image).await;
    gateway.clock.advance(Duration::from_secs(400 * 24 * 3600));
    assert_eq!(gateway.get(&manifest("a", "x")).await.header("cache-status"), "roadstead; hit");
}

#[tokio::test]
async fn revalidation_works_without_head_and_without_digest_headers() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(9).layers(&[10]).build();
    pulled(&gateway, &image).await;
    gateway.clock.advance(TTL);
    gateway.upstream().set_faults([Fault::refuse_head()]);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    gateway.tag_recorded("a", "x").await;
    gateway.clock.advance(TTL);
    gateway.upstream().set_faults([Fault::new(Effect::OmitDigest)]);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestGet), 3);
}
