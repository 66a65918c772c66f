//! Who pulled a tag, a digest or a finding, in 90 days of a fleet with 2,000 projects and 5,000 new images a day.
//!
//! The pulls are not made. The commands that gateways would send are applied to a node's rows in one transaction, and then
//! `roadstead serve` runs on that node. No image is cached any more, so only the records take space.
//!
//! `ROADSTEAD_FLEET_PERCENT` selects the share of the fleet's images. With `--nocapture`, the benchmark prints the sizes
//! and times that `docs/running/sizing.md` publishes, for that share and for a tenth of it.

use std::path::Path;
use std::process;
use std::time::{Duration, Instant};

use roadstead_node::testing::fill;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, Proposal};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::checks::{
    CheckPriority, CheckRequest, CheckRun, Finding, Findings, Scan, ScannedPlatform, Severity,
};
use roadstead_proto::records::pulls::{MigrationStage, RecordMigration};
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_proto::time::{DAY, HOUR, Timestamp};
use roadstead_state::read::allowances;
use roadstead_state::rows::{RowsError, RowsMut};
use roadstead_state::table::{Empty, FINDINGS, PARENTS, RECORD_MIGRATION, UPSTREAMS, parent_key};
use roadstead_testkit::{http_client, run};
use serde_json::Value;

use crate::large_company::{print_sizes, serve};

const GROUP: GroupId = GroupId(1);
const REGISTRY: RegistryId = RegistryId(1);
const UPSTREAM: UpstreamId = UpstreamId(1);

const DAYS: u32 = 90;
const PROJECTS: usize = 2000;
const IMAGES_PER_DAY: f64 = 5000.0;
const PROJECTS_PER_IMAGE: usize = 5;
/// At every size, a repository has as many images as one of the fleet's 2,000.
const IMAGES_PER_REPOSITORY: usize = 225;
const FINDINGS_PER_SCAN: usize = 300;
/// The IDs from which the findings of a repository are drawn.
const KNOWN_FINDINGS: usize = 20_000;

/// Every image has this finding.
const COMMON: &str = "CVE-2027-1";
/// Only the first images have this one.
const RARE: &str = "CVE-2027-2";
const IMAGES_WITH_RARE: usize = 10;

/// An index with one platform.
struct Image {
    repository: RepositoryName,
    tag: String,
    index: Digest,
    platform: Digest,
}

impl Image {
    fn new(repository: &str, tag: &str) -> Self {
        let [index, platform] =
            ["index", "platform"].map(|part| Digest::sha256(format!("{repository}:{tag} {part}").as_bytes()));
        Self { repository: repository.parse().unwrap(), tag: tag.to_owned(), index, platform }
    }

    fn base() -> Self {
        Self::new("library/base", "1")
    }

    fn numbered(number: usize, repositories: usize) -> Self {
        Self::new(&format!("company/service-{}", number % repositories), &format!("build-{number}"))
    }

    /// What a gateway reports when Docker pulls the image.
    fn reported(&self, project: usize, at: Timestamp) -> [StatisticsRow; 5] {
        let last = Counts { last_pulled_at: Some(at), ..Counts::default() };
        let layers = StatisticsRow {
            start: at,
            series: Series::Images,
            registry: Some(REGISTRY),
            upstream: Some(UPSTREAM),
            repository: Some(self.repository.clone()),
            account: Some(format!("job:team-{}/project-{project}", project / 20)),
            counts: Counts { served_bytes: 100 << 20, client_downloads: 1, ..last },
            ..StatisticsRow::default()
        };
        let tag = StatisticsRow { tag: self.tag.parse().ok(), counts: Counts { lookups: 1, ..last }, ..layers.clone() };

        let of_digest = |row: &StatisticsRow, digest| StatisticsRow {
            series: Series::Digests,
            host: Some("docker.io".to_owned()),
            digest: Some(digest),
            counts: Counts { first_pulled_at: Some(at), served_bytes: 0, ..row.counts },
            ..row.clone()
        };
        [of_digest(&tag, self.index), of_digest(&layers, self.index), of_digest(&layers, self.platform), tag, layers]
    }

