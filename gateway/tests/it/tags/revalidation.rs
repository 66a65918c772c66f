//! Nearly every pull revalidates its tag. That has to be cheap, and must never cost a pull.

use std::time::Duration;

use roadstead_base::config::Timeouts;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Effect, Fault, Kind, TokenAuth};
use serde_json::json;

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, eventually, follow_origin, manifest, pause_time};
use crate::support::lease_connection::LeaseConnection;

const SECOND: Duration = Duration::from_secs(1);

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[10]).build()
}

fn with_ttl(seconds: u64) -> impl FnOnce(&mut [UpstreamSettings]) {
    move |settings| settings[0].ttl = Duration::from_secs(seconds)
}

#[tokio::test]
async fn a_pipeline_gets_the_image_that_it_pushed_two_seconds_ago() {
    let api = ApiFixture::open().await;
    let gateway = &api.gateway;
    let origin = roadstead_synthetic::registry::Upstream::start(Config::default()).await.unwrap();
    let fields = json!({ "name": "own", "url": origin.url(), "owns": ["acme/**"] });
    let own = UpstreamId(api.maintainer().post("/api/v1/registries/1/upstreams", fields).await.id());
    let other = gateway.second_gateway().await;
    let path = manifest("acme/app", "new");
    let urls = [gateway.url(&path), other.url(&path)];

    for url in &urls {
        let was_asked = origin.counters().of(Kind::ManifestGet) + 1;
        eventually("the gateway asks the new upstream", async || {
            assert_eq!(gateway.get_url(url).await.status, 404);
            origin.counters().of(Kind::ManifestGet) == was_asked
        })
        .await;
    }

    for pushed in [image(1), image(2)] {
        origin.push("acme/app", "new", &pushed);
        gateway.clock.advance(2 * SECOND);
        for url in &urls {
            assert_eq!(gateway.get_url(url).await.digest(), pushed.digest(), "{url}");
            gateway.tag_recorded_at(own, "acme/app", "new").await;
        }
    }
}

#[tokio::test]
async fn nothing_is_missing_for_longer_than_the_ttl_or_ten_seconds() {
    for (ttl, remembered) in [(1, 1), (4, 4), (3600, 10), (0, 10)] {
        let gateway = GatewayFixture::with(vec![Config::default()], with_ttl(ttl)).await;
        let pushed = image(1);
        let paths = [manifest("a", "x"), manifest("b", pushed.digest()), "c/tags/list".to_owned()];
        let assert_status = async |status: u16| {
            for path in &paths {
                assert_eq!(gateway.get(path).await.status, status, "{path} with a TTL of {ttl} s");
            }
        };

        assert_status(404).await;
        for repository in ["a", "b", "c"] {
            gateway.upstream().push(repository, "x", &pushed);
        }
        gateway.clock.advance(Duration::from_secs(remembered) - Duration::from_millis(1));
        assert_status(404).await;
        gateway.clock.advance(Duration::from_millis(1));
        assert_status(200).await;
    }
}

#[tokio::test]
async fn a_low_rate_limit_does_not_hide_a_push() {
    for remaining in ["1;w=21600", "0;w=21600"] {
        let gateway = GatewayFixture::with(vec![Config::default()], with_ttl(1)).await;
        let headers = [("ratelimit-limit", "100;w=21600"), ("ratelimit-remaining", remaining)];
        gateway.upstream().set_faults(headers.map(|(name, value)| Fault::header(name, value).on_manifests()));

        for pushed in [image(1), image(2)] {
            gateway.upstream().push("a", "x", &pushed);
            gateway.clock.advance(2 * SECOND);
            assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), pushed.digest(), "{remaining}");
            gateway.tag_recorded("a", "x").await;
        }
    }
}

/// Pulls `a:x` from a gateway once a second, and expects this status.
async fn pull_every_second(gateway: &GatewayFixture, url: &str, seconds: u64, status: u16) {
    for _ in 0..seconds {
        gateway.clock.advance(SECOND);
        assert_eq!(gateway.get_url(url).await.status, status);
    }
}

