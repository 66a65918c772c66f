//! Webhooks hear once of what happens to the images that their teams use.

use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use roadstead_synthetic::registry::Fault as UpstreamFault;
use serde_json::{Value, json};

use super::checks::{fail_a_new_image, with_a_passed_image, with_a_scanned_image};
use super::helpers::{DATA, SHOP, image, with_one_upstream};
use crate::support::api::ApiFixture;
use crate::support::gateway::{eventually, pause_time};
use crate::support::webhook_receiver::{Fault, Receiver};

const WEBHOOKS: &str = "/api/v1/groups/1/webhooks";
const MINUTE: Duration = Duration::from_mins(1);

impl ApiFixture {
    pub(super) async fn add_webhook(&self, mut fields: Value) -> Receiver {
        let receiver = Receiver::start().await;
        fields["address"] = json!(receiver.address);
        let added = self.maintainer().put(WEBHOOKS, fields).await;
        assert!(added.body["secret"].is_string(), "{added:?}");
        receiver
    }

    async fn until_first_webhook(&self, field: &str, holds: impl Fn(&Value) -> bool) {
        eventually(field, async || holds(&self.maintainer().get(WEBHOOKS).await.body[0][field])).await;
    }

    /// Waits for this many further notices to the first webhook, and returns them.
    pub(super) async fn next_notices(&self, receiver: &Receiver, count: usize) -> Vec<Value> {
        self.until_first_webhook("pending", |pending| pending == count).await;
        let earlier = receiver.notices().len();
        self.wait(10 * MINUTE).await;
        self.until_first_webhook("pending", |pending| pending == 0).await;
        let notices = receiver.notices().split_off(earlier);
        assert_eq!(notices.len(), count);
        notices
    }
}

#[tokio::test]
async fn notices_are_signed_come_from_one_gateway_and_reach_only_the_teams_concerned() {
    pause_time();
    let api = with_one_upstream().await;
    for seed in [1, 2] {
        api.pull_after_a_night_with(&image(seed)).await;
    }
    let _second = api.gateway.second_gateway().await;
    let shop = api.add_webhook(json!({ "name": "a", "teams": ["token:rst_reader"] })).await;
    let data = api.add_webhook(json!({ "name": "b", "teams": ["token:rst_maintainer"] })).await;
    api.add_rule("deny corp.example/app from 1970-01-08").await;
    api.add_rule("deny corp.example/unused from 1970-01-08").await;
    api.recall_without_hold(image(2).digest()).await;

    let notices = api.next_notices(&shop, 2).await;
    let recalled = &notices[0];
    assert_eq!([&recalled["image"], &recalled["digest"]], ["corp.example/app", image(2).digest()]);
    assert_eq!(recalled["teams"], json!(["token:rst_reader"]));
    let text = json!(shop.inbox().accepted).to_string();
    assert!(
        text.contains("was recalled: it is poisoned") && text.contains("will be refused from 1970-01-08"),
        "{text}"
    );
    assert!(shop.inbox().attempts[0]["webhook-signature"].as_bytes().starts_with(b"v1,"));
    assert_eq!((shop.inbox().attempts.len(), data.inbox().attempts.len()), (2, 0));
}

#[tokio::test]
async fn a_receiver_that_hangs_redirects_or_is_down_for_an_hour_gets_its_notice_once_it_is_back() {
    pause_time();
    let mut api = with_one_upstream().await;
    for seed in [1, 2] {
        api.pull_after_a_night_with(&image(seed)).await;
    }
    let (receiver, elsewhere) = (api.add_webhook(json!({ "name": "chat" })).await, Receiver::start().await);

    api.recall_without_hold(image(2).digest()).await;
    api.until_first_webhook("pending", |pending| pending == 1).await;
    let redirect = Fault::RedirectTo(elsewhere.address.clone());
    for (fault, said) in [(Fault::Hang, "did not respond"), (redirect, "a redirect"), (Fault::Unavailable, "503")] {
        receiver.inbox().fault = Some(fault);
        let before = receiver.inbox().attempts.len();
        api.wait(20 * MINUTE).await;
        eventually("it is tried", async || receiver.inbox().attempts.len() > before).await;
        api.pull_as(SHOP, "app:1").await;
        api.until_first_webhook("error", |error| error.to_string().contains(said)).await;
    }

    api.gateway.restart().await;
    receiver.inbox().fault = None;
    assert_eq!(api.next_notices(&receiver, 1).await[0]["kind"], "recalled");
    let inbox = receiver.inbox();
    assert!(inbox.attempts.iter().all(|headers| headers["webhook-id"] == inbox.attempts[0]["webhook-id"]));
    assert_eq!((inbox.accepted.len(), elsewhere.inbox().attempts.len()), (1, 0));
}

