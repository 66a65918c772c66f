//! Tags that the company pushes, at an upstream with a TTL of one second.

use std::time::Duration;

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::{OnNotFound, UpstreamSettings};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Fault, Kind};
use serde_json::json;

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, eventually, manifest};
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
async fn a_higher_upstream_takes_a_tag_over_after_its_own_ttl() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], with_ttl(1)).await;
    let (public, own) = (image(1), image(2));
    gateway.upstreams[1].push("a", "x", &public);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), public.digest());
    gateway.tag_recorded_at(UpstreamId(2), "a", "x").await;

    gateway.upstreams[0].push("a", "x", &own);
    gateway.clock.advance(SECOND);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), own.digest());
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
async fn a_move_or_a_deletion_is_shared_at_once() {
    let gateway = GatewayFixture::with(vec![Config::default()], |settings| {
        settings[0].ttl = SECOND;
        settings[0].on_not_found = OnNotFound::Gone;
    })
    .await;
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

    gateway.upstream().set_faults([Fault::status(404, "MANIFEST_UNKNOWN").on_manifests()]);
    gateway.clock.advance(10 * SECOND);
    assert_eq!(gateway.get_url(&here).await.status, 404);
    gateway.tag_recorded("a", "x").await;
    gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE").on_manifests()]);
    assert_eq!(gateway.get_url(&there).await.status, 502, "the deleted tag is not served as a stale copy");
}
