//! The company's recalls and holds bind every group, reveal no group's names, and are lifted only by admins.

use reqwest::Method;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_synthetic::registry::Config;
use serde_json::{Value, json};

use super::helpers::{DAY, DECISIONS, HOLDS, SHOP, image, rule};
use super::pins::unconfirmed;
use super::recalls::{platform, with_poison};
use crate::support::api::{ApiFixture, Reply};
use crate::support::gateway::{GatewayFixture, eventually, follow_origin};

/// A token of the group `other`.
const READER: &str = "rst_other_reader";
const THEIR_DECISIONS: &str = "/api/v1/groups/2/decisions";
const THEIR_HOLDS: &str = "/api/v1/groups/2/holds";

/// A repository of the company, whose upstream the group `other` shares.
const APP: &str = "corp.example/app";
/// A repository at the upstream that only the group `other` has.
const SECRET: &str = "team.example/secret";

/// `APP` and `SECRET` had the image 1 under the tag `1`, and have the image 2 now. Both groups have pulled what they can.
async fn with_two_groups() -> ApiFixture {
    let gateway = GatewayFixture::with(vec![Config::default()], |settings| {
        follow_origin(settings);
        settings[0].stands_for = "corp.example".parse().ok();
        settings[0].approve_hosts();
    });
    let api = ApiFixture::over(gateway.await).await;
    let url = format!("{}/v2/team", api.gateway.upstream().url().to_string().trim_end_matches('/'));
    let private = json!({ "name": "private", "url": url, "stands_for": "team.example" });
    succeeded(api.admin().post("/api/v1/registries/2/upstreams", private).await);
    succeeded(api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await);

    for seed in [1, 2] {
        api.push_everywhere(seed).await;
        api.pull_as(SHOP, "app:1").await;
        for name in [APP, SECRET] {
            api.pull_as(READER, &format!("other_theirs/{name}:1")).await;
        }
        api.until_recorded_at(UpstreamId(2), "secret:1", image(seed).digest()).await;
        api.until_recorded(&image(seed)).await;
    }
    api.gateway.all_recorded().await;
    api
}

#[track_caller]
fn succeeded(reply: Reply) -> Value {
    assert!(reply.status < 300, "{reply:?}");
    reply.body
}

fn recall_of(seed: u64) -> Value {
    json!({ "digests": [image(seed).digest()], "reason": "it is poisoned" })
}

fn release_of(name: &str, seed: u64) -> Value {
    json!({ "images": [format!("{name}@{}", image(seed).digest())] })
}

