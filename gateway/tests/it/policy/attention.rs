//! The list of what needs attention: each problem appears, and only for the roles and groups that may see it.

use std::time::Duration;

use reqwest::Method;
use roadstead_api::NO_FALLBACK_HEADER;
use roadstead_proto::clock::Clock as _;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Fault};
use serde_json::{Value, json};

use super::checks::{Worker, fail_a_new_image, with_a_passed_image};
use super::helpers::{DAY, image, with_one_upstream};
use crate::support::api::{ApiClient, ApiFixture, v4};
use crate::support::gateway::{GatewayFixture, eventually, manifest, pause_time};
use crate::support::webhook_receiver::{Fault as ReceiverFault, Receiver};

const ATTENTION: &str = "/api/v1/attention";
const MINUTE: Duration = Duration::from_mins(1);

/// The first item of this kind that the client sees.
async fn find(client: ApiClient<'_>, kind: &str) -> Option<Value> {
    let attention = client.get(ATTENTION).await;
    assert_eq!(attention.status, 200, "{attention:?}");
    attention.body["items"].as_array().unwrap().iter().find(|item| item["kind"] == kind).cloned()
}

async fn until_listed(client: ApiClient<'_>, kind: &str) -> Value {
    let mut item = None;
    eventually(kind, async || {
        item = find(client, kind).await;
        item.is_some()
    })
    .await;
    item.unwrap()
}

/// Waits until the gateway exports this many errors of a kind.
async fn until_exported(gateway: &GatewayFixture, kind: &str, errors: u64) {
    let sample = format!("{{kind=\"{kind}\"}} {errors}");
    eventually(&sample, async || gateway.counted("roadstead_attention_errors", &sample).await).await;
}

/// Creates the token `pool`. Returns its path in the API, and its secret.
async fn create_token(api: &ApiFixture, lifetime: Duration) -> (String, String) {
    let fields = json!({ "name": "pool", "group_id": 1, "role": "reader", "expires_in_seconds": lifetime.as_secs() });
    let created = api.admin().post("/api/v1/tokens", fields).await;
    (format!("/api/v1/tokens/{}", created.id()), created.body["token"].as_str().unwrap().to_owned())
}

/// Returns the new secret.
async fn rotate(api: &ApiFixture, token: &str, overlap: Duration) -> String {
    let rotated = api.admin().post(&format!("{token}/rotate"), json!({ "overlap_seconds": overlap.as_secs() })).await;
    rotated.body["token"].as_str().unwrap_or_else(|| panic!("{rotated:?}")).to_owned()
}

/// Whether the gateway at `base` accepts a secret, as `docker login` would find out.
async fn is_accepted(api: &ApiFixture, base: &str, secret: &str) -> bool {
    let authorization = format!("Bearer {secret}");
    let url = format!("{base}/v2/");
    let response = api.gateway.send_body(Method::GET, &url, &[("authorization", &authorization)], String::new()).await;
    response.unwrap().status() == 200
}

/// The company's check `signed` binds that group too, so it may be told that it has no worker for it.
async fn assert_other_group_sees_nothing(api: &ApiFixture) {
    let mut items = api.other_maintainer().get(ATTENTION).await.body["items"].as_array().unwrap().clone();
    items.retain(|item| item["subject"] != json!({ "group_id": 2, "id": null, "name": "default/signed" }));
    assert_eq!(json!(items), json!([]));
}

#[tokio::test]
async fn failing_pulls_are_reported_to_their_group_until_five_minutes_have_passed() {
    let api = with_one_upstream().await;
    let (token, secret) = create_token(&api, DAY).await;
    api.admin().delete(&token).await;

    let authorization = format!("Bearer {secret}");
    let headers = [("authorization", authorization.as_str()), (NO_FALLBACK_HEADER, "1")];
    let url = format!("{}/v2/virtual_registries/container/1/library/app/manifests/1", api.gateway.base());
    for _ in 0..10 {
        assert_eq!(api.gateway.send_body(Method::GET, &url, &headers, String::new()).await.unwrap().status(), 401);
    }

    let item = find(api.reader(), "pulls_failing").await.unwrap();
    assert_eq!(item["command"], "roadstead why --cause sign_in");
    let pulls = json!({ "served": 0, "failed": 10, "is_failing": true, "gateway": null, "has_just_started": true });
    assert_eq!(api.reader().get(ATTENTION).await.body["pulls"], pulls);
    assert_other_group_sees_nothing(&api).await;

    api.wait(5 * MINUTE).await;
    assert_eq!(find(api.reader(), "pulls_failing").await, None);
}