#[tokio::test]
async fn an_unchanged_tag_costs_two_writes_in_five_minutes() {
    let gateway = GatewayFixture::with(vec![Config::default()], with_ttl(1)).await;
    gateway.upstream().push("a", "x", &image(1));
    assert_eq!(gateway.get(&manifest("a", "x")).await.status, 200);
    gateway.tag_recorded("a", "x").await;
    let leases = LeaseConnection::of(&gateway);
    let distant = gateway.peer_over(&leases, "distant").await;
    let url = distant.url(&manifest("a", "x"));

    pull_every_second(&gateway, &url, 299, 200).await;
    assert_eq!(leases.writes(), 0);
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestHead), 299);
    let again = gateway.get_url(&url).await;
    assert_eq!((again.header("cache-status"), again.header("age")), ("roadstead; hit", "0"));

    pull_every_second(&gateway, &url, 1, 200).await;
    gateway.tag_recorded("a", "x").await;
    pull_every_second(&gateway, &url, 10, 200).await;
    assert_eq!(leases.writes(), 2, "one lease, and its completion");
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestHead), 310);
}

#[tokio::test]
async fn waiting_for_a_missing_tag_costs_the_writes_of_the_first_request_only() {
    let gateway = GatewayFixture::with(vec![Config::default()], with_ttl(1)).await;
    let leases = LeaseConnection::of(&gateway);
    let distant = gateway.peer_over(&leases, "distant").await;

    pull_every_second(&gateway, &distant.url(&manifest("a", "x")), 20, 404).await;
    eventually("the lease is released", async || leases.writes() >= 2).await;
    assert_eq!(leases.writes(), 2);
}

#[tokio::test]
async fn a_move_is_shared_at_once() {
    let gateway = GatewayFixture::with_defaults(Config::default()).await;
    let other = gateway.second_gateway().await;
    let (here, there) = (gateway.url(&manifest("a", "x")), other.url(&manifest("a", "x")));
    let (old, new) = (image(1), image(2));
    gateway.upstream().push("a", "x", &old);
    assert_eq!(gateway.get_url(&here).await.status, 200);
    gateway.tag_recorded("a", "x").await;
    pull_every_second(&gateway, &there, 3, 200).await;

    gateway.upstream().push("a", "x", &new);
    pull_every_second(&gateway, &here, 1, 200).await;
    gateway.tag_recorded("a", "x").await;
    gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE").on_manifests()]);
    gateway.clock.advance(2 * SECOND);
    let stale = gateway.get_url(&there).await;
    assert_eq!(stale.digest(), new.digest(), "{}", stale.header("cache-status"));
    assert!(stale.header("cache-status").contains("ttl=-"));
}

#[tokio::test]
async fn an_unchanged_tag_is_recorded_as_rarely_with_any_ttl() {
    for ttl in [3, 60] {
        let gateway = GatewayFixture::with(vec![Config::default()], with_ttl(ttl)).await;
        pulled(&gateway, "a", &image(1)).await;
        let leases = LeaseConnection::of(&gateway);
        let distant = gateway.peer_over(&leases, "distant").await;

        pull_every_second(&gateway, &distant.url(&manifest("a", "x")), 130, 200).await;

        assert_eq!((leases.writes(), gateway.upstream().counters().of(Kind::ManifestHead)), (0, 130 / ttl));
    }
}

#[tokio::test]
async fn an_unchanged_answer_costs_one_head_request_at_each_upstream() {
    let with_tokens = Config { auth: Auth::Token(TokenAuth::default()), ..Config::default() };
    let gateway = GatewayFixture::with(vec![with_tokens; 2], follow_origin).await;
    gateway.upstreams[1].push("a", "x", &image(1));
    let url = gateway.url(&manifest("a", "x"));
    pull_every_second(&gateway, &url, 1, 200).await;
    gateway.tag_recorded_at(UpstreamId(2), "a", "x").await;
    let before: Vec<_> = gateway.upstreams.iter().map(|upstream| upstream.counters()).collect();

    pull_every_second(&gateway, &url, 30, 200).await;

    for (upstream, before) in gateway.upstreams.iter().zip(before) {
        let after = upstream.counters();
        let heads = after.of(Kind::ManifestHead) - before.of(Kind::ManifestHead);
        assert_eq!((heads, after.total() - before.total()), (30, 30));
    }
}

#[tokio::test]
async fn the_missing_tag_of_referrers_is_asked_for_once_a_minute() {
    let gateway = GatewayFixture::with_defaults(Config::default()).await;
    let image = image(1);
    pulled(&gateway, "a", &image).await;
    let url = gateway.url(&manifest("a", &image.digest().replace(':', "-")));
    pull_every_second(&gateway, &url, 1, 404).await;
    let before = gateway.upstream().counters();

    pull_every_second(&gateway, &url, 59, 404).await;
    assert_eq!(gateway.upstream().counters().total(), before.total());

    pull_every_second(&gateway, &url, 1, 404).await;
    assert_eq!(gateway.upstream().counters().total(), before.total() + 1);
}

