//! A rule answers a name with another image.

use roadstead_proto::clock::Clock as _;
use roadstead_proto::day::Day;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::Fault;
use serde_json::{Value, json};

use super::helpers::{DATA, HARDENED, HUB, RULES, SHOP, image, rule, with_python};
use crate::support::gateway::eventually;

const REPLACE: &str = "replace docker.io/library/python:3.9 with dhi.io/python:3.13";

#[tokio::test]
async fn a_team_gets_the_replacement_under_every_form_of_the_name_and_others_keep_the_original() {
    for name in ["library/python:3.9", "library/python:3.9?ns=docker.io", "all/docker.io/python:3.9", "all/python:3.9"]
    {
        let api = with_python().await;
        api.add_rule(&format!("{REPLACE} for token:rst_reader")).await;
        for _cold_and_warm in 0..2 {
            assert_eq!(api.pull_as(SHOP, name).await.digest(), image(2).digest(), "{name}");
            assert_eq!(api.pull_as(DATA, name).await.digest(), image(1).digest(), "{name}");
        }
    }
}

#[tokio::test]
async fn a_replacement_is_a_hazard_even_if_its_first_pull_could_create_an_upstream() {
    let api = with_python().await;
    api.admin().patch("/api/v1/registries/1", json!({ "auto_upstreams": true })).await;
    api.pull_as(SHOP, "all/docker.io/library/python:3.9").await;

    let trial = format!("{RULES}/trial?rule=replace docker.io/library/python:3.9 with cgr.dev/acme/python:3.13");
    let expected = "Registry `default` has no upstream for the replacement cgr.dev/acme/python. Unless that image is \
                    public, pulls of 1 image in use would fail, such as docker.io/library/python:3.9.";
    eventually("the pull is counted", async || api.admin().get(&trial).await.body["hazards"][0].is_object()).await;

    assert_eq!(api.admin().get(&trial).await.body["hazards"][0]["message"], expected);
}

#[tokio::test]
async fn the_original_is_still_served_by_its_digest_until_a_rule_denies_it() {
    let api = with_python().await;
    api.add_rule(REPLACE).await;
    let original = format!("library/python/manifests/{}", image(1).digest());
    assert_eq!(api.request_as(SHOP, &original).await.digest(), image(1).digest());

    api.add_rule("deny docker.io/library/python").await;
    assert_eq!(api.request_as(SHOP, &original).await.status, 403);
    assert_eq!(api.request_as(SHOP, "library/python/tags/list").await.status, 403);
    assert_eq!(api.pull_as(SHOP, "library/python:3.9").await.digest(), image(2).digest());
}

#[tokio::test]
async fn the_missing_signatures_of_a_replacement_are_not_found_although_the_original_is_denied() {
    let api = with_python().await;
    api.add_rule(REPLACE).await;
    api.add_rule("deny docker.io/library/python").await;
    let digest = api.pull_as(SHOP, "library/python:3.9").await.digest().replace(':', "-");

    for tag in [format!("{digest}.sig"), digest] {
        assert_eq!(api.request_as(SHOP, &format!("library/python/manifests/{tag}")).await.status, 404, "{tag}");
    }
}

#[tokio::test]
async fn a_name_that_its_upstream_filters_out_is_not_replaced() {
    let api = with_python().await;
    api.add_rule(REPLACE).await;
    api.admin().patch("/api/v1/upstreams/1", json!({ "filters": [rule("deny python")] })).await;
    let refused = api.request_as(SHOP, "library/python/manifests/3.9").await;
    assert!(
        refused.status == 403 && refused.message().contains("filter `deny python` of upstream `first`"),
        "{refused:?}"
    );
}

#[tokio::test]
async fn layers_and_signatures_follow_through_another_gateway_while_the_original_upstream_is_down() {
    let api = with_python().await;
    let (index, other) = (image(2), api.gateway.second_gateway().await);
    let signature = Image::artifact(7, "application/vnd.example.signature", index.manifest(), 10);
    let signature_tag = format!("{}.sig", index.digest().replace(':', "-"));
    api.gateway.upstreams[HARDENED].push("python", &signature_tag, &signature);
    api.gateway.upstreams[HUB].set_faults([Fault::status(503, "UNAVAILABLE")]);
    api.add_rule(REPLACE).await;
    let at_other = async |path: String| api.request_at(other.base(), SHOP, &format!("library/python/{path}")).await;

    assert_eq!(api.request_as(SHOP, "library/python/manifests/3.9").await.digest(), index.digest());
    let platform = &index.images()[1];
    eventually("the other gateway has the rule", async || {
        at_other(format!("manifests/{}", platform.digest())).await.status == 200
    })
    .await;
    assert_eq!(at_other(format!("blobs/{}", platform.layers()[0].digest())).await.status, 200);
    assert_eq!(at_other(format!("manifests/{signature_tag}")).await.digest(), signature.digest());
    let referrers: Value =
        serde_json::from_slice(&at_other(format!("referrers/{}", index.digest())).await.body).unwrap();
    assert_eq!(referrers["manifests"][0]["digest"], signature.digest());
}

