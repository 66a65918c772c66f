//! The history of a tag, and pins.

use futures::StreamExt as _;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::Fault;
use serde_json::json;

use super::helpers::{DAY, HARDENED, HUB, RULES, SHOP, image, rule, with_one_upstream, with_python};
use crate::support::api::ManagementWorld;
use crate::support::gateway::{blob, eventually};

/// `app:1` has pointed to image 1, and points to image 2.
async fn with_two_digests() -> ManagementWorld {
    let office = with_one_upstream().await;
    for seed in [1, 2] {
        assert_eq!(office.pull_after_a_night_with(&image(seed)).await, image(seed).digest());
    }
    office
}

fn pin() -> String {
    format!("pin corp.example/app:1 to {}", image(1).digest())
}

#[tokio::test]
async fn the_history_has_each_digest_with_its_first_time_and_outlasts_a_restart() {
    let mut office = with_two_digests().await;
    office.world.restart().await;
    let history = json!([
        { "digest": image(2).digest(), "first_seen_at": "1970-01-03T00:16:40.000Z", "held_until": null, "missing_check": null, "passed_checks": [], "verdict": null, "awaits_acceptance": false },
        { "digest": image(1).digest(), "first_seen_at": "1970-01-02T00:16:40.000Z", "held_until": null, "missing_check": null, "passed_checks": [], "verdict": null, "awaits_acceptance": false },
    ]);
    assert_eq!(office.explained("app:1").await["history"], history);
}

#[tokio::test]
async fn a_roll_back_reaches_three_gateways_and_a_running_pull_finishes() {
    let office = with_two_digests().await;
    let newest = Index::of_platforms(30, &[("linux", "amd64")], &[20 << 20]);
    office.pull_after_a_night_with(&newest).await;
    let others = [office.world.gateway_named("b").await, office.world.gateway_named("c").await];
    let gateways = [&office.world.base(), others[0].base(), others[1].base()];
    for gateway in gateways {
        assert_eq!(office.request_at(gateway, SHOP, "app/manifests/1").await.digest(), newest.digest());
    }
    let platform = &newest.images()[0];
    let mut running = office.world.begin(&blob("app", platform.layers()[0].digest())).await.bytes_stream();
    let mut received = running.next().await.unwrap().unwrap().len();

    office.add_rule(&pin()).await;
    // The clock stands still, so nothing that a gateway has cached expires.
    for gateway in gateways {
        let served = async || office.request_at(gateway, SHOP, "app/manifests/1").await.digest();
        eventually("the gateway serves the pin", async || served().await == image(1).digest()).await;
    }
    while let Some(chunk) = running.next().await {
        received += chunk.unwrap().len();
    }
    assert_eq!(received, 20 << 20);
    assert_eq!(office.request_as(SHOP, &format!("app/manifests/{}", platform.digest())).await.status, 200);
}

#[tokio::test]
async fn a_pin_needs_no_upstream_and_is_not_evicted() {
    let mut office = with_two_digests().await;
    office.add_rule(&pin()).await;
    office.evict_all().await;
    assert_eq!([office.is_stored(&image(1)).await, office.is_stored(&image(2)).await], [true, false]);

    office.world.restart().await;
    office.world.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    office.world.clock.advance(20 * DAY);
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    let explained = office.explained("app:1").await;
    assert_eq!([&explained["digest"], &explained["freshness"]], [image(1).digest(), "fresh"]);
}

#[tokio::test]
async fn a_pin_ends_at_its_time_and_the_history_goes_on_meanwhile() {
    let office = with_two_digests().await;
    let pinned = json!({ "effect": "pin", "image": "corp.example/app", "tag": "1", "digest": image(1).digest(), "until": "1970-01-05", "reason": "bad build" });
    office.maintainer().patch(RULES, json!({ "add": [pinned] })).await;
    let added = &office.audited("kind=change", "rules").await[0]["rules"]["added"][0];
    assert_eq!(*added, format!("{} until 1970-01-05 (bad build)", pin()));

    office.world.upstream().push("app", "1", &image(3));
    office.world.clock.advance(DAY);
    let answer = office.pull_as(SHOP, "app:1").await;
    assert!(answer.digest() == image(1).digest() && answer.header("warning").contains("bad build"), "{answer:?}");
    office.until_recorded(&image(3)).await;

    office.world.clock.advance(DAY);
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(3).digest());
    assert_eq!(
        office.maintainer().patch(RULES, json!({ "add": [] })).await.body,
        json!([]),
        "the next change drops it"
    );
}

