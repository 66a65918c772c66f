//! Reports, notices and previews in one group take the company's policy into account, and those of the company's
//! changes cover all groups.

use roadstead_api::RuleTrial;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_synthetic::registry::Config;
use serde_json::{Value, json};

use super::helpers::{DAY, HARDENED, HUB, RULES, SHOP, image, rule};
use crate::support::api::{ApiClient, ApiFixture};
use crate::support::gateway::{GatewayFixture, eventually, follow_origin, pause_time};
use crate::support::webhook_receiver::Receiver;

/// A token of the group `other`.
const READER: &str = "rst_other_reader";
const APP: &str = "docker.io/library/app";
const THEIR_APP: &str = "other_theirs/library/app:1";
const THEIR_RULES: &str = "/api/v1/groups/2/rules";

/// Both groups have an upstream for Docker Hub, and only `default` has one for `dhi.io`. Only `other` uses `app:1`.
async fn with_an_image_of_another_group() -> ApiFixture {
    let gateway = GatewayFixture::with(vec![Config::default(); 2], |settings| {
        follow_origin(settings);
        for (settings, host) in settings.iter_mut().zip(["docker.io", "dhi.io"]) {
            settings.stands_for = host.parse().ok();
        }
    });
    let api = ApiFixture::over(gateway.await).await;
    api.gateway.upstreams[HARDENED].push("app", "1", &image(9));

    let hub = json!({ "name": "hub", "url": api.gateway.upstreams[HUB].url(), "stands_for": "docker.io" });
    assert_eq!(api.admin().post("/api/v1/registries/2/upstreams", hub).await.status, 201);
    publish(&api, 1).await;
    let is_in_use = async || !tried(api.admin(), THEIR_RULES, "deny docker.io/**").await.hazards.is_empty();
    eventually("the image is in use", is_in_use).await;
    api
}

/// Ten days later, `app:1` points to this image, and the group `other` has pulled the tag.
async fn publish(api: &ApiFixture, seed: u64) {
    api.gateway.upstreams[HUB].push("library/app", "1", &image(seed));
    api.wait_days(10).await;
    api.pull_as(READER, THEIR_APP).await;
    api.until_recorded_at(UpstreamId(3), "library/app:1", image(seed).digest()).await;
}

async fn tried(client: ApiClient<'_>, rules: &str, text: &str) -> RuleTrial {
    let reply = client.get(&format!("{rules}/trial?rule={text}")).await;
    assert_eq!(reply.status, 200, "{text}: {reply:?}");
    serde_json::from_value(reply.body).unwrap()
}

async fn their_explanation(api: &ApiFixture) -> Value {
    api.other_maintainer().get("/api/v1/explain?registry_id=2&image=library/app:1").await.body
}

async fn their_withheld_tags(api: &ApiFixture) -> Value {
    api.other_maintainer().get("/api/v1/groups/2/withheld").await.body["tags"].clone()
}

#[tokio::test]
async fn the_companys_cooldown_is_reported_with_its_group_and_outlasts_the_groups_own_release() {
    let api = with_an_image_of_another_group().await;
    api.add_rule("cooldown docker.io/** 3d").await;
    publish(&api, 2).await;
    let release = json!({ "images": [format!("{APP}@{}", image(2).digest())] });
    api.other_maintainer().post("/api/v1/groups/2/decisions/release", release).await;

    let withheld = &their_withheld_tags(&api).await[0];
    assert_eq!((&withheld["state"], &withheld["served"]), (&json!("in_cooldown"), &json!(image(1).digest())));
    assert_eq!((&withheld["is_inherited"], &withheld["rule"]["group"]), (&json!(true), &json!("default")));

    let explained = their_explanation(&api).await;
    assert_eq!(explained["digest"], api.pull_as(READER, THEIR_APP).await.digest());
    assert_eq!(explained["selected_by"]["group"], "default");
    assert!(explained["history"][0]["cooldown_until"].is_string(), "{explained}");
}