#[tokio::test]
async fn nothing_needs_attention_on_a_new_server() {
    let api = with_one_upstream().await;
    for client in [api.admin(), api.reader()] {
        let attention = client.get(ATTENTION).await.body;
        assert_eq!((&attention["items"], &attention["is_complete"]), (&json!([]), &json!(true)), "{attention}");
    }
}

#[tokio::test]
async fn an_outage_of_the_metadata_is_reported_together_with_what_the_gateway_still_knows() {
    pause_time();
    let api = with_one_upstream().await;
    api.add_rule("require corp.example/app passes signed").await;
    api.recall(image(1).digest()).await;
    api.gateway.meta.set_outage(true);

    until_exported(&api.gateway, "metadata_unavailable", 1).await;
    assert_eq!(until_listed(api.reader(), "metadata_unavailable").await["severity"], "error");
    assert!(find(api.reader(), "recent_recall").await.is_some());
    let attention = api.reader().get(ATTENTION).await.body;
    assert_eq!((&attention["is_complete"], &attention["unchecked"][0]), (&json!(false), &json!("workers")));
}

#[tokio::test]
async fn a_gateway_that_refuses_all_tokens_says_so_in_its_metrics() {
    pause_time();
    let api = with_one_upstream().await;
    api.gateway.meta.set_outage(true);
    until_exported(&api.gateway, "metadata_unavailable", 1).await;
    until_exported(&api.gateway, "gateway_cut_off", 0).await;

    api.gateway.clock.advance(61 * MINUTE);
    until_exported(&api.gateway, "gateway_cut_off", 1).await;
    assert_eq!(api.admin().get(ATTENTION).await.status, 503);

    api.gateway.meta.set_outage(false);
    api.wait(MINUTE).await;
    until_exported(&api.gateway, "gateway_cut_off", 0).await;
}

#[tokio::test]
async fn a_recall_is_listed_for_three_days_and_its_tag_for_as_long_as_it_is_held() {
    let api = with_one_upstream().await;
    for seed in [1, 2] {
        api.pull_after_a_night_with(&image(seed)).await;
    }
    api.recall_without_hold(image(2).digest()).await;

    let recall = find(api.maintainer(), "recent_recall").await.unwrap();
    assert_eq!(recall["severity"], "warning");
    assert_eq!(recall["command"], format!("roadstead image who {}", image(2).digest()));
    assert_eq!(find(api.reader(), "recent_recall").await.unwrap()["command"], "roadstead image recall --list");
    assert_eq!(find(api.other_maintainer(), "recent_recall").await.unwrap()["summary"], recall["summary"]);

    api.wait_days(3).await;
    assert_eq!(find(api.reader(), "recent_recall").await, None);
    assert_eq!(
        until_listed(api.reader(), "tags_stuck").await["summary"],
        "Tag `corp.example/app:1` is held by a recall."
    );
}

#[tokio::test]
async fn a_tag_whose_new_image_fails_its_check_is_held() {
    let api = with_one_upstream().await;
    let worker = with_a_passed_image(&api).await;
    fail_a_new_image(&api, &worker).await;
    api.wait(MINUTE).await;
    worker.finish(&image(2), false, &[]).await;

    let held = until_listed(api.reader(), "tags_stuck").await;
    assert!(held["advice"].as_str().unwrap().contains("has failed a check"), "{held}");
    assert_other_group_sees_nothing(&api).await;
}

#[tokio::test]
async fn a_worker_that_stops_polling_is_noticed_although_its_queue_is_empty() {
    let api = with_one_upstream().await;
    api.add_rule("require corp.example/app passes signed").await;
    let never = find(api.reader(), "worker_silent").await.unwrap();
    assert_eq!(never["summary"], "No worker has connected for check `signed` yet.");

    let worker = Worker::of(&api, "signed").await;
    for _ in 0..3 {
        assert_eq!(worker.claim().await, Value::Null);
        api.wait(3 * MINUTE).await;
        assert_eq!(find(api.reader(), "worker_silent").await, None);
    }

    api.wait(3 * MINUTE).await;
    let stopped = find(api.reader(), "worker_silent").await.unwrap();
    assert_eq!(stopped["summary"], "The workers for check `signed` have stopped responding.");
    assert_other_group_sees_nothing(&api).await;
}

