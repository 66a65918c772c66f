//! Rules for some teams and from a date, and how they are changed.

use serde_json::json;

use super::{DATA, RULES, SHOP, image, rule};
use crate::management_api::ManagementWorld;
use crate::support::world::eventually;

#[tokio::test]
async fn a_rule_warns_its_team_until_its_date_and_refuses_it_from_then() {
    let office = ManagementWorld::open().await;
    office.world.upstream().push("app", "1", &image(1));
    let deny = json!({ "effect": "deny", "image": "app", "teams": ["token:rst_reader"], "from": "1970-01-03", "reason": "it is \"old\"" });
    office.maintainer().patch(RULES, json!({ "add": [deny] })).await;

    let warning = "this image will be refused by rule 1 of the registry (deny app from 1970-01-03 for token:rst_reader): it is 'old'";
    assert_eq!(office.pull_as(SHOP, "app:1").await.header("warning"), format!("299 - \"{warning}\""));
    assert_eq!(office.pull_as(DATA, "app:1").await.header("warning"), "");
    assert_eq!(office.audited("kind=pull", "warning").await[0]["warning"], warning);
    assert_eq!(office.explained("app:1&team=token:rst_reader").await["warning"], warning);

    office.wait_days(2).await;
    let refused = office.request_as(SHOP, "app/manifests/1").await;
    assert!(refused.status == 403 && refused.message().contains("rule 1 of the registry"), "{refused:?}");
    assert_eq!(office.request_as(SHOP, &format!("app/manifests/{}", image(1).digest())).await.status, 403);
    office.pull_as(DATA, "app:1").await;
    assert!(office.explained("app:1").await["refused"].is_null());
    assert!(office.explained("app:1&team=token:rst_reader").await["refused"].is_string());
}

#[tokio::test]
async fn a_team_of_another_group_gets_no_exception_by_its_name() {
    let office = ManagementWorld::open().await;
    office.world.upstream().push("app", "1", &image(1));
    office.add_rule("deny app").await;
    office.add_rule("allow app for token:rst_*").await;
    office.pull_as(SHOP, "app:1").await;
    assert_eq!(office.request_as("rst_other_reader", "app/manifests/1").await.status, 403);
}

#[tokio::test]
async fn a_trial_counts_the_pulls_that_the_rule_would_decide() {
    let office = ManagementWorld::open().await;
    office.world.upstream().push("app", "1", &image(1));
    for token in [SHOP, SHOP, DATA] {
        office.pull_as(token, "app:1").await;
    }
    let hit = async |text: &str| office.reader().get(&format!("{RULES}/trial?rule={text}")).await.body["pulls"].clone();
    eventually("the pulls are counted", async || hit("warn app").await == 3).await;
    assert_eq!(hit("replace app with b from 1999-01-01 for token:rst_reader").await, 2);
    office.add_rule("allow app:1 for token:rst_reader").await;
    assert_eq!([hit("deny app").await, hit("cooldown ** 3d").await, hit("deny app:2").await], [1, 3, 0]);
}

#[tokio::test]
async fn rules_that_are_added_at_the_same_time_all_stay() {
    let office = ManagementWorld::open().await;
    let texts: Vec<_> = (0..20).map(|number| format!("warn app{number}")).collect();
    futures::future::join_all(texts.iter().map(|text| office.add_rule(text))).await;
    assert_eq!(office.reader().get("/api/v1/registries/1").await.body["rules"].as_array().unwrap().len(), 20);
}

#[tokio::test]
async fn a_new_rule_takes_the_place_of_one_with_its_subject_and_invalid_ones_are_refused() {
    let office = ManagementWorld::open().await;
    office.add_rule("deny app for a").await;
    office.add_rule("deny app for b").await;
    let change = json!({ "add": [rule("replace app with b for a")], "remove": ["deny  app for b"] });
    assert_eq!(office.maintainer().patch(RULES, change).await.body, json!([rule("replace app with b for a")]));

    for (path, body, reason) in [
        (RULES, json!({ "remove": ["deny app"] }), "does not have: deny app"),
        (RULES, json!({ "add": [rule("deny docker.io/library/app")] }), "image must have no host"),
        (RULES, json!({ "add": [rule("deny app until 1970-01-01")] }), "has passed"),
        (RULES, json!({ "add": [{ "effect": "cooldown", "image": "a" }] }), "delay is required"),
        ("/api/v1/registries/1", json!({ "rules": vec![rule("deny a"); 129] }), "are more than 128"),
        ("/api/v1/upstreams/1", json!({ "rules": [rule("deny a for shop")] }), "add this rule to a registry"),
    ] {
        let refused = office.maintainer().patch(path, body).await;
        assert!(refused.status == 400 && refused.body.to_string().contains(reason), "{reason}: {}", refused.body);
    }
}
