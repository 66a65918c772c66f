//! The trial of a rule completes its short names, and questions what looks like a mistake.

use roadstead_api::RuleTrial;
use serde_json::json;

use super::helpers::{HARDENED, HUB, RULES, SHOP, image, with_python};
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
        ("deny *:latest", "deny **:latest"),
        ("deny py*", "deny docker.io/library/py*"),
        ("warn docker.io/python:3.*", "warn docker.io/library/python:3.*"),
        ("replace bitnami/** with legacy/**", "replace docker.io/bitnami/** with docker.io/legacy/**"),
    ] {
        assert_eq!(api.try_rule(short).await.body["rule"], full);
    }
    api.try_rule("allow *").await.refused("image", "`*` is ambiguous; write ** or docker.io/library/*");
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
    let doubt = format!("The digest {missing} does not exist, so pulls of the tag would fail.");
    assert_eq!(trial.body["doubts"], json!([doubt]));

    api.pull_as(SHOP, "all/dhi.io/python:3.13").await;
    eventually("the pull is counted", async || {
        let trial = api.try_rule("replace dhi.io/** with dhi.io/typo/**").await;
        warnings(&trial) == [missing_replacement("dhi.io/typo/python:3.13")]
    })
    .await;
    let without_the_tag = api.try_rule("replace dhi.io/python with docker.io/library/python").await;
    assert_eq!(warnings(&without_the_tag), [missing_replacement("docker.io/library/python:3.13")]);
}

fn warnings(reply: &Reply) -> Vec<String> {
    let trial: RuleTrial = serde_json::from_value(reply.body.clone()).unwrap();
    trial.warnings().into_iter().map(str::to_owned).collect()
}

fn missing_replacement(name: &str) -> String {
    format!("The replacement {name} does not exist. Pulls of 1 image in use would fail, such as dhi.io/python:3.13.")
}

/// Docker Hub's `python:3.9` is in use.
async fn with_python_in_use() -> ApiFixture {
    let api = with_python().await;
    api.pull_as(SHOP, "all/docker.io/library/python:3.9").await;
    eventually("the image is in use", async || api.hazard_of("deny docker.io/**").await.is_some()).await;
    api
}

impl ApiFixture {
    async fn hazard_of(&self, rule: &str) -> Option<String> {
        let trial = self.try_rule(rule).await;
        assert_eq!(trial.status, 200, "{trial:?}");
        trial.body["hazards"][0]["message"].as_str().map(str::to_owned)
    }
}

#[tokio::test]
async fn a_replacement_that_cannot_be_served_is_a_hazard_if_it_replaces_an_image_in_use() {
    let api = with_python_in_use().await;
    api.add_rule("deny dhi.io/banned").await;

    for (rule, expected) in [
        ("python:3.9 with dhi.io/python:3.13", None),
        ("python:3.9 with dhi.io/python:3.31", Some("The replacement dhi.io/python:3.31 does not exist.")),
        ("python:3.9 with quay.io/python:3.13", Some("Registry `default` has no upstream")),
        ("python:3.9 with dhi.io/banned:1", Some("The replacement is refused")),
        ("python:3.8 with dhi.io/python:3.31", None),
        ("python:3.9 with dhi.io/python:3.31 for nobody", None),
        ("python:3.9 with dhi.io/python:3.31 from 2999-01-01", None),
    ] {
        let hazard = api.hazard_of(&format!("replace docker.io/library/{rule}")).await;

        assert_eq!(hazard.is_some(), expected.is_some(), "{rule}: {hazard:?}");
        assert!(hazard.iter().all(|message| message.starts_with(expected.unwrap())), "{rule}: {hazard:?}");
    }
}

#[tokio::test]
async fn a_replacement_must_be_served_by_each_registry_that_the_rule_applies_to() {
    let api = with_python_in_use().await;
    api.add_registry(&[1]).await;
    let rule = "replace docker.io/library/python:3.9 with dhi.io/python:3.13";

    assert!(api.hazard_of(rule).await.unwrap().starts_with("Registry `ci` has no upstream"));
    assert_eq!(api.hazard_of(&format!("{rule} in default")).await, None);
}

#[tokio::test]
async fn a_name_that_was_only_ever_pulled_with_its_replacement_is_in_use() {
    let api = with_python().await;
    api.add_rule("replace docker.io/library/python:3 with dhi.io/python:3.13").await;
    api.pull_as(SHOP, "all/docker.io/library/python:3").await;

    let mistyped = "replace docker.io/library/python:3 with dhi.io/python:3.31";
    eventually("the edit is a hazard", async || api.hazard_of(mistyped).await.is_some()).await;
}

#[tokio::test]
async fn an_outage_of_the_upstream_of_a_replacement_causes_no_question() {
    let api = with_python_in_use().await;
    api.gateway.upstreams[HARDENED].stop().await;

    let trial = api.try_rule("replace docker.io/library/python:3.9 with dhi.io/python:3.31").await;

    assert_eq!(warnings(&trial), Vec::<String>::new());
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