#[tokio::test]
async fn an_idle_worker_is_recorded_only_every_few_minutes() {
    let api = with_one_upstream().await;
    api.add_rule("require corp.example/app passes signed").await;
    let worker = Worker::of(&api, "signed").await;

    let mut recorded = Vec::new();
    for _ in 0..3 {
        api.wait(MINUTE).await;
        worker.claim().await;
        let queues = api.reader().get("/api/v1/groups/1/checks/queues").await.body;
        let now = roadstead_api::Time::from(api.gateway.clock.now());
        recorded.push(queues[0]["worker_active_at"] == now.as_str());
    }
    assert_eq!(recorded, [true, false, true]);
}

#[tokio::test]
async fn pulls_that_wait_for_a_busy_worker_are_reported() {
    pause_time();
    let api = with_one_upstream().await;
    api.add_rule("require corp.example/app passes signed").await;
    for seed in [1, 2] {
        api.gateway.upstream().push("app", &seed.to_string(), &image(seed));
        assert_ne!(api.by_digest(&seed.to_string()).await.status, 200);
    }

    api.wait(6 * MINUTE).await;
    assert_ne!(Worker::of(&api, "signed").await.claim().await, Value::Null);
    assert_eq!(until_listed(api.reader(), "checks_delayed").await["subject"]["name"], "signed");
}

#[tokio::test]
async fn a_failing_webhook_is_hidden_from_readers() {
    pause_time();
    let api = with_one_upstream().await;
    for seed in [1, 2] {
        api.pull_after_a_night_with(&image(seed)).await;
    }
    let receiver = Receiver::start().await;
    receiver.inbox().fault = Some(ReceiverFault::Unavailable);
    let webhooks = "/api/v1/groups/1/webhooks";
    api.maintainer().put(webhooks, json!({ "name": "team chat", "address": receiver.address })).await;
    api.recall_without_hold(image(2).digest()).await;
    eventually("a notice waits", async || api.maintainer().get(webhooks).await.body[0]["pending"] == 1).await;
    api.wait(20 * MINUTE).await;

    let failing = until_listed(api.maintainer(), "webhook_failing").await;
    assert_eq!(failing["command"], "roadstead webhook test 'team chat'");
    assert_eq!(find(api.reader(), "webhook_failing").await, None);
    assert_eq!(find(api.other_maintainer(), "webhook_failing").await, None);
}

#[tokio::test]
async fn refused_credentials_come_with_a_command_only_for_those_who_may_run_it() {
    let config = Config { auth: Auth::Basic(Credentials::new("robot", "other")), ..Config::default() };
    let gateway = GatewayFixture::with(vec![config], |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("robot", "stored"));
    });
    let api = ApiFixture::over(gateway.await).await;
    assert_eq!(api.gateway.get(&manifest("a", "1")).await.status, 502);

    until_exported(&api.gateway, "credentials_refused", 1).await;
    let refused = find(api.maintainer(), "credentials_refused").await.unwrap();
    assert_eq!(refused["severity"], "error");
    assert_eq!(refused["command"], "roadstead upstream update 1 --password-file FILE");
    assert_eq!(find(api.reader(), "credentials_refused").await.unwrap()["command"], Value::Null);
    assert_other_group_sees_nothing(&api).await;
}

#[tokio::test]
async fn a_shared_upstream_fails_only_for_the_group_whose_requests_failed() {
    let api = ApiFixture::open().await;
    let other_registry = api.add_registry(&[]).await;
    api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;
    api.gateway.upstream().set_faults([Fault::status(500, "UNKNOWN").on_manifests()]);
    assert_eq!(api.gateway.get(&manifest("a", "1")).await.status, 502);

    assert_eq!(find(api.reader(), "upstream_failing").await.unwrap()["subject"]["id"], 1);
    assert_other_group_sees_nothing(&api).await;
    let narrowed = api.reader().get(&format!("{ATTENTION}?registry_id={other_registry}")).await;
    assert_eq!(narrowed.body["items"], json!([]));
    assert_eq!(api.other_maintainer().get(&format!("{ATTENTION}?registry_id=1")).await.status, 404);
}