#[tokio::test]
async fn a_failed_check_and_a_new_finding_are_each_told_once() {
    pause_time();
    let api = with_one_upstream().await;
    let worker = with_a_scanned_image(&api).await;
    let receiver = api.add_webhook(json!({ "name": "chat" })).await;
    fail_a_new_image(&api, &worker).await;
    api.wait(MINUTE).await;
    worker.finish(&image(2), false, &[]).await;
    let failed = api.next_notices(&receiver, 1).await.remove(0);
    assert_eq!(
        [&failed["kind"], &failed["digest"], &failed["new_digest"]],
        ["failed", image(1).digest(), image(2).digest()]
    );

    api.recall_without_hold(image(2).digest()).await;
    api.wait_days(1).await;
    worker.finish(&image(1), false, &["CVE-2027-1234"]).await;
    assert!(api.next_notices(&receiver, 1).await[0]["text"].to_string().contains("CVE-2027-1234"));
    assert_eq!(receiver.notices().len(), 2);
}

#[tokio::test]
async fn a_tag_in_use_is_followed_without_a_pull_when_it_moves_and_when_it_vanishes() {
    pause_time();
    let api = with_one_upstream().await;
    api.add_rule("cooldown corp.example/app 3d").await;
    api.pull_after_a_night_with(&image(1)).await;
    let pullers = async || api.maintainer().get("/api/v1/pullers").await.body["pullers"].clone();
    eventually("the pull is counted", async || pullers().await != json!([])).await;
    let receiver = api.add_webhook(json!({ "name": "chat", "reports_moves": true })).await;
    let follow = async |days: u32| {
        let saved =
            api.maintainer().put("/api/v1/registries/1/warm_up", json!({ "images": [], "pulled_days": days })).await;
        assert_eq!(saved.status, 200, "{saved:?}");
    };
    api.gateway.upstream().push("app", "1", &image(2));
    follow(7).await;
    let notices = api.next_notices(&receiver, 2).await;
    assert_eq!([&notices[0]["kind"], &notices[1]["kind"]], ["held", "moved"]);

    api.gateway.upstream().set_faults([UpstreamFault::status(404, "MANIFEST_UNKNOWN")]);
    follow(8).await;
    assert_eq!(api.next_notices(&receiver, 1).await[0]["kind"], "vanished");
}

#[tokio::test]
async fn an_address_is_a_secret_and_may_not_be_in_a_private_network() {
    let api = with_one_upstream().await;
    let receiver = api.add_webhook(json!({ "name": "chat" })).await;
    assert_eq!(api.maintainer().post(&format!("{WEBHOOKS}/test"), json!({ "name": "chat" })).await.status, 204);
    assert!(receiver.inbox().accepted[0]["text"].to_string().contains("This is a test"));
    let audited = api.audited("kind=change", "action").await;
    let shown = [api.maintainer().get(WEBHOOKS).await.body, json!(audited)].map(|value| value.to_string());
    assert!(shown.iter().all(|text| text.contains("chat") && !text.contains("hunter2")), "{shown:?}");
    for address in ["http://169.254.169.254/latest", "http://10.0.0.1/", "file:///etc/passwd"] {
        let refused = api.maintainer().put(WEBHOOKS, json!({ "name": "inner", "address": address })).await;
        assert!(refused.status == 400 && refused.body["message"]["address"].is_array(), "{refused:?}");
    }
}

#[tokio::test]
async fn an_update_keeps_the_address_and_the_signing_secret_unless_it_replaces_them() {
    /// Has a test message sent, and checks that this receiver gets it, signed with this key.
    async fn assert_signed(api: &ApiFixture, receiver: &Receiver, key: &[u8]) {
        let sent = api.maintainer().post(&format!("{WEBHOOKS}/test"), json!({ "name": "chat" })).await;
        assert_eq!(sent.status, 204);

        let mut inbox = receiver.inbox();
        let headers = inbox.attempts.pop().unwrap();
        let body = inbox.accepted.pop().unwrap();
        let header = |name: &str| headers[name].to_str().unwrap().to_owned();
        let signed = format!("{}.{}.{body}", header("webhook-id"), header("webhook-timestamp"));
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), signed.as_bytes());
        assert_eq!(header("webhook-signature"), format!("v1,{}", STANDARD.encode(tag)));
    }

    let secret = |key: &[u8]| format!("whsec_{}", STANDARD.encode(key));
    let api = with_one_upstream().await;
    let update = async |mut fields: Value| {
        fields["name"] = json!("chat");
        api.maintainer().patch(WEBHOOKS, fields).await.status
    };
    let first = api.add_webhook(json!({ "name": "chat", "secret": secret(&[1; 32]) })).await;

    assert_eq!(update(json!({ "teams": ["shop"] })).await, 204);
    assert_signed(&api, &first, &[1; 32]).await;

    let second = Receiver::start().await;
    assert_eq!(update(json!({ "address": second.address })).await, 204);
    assert_signed(&api, &second, &[1; 32]).await;

    assert_eq!(update(json!({ "secret": secret(&[2; 32]) })).await, 204);
    assert_eq!(update(json!({ "secret": secret(&[3; 8]) })).await, 400);
    assert_eq!(update(json!({ "address": "http://10.0.0.1/" })).await, 400);
    assert_signed(&api, &second, &[2; 32]).await;
    assert_eq!(api.maintainer().get(WEBHOOKS).await.body[0]["teams"], json!(["shop"]));
}