#[tokio::test]
async fn a_group_learns_neither_the_companys_teams_nor_the_other_groups_that_a_rule_names() {
    let api = with_an_image_of_another_group().await;
    api.add_rule("warn docker.io/** for secret-team").await;
    api.add_rule("cooldown docker.io/** 3d for secret-team").await;
    api.add_rule(&format!("deny {APP} for group:other, group:secret-group, secret-team")).await;

    let refusal = api.request_as(READER, "other_theirs/library/app/manifests/1").await;
    let why = async || api.other_maintainer().get("/api/v1/why?text=library/app:1").await.body;
    eventually("the refusal is recorded", async || why().await["cause"] == "rule").await;

    let withheld = their_withheld_tags(&api).await;
    assert_eq!(withheld[0]["state"], "denied");
    let refusal = String::from_utf8_lossy(&refusal.body).into_owned();
    for text in [refusal, why().await.to_string(), their_explanation(&api).await.to_string(), withheld.to_string()] {
        assert!(text.contains("default") && !text.contains("secret"), "{text}");
    }
}

#[tokio::test]
async fn a_group_without_rules_or_webhooks_has_its_images_queued_for_the_companys_check() {
    pause_time();
    let api = with_an_image_of_another_group().await;
    api.add_rule("require docker.io/** passes signed from 2999-01-01").await;

    let is_queued = async || their_explanation(&api).await["checks"][0]["check"] == "default/signed";
    eventually("the check is queued", is_queued).await;
}

#[tokio::test]
async fn a_groups_webhook_hears_of_a_new_rule_of_the_company() {
    pause_time();
    let api = with_an_image_of_another_group().await;
    let (receiver, webhooks) = (Receiver::start().await, "/api/v1/groups/2/webhooks");
    api.other_maintainer().put(webhooks, json!({ "name": "chat", "address": receiver.address })).await;

    api.add_rule(&format!("warn {APP}")).await;
    eventually("a notice waits", async || api.other_maintainer().get(webhooks).await.body[0]["pending"] == 1).await;
    api.wait(DAY).await;
    eventually("it arrives", async || !receiver.notices().is_empty()).await;

    let text = receiver.notices()[0]["text"].to_string();
    assert!(text.contains(&format!("discouraged by the rule `warn {APP}` of group `default`")), "{text}");
}

#[tokio::test]
async fn only_an_admin_sees_the_pulls_and_hazards_that_a_company_rule_has_in_other_groups() {
    let api = with_an_image_of_another_group().await;
    let denial = format!("deny {APP}");
    eventually("the pull is counted", async || tried(api.admin(), RULES, &denial).await.pulls == 1).await;

    let trial = tried(api.admin(), RULES, &denial).await;
    assert_eq!(trial.notes, ["These pulls are from the group `other`."]);
    assert!(trial.hazards[0].message.contains("This affects the group `other`."), "{trial:?}");

    for (client, text) in [
        (api.maintainer(), denial.clone()),
        (api.admin(), format!("{denial} in default")),
        (api.admin(), format!("{denial} for group:default")),
        (api.admin(), format!("{denial} for token:{READER}")),
    ] {
        let trial = tried(client, RULES, &text).await;
        assert_eq!((trial.pulls, trial.hazards), (0, Vec::new()), "{text}");
    }
    assert_eq!(tried(api.admin(), RULES, &format!("{denial} for group:oth*")).await.pulls, 1);

    api.pull_as(SHOP, "all/docker.io/library/app:1").await;
    eventually("one hazard names both groups", async || {
        let hazards = tried(api.admin(), RULES, &denial).await.hazards;
        hazards.len() == 1 && hazards[0].message.contains("This affects the groups `default` and `other`.")
    })
    .await;
}