#[tokio::test]
async fn a_low_rate_limit_and_a_failed_warm_up_are_shown_only_to_their_group() {
    pause_time();
    let api = with_one_upstream().await;
    let headers = [("ratelimit-limit", "200;w=21600"), ("ratelimit-remaining", "38;w=21600")];
    let warm_up = json!({ "images": ["app:missing"] });
    assert_eq!(api.maintainer().put("/api/v1/registries/1/warm_up", warm_up).await.status, 200);
    assert_eq!(until_listed(api.reader(), "warm_up_failed").await["subject"]["id"], 1);

    api.gateway.upstream().push("app", "1", &image(1));
    api.gateway.upstream().set_faults(headers.map(|(name, value)| Fault::header(name, value).on_manifests()));
    assert_eq!(api.by_digest("1").await.status, 200);
    let low = until_listed(api.reader(), "pull_limit_low").await;
    assert!(low["summary"].as_str().unwrap().contains("allows only 38 more pulls"), "{low}");
    assert_other_group_sees_nothing(&api).await;
}

#[tokio::test]
async fn an_expiring_token_is_shown_to_admins_and_to_itself() {
    let api = with_one_upstream().await;
    let fields = json!({ "name": "ci", "group_id": 1, "role": "reader", "expires_in_seconds": 20 * 24 * 3600 });
    let created = api.admin().post("/api/v1/tokens", fields).await;
    let itself = api.client(Some(created.body["token"].as_str().unwrap().to_owned().leak()));

    let expiring = find(api.admin(), "token_expiring").await.unwrap();
    assert_eq!(expiring["summary"], "Token `ci` in group `default` expires in 20 days.");
    assert_eq!(expiring["severity"], "warning");
    assert!(find(itself, "token_expiring").await.is_some());
    assert_eq!(find(api.maintainer(), "token_expiring").await, None);

    api.wait_days(7).await;
    assert_eq!(find(api.admin(), "token_expiring").await.unwrap()["severity"], "error");
}

#[tokio::test]
async fn a_previous_secret_is_reported_on_its_last_day_and_again_when_it_is_refused() {
    pause_time();
    let api = with_one_upstream().await;
    let base = &api.gateway.base();
    let (token, previous) = create_token(&api, 90 * DAY).await;
    let current = rotate(&api, &token, 7 * DAY).await;
    assert!(is_accepted(&api, base, &previous).await);
    assert_eq!(find(api.admin(), "previous_secret_in_use").await, None, "six more days are left");

    api.wait(6 * DAY + 60 * MINUTE).await;
    assert!(is_accepted(&api, base, &current).await);
    assert_eq!(find(api.admin(), "previous_secret_in_use").await, None, "nobody has used it on its last day");
    assert!(is_accepted(&api, base, &previous).await);
    until_exported(&api.gateway, "previous_secret_in_use", 1).await;
    let in_use = find(api.admin(), "previous_secret_in_use").await.unwrap();
    assert_eq!((&in_use["severity"], &in_use["subject"]["name"]), (&json!("error"), &json!("pool")));
    assert!(in_use["advice"].as_str().unwrap().contains("refused in 23 hours"), "{in_use}");

    api.wait(DAY).await;
    assert!(!is_accepted(&api, base, &previous).await);
    until_exported(&api.gateway, "token_refused", 1).await;
    until_exported(&api.gateway, "previous_secret_in_use", 0).await;
    assert_eq!(find(api.maintainer(), "token_refused").await, None);

    api.wait(15 * MINUTE).await;
    until_exported(&api.gateway, "token_refused", 0).await;
}

