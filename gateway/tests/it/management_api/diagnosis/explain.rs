//! The endpoint that explains which upstream would serve an image.

use std::time::Duration;

use roadstead_proto::cache::object::EvictObjects;
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::registry::{GroupId, RegionId, RegistryId, UpstreamId};
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, PutToken};
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry;
use serde_json::json;

use crate::support::api::{ApiFixture, v4};
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest};

fn path(image: &str) -> String {
    format!("/api/v1/explain?registry_id=1&image={image}")
}

/// Two upstreams, of which the second has `team/app:1`.
async fn api() -> (ApiFixture, Image) {
    let gateway = GatewayFixture::with(vec![registry::Config::default(), registry::Config::default()], |_| {}).await;
    let image = Image::builder(1).layers(&[1000]).build();
    gateway.upstreams[1].push("team/app", "1", &image);
    (ApiFixture::over(gateway).await, image)
}

/// Advances the clock by hours and waits for a metadata change. Without one, the gateway would reject all tokens.
async fn later(api: &ApiFixture, hours: u64) {
    api.gateway.clock.advance(Duration::from_secs(hours * 3600));
    let hash = TokenHash::of(&format!("rst_after_{hours}"));
    let put = PutToken { name: "after".into(), hash, group: GroupId(1), role: Role::Reader, expires_at: None };
    api.gateway.meta.propose(Command::PutToken(put)).await.unwrap();
    eventually("the gateway has received the change", async || api.reader().get("/api/v1/whoami").await.status == 200)
        .await;
}

#[tokio::test]
async fn a_cached_image_is_explained_without_upstream_requests() {
    let (api, image) = api().await;
    let absent = api.reader().get(&path("team/app:1")).await;
    assert_eq!((absent.status, &absent.body["freshness"]), (200, &json!("absent")));
    assert_eq!(absent.body["answered_by"], json!(null));
    assert_eq!(api.gateway.get(&manifest("team/app", "1")).await.digest(), image.digest());
    api.gateway.tag_recorded_at(UpstreamId(2), "team/app", "1").await;
    let requests = api.gateway.upstreams.iter().map(|upstream| upstream.counters().total()).collect::<Vec<_>>();

    let explained = api.reader().get(&path("team/app:1")).await.body;
    assert_eq!(explained["digest"], json!(image.digest()));
    assert_eq!((&explained["freshness"], &explained["answered_by"]), (&json!("fresh"), &json!(2)));
    assert_eq!((&explained["stored"], &explained["who_may_pull"]), (&json!(true), &json!(null)));
    let facts = |at: usize| {
        let upstream = &explained["upstreams"][at];
        [&upstream["id"], &upstream["position"], &upstream["eligibility"], &upstream["cached"], &upstream["not_here"]]
            .map(ToString::to_string)
    };
    assert_eq!(facts(0), ["1", "1", "\"allowed\"", "false", "true"]);
    assert_eq!(facts(1), ["2", "2", "\"allowed\"", "true", "false"]);
    let by_digest = api.reader().get(&path(&format!("team/app@{}", image.digest()))).await.body;
    assert_eq!((&by_digest["freshness"], &by_digest["answered_by"]), (&json!("fresh"), &json!(2)));

    later(&api, 25).await;
    assert_eq!(api.reader().get(&path("team/app:1")).await.body["freshness"], json!("stale"));
    later(&api, 8 * 24).await;
    assert_eq!(api.reader().get(&path("team/app:1")).await.body["freshness"], json!("stale"));
    api.admin().patch("/api/v1/upstreams/2", json!({ "stale_if_error_seconds": 3600 })).await;
    assert_eq!(api.reader().get(&path("team/app:1")).await.body["freshness"], json!("expired"));
    let asked_now = api.gateway.upstreams.iter().map(|upstream| upstream.counters().total()).collect::<Vec<_>>();
    assert_eq!(requests, asked_now, "no upstream was asked");
}