    /// Records pulls while the index is cached.
    fn pull(
        &self,
        rows: &mut dyn RowsMut,
        projects: impl Iterator<Item = usize>,
        at: Timestamp,
    ) -> Result<(), RowsError> {
        let reference = Reference::Digest(self.index);
        let index = EntryRef { upstream: UPSTREAM, repository: self.repository.clone(), reference };
        let reported = projects.flat_map(|project| self.reported(project, at)).collect();

        PARENTS.put(rows, parent_key(&self.platform, &index), &Empty)?;
        apply(rows, Command::RecordStatistics(reported), at)?;
        PARENTS.delete(rows, parent_key(&self.platform, &index))
    }

    /// Stores what a worker's scan leaves behind, except for the index of findings.
    fn scan(&self, rows: &mut dyn RowsMut, findings: &Findings, now: Timestamp) -> Result<(), RowsError> {
        let request = CheckRequest {
            group: GROUP,
            check: "scanned".parse().unwrap(),
            name: UPSTREAMS.get(rows, UPSTREAM)?.unwrap().full_name(GROUP, &self.repository),
            digest: self.platform,
            registry: REGISTRY,
            upstream: UPSTREAM,
            repository: self.repository.clone(),
            tag: None,
            priority: CheckPriority::Repeat,
            clients: Vec::new(),
        };
        let scan = Some(Scan { expires_at: now.after(2 * DAY), ..Scan::default() });
        let run = CheckRun { scan, due_at: now.after(DAY), ..CheckRun::new(request, now) };
        let platform =
            ScannedPlatform { name: String::new(), digest: self.platform, is_required: true, has_failed: false };

        FINDINGS.put(rows, run.key(), findings)?;
        roadstead_state::store_run(rows, &run)?;
        roadstead_state::store_run(rows, &CheckRun { digest: self.index, platforms: vec![platform], ..run })
    }
}

fn apply(rows: &mut dyn RowsMut, command: Command, at: Timestamp) -> Result<Outcome, RowsError> {
    Ok(roadstead_state::apply(rows, &Proposal { at, command }, Revision(0))?.outcome.unwrap())
}

fn migrate(rows: &mut dyn RowsMut, now: Timestamp) -> Result<(), RowsError> {
    while apply(rows, Command::MigrateRecords, now)? != (Outcome::RecordsMigrated { is_complete: true }) {}
    Ok(())
}

fn findings(image: usize, repositories: usize) -> Findings {
    let first = image % repositories * 37;
    let own = (first..).take(FINDINGS_PER_SCAN).map(|number| format!("CVE-2026-{}", 10_000 + number % KNOWN_FINDINGS));
    let ids = own.chain([COMMON.to_owned()]).chain((image < IMAGES_WITH_RARE).then(|| RARE.to_owned()));
    Findings { findings: ids.map(|id| Finding { id, severity: Severity::default() }).collect(), is_truncated: false }
}

fn record(rows: &mut dyn RowsMut, images: usize) -> Result<(), RowsError> {
    let now = SystemClock.now();
    let repositories = images.div_ceil(IMAGES_PER_REPOSITORY);
    migrate(rows, now)?;

    for number in 0..images {
        let image = Image::numbered(number, repositories);
        let at = now.before((DAYS * DAY - HOUR).mul_f64(1.0 - number as f64 / images as f64));
        let first_project = number % repositories * PROJECTS_PER_IMAGE;
        image.pull(rows, (first_project..).take(PROJECTS_PER_IMAGE).map(|project| project % PROJECTS), at)?;
        image.scan(rows, &findings(number, repositories), now)?;
    }
    Image::base().pull(rows, 0..PROJECTS, now)?;

    // The migration indexes and counts scans that were stored without a command.
    let began = Instant::now();
    RECORD_MIGRATION.put(rows, (), &RecordMigration { stage: MigrationStage::Findings.into(), after: None })?;
    migrate(rows, now)?;
    println!("indexing the findings: {:.1?}", began.elapsed());

    while let Outcome::Swept { is_complete: false, .. } = apply(rows, Command::Sweep(now), now)? {}
    println!("records: {}", allowances::of_all_groups(rows)?.groups[0].records.used);
    Ok(())
}