#[tokio::test]
async fn a_refused_token_is_reported_with_the_reason_but_an_unknown_secret_is_not() {
    let api = with_one_upstream().await;
    let base = &api.gateway.base();
    let summary = async || find(api.admin(), "token_refused").await.map(|item| item["summary"].to_string());
    let (token, first) = create_token(&api, 10 * MINUTE).await;
    assert!(is_accepted(&api, base, &first).await);
    assert_eq!(find(api.admin(), "previous_secret_in_use").await, None, "it is the current secret");

    api.wait(10 * MINUTE).await;
    assert!(!is_accepted(&api, base, "rst_guessed").await);
    assert_eq!(summary().await, None);
    assert!(!is_accepted(&api, base, &first).await);
    assert!(summary().await.unwrap().contains("token `pool` in group `default` has expired"));

    // The next two secrets are no longer part of the token.
    let second = rotate(&api, &token, Duration::ZERO).await;
    let third = rotate(&api, &token, Duration::ZERO).await;
    api.wait(15 * MINUTE).await;
    assert_eq!(summary().await, None);
    assert!(!is_accepted(&api, base, &second).await);
    assert!(summary().await.unwrap().contains("they present a previous secret of token `pool`"));

    api.admin().delete(&token).await;
    api.wait(15 * MINUTE).await;
    assert!(!is_accepted(&api, base, &third).await);
    assert!(summary().await.unwrap().contains("token `pool` in group `default` was revoked"));

    api.wait_days(7).await;
    assert!(!is_accepted(&api, base, &third).await);
    assert_eq!(summary().await, None);
}

#[tokio::test]
async fn a_limit_that_is_nearly_reached_is_shown_to_the_maintainers_of_its_group() {
    let mut api = with_one_upstream().await;
    api.add_registry(&[1]).await;
    api.gateway.limits.registries_per_group = 2;
    api.gateway.restart().await;

    let near = until_listed(api.maintainer(), "limit_near").await;
    assert_eq!(near["summary"], "The limit on virtual registries is 100% used.");
    assert_eq!(near["advice"], "Usage is 2 of 2. Delete unused registries, or raise `registries_per_group`.");
    assert_eq!(near["subject"]["name"], "registries");
    assert_eq!(find(api.reader(), "limit_near").await, None);
    assert_other_group_sees_nothing(&api).await;
}

#[tokio::test]
async fn old_defaults_are_noted_until_an_upstream_from_before_the_upgrade_is_saved() {
    let api = ApiFixture::open().await;
    let create = async |name: &str| {
        let fields = json!({ "name": name, "url": format!("http://127.0.0.1:1/{name}") });
        api.admin().post(&v4("registries/1/upstreams"), fields).await.id()
    };

    // With the clock set back, these seem to have been stored before the gateway's first start.
    let now = api.gateway.clock.now();
    api.gateway.clock.set(now.before(10 * MINUTE));
    let old = [create("updated").await, create("kept").await];
    api.gateway.clock.set(now.after(MINUTE));
    create("new").await;

    let changes = [json!({ "ttl_seconds": 1, "on_not_found": "gone" }), json!({ "ttl_seconds": 86_400 })];
    for (id, change) in old.into_iter().zip(changes) {
        let item = until_listed(api.admin(), "old_defaults").await;
        assert_eq!((&item["subject"]["id"], &item["severity"]), (&json!(id), &json!("info")));
        assert_eq!(item["command"], format!("roadstead upstream update {id} --ttl 1s --on-not-found gone"));
        assert_eq!(find(api.reader(), "old_defaults").await.unwrap()["command"], Value::Null);
        assert_other_group_sees_nothing(&api).await;

        assert_eq!(api.admin().patch(&format!("/api/v1/upstreams/{id}"), change).await.status, 200);
    }
    assert_eq!(find(api.admin(), "old_defaults").await, None);
}

#[tokio::test]
async fn a_questionable_setting_is_only_information_and_only_for_its_group() {
    let api = with_one_upstream().await;

    api.add_rule("deny quay.io/**").await;
    api.add_rule(&format!("pin corp.example/app:1 to {}", image(1).digest())).await;

    // Only those who see all groups can tell that no group has an upstream for the host of an inherited rule.
    assert_eq!(api.reader().get(ATTENTION).await.body["items"].as_array().unwrap().len(), 1);
    let mut items = api.admin().get(ATTENTION).await.body["items"].clone();
    items.as_array_mut().unwrap().retain(|item| item["subject"]["group_id"] == 1);
    let [pin, rule] = &items.as_array().unwrap()[..] else { panic!("{items}") };
    assert!(pin["summary"].as_str().unwrap().contains("1 pin without an end date, for "), "{pin}");
    assert!(rule["summary"].as_str().unwrap().contains("`deny quay.io/**` in group `default` never applies"), "{rule}");
    assert_eq!((&rule["kind"], &rule["severity"]), (&json!("questionable_setting"), &json!("info")));
    assert_other_group_sees_nothing(&api).await;
}
