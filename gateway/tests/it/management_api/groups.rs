//! The endpoints for groups, and the one that creates an upstream without a registry.

use serde_json::json;

use crate::support::api::{ApiFixture, of_group, v4};

#[tokio::test]
async fn a_group_is_created_once_and_found_by_path_or_number() {
    let api = ApiFixture::open().await;
    let admin = api.admin();
    let created = admin.post("/api/v1/groups", json!({ "path": "a/b" })).await;
    assert_eq!(created.status, 201, "{created:?}");
    for name in ["a%2Fb".to_owned(), created.id().to_string()] {
        assert_eq!(admin.get(&format!("/api/v1/groups/{name}")).await.body, created.body);
    }
    let again = admin.post("/api/v1/groups", json!({ "path": "a/b" })).await;
    let taken = "has already been taken";
    let expected =
        json!({ "code": "already_exists", "field": "path", "reason": taken, "message": { "path": [taken] } });
    assert_eq!(again.body, expected);
    for path in ["7", "a b", "", "a//b"] {
        assert_eq!(admin.post("/api/v1/groups", json!({ "path": path })).await.status, 400, "{path}");
    }
}

#[tokio::test]
async fn only_an_empty_group_is_deleted() {
    let api = ApiFixture::open().await;
    let admin = api.admin();
    let refusal =
        async |group: &str| admin.delete(&format!("/api/v1/groups/{group}")).await.body["message"]["group"].to_string();
    assert!(refusal("default").await.contains("admin token"));

    let group = admin.post("/api/v1/groups", json!({ "path": "team" })).await.id();
    let registry = admin.post(&of_group("team", "registries"), json!({ "name": "ci" })).await.id();
    let upstream = json!({ "group_id": "team", "name": "hub", "url": "http://127.0.0.1:1" });
    let upstream = admin.post("/api/v1/upstreams", upstream).await.id();
    let token = admin.post("/api/v1/tokens", json!({ "group_id": "team", "name": "ci", "role": "reader" })).await.id();
    let provider = json!({ "name": "p", "kind": "generic", "issuer": "https://i.example", "audience": "a" });
    let provider = admin.post("/api/v1/identity_providers", provider).await.id();
    let rule = json!({ "provider_id": provider, "claims": { "sub": "a" }, "group_id": "team", "role": "reader" });
    let rule = admin.post("/api/v1/sign_in_rules", rule).await.id();
    let rules = json!([{ "project": "a/**", "group_id": "team", "role": "reader" }]);
    admin.put("/api/v1/gitlab", json!({ "url": "https://gitlab.example", "rules": rules })).await;
    let policy = format!("/api/v4/groups/{group}/-/virtual_registries/cleanup/policy");
    assert_eq!(admin.post(&policy, json!({ "enabled": true })).await.status, 201);

    for (reason, object) in [
        ("registries", v4(&format!("registries/{registry}"))),
        ("upstreams", v4(&format!("upstreams/{upstream}"))),
        ("tokens", format!("/api/v1/tokens/{token}")),
        ("sign-in rule", format!("/api/v1/sign_in_rules/{rule}")),
        ("GitLab", "/api/v1/gitlab".to_owned()),
    ] {
        let refusal = refusal("team").await;
        assert!(refusal.contains(reason), "{reason}: {refusal}");
        assert!((200..300).contains(&admin.delete(&object).await.status), "{object}");
    }
    assert_eq!(admin.delete("/api/v1/groups/team").await.status, 204);
    assert_eq!(admin.get("/api/v1/groups/team").await.status, 404);

    // A group with the same number starts without the policy.
    admin.post(&of_group(&group.to_string(), "registries"), json!({ "name": "ci" })).await;
    assert_eq!(admin.get(&policy).await.status, 404);
}

#[tokio::test]
async fn an_upstream_is_created_without_a_registry() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let rules = json!([{ "effect": "deny", "image": "a", "tag": null, "instead": null, "reason": null }]);
    let fields = json!({ "group_id": 1, "name": "inner", "url": "http://127.0.0.1:1", "filters": rules });
    let created = maintainer.post("/api/v1/upstreams", fields.clone()).await;
    assert_eq!(created.body["filters"], rules, "{created:?}");
    assert_eq!(created.body["registry_upstreams"], json!([]));
    assert_eq!(maintainer.post("/api/v1/upstreams", fields).await.status, 400, "the same address and account");
}
