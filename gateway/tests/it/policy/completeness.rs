//! What the API says about gateways and regions whose records an answer lacks.

use roadstead_api::RuleTrial;
use serde_json::json;

use super::helpers::{RULES, image};
use super::recalls::with_poison;
use crate::support::api::ApiFixture;
use crate::support::gateway::eventually;

impl ApiFixture {
    pub(super) async fn until_gateways(&self, count: usize) {
        let gateways = async || self.admin().get("/api/v1/cluster").await.body["gateways"].as_array().unwrap().len();
        eventually("all gateways know each other", async || gateways().await == count).await;
    }
}

#[tokio::test]
async fn every_answer_names_a_gateway_that_has_disappeared() {
    let api = with_poison().await;
    let lost = api.gateway.peer_named("lost").await;
    api.until_gateways(2).await;
    assert_eq!(api.maintainer().get("/api/v1/coverage").await.body["gaps"], json!([]));

    lost.kill_and_end_session(&api.gateway).await;

    let by_digest = format!("/api/v1/pullers?image={}", image(2).digest());
    for path in [
        by_digest.as_str(),
        "/api/v1/pullers?image=never/pulled",
        "/api/v1/audit/events?image=never/pulled",
        "/api/v1/adoption",
        "/api/v1/groups/1/rules/trial?rule=deny corp.example/unused",
    ] {
        let answer = api.maintainer().get(path).await.body;
        assert_eq!(answer["coverage"]["gaps"][0]["gateway"], "lost", "{path}: {answer}");
    }
    for path in [
        "/api/v1/audit/export?format=csv",
        "/api/v1/pullers?format=csv",
        "/api/v1/usage?format=csv",
        "/api/v1/adoption?format=csv",
    ] {
        let url = format!("{}{path}", api.gateway.base());
        let export = api.gateway.request_url(reqwest::Method::GET, &url, &[("private-token", "rst_maintainer")]).await;
        assert_eq!(export.header("x-incomplete"), "true", "{path}");
    }
}

#[tokio::test]
async fn an_open_gap_is_a_hazard_and_one_that_has_ended_is_only_named() {
    let api = with_poison().await;
    let tried = async |name: &str| -> RuleTrial {
        let reply = api.maintainer().get(&format!("{RULES}/trial?rule=deny corp.example/{name}")).await;
        serde_json::from_value(reply.body).unwrap()
    };
    let names_gap = |text: &str| text.contains("Records of gateway lost in region");
    let lost = api.gateway.peer_named("lost").await;
    api.until_gateways(2).await;
    let unused = tried("unused").await;
    assert!(unused.hazards.is_empty() && !names_gap(&unused.notes.concat()), "{unused:?}");

    lost.kill_and_end_session(&api.gateway).await;
    let unused = tried("unused").await;
    assert!(names_gap(&unused.hazards[0].message), "{unused:?}");

    api.wait_days(2).await;
    let (unused, in_use) = (tried("unused").await, tried("app").await);
    assert!(unused.hazards.is_empty() && names_gap(&unused.notes.concat()), "{unused:?}");
    assert!(names_gap(&in_use.hazards[0].message), "{in_use:?}");
}

#[tokio::test]
async fn only_the_audit_log_leaves_out_other_regions_and_says_so() {
    let api = with_poison().await;
    let _far = api.gateway.peer_in("far", |store| store).await;
    api.until_gateways(2).await;

    let log = api.maintainer().get("/api/v1/audit/events").await.body["coverage"].clone();
    assert!(log["region"].is_string(), "{log}");
    assert_eq!(
        [&log["other_regions"], &log["pending_gateways"], &log["gaps"]],
        [&json!(["far"]), &json!([]), &json!([])]
    );

    let counts = api.maintainer().get("/api/v1/pullers").await.body["coverage"].clone();
    assert_eq!([&counts["region"], &counts["other_regions"], &counts["gaps"]], [&json!(null), &json!([]), &json!([])]);
}