fn prepare(directory: &Path, change: impl FnOnce(&mut dyn RowsMut) -> Result<(), RowsError>) {
    serve(directory).stop();
    fill::edit(&directory.join("node"), change).unwrap();
}

async fn measure(images: usize) {
    println!("\n{images} images");
    let folder = tempfile::tempdir().unwrap();
    prepare(folder.path(), |rows| record(rows, images));
    print_sizes(&folder.path().join("node"));

    let token = std::fs::read_to_string(folder.path().join("admin-token")).unwrap();
    let server = serve(folder.path());
    let client = http_client();
    let build = Image::numbered(0, 1);
    for (question, image, entries) in [
        ("the tag of one build", format!("{}:{}", build.repository, build.tag), PROJECTS_PER_IMAGE),
        ("the platform of one build", build.platform.to_string(), PROJECTS_PER_IMAGE),
        ("a tag that all projects pull", "library/base:1".to_owned(), PROJECTS),
        ("its digest", Image::base().index.to_string(), PROJECTS),
        ("a finding of ten images", RARE.to_owned(), IMAGES_WITH_RARE * PROJECTS_PER_IMAGE),
        ("a finding of all images", COMMON.to_owned(), images * PROJECTS_PER_IMAGE),
    ] {
        let mut times = [Duration::ZERO; 5];
        for time in &mut times {
            let began = Instant::now();
            let request = client.get(format!("{}/api/v1/pullers?image={image}", server.url)).bearer_auth(token.trim());
            let body = request.send().await.unwrap().error_for_status().unwrap().text().await.unwrap();
            *time = began.elapsed();

            let page: Value = serde_json::from_str(&body).unwrap();
            let listed = page["pullers"].as_array().unwrap().len();
            assert_eq!((listed, page["next_cursor"].is_string()), (entries.min(1000), entries > 1000), "{question}");
        }

        let first = times[0];
        times.sort();
        println!("{question:<30} first {first:>8.1?}, median {:>8.1?}", times[times.len() / 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark, which takes minutes"]
async fn the_first_page_of_each_answer() {
    let percent: f64 = std::env::var("ROADSTEAD_FLEET_PERCENT").map_or(1.0, |percent| percent.parse().unwrap());
    let images = (IMAGES_PER_DAY * f64::from(DAYS) * percent / 100.0) as usize;

    measure(images / 10).await;
    measure(images).await;
}

#[test]
fn commands_read_all_pages() {
    let projects = limits::PULLERS_PER_PAGE_MAX + 1;
    let (image, now) = (Image::base(), SystemClock.now());
    let folder = tempfile::tempdir().unwrap();
    prepare(folder.path(), |rows| {
        migrate(rows, now)?;
        let lookups = (0..projects).flat_map(|project| image.reported(project, now).into_iter().take(1));
        apply(rows, Command::RecordStatistics(lookups.collect()), now).map(drop)
    });

    let server = serve(folder.path());
    let recalled = format!("docker.io/library/base@{}", image.index);
    for arguments in [&["who", "library/base:1"][..], &["recall", &recalled, "--reason=test", "--yes"]] {
        let mut command = process::Command::new(env!("CARGO_BIN_EXE_roadstead"));
        command.arg("image").args(arguments).args(["--url", &server.url]);
        let printed = run(command.arg("--token-file").arg(folder.path().join("admin-token")));

        assert_eq!(printed.matches("/project-").count(), projects, "{arguments:?}");
    }
}