fn column(rows: &Value, field: &str) -> Vec<Value> {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

impl ApiFixture {
    async fn push_everywhere(&self, seed: u64) {
        self.gateway.all_recorded().await;
        for repository in ["app", "team/secret"] {
            self.gateway.upstream().push(repository, "1", &image(seed));
        }
        self.wait(DAY).await;
    }

    /// The seed of the image that the group `other` gets for the tag `1`.
    async fn other_gets(&self, name: &str) -> u64 {
        let answer = self.request_as(READER, &format!("other_theirs/{name}/manifests/1")).await;
        (1..5).find(|seed| answer.status == 200 && image(*seed).digest() == answer.digest()).expect("a known image")
    }

    async fn default_gets(&self, seed: u64) -> bool {
        self.request_as(SHOP, "app/manifests/1").await.digest() == image(seed).digest()
    }
}

#[tokio::test]
async fn an_admins_recall_covers_and_reports_every_group() {
    let api = with_two_groups().await;

    let report = succeeded(api.admin().post(&format!("{DECISIONS}/recall"), recall_of(2)).await);

    let fallback = |name| json!({ "image": format!("{name}:1"), "digest": image(1).digest() });
    assert_eq!(report["tags"], json!([fallback(APP), fallback(SECRET)]));
    assert_eq!(column(&report["holds"], "name"), [APP, SECRET]);
    assert_eq!(column(&report["pulled"]["pullers"], "group_id"), [1, 2, 2]);

    api.push_everywhere(3).await;
    for name in [APP, SECRET] {
        assert_eq!(api.other_gets(name).await, 1, "{name}");
        let path = format!("other_theirs/{name}/manifests/{}", platform(&image(2), 0));
        assert_eq!(api.request_as(READER, &path).await.status, 403, "{name}");
    }
}

#[tokio::test]
async fn a_maintainers_recall_binds_every_group_and_reveals_no_name_to_another() {
    let api = with_two_groups().await;

    let report = succeeded(api.maintainer().post(&format!("{DECISIONS}/recall"), recall_of(2)).await);

    assert!(report["pulled"]["missing"].to_string().contains("also binds the other groups"), "{report}");
    assert_eq!(column(&report["pulled"]["pullers"], "group_id"), [1]);
    assert!(!report.to_string().contains(SECRET), "{report}");
    api.push_everywhere(3).await;
    assert_eq!(api.other_gets(SECRET).await, 1);

    let who = format!("/api/v1/pullers?image={}", platform(&image(2), 0));
    for path in [DECISIONS, HOLDS, "/api/v1/attention", &who] {
        let answer = succeeded(api.maintainer().get(path).await);
        assert!(!answer.to_string().contains(SECRET), "{path}: {answer}");
    }
    let by_name = api.maintainer().get(&format!("{HOLDS}?repository={SECRET}")).await;
    assert_eq!(by_name.body, json!([]));

    assert_eq!(api.other_maintainer().get(THEIR_HOLDS).await.each("name"), [APP, SECRET]);
    assert_eq!(api.admin().get(HOLDS).await.each("name"), [APP, SECRET]);
}

#[tokio::test]
async fn a_group_sees_the_companys_holds_only_of_the_repositories_that_it_has_pulled() {
    let api = with_two_groups().await;
    let internal = "corp.example/internal";
    for (repository, seed) in [("app", 3), ("internal", 4)] {
        api.gateway.upstream().push(repository, "2", &image(seed));
        api.pull_as(SHOP, &format!("{repository}:2")).await;
        api.until_recorded_at(UpstreamId(1), &format!("{repository}:2"), image(seed).digest()).await;
        api.recall(image(seed).digest()).await;
    }
    assert_eq!(api.admin().get(HOLDS).await.each("name"), [APP, internal]);

    for path in [THEIR_HOLDS, THEIR_DECISIONS, "/api/v1/attention"] {
        let answer = succeeded(api.other_maintainer().get(path).await).to_string();
        assert!(answer.contains(APP) && !answer.contains(internal), "{path}: {answer}");
    }
    for (name, is_held) in [(APP, true), (internal, false)] {
        let explained = api.other_maintainer().get(&format!("/api/v1/explain?registry_id=2&image={name}:1")).await;
        assert_eq!(succeeded(explained)["is_held"] == true, is_held, "{name}");
    }
}

#[tokio::test]
async fn a_recall_holds_the_private_repository_from_which_an_evicted_image_was_pulled() {
    let api = with_two_groups().await;
    let pullers = async || api.admin().get("/api/v1/pullers").await.body.to_string();
    eventually("the pulls are recorded", async || pullers().await.contains(SECRET)).await;
    api.evict_all().await;

    succeeded(api.maintainer().post(&format!("{DECISIONS}/recall"), recall_of(2)).await);

    assert_eq!(api.other_maintainer().get(THEIR_HOLDS).await.each("name"), [APP, SECRET]);
    assert_eq!(api.maintainer().get(HOLDS).await.each("name"), [APP]);
}

#[tokio::test]
async fn only_an_admin_undoes_the_companys_recall_or_ends_its_hold() {
    let api = with_two_groups().await;
    api.recall(image(2).digest()).await;
    api.push_everywhere(3).await;

    let undo = json!({ "digests": [image(2).digest()] });
    let not_undone =
        format!("{} is recalled for all groups, which only an admin can undo, with --group default", image(2).digest());
    let not_accepted =
        "is held by the group `default`, which binds all groups, so only an admin can accept it, with --group default";
    for (client, group, name) in [(api.maintainer(), 1, APP), (api.other_maintainer(), 2, SECRET)] {
        let path = |action| format!("/api/v1/groups/{group}/{action}");
        client.post(&path("decisions/undo"), undo.clone()).await.refused("base", &not_undone);
        for action in ["holds/review", "holds/accept"] {
            client.post(&path(action), json!({ "repository": name })).await.refused("repository", not_accepted);
        }
    }
    succeeded(api.other_maintainer().post(&format!("{THEIR_DECISIONS}/release"), release_of(SECRET, 3)).await);
    assert_eq!(api.other_gets(SECRET).await, 1);

    api.gateway.upstream().push("app", "2", &image(3));
    let refusal = api.request_as(SHOP, "app/manifests/2").await.message();
    assert!(refusal.contains(&format!("an admin runs `roadstead image accept {APP} --group default`")), "{refusal}");

    api.wait(DAY).await;
    let review = succeeded(api.admin().post(&format!("{HOLDS}/review"), json!({ "repository": SECRET })).await);
    assert_eq!(column(&review["waiting"], "digest"), [image(3).digest()]);
    api.wait(DAY).await;
    api.accept(SECRET).await;
    assert_eq!((api.other_gets(SECRET).await, api.other_gets(APP).await), (3, 1));

    let [of_company, of_group] = [api.maintainer(), api.other_maintainer()];
    let audited = "/api/v1/audit/events?kind=change";
    eventually("the group sees the record", async || {
        of_group.get(audited).await.body.to_string().contains("repository.accept")
    })
    .await;
    let records = succeeded(of_company.get(audited).await);
    assert!(!records.to_string().contains(SECRET), "{records}");
}

#[tokio::test]
async fn a_group_ends_its_own_hold_while_the_companys_goes_on() {
    let api = with_two_groups().await;
    api.recall(image(2).digest()).await;
    succeeded(api.other_maintainer().post(&format!("{THEIR_DECISIONS}/recall"), recall_of(2)).await);

    succeeded(api.other_maintainer().post(&format!("{THEIR_HOLDS}/accept"), json!({ "repository": SECRET })).await);

    let left = api.other_maintainer().get(&format!("{THEIR_HOLDS}?repository={SECRET}")).await;
    assert_eq!(left.each("group_id"), [1]);
}

#[tokio::test]
async fn a_maintainers_release_is_local_and_leaves_an_admins_alone() {
    let api = with_two_groups().await;
    api.add_rule("cooldown ** 30d").await;
    let (release, undo) = (format!("{DECISIONS}/release"), format!("{DECISIONS}/undo"));
    let of_image = json!({ "digests": [image(2).digest()], "kind": "released" });

    succeeded(api.maintainer().post(&release, release_of(APP, 2)).await);
    assert!(api.default_gets(2).await);
    assert_eq!(api.other_gets(APP).await, 1);

    succeeded(api.admin().post(&release, release_of(APP, 2)).await);
    succeeded(api.maintainer().post(&release, release_of(APP, 2)).await);
    succeeded(api.maintainer().post(&undo, of_image.clone()).await);
    assert!(api.default_gets(2).await);
    assert_eq!(api.other_gets(APP).await, 2);

    let reason =
        format!("{} is released for all groups, which only an admin can undo, with --group default", image(2).digest());
    api.maintainer().post(&undo, of_image.clone()).await.refused("base", &reason);
    succeeded(api.admin().post(&undo, of_image).await);
    assert!(api.default_gets(1).await);
}

#[tokio::test]
async fn an_admin_releases_a_private_image_without_showing_its_name_to_the_company() {
    let api = with_two_groups().await;
    api.add_rule("cooldown ** 30d").await;
    assert_eq!(api.other_gets(SECRET).await, 1);

    succeeded(api.admin().post(&format!("{DECISIONS}/release"), release_of(SECRET, 2)).await);

    assert_eq!(api.other_gets(SECRET).await, 2);
    assert_eq!(api.maintainer().get(DECISIONS).await.body, json!([]));
    assert_eq!(api.admin().get(DECISIONS).await.each("name"), [SECRET]);
}

#[tokio::test]
async fn a_pull_that_a_cooldown_refuses_shows_the_tag_at_a_shared_upstream_but_a_denied_one_does_not() {
    let api = with_two_groups().await;
    for repository in ["held", "denied", "unasked"] {
        api.gateway.upstream().push(repository, "1", &image(4));
        api.pull_as(SHOP, &format!("{repository}:1")).await;
        api.until_recorded_at(UpstreamId(1), &format!("{repository}:1"), image(4).digest()).await;
    }
    let rules = [rule("cooldown corp.example/** 3d strict"), rule("deny corp.example/denied")];
    succeeded(api.other_maintainer().patch("/api/v1/groups/2/rules", json!({ "add": rules })).await);

    for repository in ["denied", "held"] {
        let answer = api.request_as(READER, &format!("other_theirs/corp.example/{repository}/manifests/1")).await;
        assert_eq!(answer.status, 403);
    }

    let is_shown = async |repository: &str| {
        let path = format!("/api/v1/history?image=corp.example/{repository}:1");
        succeeded(api.other_maintainer().get(&path).await) != json!([])
    };
    eventually("the refused tag is shown", async || is_shown("held").await).await;
    assert!(!is_shown("denied").await && !is_shown("unasked").await);
}

#[tokio::test]
async fn a_purge_asks_about_the_companys_pin_at_the_upstream_of_another_group() {
    let api = with_two_groups().await;
    api.add_rule(&format!("pin {SECRET}:1 to {}", image(1).digest())).await;

    let purge = unconfirmed(&api, Method::DELETE, "/api/v1/upstreams/2/cache").await;

    assert!(purge.status >= 400 && purge.body.to_string().contains("by the group `default`"), "{purge:?}");
}

#[tokio::test]
async fn a_recall_and_a_review_consider_the_only_team_that_may_pull() {
    let api = with_poison().await;
    api.add_rule("deny corp.example/**").await;
    api.add_rule("allow corp.example/** for token:rst_reader").await;

    let report = api.recall(image(2).digest()).await;

    let fallback =
        json!({ "image": "corp.example/app:1", "digest": image(1).digest(), "clients": "team `token:rst_reader`" });
    assert_eq!(report["tags"], json!([fallback]));

    api.push_everywhere(3).await;
    assert!(api.default_gets(1).await);
    api.until_recorded(&image(3)).await;
    let review = succeeded(api.admin().post(&format!("{HOLDS}/review"), json!({ "repository": APP })).await);
    assert_eq!(column(&review["waiting"], "digest"), [image(3).digest()]);
}
