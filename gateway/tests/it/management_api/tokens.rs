//! The endpoints that create, list and revoke tokens, and the one that describes the caller.

use std::time::Duration;

use roadstead_proto::configuration::registry::TokenId;
use roadstead_proto::configuration::token::TokenUse;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::time::Timestamp;
use serde_json::json;

use crate::support::api::{ApiFixture, Reply};
use crate::support::gateway::eventually;

#[tokio::test]
async fn a_token_is_created_used_and_revoked() {
    let api = ApiFixture::open().await;
    let admin = api.admin();

    let body = json!({ "name": "ci", "group_id": "other", "role": "maintainer", "expires_in_seconds": 60 });
    let created = admin.post("/api/v1/tokens", body).await;
    assert_eq!(created.status, 201);
    assert_eq!(
        Reply::keys(&created.body),
        ["created_at", "expires_at", "group_id", "id", "last_used_at", "name", "role", "token"]
    );
    assert_eq!((&created.body["group_id"], &created.body["role"]), (&json!(2), &json!("maintainer")));
    let token: &'static str = created.body["token"].as_str().unwrap().to_owned().leak();
    assert!(token.starts_with("rst_") && token.len() == 68);

    // The token is valid immediately at the gateway that created it.
    let client = api.client(Some(token));
    let who = client.get("/api/v1/whoami").await;
    let expected = json!({
        "kind": "token", "name": "ci", "token_id": created.id(), "group_id": 2, "role": "maintainer",
        "expires_at": created.body["expires_at"], "is_only_group": false, "has_public_url": false,
    });
    assert_eq!((who.status, &who.body), (200, &expected));

    let listed = admin.get("/api/v1/tokens?group_id=2").await;
    assert_eq!(listed.each("name"), [json!("rst_other_maintainer"), json!("rst_other_reader"), json!("ci")]);
    assert!(!listed.body.to_string().contains(token));

    let used = TokenUse { token: TokenId(created.id()), used_at: Timestamp(1_000_007) };
    api.gateway.meta.propose(Command::RecordTokenUses(vec![used])).await.unwrap();
    let listed = admin.get("/api/v1/tokens?group_id=2").await;
    assert_eq!(listed.each("last_used_at"), [json!(null), json!(null), json!("1970-01-01T00:16:40.007Z")]);

    let revoked = admin.delete(&format!("/api/v1/tokens/{}", created.id())).await;
    assert_eq!((revoked.status, revoked.body), (200, json!({ "unconfirmed_gateways": [] })));
    client.get("/api/v1/whoami").await.unauthorized();
    admin.delete(&format!("/api/v1/tokens/{}", created.id())).await.not_found();
}

#[tokio::test]
async fn a_token_expires() {
    let api = ApiFixture::open().await;
    let body = json!({ "name": "a", "group_id": 1, "role": "reader", "expires_in_seconds": 60 });
    let created = api.admin().post("/api/v1/tokens", body).await;
    let client = api.client(Some(created.body["token"].as_str().unwrap().to_owned().leak()));
    assert_eq!(client.get("/api/v1/whoami").await.status, 200);
    api.gateway.clock.advance(Duration::from_secs(60));
    client.get("/api/v1/whoami").await.unauthorized();
}

#[tokio::test]
async fn a_token_expires_after_90_days_unless_the_request_opts_out() {
    let api = ApiFixture::open().await;
    let admin = api.admin();

    let usual = admin.post("/api/v1/tokens", json!({ "name": "usual", "group_id": 1, "role": "reader" })).await;
    // The test's clock starts on 1 January.
    assert_eq!(usual.body["expires_at"], "1970-04-01T00:16:40.000Z");

    let mut fields = json!({ "name": "lasting", "group_id": 1, "role": "reader", "never_expires": true });
    let lasting = admin.post("/api/v1/tokens", fields.clone()).await;
    assert_eq!((lasting.status, &lasting.body["expires_at"]), (201, &json!(null)));

    fields["expires_in_seconds"] = json!(60);
    admin.post("/api/v1/tokens", fields).await.refused("never_expires", "cannot be combined with an expiry time");
}

#[tokio::test]
async fn an_expired_token_frees_its_name_at_once_and_is_removed_later() {
    let api = ApiFixture::open().await;
    let body = json!({ "name": "ci", "group_id": 1, "role": "reader", "expires_in_seconds": 60 });
    assert_eq!(api.admin().post("/api/v1/tokens", body.clone()).await.status, 201);
    api.gateway.clock.advance(Duration::from_secs(60));
    assert_eq!(api.admin().post("/api/v1/tokens", body).await.status, 201);

    api.gateway.clock.advance(Duration::from_secs(8 * 24 * 3600));
    let is_removed = async || api.gateway.configuration().await.tokens.iter().all(|token| token.name != "ci");
    eventually("the gateway removes the token", is_removed).await;
}

