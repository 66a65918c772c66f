//! The history of a tag, and pins.

use futures::StreamExt as _;
use reqwest::Method;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::limits::GROUP_RULES_MAX;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::Fault;
use serde_json::json;

use super::helpers::{DAY, HARDENED, HUB, RULES, SHOP, image, rule, with_one_upstream, with_python};
use crate::support::api::{ApiFixture, Reply, v4};
use crate::support::gateway::{blob, eventually};

/// `app:1` has pointed to image 1, and points to image 2.
async fn with_two_digests() -> ApiFixture {
    let api = with_one_upstream().await;
    for seed in [1, 2] {
        assert_eq!(api.pull_after_a_night_with(&image(seed)).await, image(seed).digest());
    }
    api
}

fn pin() -> String {
    format!("pin corp.example/app:1 to {}", image(1).digest())
}

#[tokio::test]
async fn the_history_has_each_digest_with_its_first_time_and_outlasts_a_restart() {
    let mut api = with_two_digests().await;
    api.gateway.restart().await;
    let history = json!([
        { "digest": image(2).digest(), "first_seen_at": "1970-01-03T00:16:40.000Z", "cooldown_until": null, "missing_check": null, "passed_checks": [], "decision": null, "awaits_acceptance": false, "awaits_confirmation": false },
        { "digest": image(1).digest(), "first_seen_at": "1970-01-02T00:16:40.000Z", "cooldown_until": null, "missing_check": null, "passed_checks": [], "decision": null, "awaits_acceptance": false, "awaits_confirmation": false },
    ]);
    assert_eq!(api.explained("app:1").await["history"], history);
}

#[tokio::test]
async fn a_roll_back_reaches_three_gateways_and_a_running_pull_finishes() {
    let api = with_two_digests().await;
    let newest = Index::of_platforms(30, &[("linux", "amd64")], &[20 << 20]);
    api.pull_after_a_night_with(&newest).await;
    let others = [api.gateway.peer_named("b").await, api.gateway.peer_named("c").await];
    let gateways = [&api.gateway.base(), others[0].base(), others[1].base()];
    for gateway in gateways {
        assert_eq!(api.request_at(gateway, SHOP, "app/manifests/1").await.digest(), newest.digest());
    }
    let platform = &newest.images()[0];
    let mut running = api.gateway.begin(&blob("app", platform.layers()[0].digest())).await.bytes_stream();
    let mut received = running.next().await.unwrap().unwrap().len();

    api.add_rule(&pin()).await;
    // The clock stands still, so nothing that a gateway has cached expires.
    for gateway in gateways {
        let served = async || api.request_at(gateway, SHOP, "app/manifests/1").await.digest();
        eventually("the gateway serves the pin", async || served().await == image(1).digest()).await;
    }
    while let Some(chunk) = running.next().await {
        received += chunk.unwrap().len();
    }
    assert_eq!(received, 20 << 20);
    assert_eq!(api.request_as(SHOP, &format!("app/manifests/{}", platform.digest())).await.status, 200);
}

#[tokio::test]
async fn a_pin_needs_no_upstream_and_is_not_evicted() {
    let mut api = with_two_digests().await;
    api.add_rule(&pin()).await;
    api.evict_all().await;
    assert_eq!([api.is_stored(&image(1)).await, api.is_stored(&image(2)).await], [true, false]);

    api.gateway.restart().await;
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    api.gateway.clock.advance(20 * DAY);
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    let explained = api.explained("app:1").await;
    assert_eq!([&explained["digest"], &explained["freshness"]], [image(1).digest(), "fresh"]);
}

