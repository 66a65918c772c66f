//! The endpoints for the adoption of hardened images, and the trial of a rule.

use std::time::Duration;

use reqwest::Method;
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::day::Day;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Fault, Kind};
use serde_json::{Value, json};

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, eventually, manifest};

const ADOPTION: &str = "/api/v1/adoption";
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Registry 1 has upstream 1, a mirror of Docker Hub, and the hardened upstream 2 with some tags of `python`.
async fn with_hardened_upstream() -> ApiFixture {
    let mut gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |settings| {
        settings[0].stands_for = "docker.io".parse().ok();
        settings[1].hardened = true;
        settings[1].stands_for = "dhi.io".parse().ok();
    })
    .await;
    gateway.stop().await;
    gateway.clock.advance(30 * DAY);
    gateway.start_again().await;
    for tag in ["3.13", "3.13-debian13", "3.13-debian13-dev"] {
        gateway.upstreams[1].push("python", tag, &Image::builder(1).layers(&[10]).build());
    }
    ApiFixture::over(gateway).await
}

impl ApiFixture {
    /// Records pulls of some days ago. `image` is `repository` or `repository:tag`.
    async fn record_pulls(&self, registry: u64, pulls: &[(u32, u64, &str, &str, u64)]) {
        let today = Day::of(self.gateway.clock.now());
        let uses = pulls.iter().map(|&(days_ago, upstream, image, account, pulls)| {
            let (repository, tag) = image.split_once(':').unwrap_or((image, ""));
            let start = today.before(days_ago).start();
            StatisticsRow {
                start,
                series: Series::Images,
                registry: Some(RegistryId(registry)),
                upstream: Some(UpstreamId(upstream)),
                repository: repository.parse().ok(),
                tag: tag.parse().ok(),
                account: Some(account.to_owned()),
                counts: Counts { pulls, last_pulled_at: Some(start), ..Counts::default() },
                ..StatisticsRow::default()
            }
        });
        self.gateway.meta.propose(Command::RecordStatistics(uses.collect())).await.unwrap();
    }

    /// The report, once no image is unchecked.
    async fn adoption(&self, query: &str) -> Value {
        let path = format!("{ADOPTION}{query}");
        eventually("all images are checked", async || self.reader().get(&path).await.body["unchecked_images"] == 0)
            .await;
        self.reader().get(&path).await.body
    }

    /// Whether the response with the CSV export says that it is incomplete.
    async fn adoption_csv_is_incomplete(&self) -> bool {
        let url = format!("{}{ADOPTION}?format=csv", self.gateway.base());
        let response = self.gateway.send(Method::GET, &url, &[("private-token", "rst_reader")]).await.unwrap();
        assert_eq!(response.status(), 200);
        response.headers().contains_key("x-incomplete")
    }

    /// The repositories whose tags the hardened upstream was asked for, sorted.
    fn listed_repositories(&self) -> Vec<String> {
        let counters = self.gateway.upstreams[1].counters();
        let mut names: Vec<_> =
            counters.keys(Kind::Tags).flat_map(|(name, times)| vec![name.to_owned(); times as usize]).collect();
        names.sort();
        names
    }
}

fn counts(pulls: u64, hardened: u64, replaceable: u64) -> Value {
    json!({ "pulls": pulls, "hardened_pulls": hardened, "replaceable_pulls": replaceable })
}

#[tokio::test]
async fn lists_that_fail_pause_no_pulls_and_are_not_all_requested() {
    let api = with_hardened_upstream().await;
    let names: Vec<_> = (0..40).map(|number| format!("library/n{number}:1")).collect();
    api.record_pulls(1, &names.iter().map(|name| (0, 1, &**name, "token:ci", 1)).collect::<Vec<_>>()).await;
    api.gateway.upstreams[1].set_faults([Fault::status(500, "UNKNOWN").on(Kind::Tags)]);
    api.adoption("").await;
    let mut listed = api.listed_repositories();
    listed.dedup();
    assert!((1..=4).contains(&listed.len()), "{listed:?}");
    assert_eq!(api.reader().get("/api/v1/upstreams/2").await.body["failure"], Value::Null);
    assert_eq!(api.gateway.get(&manifest("python", "3.13")).await.status, 200);
}