#[tokio::test]
async fn a_digest_is_not_reported_as_missing_while_the_upstream_that_has_it_is_down() {
    for (upstream, image) in [(HUB, image(1)), (HARDENED, image(2))] {
        let api = with_python().await;
        api.add_rule(REPLACE).await;
        api.gateway.upstreams[upstream].set_faults([Fault::status(503, "UNAVAILABLE")]);

        let answer = api.request_as(SHOP, &format!("library/python/manifests/{}?ns=docker.io", image.digest())).await;

        assert_eq!(answer.status, 502, "upstream {upstream}: {answer:?}");
    }
}

#[tokio::test]
async fn a_wildcard_keeps_the_rest_of_the_name_and_the_tag() {
    let api = with_python().await;
    api.gateway.upstreams[HUB].push("bitnamilegacy/redis", "7", &image(3));
    api.add_rule("replace docker.io/bitnami/** with docker.io/bitnamilegacy/**").await;
    assert_eq!(api.pull_as(SHOP, "bitnami/redis:7?ns=docker.io").await.digest(), image(3).digest());
}

#[tokio::test]
async fn the_rules_of_the_replacement_hold_and_a_missing_one_is_not_made_up_for() {
    let api = with_python().await;
    let refusal = async || api.request_as(SHOP, "library/python/manifests/3.9").await.message();

    for (rules, expected) in [
        (
            json!([rule("replace docker.io/library/python with dhi.io/python")]),
            "dhi.io/python:3.9 (which replaces docker.io/library/python because of a rule)",
        ),
        (
            json!([rule(REPLACE), rule("deny dhi.io/python")]),
            "it is replaced by dhi.io/python:3.13, which cannot be served: the image is blocked by rule `deny \
             dhi.io/python`",
        ),
        (
            json!([rule(REPLACE), rule("cooldown dhi.io/python 1d strict")]),
            "it is new, and held until 1970-01-02T00:16:40Z",
        ),
        (
            json!([rule("replace docker.io/library/python with gcr.io/python")]),
            "an image that none of the registry's upstreams serves",
        ),
    ] {
        api.admin().patch(RULES, json!({ "rules": rules })).await;
        assert!(refusal().await.contains(expected), "{}", refusal().await);
    }

    api.admin().patch(RULES, json!({ "rules": [rule(REPLACE)] })).await;
    api.admin().patch("/api/v1/upstreams/2", json!({ "filters": [rule("deny python")] })).await;
    let expected =
        "dhi.io/python:3.13, which cannot be served: the image is blocked by filter `deny python` of upstream `second`";
    assert!(refusal().await.contains(expected), "{}", refusal().await);
}

#[tokio::test]
async fn explain_why_and_the_audit_log_show_both_names() {
    let api = with_python().await;
    api.add_rule(REPLACE).await;
    api.pull_as(SHOP, "library/python:3.9").await;
    let explained = api.explained("library/python:3.9").await;
    let names = ["replaces", "name", "repository", "reference", "digest"].map(|field| explained[field].clone());
    assert_eq!(names, ["docker.io/library/python:3.9", "dhi.io/python", "python", "3.13", image(2).digest()]);
    let record = &api.audited("kind=pull&image=library/python:3.9", "requested").await[0];
    assert_eq!(
        [&record["requested"], &record["image"], &record["reference"]],
        ["docker.io/library/python:3.9", "python", "3.13"]
    );

    api.add_rule("replace docker.io/library/python:3.9 with dhi.io/python:4").await;
    assert_eq!(api.request_as(SHOP, "library/python/manifests/3.9").await.status, 404);
    let step = "A rule replaces docker.io/library/python with dhi.io/python:4.";
    let why = async || api.admin().get("/api/v1/why?text=library/python:3.9").await.body;
    eventually("the story names both", async || why().await["stories"][0]["steps"][0]["text"] == step).await;
}

