//! What the API says about gateways and regions whose records an answer lacks.

use serde_json::json;

use super::helpers::image;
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
    for path in [by_digest.as_str(), "/api/v1/pullers?image=never/pulled", "/api/v1/audit/events?image=never/pulled"] {
        let answer = api.maintainer().get(path).await.body;
        assert_eq!(answer["coverage"]["gaps"][0]["gateway"], "lost", "{path}: {answer}");
    }
    for path in ["/api/v1/audit/export?format=csv", "/api/v1/pullers?format=csv", "/api/v1/usage?format=csv"] {
        let url = format!("{}{path}", api.gateway.base());
        let export = api.gateway.request_url(reqwest::Method::GET, &url, &[("private-token", "rst_maintainer")]).await;
        assert_eq!(export.header("x-incomplete"), "true", "{path}");
    }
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