#[tokio::test]
async fn a_pin_ends_at_its_time_and_the_history_goes_on_meanwhile() {
    let api = with_two_digests().await;
    let pinned = json!({ "effect": "pin", "image": "corp.example/app", "tag": "1", "digest": image(1).digest(), "until": "1970-01-05", "reason": "bad build" });
    api.admin().patch(RULES, json!({ "add": [pinned] })).await;
    let added = &api.audited("kind=change", "rules").await[0]["rules"]["added"][0];
    assert_eq!(*added, format!("{} until 1970-01-05 (bad build)", pin()));

    api.gateway.upstream().push("app", "1", &image(3));
    api.gateway.clock.advance(DAY);
    let answer = api.pull_as(SHOP, "app:1").await;
    assert!(answer.digest() == image(1).digest() && answer.header("warning").contains("bad build"), "{answer:?}");
    api.until_recorded(&image(3)).await;

    api.gateway.clock.advance(DAY);
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(3).digest());
    assert_eq!(api.admin().patch(RULES, json!({ "add": [] })).await.body, json!([]), "the next change drops it");
}

#[tokio::test]
async fn a_pin_whose_digest_is_gone_is_named_in_the_refusal() {
    let api = with_two_digests().await;
    api.add_rule(&format!("pin corp.example/app:1 to {}", image(9).digest())).await;
    let refused = api.request_as(SHOP, "app/manifests/1").await;
    assert!(refused.status == 403 && refused.message().contains("pins it to a digest that is neither"), "{refused:?}");
    let story = api.admin().story(refused.header("x-request-id")).await;
    assert!(story["summary"].to_string().contains("or remove it with `roadstead image unpin`"), "{story}");
    assert!(api.explained("app:1").await["steps"].to_string().contains("That digest is not in the cache"));
}

#[tokio::test]
async fn a_pin_holds_in_all_registries_of_the_group_and_not_at_another_host() {
    let api = with_python().await;
    api.add_registry(&[1, 2]).await;
    api.gateway.upstreams[HUB].push("library/python", "3.13", &image(3));
    api.add_rule(&format!("pin docker.io/library/python:3.13 to {}", image(1).digest())).await;
    for name in ["library/python:3.13", "all/docker.io/python:3.13", "ci/library/python:3.13"] {
        let answer = api.pull_as(SHOP, name).await;
        assert!(answer.digest() == image(1).digest() && answer.header("warning").contains("is pinned"), "{name}");
    }
    api.gateway.upstreams[HARDENED].push("library/python", "3.13", &image(4));
    for (name, seed) in [("all/dhi.io/python:3.13", 2), ("ci/dhi.io/library/python:3.13", 4)] {
        assert_eq!(api.pull_as(SHOP, name).await.digest(), image(seed).digest(), "{name}");
    }
}

#[tokio::test]
async fn pins_do_not_use_up_the_limit_of_rules() {
    let api = with_one_upstream().await;
    let pinned = image(1);
    api.gateway.upstream().push("app", "1", &pinned);
    let pins: Vec<_> =
        (0..200).map(|tag| rule(&format!("pin corp.example/app:{tag} to {}", pinned.digest()))).collect();
    assert_eq!(api.admin().patch(RULES, json!({ "add": pins })).await.status, 200);
    let rules: Vec<_> = (0..GROUP_RULES_MAX).map(|number| rule(&format!("warn corp.example/app{number}"))).collect();
    assert_eq!(api.admin().patch(RULES, json!({ "rules": rules })).await.each("effect").len(), GROUP_RULES_MAX + 200);
    assert_eq!(api.pull_as(SHOP, "app:199").await.digest(), pinned.digest());

    let one_more = json!({ "add": [rule("warn corp.example/other")] });
    api.admin().patch(RULES, one_more).await.refused("rules", &format!("must have at most {GROUP_RULES_MAX} entries"));
}

#[tokio::test]
async fn a_pull_of_the_same_name_at_another_host_does_not_end_a_pin() {
    let api = with_python().await;
    let pulled = async |name: &str| api.pull_as(SHOP, name).await.digest();
    assert_eq!(pulled("all/python:3.9").await, image(1).digest());
    api.add_rule(&format!("pin docker.io/library/python:3.9 to {}", image(1).digest())).await;

    api.gateway.upstreams[HARDENED].push("python", "3.9", &image(3));
    api.wait_days(2).await;
    assert_eq!(pulled("all/dhi.io/python:3.9").await, image(3).digest());
    api.until_recorded_at(UpstreamId(2), "python:3.9", image(3).digest()).await;
    assert_eq!(pulled("all/python:3.9").await, image(1).digest());
}