#[tokio::test]
async fn the_report_has_weeks_teams_and_images_to_replace() {
    let api = with_hardened_upstream().await;
    let pulls = [
        (0, 1, "library/python:3.13-slim", "job:shop/checkout", 4),
        (6, 1, "library/python:3.13-slim", "job:shop/cart", 1),
        (7, 1, "library/python:3.13-slim", "job:data/etl", 2),
        (0, 2, "python:3.13", "job:data/etl", 10),
        (0, 1, "library/ruby:3", "token:ci", 3),
        (14, 1, "library/python:3.13-slim", "job:old/job", 100),
    ];
    api.record_pulls(1, &pulls).await;

    let report = api.adoption("?weeks=2").await;
    assert_eq!((&report["total"], &report["is_complete"]), (&counts(20, 10, 7), &json!(true)));
    assert_eq!(report["hardened_upstreams"][0]["name"], "second");
    assert_eq!((&report["weeks"][0]["pulls"], &report["weeks"][1]["pulls"]), (&json!(2), &json!(18)));

    let teams = json!([
        { "group_id": 1, "name": "shop", "total": counts(5, 0, 5), "weeks": [counts(0, 0, 0), counts(5, 0, 5)] },
        { "group_id": 1, "name": "data", "total": counts(12, 10, 2), "weeks": [counts(2, 0, 2), counts(10, 10, 0)] },
        { "group_id": 1, "name": "token:ci", "total": counts(3, 0, 0), "weeks": [counts(0, 0, 0), counts(3, 0, 0)] },
    ]);
    assert_eq!(report["teams"], teams);

    let [image] = &report["images"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!(
        image["counterpart"],
        json!({ "upstream_id": 2, "name": "dhi.io/python", "image": "python", "tag": "3.13-debian13", "is_newer": false })
    );
    assert_eq!((&image["pulls"], &image["teams"]), (&json!(7), &json!(["data", "shop"])));
    assert_eq!(image["pullers"][0]["who"], "job:shop/checkout");
    assert_eq!(api.listed_repositories(), ["library/python", "library/ruby", "python", "ruby"], "each once");

    let url = format!("{}{ADOPTION}?weeks=2&format=csv", api.gateway.base());
    let csv =
        api.gateway.send(Method::GET, &url, &[("private-token", "rst_reader")]).await.unwrap().text().await.unwrap();
    let first = "\r\n1,1,library/python,3.13-slim,2,python,3.13-debian13,shop,job:shop/checkout,4,";
    assert!(csv.contains(first) && csv.lines().count() == 4, "{csv}");
    api.reader().get("/api/v1/adoption?weeks=54").await.refused("weeks", "must be 1 to 53");
}

#[tokio::test]
async fn the_trend_keeps_26_weeks_after_older_days_have_been_rolled_up() {
    let mut api = with_hardened_upstream().await;
    api.gateway.stop().await;
    api.gateway.clock.advance(200 * DAY);
    api.gateway.start_again().await;
    for days_ago in 0..26 * 7 {
        let pulls = [(1, "library/python:3.13", 1), (2, "python:3.13", 2), (1, "library/ruby:3", 4)];
        api.record_pulls(1, &pulls.map(|(upstream, image, n)| (days_ago, upstream, image, "job:shop/web", n))).await;
    }
    let sweep = Command::Sweep(api.gateway.clock.now());
    while let Outcome::Swept { is_complete: false, .. } = api.gateway.meta.propose(sweep.clone()).await.unwrap() {}

    let report = api.adoption("?weeks=26").await;
    assert_eq!((&report["total"], &report["is_complete"]), (&counts(26 * 49, 26 * 14, 26 * 7), &json!(true)));
    assert!(report["weeks"].as_array().unwrap().iter().all(|week| week["pulls"] == 49), "{report}");
    let of_team = [vec![counts(49, 14, 0); 22], vec![counts(49, 14, 7); 4]].concat();
    assert_eq!(report["teams"][0]["weeks"], json!(of_team));
    let image = &report["images"][0];
    assert_eq!((&image["pulls"], &image["teams"]), (&json!(26 * 7), &json!(["shop"])));

    let trial = api.reader().get("/api/v1/upstreams/1/filters/trial?rule=deny+python&days=90").await.body;
    assert_eq!((&trial["days"], &trial["pulls"]), (&json!(30), &json!(30)));
}

#[tokio::test]
async fn the_csv_export_says_when_the_statistics_lack_some_images() {
    let api = with_hardened_upstream().await;
    // Once the statistics have reached their limit, further pulls are added to a catch-all row without labels.
    api.record_pulls(1, &[(0, 1, "library/python:3.13", "token:ci", 1), (0, 0, "", "", 5)]).await;

    assert_eq!(api.adoption("").await["is_complete"], false);
    assert!(api.adoption_csv_is_incomplete().await);
}

#[tokio::test]
async fn the_details_of_an_image_say_when_the_statistics_lack_some_pulls() {
    let api = with_hardened_upstream().await;
    api.record_pulls(1, &[(0, 1, "library/python:3.13", "token:ci", 1), (0, 0, "", "", 5)]).await;

    let details = api.reader().get("/api/v1/registries/1/image?image=library/python").await.body;

    assert_eq!(details["is_complete"], false);
}

#[tokio::test]
async fn a_pull_is_in_the_report_without_waiting_for_the_periodic_write() {
    let api = with_hardened_upstream().await;
    assert_eq!(api.gateway.get(&manifest("python", "3.13")).await.status, 200);
    eventually("the pull is counted", async || api.adoption("").await["total"] == counts(1, 1, 0)).await;
}

#[tokio::test]
async fn an_old_version_is_listed_with_a_newer_one() {
    let api = with_hardened_upstream().await;
    api.record_pulls(1, &[(0, 1, "library/python:3.11-slim", "token:ci", 2)]).await;
    let report = api.adoption("").await;
    assert_eq!((&report["total"], &report["images"][0]["registry_id"]), (&counts(2, 0, 2), &json!(1)));
    let newer = json!({ "upstream_id": 2, "name": "dhi.io/python", "image": "python", "tag": "3.13-debian13", "is_newer": true });
    assert_eq!(report["images"][0]["counterpart"], newer);
}

#[tokio::test]
async fn a_refused_request_counts_against_its_team_and_reveals_no_private_name() {
    let api = with_hardened_upstream().await;
    let rules = ["python", "secret/**"].map(|image| json!({ "effect": "deny", "image": image }));
    assert_eq!(api.maintainer().put("/api/v1/upstreams/1/filters", json!({ "filters": rules })).await.status, 200);
    api.record_pulls(1, &[(8, 2, "python:3.13", "anonymous", 3)]).await;
    for repository in ["secret/app", "library/python"] {
        assert_eq!(api.gateway.get(&manifest(repository, "3.13")).await.status, 403);
    }
    eventually("the refusal is counted", async || api.adoption("").await["total"] == counts(4, 3, 1)).await;
    let report = api.adoption("?weeks=2").await;
    let [image] = &report["images"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!((&image["image"], &image["pulls"], &image["refused"]), (&json!("library/python"), &json!(0), &json!(1)));
    assert_eq!(report["teams"][0]["weeks"], json!([counts(3, 3, 0), counts(1, 0, 1)]));
    assert_eq!(api.listed_repositories(), ["library/python", "python"]);
}

#[tokio::test]
async fn exceptions_come_first_and_private_names_are_not_sent() {
    let api = with_hardened_upstream().await;
    let private = api.upstream("private").await;
    let sign_in = json!({ "username": "u", "password": "p" });
    assert_eq!(api.maintainer().patch(&format!("/api/v1/upstreams/{private}"), sign_in).await.status, 200);

    let epoch = api.gateway.configuration().await.upstreams[1].epoch;
    let exceptions = json!({ "counterparts": ["golang:*=golang:1.25-dev", "python = none"] });
    let changed = api.maintainer().patch("/api/v1/upstreams/2", exceptions).await;
    assert_eq!(changed.body["counterparts"], json!(["golang:* = golang:1.25-dev", "python = none"]));
    assert_eq!(api.gateway.configuration().await.upstreams[1].epoch, epoch);

    let pulls = [
        (0, 1, "library/golang:1.25", "token:ci", 1),
        (0, 1, "library/python:3.13", "token:ci", 2),
        (0, private, "secret/app:1", "token:ci", 4),
    ];
    api.record_pulls(1, &pulls).await;

    let report = api.adoption("").await;
    assert_eq!(report["total"], counts(7, 0, 1));
    assert_eq!(
        report["images"][0]["counterpart"],
        json!({ "upstream_id": 2, "name": "dhi.io/golang", "image": "golang", "tag": "1.25-dev", "is_newer": false })
    );
    assert_eq!(api.listed_repositories(), [""; 0]);
}

#[tokio::test]
async fn a_failed_list_is_reported_and_fetched_again_later() {
    let api = with_hardened_upstream().await;
    api.record_pulls(1, &[(0, 1, "library/python:3.13", "token:ci", 1)]).await;
    api.gateway.upstreams[1].add_fault(Fault::status(500, "UNKNOWN").on(Kind::Tags).in_repository("python"));
    let report = api.adoption("").await;
    assert_eq!((&report["failed_images"], &report["total"]), (&json!(1), &counts(1, 0, 0)));
    assert!(api.adoption_csv_is_incomplete().await);
    api.gateway.upstreams[1].set_faults([]);
    api.gateway.clock.advance(Duration::from_secs(61));
    let report = api.adoption("").await;
    assert_eq!((&report["failed_images"], &report["total"]), (&json!(0), &counts(1, 0, 1)));
    assert!(!api.adoption_csv_is_incomplete().await);
}

#[tokio::test]
async fn a_trial_counts_what_the_rule_would_have_refused_and_changes_nothing() {
    let api = with_hardened_upstream().await;
    let pulls = [
        (0, 1, "library/python:3.13", "job:shop/checkout", 4),
        (20, 1, "library/python:3.13", "job:shop/checkout", 4),
        (1, 1, "library/python:3.11", "job:shop/cart", 1),
        (0, 1, "library/ruby:3", "token:ci", 2),
        (0, 2, "python:3.13", "token:ci", 16),
    ];
    api.record_pulls(1, &pulls).await;
    let trial = async |query: &str| api.reader().get(&format!("/api/v1/upstreams/1/filters/trial?{query}")).await;

    let denied = trial("rule=deny+python").await.body;
    for (name, expected) in [("pulls", 9), ("upstream_pulls", 11), ("pullers", 2), ("teams", 1), ("images", 2)] {
        assert_eq!(denied[name], expected, "{name}");
    }
    assert_eq!(denied["refused"][0]["who"], "job:shop/checkout");
    assert_eq!(denied["last_pulled_at"], "1970-01-31T00:00:00.000Z");

    assert_eq!(trial("rule=deny+python&days=7").await.body["pulls"], 5);
    assert_eq!(trial("rule=allow+python").await.body["refused"][0]["image"], "docker.io/library/ruby");
    assert_eq!(trial("rule=python").await.status, 400);
    assert_eq!(api.reader().get("/api/v1/upstreams/1/filters").await.body, json!([]));
}

#[tokio::test]
async fn a_group_sees_only_its_own_pulls_of_a_shared_upstream() {
    let api = with_hardened_upstream().await;
    let shared = api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;
    assert_eq!(shared.status, 201, "{shared:?}");
    api.record_pulls(1, &[(0, 1, "library/python:3.13", "token:ours", 1)]).await;
    api.record_pulls(2, &[(0, 1, "library/python:3.13", "token:theirs", 2)]).await;
    assert_eq!(api.adoption("").await["total"], counts(1, 0, 1));
    let theirs = api.other_maintainer().get(ADOPTION).await.body;
    assert_eq!((&theirs["total"], &theirs["hardened_upstreams"]), (&counts(2, 0, 0), &json!([])));
    assert_eq!(api.admin().get(ADOPTION).await.body["total"], counts(3, 0, 1));
    assert_eq!(api.admin().get("/api/v1/adoption?registry_id=2").await.body["total"], counts(2, 0, 0));
    api.reader().get("/api/v1/adoption?registry_id=2").await.not_found();

    let path = "/api/v1/upstreams/1/filters/trial?rule=deny+python";
    let ours = api.maintainer().get(path).await.body;
    assert_eq!(
        (&ours["pulls"], &ours["upstream_pulls"], &ours["has_other_groups"]),
        (&json!(1), &json!(1), &json!(true))
    );
    assert_eq!(api.admin().get(path).await.body["pulls"], 3);
    api.other_maintainer().get(path).await.not_found();
}

#[tokio::test]
async fn counterparts_are_looked_for_at_twenty_upstreams_of_a_group() {
    let api = with_hardened_upstream().await;
    let catalogue = format!("http://{}", api.gateway.upstreams[1].addr());
    for number in 0..24 {
        let mut settings = UpstreamSettings::new("more", format!("{catalogue}/p{number}").parse().unwrap());
        settings.hardened = true;
        let create = Command::CreateUpstream { registry: RegistryId(1), settings, at_most: 30 };
        api.gateway.meta.propose(create).await.unwrap();
    }
    // Only the last upstream names a counterpart.
    let exception = json!({ "counterparts": ["ruby = ruby:3"] });
    assert_eq!(api.maintainer().patch("/api/v1/upstreams/26", exception).await.status, 200);
    api.record_pulls(1, &[(0, 1, "library/ruby:3", "token:ci", 1)]).await;
    let report = api.adoption("").await;
    assert_eq!((&report["images"], &report["is_complete"]), (&json!([]), &json!(false)));
}
