//! The endpoints that report traffic over time, savings, pull limits and refusals by rules.

use std::time::Duration;

use reqwest::Method;
use roadstead_base::config::Redirects;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::Rules;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{self, Fault};
use serde_json::{Value, json};

use crate::access::rules::deny;
use crate::support::api::{ApiClient, ApiFixture};
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest};

const HOUR: Duration = Duration::from_secs(3600);

fn pushed(gateway: &GatewayFixture, repository: &str, seed: u64) -> Image {
    let image = Image::builder(seed).layers(&[5000]).build();
    gateway.upstream().push(repository, "x", &image);
    image
}

fn size(image: &Image) -> u64 {
    image.manifest().bytes().len() as u64 + image.blobs().map(|blob| blob.size()).sum::<u64>()
}

async fn pull(gateway: &GatewayFixture, repository: &str, image: &Image) {
    assert_eq!(gateway.get(&manifest(repository, "x")).await.status, 200);
    for part in image.blobs() {
        assert_eq!(gateway.get(&blob(repository, part.digest())).await.status, 200);
        gateway.settle(part.digest()).await;
    }
}

/// Waits until a count of all traffic has a value, and returns all counts. Pulls are counted after they are answered.
async fn total_with(client: ApiClient<'_>, count: &str, value: u64) -> Value {
    let total = async || client.get("/api/v1/traffic?step=total").await.body["periods"][0].clone();
    eventually(&format!("{count} is {value}"), async || total().await[count] == value).await;
    total().await
}

#[tokio::test]
async fn the_second_pull_of_an_image_is_saved() {
    let api = ApiFixture::open().await;
    let image = pushed(&api.gateway, "a", 1);
    for _ in 0..2 {
        pull(&api.gateway, "a", &image).await;
    }
    let total = total_with(api.reader(), "served_bytes", 2 * size(&image)).await;
    let counts =
        ["pulls", "hits", "downloaded_bytes", "manifest_downloads", "upstream_faults"].map(|name| total[name].as_u64());
    assert_eq!(counts, [2, 1, size(&image), 1, 0].map(Some));

    let savings = api.reader().get("/api/v1/traffic/savings?group_by=upstream&price_per_gb=1000000").await.body;
    assert_eq!(savings["total"]["saved_bytes"], size(&image));
    assert!(
        (savings["total"]["saved_money"].as_f64().unwrap() - size(&image) as f64 / 1000.0).abs() < 1e-6,
        "{savings}"
    );
    assert!(savings["total"]["saved_seconds"].is_null(), "too few bytes for a speed: {savings}");
    assert_eq!(savings["parts"][0]["upstream_id"], 1);

    let others = api.other_maintainer().get("/api/v1/traffic/savings").await.body;
    assert_eq!((&others["total"]["served_bytes"], &others["total"]["saved_seconds"]), (&json!(0), &Value::Null));
    for filter in ["registry_id=1", "upstream_id=1"] {
        api.other_maintainer().get(&format!("/api/v1/traffic?{filter}")).await.not_found();
    }
    for price in ["-1", "NaN", "inf", "cheap"] {
        let path = format!("/api/v1/traffic/savings?price_per_gb={price}");
        api.reader().get(&path).await.malformed("price_per_gb must be a number from 0 to 1000000");
    }
}

#[tokio::test]
async fn a_redirected_blob_counts_with_the_requested_bytes() {
    let networks = vec!["127.0.0.0/8".parse().unwrap()];
    let redirects = Redirects { min_size: 1000, networks, expiry: Duration::from_secs(90) };
    let api = ApiFixture::over(GatewayFixture::start().await.redirecting(Some(redirects)).await).await;
    let image = pushed(&api.gateway, "a", 1);
    let layer = image.layers()[0].digest();
    assert_eq!(api.gateway.get(&blob("a", layer)).await.status, 200);
    api.gateway.settle(layer).await;
    for headers in [&[][..], &[("range", "bytes=0-9")][..]] {
        assert_eq!(api.gateway.request(Method::GET, &blob("a", layer), headers).await.status, 307);
    }
    assert_eq!(total_with(api.reader(), "served_bytes", 10_010).await["downloaded_bytes"], 5000);
}

#[tokio::test]
async fn only_half_hours_in_which_an_upstream_failed_have_faults() {
    let mut api = ApiFixture::open().await;
    assert_eq!(api.gateway.get(&manifest("missing", "x")).await.status, 404);
    assert_eq!(total_with(api.reader(), "failed_pulls", 1).await["upstream_faults"], 0);
    api.gateway.clock.advance(HOUR);
    api.gateway.restart().await;
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    for number in 0..20 {
        assert_eq!(api.gateway.get(&manifest(&format!("a{number}"), "x")).await.status, 502);
    }
    total_with(api.reader(), "failed_pulls", 21).await;
    let faults = api.reader().get("/api/v1/traffic?step=half_hour&group_by=upstream").await.body;
    let periods = faults["periods"].as_array().unwrap().iter();
    let [period] = periods.filter(|period| period["upstream_faults"] != 0).collect::<Vec<_>>()[..] else {
        panic!("{faults}")
    };
    assert_eq!(period["upstream_id"], 1);
    assert_eq!([&period["upstream_faults"], &period["paused_requests"]], [20, 0], "{period}");
}

