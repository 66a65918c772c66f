//! The endpoints that rotate signing keys and encrypt stored secrets with a new key.

use roadstead_base::secrets::encryption::{Keyring, Purpose};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use serde_json::json;

use crate::support::api::{ApiFixture, Reply, v4};
use crate::support::gateway::{GatewayFixture, KEY, eventually};

const KEYS: &str = "/api/v1/signing_keys";

impl ApiFixture {
    /// Waits until the gateway has created a key.
    async fn with_a_key(&self) {
        let has_one = async || self.admin().get(KEYS).await.each("signs") == [json!(true)];
        eventually("the gateway has created a signing key", has_one).await;
    }
}

#[tokio::test]
async fn signing_keys_are_rotated() {
    let api = ApiFixture::open().await;
    api.with_a_key().await;
    let admin = api.admin();
    let added = admin.post(KEYS, json!({})).await;
    assert_eq!((added.status, Reply::keys(&added.body)), (201, vec!["created_at", "id", "retired_at", "signs"]));
    assert_eq!((added.id(), &added.body["signs"]), (2, &json!(true)));
    assert_eq!(admin.get(KEYS).await.each("signs"), [json!(false), json!(true)]);
    assert_eq!(admin.delete(&format!("{KEYS}/2")).await.status, 204);
    assert_eq!(admin.get(KEYS).await.each("signs"), [json!(true), json!(false)]);
    // Deleting the last key creates a new one.
    assert_eq!(admin.delete(&format!("{KEYS}/1")).await.status, 204);
    assert_eq!(admin.get(KEYS).await.each("signs"), [json!(false), json!(false), json!(true)]);
    admin.delete(&format!("{KEYS}/99")).await.not_found();
    assert_eq!(admin.delete(&format!("{KEYS}/1")).await.status, 204, "it is so already");
}

#[tokio::test]
async fn secrets_are_encrypted_again_with_a_new_key() {
    let gateway = GatewayFixture::start().await;
    // A password that was stored under the old key.
    let old = Keyring::generate().unwrap();
    let mut settings = gateway.configuration().await.upstreams[0].settings.clone();
    settings.credentials = Some(old.credentials("robot", &Secret::new("hunter2")).unwrap());
    let id = gateway.configuration().await.upstreams[0].id;
    let update = Command::UpdateUpstream { id, settings, if_updated_at: None };
    gateway.meta.propose(update).await.unwrap();
    let gateway = gateway.with_keys(&format!("{KEY} {}", old.to_hex().expose())).await;
    let api = ApiFixture::over(gateway).await;
    api.with_a_key().await;
    let admin = api.admin();
    let current = Keyring::from_hex(KEY).unwrap().current().to_string();
    let before = old.current().to_string();
    let shown = admin.get("/api/v1/secrets").await;
    assert_eq!((shown.status, &shown.body["current_key"]), (200, &json!(current)));
    let under = |key: &str, count: u64| json!({ "key": key, "count": count });
    let mut listed = shown.body["sealed_under"].as_array().unwrap().clone();
    listed.sort_by_key(|entry| entry["key"] == json!(before));
    assert_eq!(listed, [under(&current, 1), under(&before, 1)]);

    let url = api.gateway.upstream().url();
    let twin = json!({ "url": url, "name": "twin", "username": "robot", "password": "hunter2" });
    let refused = admin.post(&v4("registries/1/upstreams"), twin).await;
    refused.refused("group", "already has an upstream with the same credentials");

    let epoch = api.gateway.configuration().await.upstreams[0].epoch;
    let resealed = admin.post("/api/v1/secrets/reseal", json!({})).await;
    assert_eq!((resealed.status, &resealed.body), (200, &json!({ "resealed": 1, "left": 0 })));
    let recorded = async || admin.audit_records("upstream_id=1").await.each("action") == [json!("upstream.reseal")];
    eventually("the change is in the audit log", recorded).await;
    assert_eq!(admin.get("/api/v1/secrets").await.body["sealed_under"], json!([under(&current, 2)]));
    let upstream = api.gateway.configuration().await.upstreams[0].clone();
    let credentials = upstream.settings.credentials.unwrap();
    let keyring = Keyring::from_hex(KEY).unwrap();
    assert_eq!(keyring.open(Purpose::UpstreamPassword, &credentials.password).unwrap().expose(), "hunter2");
    assert_eq!(credentials.id, GatewayFixture::credentials("robot", "hunter2").id);
    assert_eq!(upstream.epoch, epoch, "nothing that is cached is invalidated");
    assert_eq!(admin.post("/api/v1/secrets/reseal", json!({})).await.body, json!({ "resealed": 0, "left": 0 }));
}
