//! A scheduled warm-up follows all tags in use, with few requests, and reports those that it leaves out.

use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_proto::time::Timestamp;
use roadstead_synthetic::registry::{Fault, Kind};
use serde_json::{Value, json};

use super::helpers::{DAY, image, with_one_upstream};
use crate::support::api::ApiFixture;
use crate::support::gateway::{eventually, pause_time};

const WARM_UP: &str = "/api/v1/registries/1/warm_up";

/// Schedules a warm-up of the tags that were pulled in the last week, and returns the result of its first run.
async fn follow_tags(api: &ApiFixture) -> Value {
    let saved = api.maintainer().put(WARM_UP, json!({ "images": [], "pulled_days": 7 })).await;
    assert_eq!(saved.status, 200, "{saved:?}");

    let last_run = async || api.reader().get(WARM_UP).await.body["last_run"].clone();
    eventually("the run ends", async || !last_run().await.is_null()).await;
    last_run().await
}

/// Pulls `app:1`, and waits until the metadata knows that it is in use.
async fn use_tag(api: &ApiFixture) {
    api.pull_after_a_night_with(&image(1)).await;
    let pullers = async || api.maintainer().get("/api/v1/pullers").await.body["pullers"].clone();
    eventually("the pull is counted", async || pullers().await != json!([])).await;
}

/// What a gateway reports about a pull of `app:<number>`.
pub(super) fn reported_pull(number: u64, at: Timestamp) -> StatisticsRow {
    StatisticsRow {
        series: Series::Digests,
        registry: Some(RegistryId(1)),
        upstream: Some(UpstreamId(1)),
        repository: "app".parse().ok(),
        digest: format!("sha256:{number:064x}").parse().ok(),
        tag: number.to_string().parse().ok(),
        account: Some("token:ci".to_owned()),
        counts: Counts { pulls: 1, first_pulled_at: Some(at), last_pulled_at: Some(at), ..Counts::default() },
        ..StatisticsRow::default()
    }
}

#[tokio::test]
async fn a_run_covers_every_page_of_the_tags_that_were_pulled_lately() {
    pause_time();
    let api = with_one_upstream().await;
    api.wait_days(10).await;

    let now = api.gateway.clock.now();
    let recent = (1..=1100).map(|number| reported_pull(number, now));
    let old = (2001..=2005).map(|number| reported_pull(number, now.before(8 * DAY)));
    api.gateway.meta.propose(Command::RecordStatistics(recent.chain(old).collect())).await.unwrap();

    // Each tag then fails without a request, so the number of failures is the number of tags that were tried.
    api.add_rule("deny corp.example/app").await;
    assert_eq!(follow_tags(&api).await["failed"], 1100);
}

#[tokio::test]
async fn a_tag_that_has_not_moved_costs_one_request() {
    pause_time();
    let api = with_one_upstream().await;
    use_tag(&api).await;

    let requests = || {
        let counters = api.gateway.upstream().counters();
        counters.of(Kind::ManifestHead) + counters.of(Kind::ManifestGet) + counters.of(Kind::Referrers)
    };
    let before = requests();
    assert_eq!(follow_tags(&api).await["failed"], 0);
    assert_eq!(requests() - before, 1);
}

#[tokio::test]
async fn tags_that_are_left_out_for_a_rate_limit_are_reported() {
    pause_time();
    let api = with_one_upstream().await;
    let limit = Fault::header("ratelimit-limit", "100;w=21600").on_manifests();
    let remaining = Fault::header("ratelimit-remaining", "10;w=21600").on_manifests();
    api.gateway.upstream().set_faults([limit, remaining]);
    use_tag(&api).await;

    let run = follow_tags(&api).await;
    assert_eq!(run["failed"], 1, "{run}");
    assert_eq!(run["failures"][0]["image"], "1 image");
    assert!(run["failures"][0]["error"].to_string().contains("rate limit"), "{run}");
}