#[tokio::test]
async fn the_explanation_names_the_rule_and_shows_access_to_maintainers() {
    let (api, _) = api().await;
    let rules = json!({ "filters": [
        { "effect": "deny", "image": "other" },
        { "effect": "deny", "image": "team/*", "tag": "1", "instead": "team/app:2" },
    ] });
    assert_eq!(api.maintainer().put("/api/v1/upstreams/2/filters", rules).await.status, 200);
    let explained = api.maintainer().get(&path("team/app:1")).await.body;
    let second = &explained["upstreams"][1];
    assert_eq!((&second["eligibility"], &second["rule"]["index"]), (&json!("denied"), &json!(2)));
    assert_eq!(second["rule"]["instead"], json!("team/app:2"));
    let names: Vec<&str> =
        explained["who_may_pull"].as_array().unwrap().iter().map(|who| who["name"].as_str().unwrap()).collect();
    assert!(names.contains(&"rst_reader") && names.contains(&"rst_admin"), "{names:?}");
    assert!(!names.contains(&"rst_other_reader"), "{names:?}");
    assert_eq!(api.reader().get(&path("Not%20an%20image")).await.status, 400);
    assert_eq!(api.other_maintainer().get(&path("team/app:1")).await.status, 404);
}

/// Checks that the explanation matches the next pull.
async fn tells_of(api: &ApiFixture, image: &Image, by: u64) {
    let explained = api.reader().get(&path("team/app:1")).await.body;
    assert_eq!((&explained["freshness"], &explained["answered_by"]), (&json!("fresh"), &json!(by)), "{explained}");
    assert_eq!((&explained["asked_first"], &explained["digest"]), (&json!(null), &json!(image.digest())));
    let requests = api.gateway.upstreams.iter().map(|upstream| upstream.counters().total()).sum::<u64>();
    assert_eq!(api.gateway.get(&manifest("team/app", "1")).await.digest(), image.digest());
    assert_eq!(requests, api.gateway.upstreams.iter().map(|upstream| upstream.counters().total()).sum::<u64>());
}

#[tokio::test]
async fn the_explanation_matches_the_next_pull() {
    let (api, image) = api().await;
    api.gateway.get(&manifest("team/app", "1")).await;
    api.gateway.tag_recorded_at(UpstreamId(2), "team/app", "1").await;
    let rules = json!({ "filters": [{ "effect": "deny", "image": "never/pulled" }] });
    assert_eq!(api.maintainer().put("/api/v1/upstreams/2/filters", rules).await.status, 200);
    tells_of(&api, &image, 2).await;

    let links = api.reader().get(&v4("registries/1")).await.body;
    let link = links["registry_upstreams"][1]["id"].as_u64().unwrap();
    let move_to = async |position: u64| {
        let path = v4(&format!("registry_upstreams/{link}"));
        assert_eq!(api.maintainer().patch(&path, json!({ "position": position })).await.status, 200);
    };
    move_to(1).await;
    tells_of(&api, &image, 2).await;

    // The upstream that is now the first has not been asked for a long time.
    move_to(2).await;
    later(&api, 1).await;
    let explained = api.reader().get(&path("team/app:1")).await.body;
    assert_eq!((&explained["freshness"], &explained["asked_first"]), (&json!("absent"), &json!(1)), "{explained}");
    assert_eq!(explained["upstreams"][1]["cached"], json!(true));
    assert_eq!((&explained["stored"], &explained["digest"]), (&json!(true), &json!(image.digest())));
    let requests = api.gateway.upstreams[0].counters().total();
    assert_eq!(api.gateway.get(&manifest("team/app", "1")).await.digest(), image.digest());
    assert!(api.gateway.upstreams[0].counters().total() > requests, "it was asked");
}

#[tokio::test]
async fn a_denied_image_is_explained_with_the_error_of_the_pull() {
    let (api, _) = api().await;
    api.gateway.get(&manifest("team/app", "1")).await;
    api.gateway.tag_recorded_at(UpstreamId(2), "team/app", "1").await;
    let rule = json!({ "effect": "deny", "image": "team/*", "instead": "hard/app:2", "reason": "old" });
    for upstream in [1, 2] {
        let path = format!("/api/v1/upstreams/{upstream}/filters");
        assert_eq!(api.maintainer().put(&path, json!({ "filters": [rule] })).await.status, 200);
    }
    let explained = api.reader().get(&path("team/app:1")).await.body;
    let refused = explained["refused"].as_str().unwrap();
    assert!(refused.contains("the image is blocked by filter `deny "), "{refused}");
    assert!(refused.ends_with("`first`: old; use hard/app:2 instead"), "{refused}");
    assert_eq!((&explained["answered_by"], &explained["asked_first"]), (&json!(null), &json!(null)));
    assert_eq!(explained["upstreams"][1]["cached"], json!(true), "the copy is there all the same");
    let pull = api.gateway.get(&manifest("team/app", "1")).await;
    assert_eq!(pull.status, 403);
    assert!(String::from_utf8_lossy(&pull.body).contains(refused));
}