#[tokio::test]
async fn the_days_until_a_token_expires_are_reported_until_it_is_revoked() {
    const DAY: u64 = 24 * 3600;
    let api = ApiFixture::open().await;
    let create = async |name: &str, seconds: u64| {
        let body = json!({ "name": name, "group_id": 1, "role": "reader", "expires_in_seconds": seconds });
        api.admin().post("/api/v1/tokens", body).await
    };
    create("one-job", 3600).await;
    let created = create("ci", 90 * DAY).await;

    api.gateway.clock.advance(Duration::from_secs(70 * DAY));
    // The gateway's last answer from the metadata is now 70 days old, so it refuses tokens until the next one.
    eventually("tokens are accepted", async || api.admin().get("/api/v1/whoami").await.status == 200).await;
    let has_metric = async |part| api.gateway.counted("roadstead_token_days_left", part).await;
    eventually("the metric follows the clock", async || has_metric(r#"{group="default",token="ci"} 20"#).await).await;

    let owner = api.client(Some(created.body["token"].as_str().unwrap().to_owned().leak()));
    for (client, days) in [(api.admin(), vec![json!(20)]), (owner, vec![json!(20)]), (api.maintainer(), vec![])] {
        assert_eq!(client.get("/api/v1/expiries").await.each("days_left"), days);
    }

    api.admin().delete(&format!("/api/v1/tokens/{}", created.id())).await;
    eventually("no token has a metric", async || !has_metric("token=").await).await;
}

#[tokio::test]
async fn invalid_tokens_are_refused() {
    let api = ApiFixture::open().await;
    let admin = api.admin();
    let good = json!({ "name": "a", "group_id": 1, "role": "reader" });
    let post = async |name: &str, value: serde_json::Value| {
        let mut body = good.clone();
        body[name] = value;
        admin.post("/api/v1/tokens", body).await
    };

    post("name", json!(null)).await.malformed("name is missing");
    post("role", json!("owner")).await.malformed("role is invalid");
    post("group_id", json!("a//b")).await.malformed("group_id is invalid");
    post("group_id", json!(99)).await.not_found();
    post("name", json!(" ")).await.refused("name", "can't be blank");
    post("expires_at", json!("1970-01-01")).await.refused("expires_at", "must be in the future");
    post("expires_at", json!("soon")).await.malformed("expires_at is invalid");
    post("expires_in_seconds", json!(0)).await.refused("expires_in_seconds", "must be 1 or more");

    let mut both = good.clone();
    both["expires_at"] = json!("2100-01-01");
    both["expires_in_seconds"] = json!(1);
    admin.post("/api/v1/tokens", both).await.malformed("expires_at, expires_in_seconds are mutually exclusive");

    let named = post("expires_at", json!("2100-01-01T00:00:00Z")).await;
    assert_eq!(named.body["expires_at"], "2100-01-01T00:00:00.000Z");
    post("role", json!("admin")).await.refused("name", "has already been taken");
}

#[tokio::test]
async fn a_token_that_is_revoked_while_its_request_arrives_changes_nothing() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let api = ApiFixture::open().await;
    let body = json!({ "name": "late", "role": "reader", "group_id": 1 }).to_string();
    let mut client = tokio::net::TcpStream::connect(api.gateway.base().trim_start_matches("http://")).await.unwrap();
    let head = format!(
        "POST /api/v1/tokens HTTP/1.1\r\nhost: localhost\r\nprivate-token: rst_maintainer\r\nexpect: 100-continue\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    client.write_all(head.as_bytes()).await.unwrap();
    // The gateway asks for the body after it has checked the token.
    client.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()]).await.unwrap();
    assert_eq!(api.admin().delete("/api/v1/tokens/2").await.status, 200);
    client.write_all(body.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    client.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 401");
}

#[tokio::test]
async fn an_admin_may_choose_a_value_that_is_long_and_was_never_the_admin_token() {
    let api = ApiFixture::open().await;
    let create = async |name: &str, token: &str| {
        let fields = json!({ "name": name, "group_id": 1, "role": "reader", "token": token });
        api.admin().post("/api/v1/tokens", fields).await
    };
    let chosen = "rst_abcdefghijklmnopqrstuvwxyz012345";
    assert_eq!(create("chosen", chosen).await.status, 201);
    assert_eq!(api.client(Some(chosen)).get("/api/v1/whoami").await.body["name"], "chosen");

    let former = api.admin().post("/api/v1/admin_token", json!({})).await.body["token"].take();
    api.admin().post("/api/v1/admin_token", json!({})).await;
    for token in [chosen, former.as_str().unwrap(), &chosen[..35], &chosen[1..], &chosen.replace('m', ".")] {
        let refused = create("other", token).await;
        assert!(refused.body["message"]["token"].is_array(), "{token}: {refused:?}");
    }
}

#[tokio::test]
async fn a_secret_that_is_in_use_or_was_revoked_is_refused_and_can_be_checked_in_advance() {
    let api = ApiFixture::open().await;
    let admin = api.admin();
    let secret = format!("rst_{}", "a1".repeat(16));
    let body = json!({ "name": "ci", "group_id": 1, "role": "reader", "token": secret });
    let check = async || admin.post("/api/v1/secret_checks", json!({ "token": secret })).await;
    let taken = "has already been taken by a current or revoked token; choose a new value";

    assert_eq!(check().await.status, 204);
    let id = admin.post("/api/v1/tokens", body.clone()).await.id();
    check().await.refused("token", taken);

    admin.delete(&format!("/api/v1/tokens/{id}")).await;
    check().await.refused("token", taken);
    admin.post("/api/v1/tokens", body).await.refused("token", taken);
}
