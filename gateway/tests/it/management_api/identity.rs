//! The endpoints for identity providers and sign-in rules. Signing in with their tokens is tested in `jobs`.

use serde_json::json;

use crate::support::api::{ApiFixture, Reply};

const PROVIDERS: &str = "/api/v1/identity_providers";
const RULES: &str = "/api/v1/sign_in_rules";
const GITLAB: &str = "/api/v1/gitlab";

fn provider() -> serde_json::Value {
    json!({ "name": "gitlab", "kind": "gitlab", "issuer": "https://gitlab.example", "audience": "roadstead" })
}

#[tokio::test]
async fn providers_and_their_rules_are_managed() {
    let api = ApiFixture::open().await;
    let admin = api.admin();
    let created = admin.post(PROVIDERS, provider()).await;
    assert_eq!(created.status, 201);
    assert_eq!(
        Reply::keys(&created.body),
        ["audience", "created_at", "id", "issuer", "jwks_url", "kind", "name", "updated_at"]
    );
    assert_eq!((&created.body["kind"], &created.body["jwks_url"]), (&json!("gitlab"), &json!(null)));
    let provider_path = format!("{PROVIDERS}/{}", created.id());
    admin.post(PROVIDERS, provider()).await.refused("name", "has already been taken");
    let mut other = provider();
    other["kind"] = json!("generic");
    other["jwks_url"] = json!("https://gitlab.example/keys");
    let replaced = admin.put(&provider_path, other).await;
    assert_eq!((replaced.status, &replaced.body["jwks_url"]), (200, &json!("https://gitlab.example/keys")));
    assert_eq!(admin.get(&provider_path).await.body, replaced.body);
    assert_eq!(admin.get(PROVIDERS).await.each("kind"), [json!("generic")]);

    let rule = json!({
        "provider_id": created.id(), "claims": { "project_path": "platform/**", "ref_protected": true },
        "group_id": "default", "role": "reader",
    });
    let ruled = admin.post(RULES, rule.clone()).await;
    assert_eq!(ruled.status, 201, "{ruled:?}");
    assert_eq!(
        Reply::keys(&ruled.body),
        ["claims", "created_at", "group_id", "id", "provider_id", "role", "updated_at"]
    );
    assert_eq!(ruled.body["claims"], json!({ "project_path": "platform/**", "ref_protected": "true" }));

    let mut wider = rule;
    wider["role"] = json!("maintainer");
    let path = format!("{RULES}/{}", ruled.id());
    assert_eq!(admin.put(&path, wider).await.body["role"], "maintainer");
    assert_eq!(admin.get(RULES).await.each("role"), [json!("maintainer")]);

    // Deleting a provider deletes its rules.
    assert_eq!(admin.delete(&provider_path).await.status, 204);
    admin.get(&path).await.not_found();
    admin.get(&provider_path).await.not_found();
    admin.put(&provider_path, provider()).await.not_found();
    admin.delete(&provider_path).await.not_found();
    admin.delete(&path).await.not_found();
}

#[tokio::test]
async fn invalid_providers_and_rules_are_refused() {
    let api = ApiFixture::open().await;
    let admin = api.admin();

    let mut body = provider();
    body["issuer"] = json!("gitlab.example");
    let refused = admin.post(PROVIDERS, body).await;
    assert!(refused.body["message"]["issuer"][0].as_str().unwrap().starts_with("must be an http or https URL"));

    let mut body = provider();
    body["kind"] = json!("saml");
    admin.post(PROVIDERS, body).await.malformed("kind is invalid");

    let id = admin.post(PROVIDERS, provider()).await.id();
    let rule = |provider: u64, claims: serde_json::Value, group: u64| json!({ "provider_id": provider, "claims": claims, "group_id": group, "role": "reader" });
    let good = json!({ "sub": "a" });
    admin.post(RULES, rule(99, good.clone(), 1)).await.not_found();
    admin.post(RULES, rule(id, good, 99)).await.not_found();
    admin.post(RULES, rule(id, json!({}), 1)).await.refused("claims", "must have 1 to 20 claims");
    admin.post(RULES, rule(id, json!({ "sub": "" }), 1)).await.refused("claims", "sub can't be blank");
    admin.post(RULES, rule(id, json!({ "sub": ["a"] }), 1)).await.malformed("claims is invalid");
    admin.post(RULES, rule(id, json!("sub"), 1)).await.malformed("claims is invalid");
}

#[tokio::test]
async fn the_gitlab_instance_is_configured() {
    let api = ApiFixture::open().await;
    let admin = api.admin();
    admin.get(GITLAB).await.not_found();

    let body = json!({
        "url": "https://gitlab.example",
        "rules": [{ "project": "platform/**", "group_id": "other", "role": "reader" }],
    });
    let put = admin.put(GITLAB, body).await;
    assert_eq!((put.status, Reply::keys(&put.body)), (200, vec!["rules", "updated_at", "url"]));
    assert_eq!(put.body["rules"], json!([{ "project": "platform/**", "group_id": 2, "role": "reader" }]));
    assert_eq!(admin.get(GITLAB).await.body, put.body);

    let with = |rules: serde_json::Value| json!({ "url": "https://gitlab.example", "rules": rules });
    let unknown = with(json!([{ "project": "a", "group_id": 99, "role": "reader" }]));
    admin.put(GITLAB, unknown).await.not_found();
    admin.put(GITLAB, with(json!([{ "project": "a" }]))).await.malformed("rules is invalid");
    let blank = with(json!([{ "project": "", "group_id": 1, "role": "reader" }]));
    let blank = admin.put(GITLAB, blank).await;
    blank.refused("rules", "rule 1: project can't be blank");
    assert_eq!(blank.body["rule"], json!({ "number": 1, "field": "project", "reason": "can't be blank" }));

    assert_eq!(admin.delete(GITLAB).await.status, 204);
    admin.get(GITLAB).await.not_found();
}