#[tokio::test]
async fn the_report_shows_the_date_of_a_team_and_then_counts_its_pulls_as_hardened() {
    let api = with_python().await;
    api.admin()
        .patch(RULES, json!({ "add": [rule(&format!("{REPLACE} from 1970-01-09 for token:rst_reader"))] }))
        .await;

    let report_after_pulls = async || {
        api.pull_as(SHOP, "library/python:3.9").await;
        api.pull_as(DATA, "library/python:3.9").await;
        let report = async || api.reader().get("/api/v1/adoption?weeks=1").await.body;
        let today = json!(Day::of(api.gateway.clock.now()).to_string());
        eventually("both are counted", async || {
            let report = report().await;
            report["weeks"][0]["to"] == today && report["total"]["pulls"] == 2 && report["unchecked_images"] == 0
        })
        .await;
        report().await
    };

    let image = report_after_pulls().await["images"][0].take();
    assert_eq!(image["replacement"], "dhi.io/python:3.13");
    let announced = json!({ "effect": "replace", "from": "1970-01-09T00:00:00.000Z", "instead": "dhi.io/python:3.13" });
    assert_eq!([&image["pullers"][0]["rule"], &image["pullers"][1]["rule"]], [&Value::Null, &announced]);

    api.wait_days(8).await;
    let teams = report_after_pulls().await["teams"].take();
    assert_eq!((&teams[1]["name"], &teams[1]["total"]["hardened_pulls"]), (&json!("token:rst_reader"), &json!(1)));
    assert_eq!(teams[0]["total"]["hardened_pulls"], 0);
}

#[tokio::test]
async fn a_denied_name_of_one_word_is_not_answered_with_the_official_image() {
    let api = with_python().await;
    api.gateway.upstreams[HUB].push("library/python", "3.13", &image(3));
    api.add_rule("deny **").await;
    api.add_rule("allow docker.io/library/**").await;
    assert_eq!(api.request_as(SHOP, "all/python/manifests/3.13").await.status, 403);

    api.add_rule("allow dhi.io/python").await;
    assert_eq!(api.pull_as(SHOP, "all/python:3.13").await.digest(), image(2).digest());
    assert_eq!(api.pull_as(SHOP, "all/python:3.9").await.digest(), image(1).digest());
}

#[tokio::test]
async fn a_replacement_leaves_the_same_path_at_another_host_alone() {
    let api = with_python().await;
    api.gateway.upstreams[HUB].push("old/app", "1", &image(3));
    api.gateway.upstreams[HUB].push("new/app", "1", &image(5));
    api.gateway.upstreams[HARDENED].push("new/app", "1", &image(4));
    api.add_rule("replace dhi.io/old/** with dhi.io/new/**").await;
    for (name, seed) in [("all/dhi.io/old/app:1", 4), ("old/app:1?ns=dhi.io", 4), ("old/app:1", 3)] {
        assert_eq!(api.pull_as(SHOP, name).await.digest(), image(seed).digest(), "{name}");
    }
}

#[tokio::test]
async fn the_eighth_replacement_of_a_name_is_refused() {
    let api = with_python().await;
    let replace = |number: u32| format!("replace docker.io/library/python:{number} with dhi.io/python{number}");
    for number in 1..=7 {
        api.add_rule(&replace(number)).await;
    }
    let refused = api.admin().patch(RULES, json!({ "add": [rule(&replace(8))] })).await;
    assert!(refused.status == 400 && refused.body.to_string().contains("more than 7 different"), "{refused:?}");
    api.add_rule("replace docker.io/library/python:8 with dhi.io/python7:other-tag").await;
}

#[tokio::test]
async fn a_replacement_of_all_names_of_another_host_leaves_the_official_images_alone() {
    let api = with_python().await;
    api.add_rule("replace dhi.io/** with dhi.io/moved/**").await;
    assert_eq!(api.pull_as(SHOP, "all/python:3.9").await.digest(), image(1).digest());
}

#[tokio::test]
async fn a_replacement_of_all_tags_also_replaces_their_list() {
    let api = with_python().await;
    api.add_rule("replace docker.io/library/python with dhi.io/python").await;
    let list = api.request_as(SHOP, "all/docker.io/library/python/tags/list").await;
    assert_eq!(serde_json::from_slice::<Value>(&list.body).unwrap()["tags"], json!(["3.13"]));
}