#[tokio::test]
async fn a_company_replacement_that_another_group_cannot_fetch_is_questioned() {
    let api = with_an_image_of_another_group().await;

    let in_use = tried(api.admin(), RULES, &format!("replace {APP} with dhi.io/app")).await;
    let message = &in_use.hazards[0].message;
    assert!(message.starts_with("Registry `theirs` has no upstream") && message.ends_with("`other`."), "{message}");

    let unused = "replace docker.io/library/unused with dhi.io/app";
    let doubts = tried(api.admin(), RULES, unused).await.doubts;
    assert!(doubts[0].starts_with("In the group `other`, a registry has no upstream for dhi.io/app"), "{doubts:?}");
    assert!(tried(api.admin(), RULES, &format!("{unused} for group:default")).await.doubts.is_empty());
    assert!(tried(api.maintainer(), RULES, unused).await.doubts.is_empty());
}

#[tokio::test]
async fn a_groups_change_has_no_hazard_for_an_image_that_the_company_already_denies() {
    let api = with_an_image_of_another_group().await;
    let hazards = async || tried(api.other_maintainer(), THEIR_RULES, "deny docker.io/**").await.hazards;
    assert!(!hazards().await[0].message.contains("This affects"));

    api.add_rule(&format!("deny {APP}")).await;
    assert_eq!(hazards().await, []);
}

#[tokio::test]
async fn a_rule_that_the_company_overrules_is_questioned_if_the_group_may_see_why() {
    let api = with_an_image_of_another_group().await;
    let pin = format!("pin {APP}:2 to {}", image(2).digest());
    for text in ["deny docker.io/bad/**", "cooldown ** 3d", "require docker.io/app/** passes signed", &pin] {
        api.add_rule(text).await;
    }
    api.add_rule("deny secret.example/**").await;

    for (text, overruling) in [
        ("allow docker.io/bad/app", Some("deny docker.io/bad/**")),
        ("cooldown docker.io/app/* 1d", Some("cooldown ** 3d")),
        ("exempt docker.io/app/a from checks", Some("require docker.io/app/** passes signed")),
        (format!("pin {APP}:2 to {}", image(1).digest()).as_str(), Some(pin.as_str())),
        ("allow docker.io/good/app", None),
        ("cooldown docker.io/app/* 7d", None),
        ("cooldown docker.io/app/* 1d strict", None),
        ("allow secret.example/app", None),
    ] {
        let doubts = tried(api.other_maintainer(), THEIR_RULES, text).await.doubts;
        let doubt = doubts.iter().find(|doubt| doubt.contains("has no effect"));
        assert_eq!(doubt.and_then(|doubt| doubt.split('`').nth(1)), overruling, "{text}: {doubts:?}");
    }
}

#[tokio::test]
async fn only_the_companys_rules_can_name_groups_and_a_misspelt_one_is_noticed() {
    let api = with_an_image_of_another_group().await;
    let denial = |clients: &str| format!("deny docker.io/a/b for {clients}");
    let adding = |clients: &str| json!({ "add": [rule(&denial(clients))] });

    let refused = api.other_maintainer().patch(THEIR_RULES, adding("group:other")).await;
    assert!(refused.body["message"]["teams"].to_string().contains("only in the group `default`"), "{refused:?}");
    let in_other_case = "`group:Other` differs from `group:other` in case, so it would not match; correct its case";
    api.admin().patch(RULES, adding("group:Other")).await.refused("teams", in_other_case);

    assert_eq!(tried(api.admin(), RULES, &denial("group:otter")).await.doubts, ["No group matches `group:otter`."]);
    assert!(tried(api.admin(), RULES, &denial("group:other")).await.doubts.is_empty());
    assert!(tried(api.maintainer(), RULES, &denial("group:otter")).await.doubts.is_empty());

    let notes = tried(api.admin(), RULES, &denial("shop")).await.notes;
    assert!(notes[0].starts_with("`for shop` applies only to the clients of the group `default`."), "{notes:?}");
    assert!(tried(api.admin(), RULES, &denial("anonymous")).await.notes.is_empty());
}
