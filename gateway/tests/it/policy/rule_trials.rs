//! The trial of a rule completes its short names, and questions what looks like a mistake.

use serde_json::json;

use super::helpers::{HUB, RULES, SHOP, image, with_python};
use crate::support::api::{ApiFixture, Reply};
use crate::support::gateway::eventually;

impl ApiFixture {
    async fn try_rule(&self, text: &str) -> Reply {
        self.reader().get(&format!("{RULES}/trial?rule={text}")).await
    }
}

#[tokio::test]
async fn a_short_name_is_completed_if_it_can_mean_only_one_image() {
    let api = with_python().await;
    let choice = "`python` is ambiguous; write dhi.io/python or docker.io/library/python";
    api.try_rule("deny python").await.refused("image", choice);

    api.admin().patch("/api/v1/upstreams/2", json!({ "host_only": true })).await;
    for (short, full) in [
        ("deny python", "deny docker.io/library/python"),
        ("deny all/team/app", "deny docker.io/team/app"),
        ("deny cache.example.com/all/dhi.io/node", "deny dhi.io/node"),
        ("deny dhi.io", "deny dhi.io/**"),
        ("warn docker.io/python:3.*", "warn docker.io/library/python:3.*"),
        ("replace bitnami/** with legacy/**", "replace docker.io/bitnami/** with docker.io/legacy/**"),
    ] {
        assert_eq!(api.try_rule(short).await.body["rule"], full);
    }
}

#[tokio::test]
async fn a_missing_replacement_a_host_without_an_upstream_and_an_unknown_team_are_questioned() {
    let api = with_python().await;
    for (text, doubts) in [
        ("replace docker.io/python with dhi.io/python:3.13", json!([])),
        ("replace docker.io/python with dhi.io/python:4", json!(["The replacement dhi.io/python:4 does not exist."])),
        ("deny quay.io/app", json!(["No upstream serves the host of quay.io/app, so the rule matches no pulls."])),
        ("deny dhi.io/python for shop", json!(["No team `shop` has pulled in the last 28 days."])),
    ] {
        assert_eq!(api.try_rule(text).await.body["doubts"], doubts, "{text}");
    }
}

#[tokio::test]
async fn a_missing_pinned_digest_and_a_wildcard_that_replaces_a_pulled_image_by_nothing_are_questioned() {
    let api = with_python().await;
    let missing = image(9).digest().to_owned();
    let trial = api.try_rule(&format!("pin dhi.io/python:3.13 to {missing}")).await;
    assert_eq!(trial.body["doubts"], json!([format!("The digest {missing} does not exist.")]));

    api.pull_as(SHOP, "all/dhi.io/python:3.13").await;
    eventually("the pull is counted", async || {
        let trial = api.try_rule("replace dhi.io/** with dhi.io/typo/**").await;
        trial.body["doubts"] == json!(["The replacement dhi.io/typo/python:3.13 does not exist."])
    })
    .await;
    let without_the_tag = api.try_rule("replace dhi.io/python with docker.io/library/python").await;
    assert_eq!(
        without_the_tag.body["doubts"],
        json!(["The replacement docker.io/library/python:3.13 does not exist."])
    );
}

#[tokio::test]
async fn a_public_registry_joins_the_search_only_by_choice_or_through_the_api_of_gitlab() {
    let api = with_python().await;
    let url = api.gateway.upstreams[HUB].url();
    for (name, path, chosen, expected) in [
        ("quay.io", "/api/v1/registries/1/upstreams", None, true),
        ("ghcr.io", "/api/v1/registries/1/upstreams", Some(false), false),
        ("gcr.io", "/api/v4/virtual_registries/container/registries/1/upstreams", None, false),
    ] {
        let mut fields = json!({ "name": name, "url": format!("{url}/{name}") });
        if let Some(chosen) = chosen {
            fields["host_only"] = json!(chosen);
        }
        let id = api.admin().post(path, fields).await.id();
        assert_eq!(api.admin().get(&format!("/api/v1/upstreams/{id}")).await.body["host_only"], expected, "{name}");
    }
}

#[tokio::test]
async fn a_pattern_with_a_prefix_is_refused_and_does_not_become_a_rule_for_everything() {
    let api = with_python().await;
    for text in ["allow all/**", "allow cache.example.com/all/**"] {
        let advice =
            "starts with a registry prefix; remove it, and use `in REGISTRY` to limit the rule to that registry";
        api.try_rule(text).await.refused("image", advice);
    }
}