#[tokio::test]
async fn a_pin_whose_digest_is_gone_is_named_in_the_refusal() {
    let office = with_two_digests().await;
    office.add_rule(&format!("pin corp.example/app:1 to {}", image(9).digest())).await;
    let refused = office.request_as(SHOP, "app/manifests/1").await;
    assert!(refused.status == 403 && refused.message().contains("pins it to a digest that is neither"), "{refused:?}");
    assert!(office.explained("app:1").await["steps"].to_string().contains("That digest is not in the cache"));
}

#[tokio::test]
async fn a_pin_holds_in_all_registries_of_the_group_and_not_at_another_host() {
    let office = with_python().await;
    office.add_registry(&[1, 2]).await;
    office.world.upstreams[HUB].push("library/python", "3.13", &image(3));
    office.add_rule(&format!("pin docker.io/library/python:3.13 to {}", image(1).digest())).await;
    for name in ["library/python:3.13", "all/docker.io/python:3.13", "ci/library/python:3.13"] {
        let answer = office.pull_as(SHOP, name).await;
        assert!(answer.digest() == image(1).digest() && answer.header("warning").contains("is pinned"), "{name}");
    }
    office.world.upstreams[HARDENED].push("library/python", "3.13", &image(4));
    for (name, seed) in [("all/dhi.io/python:3.13", 2), ("ci/dhi.io/library/python:3.13", 4)] {
        assert_eq!(office.pull_as(SHOP, name).await.digest(), image(seed).digest(), "{name}");
    }
}

#[tokio::test]
async fn pins_do_not_use_up_the_limit_of_rules() {
    let office = with_one_upstream().await;
    let pinned = image(1);
    office.world.upstream().push("app", "1", &pinned);
    let pins: Vec<_> =
        (0..200).map(|tag| rule(&format!("pin corp.example/app:{tag} to {}", pinned.digest()))).collect();
    assert_eq!(office.maintainer().patch(RULES, json!({ "add": pins })).await.status, 200);
    let rules: Vec<_> = (0..128).map(|number| rule(&format!("warn corp.example/app{number}"))).collect();
    assert_eq!(office.maintainer().patch(RULES, json!({ "rules": rules })).await.each("effect").len(), 128 + 200);
    assert_eq!(office.pull_as(SHOP, "app:199").await.digest(), pinned.digest());

    let one_more = json!({ "add": [rule("warn corp.example/other")] });
    office.maintainer().patch(RULES, one_more).await.refused("rules", "must have at most 128 entries");
}

#[tokio::test]
async fn a_pull_of_the_same_name_at_another_host_does_not_end_a_pin() {
    let office = with_python().await;
    let pulled = async |name: &str| office.pull_as(SHOP, name).await.digest();
    assert_eq!(pulled("all/python:3.9").await, image(1).digest());
    office.add_rule(&format!("pin docker.io/library/python:3.9 to {}", image(1).digest())).await;

    office.world.upstreams[HARDENED].push("python", "3.9", &image(3));
    office.wait_days(2).await;
    assert_eq!(pulled("all/dhi.io/python:3.9").await, image(3).digest());
    office.until_recorded_at(UpstreamId(2), "python:3.9", image(3).digest()).await;
    assert_eq!(pulled("all/python:3.9").await, image(1).digest());
}

#[tokio::test]
async fn an_upstream_keeps_its_host_while_a_rule_names_it() {
    let office = with_python().await;
    office.add_rule("deny dhi.io/python").await;
    let refused = office.admin().patch("/api/v1/upstreams/2", json!({ "stands_for": "quay.io" })).await;
    assert!(refused.status == 400 && refused.body.to_string().contains("deny dhi.io/python"), "{refused:?}");
    assert_eq!(office.admin().patch("/api/v1/upstreams/2", json!({ "name": "renamed" })).await.status, 200);
}