#[tokio::test]
async fn a_damaged_manifest_or_blob_is_a_fault_of_its_upstream() {
    let api = ApiFixture::open().await;
    let image = pushed(&api.gateway, "a", 1);
    api.gateway.upstream().set_faults([Fault::new(registry::Effect::Corrupt { at: 5 })]);
    api.gateway.get(&manifest("a", "x")).await;
    total_with(api.reader(), "upstream_faults", 1).await;
    let _ = crate::support::answer::read(api.gateway.begin(&blob("a", image.layers()[0].digest())).await).await;
    total_with(api.reader(), "upstream_faults", 2).await;
}

#[tokio::test]
async fn refused_pulls_are_counted_by_rule() {
    let rules = Rules::new(vec![deny("team/old", None, None), deny("team/*", Some("latest"), None)]).unwrap();
    let gateway = GatewayFixture::with(vec![registry::Config::default()], |settings| settings[0].rules = rules).await;
    let api = ApiFixture::over(gateway).await;
    for (repository, tag) in [("team/old", "1"), ("team/a", "latest"), ("team/b", "latest")] {
        assert_eq!(api.gateway.get(&manifest(repository, tag)).await.status, 403);
    }
    assert_eq!(total_with(api.reader(), "refused_pulls", 3).await["failed_pulls"], 0);
    let refused = |rule, pulls| json!({ "group_id": 1, "registry_id": 1, "upstream_id": 1, "rule": rule, "refused_pulls": pulls });
    let rules = async |client: ApiClient<'_>| client.get("/api/v1/traffic/refusals").await.body["rules"].clone();
    assert_eq!(rules(api.reader()).await, json!([refused("deny team/*:latest", 2), refused("deny team/old", 1)]));
    assert_eq!(rules(api.other_maintainer()).await, json!([]));
}

#[tokio::test]
async fn the_owner_of_a_shared_upstream_sees_other_groups_as_one_sum() {
    let mut api = ApiFixture::open().await;
    let link = Command::Link { registry: RegistryId(2), upstream: UpstreamId(1), at_most: 10, across_groups: true };
    api.gateway.meta.propose(link).await.unwrap();
    api.gateway.restart().await;

    for (seed, registry, token) in [(1, 1, "rst_reader"), (2, 2, "rst_other_reader"), (3, 2, "rst_other_reader")] {
        let repository = format!("a{seed}");
        pushed(&api.gateway, &repository, seed);
        let url =
            format!("{}/v2/virtual_registries/container/{registry}/{}", api.gateway.base(), manifest(&repository, "x"));
        let authorization = format!("Bearer {token}");
        assert_eq!(api.gateway.request_url(Method::GET, &url, &[("authorization", &authorization)]).await.status, 200);
    }

    let accounts = async |client: ApiClient<'_>| {
        client.get("/api/v1/traffic/pull_limit?upstream_id=1").await.body["accounts"].clone()
    };
    let owner = json!({ "upstream_id": 1, "group_id": 1, "who": "token:rst_reader", "manifest_downloads": 1 });
    let guest = json!({ "upstream_id": 1, "group_id": 2, "who": "token:rst_other_reader", "manifest_downloads": 2 });
    let unnamed = json!({ "upstream_id": 1, "group_id": null, "who": null, "manifest_downloads": 2 });
    assert_eq!(accounts(api.admin()).await, json!([guest, owner]));
    assert_eq!(accounts(api.reader()).await, json!([unnamed, owner]));
    assert_eq!(accounts(api.other_maintainer()).await, json!([guest]));

    api.gateway.clock.advance(2 * HOUR);
    api.gateway.restart().await;
    assert_eq!(accounts(api.admin()).await, json!([]), "the default is the last hour");
}

#[tokio::test]
async fn the_pull_limit_report_counts_each_platform_once_within_the_window_of_the_upstream() {
    let api = ApiFixture::open().await;
    let window = [("ratelimit-limit", "100;w=21600"), ("ratelimit-remaining", "90;w=21600")];
    api.gateway.upstream().set_faults(window.map(|(name, value)| Fault::header(name, value).on_manifests()));
    let index = Index::of_platforms(1, &[("linux", "amd64"), ("linux", "arm64")], &[10]);
    api.gateway.upstream().push("a", "x", &index);
    let pulls =
        async || api.admin().get("/api/v1/traffic/pull_limit").await.body["accounts"][0]["manifest_downloads"].as_u64();

    assert_eq!(api.gateway.get(&manifest("a", "x")).await.status, 200);
    for (count, image) in (1..).zip(index.images()) {
        assert_eq!(api.gateway.get(&manifest("a", image.digest())).await.status, 200);
        assert_eq!(pulls().await, Some(count));
    }

    api.gateway.clock.advance(3 * HOUR);
    // After such a jump, tokens are accepted again only when the gateway has heard from the metadata.
    eventually("the report covers six hours", async || pulls().await == Some(2)).await;
}

#[tokio::test]
async fn a_warm_up_counts_as_background_work() {
    let api = ApiFixture::open().await;
    let image = pushed(&api.gateway, "team/a", 1);
    api.maintainer().post("/api/v1/registries/1/warm_up", json!({ "images": ["team/a:x"] })).await;
    let total = total_with(api.reader(), "downloaded_bytes", size(&image)).await;
    assert_eq!(total["served_bytes"], 0);
    assert_eq!(api.reader().get("/api/v1/traffic/pull_limit").await.body["accounts"][0]["who"], "background");
}

#[tokio::test]
async fn a_gateway_sends_its_counts_when_it_stops() {
    let mut api = ApiFixture::open().await;
    let image = pushed(&api.gateway, "a", 1);
    pull(&api.gateway, "a", &image).await;
    api.gateway.restart().await;
    total_with(api.reader(), "served_bytes", size(&image)).await;
}
