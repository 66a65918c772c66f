//! Every report is complete for 2,000 projects that each pull 20 of 20,000 tags a day.
//!
//! The pulls are not made. They are proposed to a real node as the commands that gateways would send, and then
//! `roadstead serve` runs on that node and answers the reports over HTTP.
//!
//! `ROADSTEAD_COMPANY_DAYS` selects more than three days. With `--nocapture`, the test prints the sizes that
//! `docs/running/sizing.md` publishes.

use std::path::Path;
use std::process;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use roadstead_node::testing::fill;
use roadstead_node::{Components, Config, Node};
use roadstead_proto::configuration::counterpart::CounterpartExceptions;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::day::Day;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits::IMAGE_DETAILS_KEPT_DAYS;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{AllowancesQuery, Consistency};
use roadstead_proto::metadata::{MetaStore, MetaStoreExt as _};
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_proto::time::Timestamp;
use roadstead_testkit::{Roadstead, http_client};
use serde_json::{Value, json};

const PROJECTS: u64 = 2000;
const TAGS_PER_PROJECT: u64 = 20;
const REPOSITORIES: u64 = 2000;
const TAGS_PER_REPOSITORY: u64 = 10;
const PULLS_PER_DAY: u64 = PROJECTS * TAGS_PER_PROJECT;
/// A project pulls other tags on each of this many days, and then the same ones again.
const CYCLE_DAYS: u64 = 3;

const ORDINARY_UPSTREAM: UpstreamId = UpstreamId(1);
/// It serves a tenth of the repositories, and has a counterpart for all others.
const HARDENED_UPSTREAM: UpstreamId = UpstreamId(2);
/// No process listens there.
const UPSTREAM_URL: &str = "http://127.0.0.1:1";
/// As many as a gateway sends in one command.
const ROWS_PER_COMMAND: usize = 1000;
/// A debug build on a busy machine is many times slower than a release.
const REPORT_TIMEOUT: Duration = Duration::from_mins(10);

pub(crate) fn serve(directory: &Path) -> Roadstead {
    let mut command = process::Command::new(env!("CARGO_BIN_EXE_roadstead"));
    command.args(["serve", "--listen=127.0.0.1:0", "--admin-listen=127.0.0.1:0"]);
    command.args(["--allow-upstream-network=127.0.0.0/8", &format!("--upstream=docker.io={UPSTREAM_URL}")]);
    command.arg("--data-dir").arg(directory);
    Roadstead::start(command)
}

/// The labels of a day's pulls. Each tag of a project is in another repository, which takes the most rows.
fn pulls(day: Day) -> impl Iterator<Item = StatisticsRow> {
    (0..PULLS_PER_DAY).map(move |number| {
        let project = number / TAGS_PER_PROJECT;
        let image = number + u64::from(day.0) % CYCLE_DAYS * TAGS_PER_PROJECT;
        let repository = image % REPOSITORIES;
        StatisticsRow {
            start: day.start(),
            series: Series::Images,
            registry: Some(RegistryId(1)),
            upstream: Some(if repository.is_multiple_of(10) { HARDENED_UPSTREAM } else { ORDINARY_UPSTREAM }),
            repository: format!("library/image-{repository}").parse().ok(),
            tag: format!("1.{}.0", image / REPOSITORIES % TAGS_PER_REPOSITORY).parse().ok(),
            account: Some(format!("job:team-{}/project-{project}", project / 20)),
            ..StatisticsRow::default()
        }
    })
}

/// What a gateway reports for one pull: the manifest under its tag, the layers without one, and the digest.
fn reported(pull: StatisticsRow, with_digest: bool) -> Vec<StatisticsRow> {
    let at = Counts { last_pulled_at: Some(pull.start), ..Counts::default() };
    let manifest = Counts { lookups: 1, client_downloads: 1, hits: 1, served_bytes: 10_000, ..at };
    let layers = Counts { served_bytes: 100 << 20, ..at };

    let mut rows = vec![
        StatisticsRow { counts: manifest, ..pull.clone() },
        StatisticsRow { counts: layers, tag: None, ..pull.clone() },
    ];
    if with_digest {
        let image = format!("{}:{}", pull.repository.as_ref().unwrap(), pull.tag.as_ref().unwrap());
        let digest = Some(Digest::sha256(image.as_bytes()));
        let counts = Counts { lookups: 1, client_downloads: 1, first_pulled_at: Some(pull.start), ..at };
        rows.push(StatisticsRow { series: Series::Digests, digest, counts, ..pull });
    }
    rows
}

async fn add_hardened_upstream(meta: &dyn MetaStore) {
    let settings = UpstreamSettings {
        hardened: true,
        counterparts: CounterpartExceptions::parse(&["library/** = base:1"]).unwrap(),
        ..UpstreamSettings::new("hardened", format!("{UPSTREAM_URL}/hardened").parse().unwrap())
    };
    meta.propose(Command::CreateUpstream { registry: RegistryId(1), settings, at_most: 2 }).await.unwrap();
}