#[tokio::test]
async fn the_explanation_includes_the_anonymous_access_setting() {
    for (gateway, open) in [(GatewayFixture::start().await, true), (GatewayFixture::closed().await, false)] {
        let api = ApiFixture::over(gateway).await;
        assert_eq!(api.gateway.get(&manifest("a", "1")).await.status == 401, !open);
        let registry = api.reader().get("/api/v1/registries/1").await.body;
        assert_eq!((&registry["anonymous_pull"], &registry["needs_token"]), (&json!(false), &json!(!open)));
        assert_eq!(api.reader().get(&path("a:1")).await.body["needs_token"], json!(!open));
    }
}

#[tokio::test]
async fn pulls_of_another_group_through_a_shared_upstream_stay_unknown() {
    let (api, image) = api().await;
    let link = json!({ "registry_id": 2, "upstream_id": 2 });
    assert_eq!(api.admin().post("/api/v1/registry_upstreams", link).await.status, 201);
    assert_eq!(api.gateway.get(&manifest("team/app", "1")).await.digest(), image.digest());
    api.gateway.tag_recorded_at(UpstreamId(2), "team/app", "1").await;
    let explained = async || {
        let body = api.other_maintainer().get("/api/v1/explain?registry_id=2&image=team/app:1").await.body;
        [&body["freshness"], &body["digest"], &body["asked_first"], &body["upstreams"][0]["cached"]].map(Clone::clone)
    };
    assert_eq!(explained().await, [json!("absent"), json!(null), json!(2), json!(false)]);
    let body = api.other_maintainer().get("/api/v1/explain?registry_id=2&image=team/app:1").await.body;
    assert_eq!((&body["upstreams"][0]["hidden"], &body["stored_images"]), (&json!(true), &json!([])));

    let own = StatisticsRow {
        start: api.gateway.clock.now(),
        series: Series::Images,
        registry: Some(RegistryId(2)),
        upstream: Some(UpstreamId(2)),
        repository: "team/app".parse().ok(),
        tag: "1".parse().ok(),
        counts: Counts { pulls: 1, ..Counts::default() },
        ..StatisticsRow::default()
    };
    api.gateway.meta.propose(Command::RecordStatistics(vec![own])).await.unwrap();
    assert_eq!(explained().await, [json!("fresh"), json!(image.digest()), json!(null), json!(true)]);
}

#[tokio::test]
async fn the_first_upstream_to_ask_does_not_show_the_pulls_of_another_group() {
    let (api, _) = api().await;
    for upstream in [1, 2] {
        api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": upstream })).await;
    }
    assert_eq!(api.gateway.get(&manifest("team/app", "1")).await.status, 200);
    let explained = api.other_maintainer().get("/api/v1/explain?registry_id=2&image=team/app:1").await.body;
    assert_eq!(explained["asked_first"], 1);
}

#[tokio::test]
async fn the_explanation_follows_the_layers_into_the_store_and_out_of_it() {
    let (api, image) = api().await;
    let explained = async || api.reader().get(&path("team/app:1")).await.body;
    let bytes: u64 = image.blobs().map(|blob| blob.size()).sum();
    let stored_blobs = |count: u64| json!([{ "platform": null, "blobs": 2, "stored_blobs": count, "bytes": bytes }]);
    api.gateway.get(&manifest("team/app", "1")).await;
    eventually("only the manifest is stored", async || explained().await["stored_images"] == stored_blobs(0)).await;
    for content in image.blobs() {
        assert_eq!(api.gateway.get(&blob("team/app", content.digest())).await.status, 200);
    }
    eventually("the blobs are stored", async || explained().await["stored_images"] == stored_blobs(2)).await;

    later(&api, 1).await;
    let everything = EvictObjects {
        region: RegionId::default_region(),
        live_bytes: 0,
        protected: Vec::new(),
        forget_protected: false,
        divided_bytes: 0,
    };
    api.gateway.meta.propose(Command::EvictObjects(everything)).await.unwrap();
    eventually("the image is evicted", async || explained().await["upstreams"][1]["evicted"] == true).await;
    let evicted = explained().await;
    let facts =
        [&evicted["freshness"], &evicted["answered_by"], &evicted["stored"], &evicted["upstreams"][1]["cached"]];
    assert_eq!(facts, [&json!("absent"), &json!(null), &json!(false), &json!(false)]);
}