#[tokio::test]
async fn an_upstream_keeps_its_host_while_a_rule_names_it() {
    let api = with_python().await;
    api.add_rule("deny dhi.io/python").await;
    let refused = api.admin().patch("/api/v1/upstreams/2", json!({ "stands_for": "quay.io" })).await;
    assert!(refused.status == 400 && refused.body.to_string().contains("deny dhi.io/python"), "{refused:?}");
    assert_eq!(api.admin().patch("/api/v1/upstreams/2", json!({ "name": "renamed" })).await.status, 200);
}

#[tokio::test]
async fn a_pinned_tag_has_no_next_revalidation() {
    let api = with_two_digests().await;
    let fresh_until =
        async || api.reader().get("/api/v1/registries/1/image?image=app").await.body["tags"][0]["fresh_until"].clone();
    assert!(fresh_until().await.is_string());

    api.add_rule(&pin()).await;

    assert_eq!(fresh_until().await, json!(null));
}

/// Sends a request that accepts no hazard.
pub(super) async fn unconfirmed(api: &ApiFixture, method: Method, path: &str) -> Reply {
    let url = format!("{}{path}", api.gateway.base());
    Reply::of(api.gateway.send_body(method, &url, &[("private-token", "rst_admin")], String::new()).await.unwrap())
        .await
}

#[tokio::test]
async fn no_deletion_takes_a_pinned_image_unasked() {
    let api = with_two_digests().await;
    api.add_rule(&pin()).await;
    let (pinned, other) = (image(1), image(2));
    let platform = &pinned.images()[0];
    let purge_image = "/api/v1/upstreams/1/purge_image?image=app";
    let purge =
        async |reference: &str| unconfirmed(&api, Method::POST, &format!("{purge_image}&reference={reference}")).await;

    let mut refusals = vec![unconfirmed(&api, Method::POST, purge_image).await];
    for digest in [pinned.digest(), platform.digest(), platform.layers()[0].digest()] {
        refusals.push(purge(digest).await);
    }
    for path in ["upstreams/1/cache", "registries/1/cache", "upstreams/1", "registries/1"] {
        refusals.push(unconfirmed(&api, Method::DELETE, &format!("/api/v1/{path}")).await);
    }
    refusals.push(unconfirmed(&api, Method::PATCH, "/api/v1/upstreams/1?username=other&password=secret").await);
    for (index, refused) in refusals.iter().enumerate() {
        let mut hazards = refused.body["hazards"].as_array().into_iter().flatten();
        assert!(hazards.any(|hazard| hazard["kind"] == "pinned_image_lost"), "{index}: {}", refused.body);
    }

    let deletions = ["upstreams/1/cache", "registries/1/cache", "upstreams/1", "registries/1"];
    let new_account = (Method::PATCH, "upstreams/1?username=other&password=secret");
    for (method, path) in deletions.map(|path| (Method::DELETE, path)).into_iter().chain([new_account]) {
        let refused = unconfirmed(&api, method, &v4(path)).await;
        assert!(refused.status == 400 && refused.body.to_string().contains("is pinned"), "{path}: {}", refused.body);
    }

    // The tag itself points to the other image.
    for reference in ["1", other.digest()] {
        assert_eq!(purge(reference).await.status, 200);
    }
    api.gateway.upstream().set_faults([Fault::status(404, "MANIFEST_UNKNOWN")]);
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), pinned.digest());

    assert_eq!(api.admin().delete("/api/v1/upstreams/1/cache").await.status, 204);
    let is_gone = async || api.request_as(SHOP, "app/manifests/1").await.status == 403;
    eventually("the confirmed purge has deleted the image", is_gone).await;
}