async fn record(directory: &Path, days: u64) {
    let node = Node::start(Config::alone(directory.to_owned()), Components::default()).await.unwrap();
    node.ready().await.unwrap();
    let meta = node.meta();
    add_hardened_upstream(&*meta).await;
    meta.propose(Command::MigrateRecords).await.unwrap();

    let now = Timestamp(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap());
    for days_ago in (0..days).rev() {
        // The rows of digests are not stored by day, so earlier cycles would only be overwritten.
        let day = Day::of(now).before(days_ago.try_into().unwrap());
        let rows: Vec<_> = pulls(day).flat_map(|pull| reported(pull, days_ago < CYCLE_DAYS)).collect();
        for batch in rows.chunks(ROWS_PER_COMMAND) {
            meta.propose(Command::RecordStatistics(batch.to_vec())).await.unwrap();
        }
    }
    while let Outcome::Swept { is_complete: false, .. } = meta.propose(Command::Sweep(now)).await.unwrap() {}

    let allowances = meta.query(&AllowancesQuery, Consistency::Local).await.unwrap();
    let used = allowances.groups[0].records;
    assert!(used.percent() < 80, "no warning is due: {used:?}");
    node.shutdown().await.unwrap();
}

pub(crate) fn print_sizes(directory: &Path) {
    for (table, (rows, bytes)) in fill::table_sizes(directory).unwrap() {
        println!("{:<24} {rows:>9} rows {bytes:>11} bytes", table.name());
    }
    println!("state.redb: {} bytes", directory.join("state.redb").metadata().unwrap().len());
}

struct Reports {
    server: Roadstead,
    token: String,
}

impl Reports {
    /// Requests a report, and asserts that it is complete.
    async fn get(&self, path: &str) -> Value {
        let began = Instant::now();
        let request = http_client().get(format!("{}/api/v1/{path}", self.server.url)).bearer_auth(self.token.trim());
        let response = request.timeout(REPORT_TIMEOUT).send().await.unwrap();
        let (status, is_cut) = (response.status(), response.headers().contains_key("x-incomplete"));
        let body = response.text().await.unwrap();

        let memory = self.server.process.memory("VmHWM");
        println!("{path}: {:.1?}, {} bytes; peak memory so far {memory}", began.elapsed(), body.len());
        assert_eq!(status, 200, "{path}: {body}");
        let report: Value = serde_json::from_str(&body).unwrap();
        assert!(!is_cut && report["is_complete"] != false, "{path} is incomplete");
        report
    }

    async fn trial(&self, rule: &str) -> Value {
        self.get(&format!("groups/default/rules/trial?rule={rule}")).await
    }
}

fn total_pulls(rows: &Value) -> u64 {
    rows.as_array().unwrap().iter().map(|row| row["pulls"].as_u64().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; `cargo xtask api` runs it"]
async fn no_report_is_incomplete() {
    let days: u64 = std::env::var("ROADSTEAD_COMPANY_DAYS").map_or(CYCLE_DAYS, |days| days.parse().unwrap());
    let folder = tempfile::tempdir().unwrap();
    serve(folder.path()).stop();
    record(&folder.path().join("node"), days).await;
    print_sizes(&folder.path().join("node"));

    let token = std::fs::read_to_string(folder.path().join("admin-token")).unwrap();
    let reports = Reports { server: serve(folder.path()), token };
    println!("memory after the start: {}", reports.server.process.memory("VmRSS"));

    let usage_days = days.min(u64::from(IMAGE_DETAILS_KEPT_DAYS) + 1);
    assert_eq!(total_pulls(&reports.get("usage?group_by=day&per_page=100").await), usage_days * PULLS_PER_DAY);
    assert_eq!(reports.get("usage?group_by=who").await[0]["pulls"], usage_days * TAGS_PER_PROJECT);
    assert_eq!(reports.get("usage?group_by=image").await[0]["pulls"], usage_days * 2);
    let of_tag = reports.get("usage?group_by=who&image=library/image-1:1.0.0").await;
    assert_eq!(total_pulls(&of_tag), usage_days * 2);
    assert_eq!(reports.get("usage?per_page=100&page=1000").await.as_array().unwrap().len(), 100);
    reports.get("traffic/savings").await;
    reports.get("images").await;
    let pullers = reports.get("pullers?image=library/image-1").await;
    assert_eq!(pullers["pullers"].as_array().unwrap().len() as u64, CYCLE_DAYS * TAGS_PER_PROJECT);

    let adoption = reports.get("adoption?weeks=26").await;
    let all = days.min(26 * 7) * PULLS_PER_DAY;
    assert_eq!(
        adoption["total"],
        json!({ "pulls": all, "hardened_pulls": all / 10, "replaceable_pulls": all / 10 * 9 })
    );
    assert_eq!(adoption["teams"][0]["total"]["pulls"], all / 100);

    let harmless = reports.trial("deny+quay.io/unused/**").await;
    assert_eq!((&harmless["pulls"], &harmless["hazards"]), (&json!(0), &json!([])));
    let of_one_team = reports.trial("deny+**+for+team-7").await;
    assert_eq!(of_one_team["pullers"], 20);
    let drastic = reports.trial("deny+**").await;
    assert_eq!((&drastic["pulls"], &drastic["images"]), (&json!(days.min(28) * PULLS_PER_DAY), &json!(20_000)));
    assert!(drastic["hazards"][0]["message"].as_str().unwrap().contains("20,000 images"), "{}", drastic["hazards"]);
}
