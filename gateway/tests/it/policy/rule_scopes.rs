//! Rules for some teams, in one registry and from a date, and how they are changed.

use serde_json::json;

use super::helpers::{DATA, RULES, SHOP, image, rule, with_one_upstream};
use crate::support::api::v4;
use crate::support::gateway::eventually;

#[tokio::test]
async fn a_rule_warns_its_team_until_its_date_and_refuses_it_from_then() {
    let api = with_one_upstream().await;
    api.gateway.upstream().push("app", "1", &image(1));
    let deny = json!({ "effect": "deny", "image": "corp.example/app", "teams": ["token:rst_reader"], "from": "1970-01-03", "reason": "it is \"old\" – ask Zoë" });
    api.admin().patch(RULES, json!({ "add": [deny] })).await;

    let warning = "this image will be refused by rule `deny corp.example/app from 1970-01-03 for token:rst_reader`: it is 'old' – ask Zoë";
    assert_eq!(api.pull_as(SHOP, "app:1").await.header("warning"), format!("299 - \"{warning}\""));
    assert_eq!(api.pull_as(DATA, "app:1").await.header("warning"), "");
    assert_eq!(api.audited("kind=pull", "warning").await[0]["warning"], warning);
    assert_eq!(api.explained("app:1&team=token:rst_reader").await["warning"], warning);

    api.wait_days(2).await;
    let refused = api.request_as(SHOP, "app/manifests/1").await;
    assert!(refused.status == 403 && refused.message().contains("blocked by rule `deny "), "{refused:?}");
    assert_eq!(api.request_as(SHOP, &format!("app/manifests/{}", image(1).digest())).await.status, 403);
    api.pull_as(DATA, "app:1").await;
    assert!(api.explained("app:1").await["refused"].is_null());
    assert!(api.explained("app:1&team=token:rst_reader").await["refused"].is_string());
}

#[tokio::test]
async fn an_explanation_for_a_team_applies_the_rules_for_its_token() {
    let api = with_one_upstream().await;
    api.add_rule("deny corp.example/app for token:rst_reader").await;
    assert!(api.explained("app:1&team=rst_reader").await["refused"].is_string());
    assert!(api.explained("app:1&team=shop").await["refused"].is_null());

    api.admin().patch("/api/v1/groups/1/teams", json!({ "teams": { "shop": ["token:rst_reader"] } })).await;
    assert!(api.explained("app:1&team=shop").await["refused"].is_string());
}

#[tokio::test]
async fn a_team_of_another_group_gets_no_exception_by_its_name() {
    let api = with_one_upstream().await;
    api.gateway.upstream().push("app", "1", &image(1));
    api.add_rule("deny corp.example/app").await;
    api.add_rule("allow corp.example/app for token:rst_*").await;
    api.pull_as(SHOP, "app:1").await;
    assert_eq!(api.request_as("rst_other_reader", "app/manifests/1").await.status, 403);
}

#[tokio::test]
async fn a_rule_for_one_registry_follows_its_name_and_is_deleted_with_it() {
    let api = with_one_upstream().await;
    api.gateway.upstream().push("app", "1", &image(1));
    let registry = v4(&format!("registries/{}", api.add_registry(&[1]).await));
    api.add_rule("deny corp.example/app in ci").await;
    let status = async |prefix: &str| api.request_as(SHOP, &format!("{prefix}/app/manifests/1")).await.status;
    assert_eq!([status("all").await, status("ci").await], [200, 403]);

    api.maintainer().patch(&registry, json!({ "name": "qa" })).await;
    assert_eq!(api.reader().get(RULES).await.body, json!([rule("deny corp.example/app in qa")]));
    assert_eq!([status("all").await, status("qa").await], [200, 403]);

    api.maintainer().delete(&registry).await;
    assert_eq!(api.reader().get(RULES).await.body, json!([]));
}

#[tokio::test]
async fn a_trial_counts_the_pulls_that_the_rule_would_decide() {
    let api = with_one_upstream().await;
    api.gateway.upstream().push("app", "1", &image(1));
    for token in [SHOP, SHOP, DATA] {
        api.pull_as(token, "app:1").await;
    }
    let hit = async |text: &str| api.reader().get(&format!("{RULES}/trial?rule={text}")).await.body["pulls"].clone();
    eventually("the pulls are counted", async || hit("warn app").await == 3).await;
    assert_eq!(hit("replace app with b from 1999-01-01 for token:rst_reader").await, 2);
    api.add_rule("allow corp.example/app:1 for token:rst_reader").await;
    assert_eq!([hit("deny app").await, hit("cooldown ** 3d").await, hit("deny app:2").await], [1, 3, 0]);
}

#[tokio::test]
async fn rules_that_are_added_at_the_same_time_all_stay() {
    let api = with_one_upstream().await;
    let texts: Vec<_> = (0..20).map(|number| format!("warn corp.example/app{number}")).collect();
    futures::future::join_all(texts.iter().map(|text| api.add_rule(text))).await;
    assert_eq!(api.reader().get(RULES).await.each("image").len(), 20);
}

#[tokio::test]
async fn a_new_rule_takes_the_place_of_one_with_its_subject_and_invalid_ones_are_refused() {
    let api = with_one_upstream().await;
    api.add_rule("deny corp.example/app for a").await;
    api.add_rule("deny corp.example/app for b").await;
    let replace = rule("replace corp.example/app with corp.example/b for a");
    let change = json!({ "add": [replace], "remove": ["deny  corp.example/app for b"] });
    assert_eq!(api.admin().patch(RULES, change).await.body, json!([replace]));

    for (path, body, reason) in [
        (RULES, json!({ "remove": ["deny corp.example/app"] }), "there is no rule `deny corp.example/app`"),
        (RULES, json!({ "add": [rule("deny app")] }), "image must be a full name"),
        (RULES, json!({ "add": [rule("deny docker.io/app")] }), "must be written as docker.io/library/app"),
        (RULES, json!({ "add": [rule("replace ** with b")] }), "instead must be a full name"),
        (RULES, json!({ "add": [rule("deny ** in theirs")] }), "`theirs` is not one of the registries"),
        (RULES, json!({ "add": [rule("deny ** until 1970-01-01")] }), "must be in the future"),
        (RULES, json!({ "add": [{ "effect": "cooldown", "image": "a" }] }), "delay is required"),
        (RULES, json!({ "rules": vec![rule("deny **"); 2001] }), "must have at most 2000 entries"),
        ("/api/v1/upstreams/1", json!({ "filters": [rule("deny a for shop")] }), "add this rule to the group"),
    ] {
        let refused = api.maintainer().patch(path, body).await;
        assert!(refused.status == 400 && refused.body.to_string().contains(reason), "{reason}: {}", refused.body);
    }
}