#[tokio::test]
async fn revalidations_give_way_to_new_images_when_the_upstream_limits_its_rate() {
    let api = ApiFixture::over(GatewayFixture::with_defaults(Config::default()).await).await;
    let gateway = &api.gateway;
    let repositories: Vec<_> = (0..20).map(|number| format!("team{number}/app")).collect();
    for repository in &repositories {
        pulled(gateway, repository, &image(1)).await;
    }
    let heads_of_one_round = async || {
        gateway.clock.advance(2 * SECOND);
        let before = gateway.upstream().counters().of(Kind::ManifestHead);
        for repository in &repositories {
            assert_eq!(gateway.get(&manifest(repository, "x")).await.status, 200);
        }
        gateway.upstream().counters().of(Kind::ManifestHead) - before
    };

    gateway.upstream().set_faults([Fault::status(429, "TOOMANYREQUESTS").on(Kind::ManifestHead).skip(10).times(2)]);
    assert_eq!(heads_of_one_round().await, 22, "two refusals are repeated like any other failure");

    gateway.upstream().set_faults([Fault::status(429, "TOOMANYREQUESTS").on(Kind::ManifestHead)]);
    let limited = heads_of_one_round().await;
    assert!(limited < 20, "{limited} requests");
    pulled(gateway, "new/app", &image(2)).await;
    until_tags_are_shown_as_unconfirmed(&api).await;

    gateway.upstream().set_faults([]);
    eventually("every pull asks again", async || heads_of_one_round().await == 20).await;
}

async fn pulled(gateway: &GatewayFixture, repository: &str, image: &Image) {
    gateway.upstream().push(repository, "x", image);
    assert_eq!(gateway.get(&manifest(repository, "x")).await.digest(), image.digest());
    gateway.tag_recorded(repository, "x").await;
}

async fn until_tags_are_shown_as_unconfirmed(api: &ApiFixture) {
    eventually("the status says so", async || {
        api.admin().get("/api/v1/attention").await.body.to_string().contains("tags_unconfirmed")
    })
    .await;
}

#[tokio::test]
async fn one_failed_or_stuck_request_does_not_give_the_old_image() {
    pause_time();
    let gateway =
        GatewayFixture::with_timeouts_and_settings(vec![Config::default()], Timeouts::default(), follow_origin);
    let gateway = gateway.await;
    pulled(&gateway, "a", &image(1)).await;

    for (seed, fault) in [(2, Fault::status(503, "UNAVAILABLE")), (3, Fault::new(Effect::Hold))] {
        gateway.upstream().push("a", "x", &image(seed));
        gateway.upstream().set_faults([fault.on(Kind::ManifestHead).times(1)]);
        gateway.clock.advance(2 * SECOND);

        assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image(seed).digest());
        gateway.tag_recorded("a", "x").await;
    }
}

#[tokio::test]
async fn a_request_that_a_pull_has_given_up_on_still_moves_the_tag() {
    pause_time();
    let timeouts = Timeouts { answer: 1000 * SECOND, ..Timeouts::default() };
    let gateway = GatewayFixture::with_timeouts_and_settings(vec![Config::default()], timeouts, follow_origin).await;
    pulled(&gateway, "a", &image(1)).await;
    gateway.upstream().push("a", "x", &image(2));
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::ManifestHead)]);
    gateway.clock.advance(2 * SECOND);

    let unconfirmed = gateway.get(&manifest("a", "x")).await;
    assert_eq!(unconfirmed.digest(), image(1).digest());
    assert!(unconfirmed.header("cache-status").ends_with("detail=timeout"), "{unconfirmed:?}");

    gateway.upstream().set_faults([]);
    gateway.upstream().release();
    gateway.upstream().wait_for(|counters| counters.of(Kind::ManifestGet) == 2).await;
}

#[tokio::test]
async fn a_tag_in_use_gets_one_get_a_day() {
    let mut gateway = GatewayFixture::with_defaults(Config::default()).await;
    pulled(&gateway, "a", &image(1)).await;

    for day in 1..=2 {
        for _ in 0..4 {
            gateway.clock.advance(Duration::from_hours(6));
            assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image(1).digest());
            gateway.restart().await;
        }
        assert_eq!(gateway.upstream().counters().of(Kind::ManifestGet), 1 + day);
    }
}