/// Several tags of `app` are in use, and a webhook has been added.
async fn with_tags_in_use(tags: u64) -> (ApiFixture, Receiver) {
    let api = with_one_upstream().await;
    for seed in 1..=tags {
        api.gateway.upstream().push("app", &seed.to_string(), &image(seed));
        api.pull_as(SHOP, &format!("app:{seed}")).await;
    }
    api.gateway.all_recorded().await;

    let pullers = async || api.maintainer().get("/api/v1/pullers").await.body["pullers"].as_array().unwrap().len();
    eventually("the pulls are counted", async || pullers().await as u64 == tags).await;
    let receiver = api.add_webhook(json!({ "name": "chat", "teams": ["token:rst_reader"] })).await;
    (api, receiver)
}

#[tokio::test]
async fn a_warn_rule_notifies_its_teams_in_messages_that_are_short_enough() {
    pause_time();
    let (api, receiver) = with_tags_in_use(5).await;
    receiver.inbox().fault = Some(Fault::Refuse { status: StatusCode::BAD_REQUEST, lines_max: 2, word: "nothing" });
    api.add_rule("warn corp.example/app").await;

    let notices = api.next_notices(&receiver, 5).await;
    assert!(notices.iter().all(|notice| notice["kind"] == "warning"), "{notices:?}");
}

#[tokio::test]
async fn every_team_hears_of_a_recall_if_the_record_of_who_pulled_has_a_gap() {
    pause_time();
    let (api, _) = with_tags_in_use(1).await;
    let receiver = api.add_webhook(json!({ "name": "bystander", "teams": ["other"] })).await;
    let lost = api.gateway.peer_named("lost").await;
    api.until_gateways(2).await;
    lost.kill_and_end_session(&api.gateway).await;
    api.wait(MINUTE).await;

    api.recall(image(1).digest()).await;

    let notice = api.next_notices(&receiver, 1).await.remove(0);
    assert_eq!([&notice["kind"], &notice["may_have_other_users"]], [&json!("recalled"), &json!(true)]);
}

#[tokio::test]
async fn a_hold_is_one_notice_however_many_tags_are_in_use() {
    pause_time();
    let (api, receiver) = with_tags_in_use(4).await;

    api.recall(&format!("corp.example/app@{}", image(9).digest())).await;

    let notice = api.next_notices(&receiver, 1).await.remove(0);
    assert_eq!([&notice["kind"], &notice["image"]], ["held", "corp.example/app"]);
    assert!(notice["tag"].is_null(), "{notice}");
    assert!(notice["text"].to_string().contains("roadstead image accept corp.example/app"), "{notice}");
}

#[tokio::test]
async fn a_message_that_is_never_accepted_does_not_block_later_ones() {
    pause_time();
    let (api, receiver) = with_tags_in_use(2).await;
    let status = StatusCode::INTERNAL_SERVER_ERROR;
    receiver.inbox().fault = Some(Fault::Refuse { status, lines_max: usize::MAX, word: "discouraged" });
    api.add_rule("warn corp.example/app:1").await;
    api.until_first_webhook("pending", |pending| pending == 1).await;
    api.wait(MINUTE).await;
    api.until_first_webhook("error", |error| error.to_string().contains("500")).await;

    api.recall_without_hold(image(2).digest()).await;
    api.until_first_webhook("pending", |pending| pending == 2).await;
    api.wait(MINUTE).await;
    eventually("the recall arrives", async || receiver.notices().len() == 1).await;
    assert_eq!(receiver.notices()[0]["kind"], "recalled");
    eventually("the wait is measured", async || api.gateway.counted("roadstead_notice_wait_seconds", " 120").await)
        .await;
}

#[tokio::test]
async fn a_rescan_that_fails_without_findings_alarms_no_team() {
    pause_time();
    let api = with_one_upstream().await;
    let worker = with_a_passed_image(&api).await;
    let receiver = api.add_webhook(json!({ "name": "chat" })).await;
    for _ in 0..3 {
        api.wait_days(1).await;
        let task = worker.take(&image(1)).await;
        let report = json!({ "name": task["name"], "digest": task["digest"], "has_passed": false });
        assert_eq!(worker.api().post("/api/v1/checks/report", report).await.status, 204);
    }

    // The review that finds this rule has also seen the failures.
    api.add_rule("warn corp.example/app").await;
    assert_eq!(api.next_notices(&receiver, 1).await[0]["kind"], "warning");
}

#[tokio::test]
async fn the_recall_of_a_platform_is_announced_although_its_index_was_evicted() {
    pause_time();
    let (api, receiver) = with_tags_in_use(1).await;
    let platform = image(1).images()[0].digest().to_owned();
    api.request_as(DATA, &format!("app/manifests/{platform}")).await;
    api.by_digest(&platform).await;
    let pullers = async || api.maintainer().get("/api/v1/pullers").await.body.to_string();
    eventually("the pulls are counted", async || pullers().await.contains(DATA)).await;

    api.evict_all().await;
    api.recall_without_hold(&platform).await;
    assert_eq!(api.next_notices(&receiver, 1).await[0]["kind"], "recalled");
}
