//! Simulates a company that leaves a cooldown, two checks and notices switched on for months.
//!
//! It fails if a pull gets anything but the image that the rules select, if a recall notice does not arrive, or if the
//! idle server uses 5 % of a core. Only the first pull of a new tag may be refused, until its checks have run.
//!
//! A gateway and a node run in one process, with a clock that skips from day to day. Clients, workers, the upstream and
//! the webhook receivers are in another, and use HTTP.
//!
//! # Workload
//!
//! The company has 400 projects in 40 teams. Each team has a webhook, and one more covers all teams. The receivers
//! respond to one message in twenty with 503. The cooldown is three days. The projects start with 20,000 tags, and on
//! each of 120 days:
//!
//! - The upstream publishes 450 rebuilds and 50 new tags. One rebuild in fifty is unsigned, and fails its check.
//! - Projects pull the new and rebuilt tags, the tags whose cooldown ends, a sixtieth of all other tags, 200 base
//!   images, and 100 images by digest.
//! - 100 anonymous runners, each with a new address, pull five base images each.
//! - Two digests in use are recalled. Every team that pulled one in the last 60 days must get a notice.
//!
//! # Simplifications
//!
//! - Images have one platform, all share one configuration and one layer, and clients download only manifests. The
//!   memory therefore includes no cached layers. Real platforms and layers each add about 0.6 kB to the state.
//! - Workers run no program and pull nothing, so a first pull barely waits for them. They run all first checks, but
//!   only about 200 of the rechecks that are due each day.
//! - A scan reports 10 findings, or 300 for one image in a hundred. Real images often have more, and the 26 MB of
//!   findings grow in proportion.
//! - Each day's traffic comes in one burst, while the server paces its background work in real time. Reviews and sweeps
//!   therefore run less than once per simulated day, and the latency of notices is not measured.
//! - For the idle figure, no worker polls. The clock skips an hour, and the CPU time of the work that follows is spread
//!   over that hour. The daily sweep is not included.
//! - Backups are off, and nothing is evicted.

mod catalog;
mod client;
mod idle;
mod server;
mod webhooks;
mod workers;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use roadstead_loadtest::driver::process::{current_resident, describe_machine, peak_resident, processor_time};
use roadstead_node::testing::fill;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::text::size;
use roadstead_proto::time::{DAY, HOUR, MINUTE};
use roadstead_proto::time_format;
use roadstead_synthetic::registry::{self, Upstream};
use serde_json::{Map, json};

use self::catalog::{COOLDOWN_DAYS, Catalog, TagId};
use self::client::{Client, Identity, PullResult};
use self::idle::{IDLE_SHARE_MAX, IdleUse, STEADY_WINDOW};
use self::server::Server;
pub(crate) use self::server::serve;
use self::webhooks::{RecallNotice, Receivers};
use self::workers::{Check, Workers};
use crate::Failure;

const TEAMS: usize = 40;
const PROJECTS: usize = 400;
/// The webhook that is told about the images of all teams, including those that only anonymous runners pull.
const SECURITY_WEBHOOK: &str = "security";

/// One in this many new digests belongs to a new tag. The others are rebuilds of existing tags.
const NEW_TAG_PERIOD: usize = 10;
/// Each tag is pulled at least this often, so that all of them stay in use.
const ROUTINE_DAYS: usize = 60;
/// The first tags are base images, which all projects and runners pull.
const BASE_IMAGES: usize = 200;
const PULLS_PER_RUNNER: usize = 5;
const BASE_IMAGE_PULLS_PER_DAY: usize = 200;
const DIGEST_PULLS_PER_DAY: usize = 100;
/// A team must be told about a recall if it has pulled the digest within this many days. The server promises 90 days,
/// but the minute that it may take to get to a recall is many simulated days.
const NOTIFIED_DAYS: u32 = 60;

const CONCURRENT_PULLS: usize = 64;
/// The gateway buffers the statistics of a limited number of pulls, and expects them to take longer than here.
const PULLS_PER_BATCH: usize = 5000;
/// How long the last recall notices may take, in real time.
const NOTICE_TIMEOUT: Duration = Duration::from_mins(3);
const PROBLEMS_SHOWN: usize = 10;

#[derive(clap::Args)]
pub(crate) struct Settings {
    /// Simulated days.
    #[arg(long, default_value_t = 120)]
    days: u32,
    /// Tags in use at the start.
    #[arg(long, default_value_t = 20_000)]
    tags: usize,
    /// New digests a day.
    #[arg(long, default_value_t = 500)]
    new_digests: usize,
    /// Short-lived runners a day, each with a new address.
    #[arg(long, default_value_t = 100)]
    runners: u32,
    /// The least number of repeated checks a day. The others that are due stay in the queue.
    #[arg(long, default_value_t = 200)]
    rechecks: u32,
    /// Where the temporary data directory is created.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    directory: PathBuf,
}

#[derive(Debug, Clone, Copy)]
enum Puller {
    Project(usize),
    Runner(Ipv4Addr),
}

impl Puller {
    fn team(self) -> Option<String> {
        match self {
            Self::Project(project) => Some(team_name(project % TEAMS)),
            Self::Runner(_) => None,
        }
    }
}

fn team_name(team: usize) -> String {
    format!("team{team:02}")
}

#[derive(Debug)]
struct Pull {
    puller: Puller,
    tag: TagId,
    /// Set for a pull by digest.
    digest: Option<String>,
}

impl Pull {
    /// A pull by the project that depends on the tag.
    fn by_owner(tag: TagId) -> Self {
        Self { puller: Puller::Project(tag.0 % PROJECTS), tag, digest: None }
    }
}

/// Sends pulls.
struct Fleet {
    client: Client,
    project_tokens: Vec<String>,
}

impl Fleet {
    async fn pull(&self, pull: Pull) -> Result<(Pull, PullResult), Failure> {
        let identity = match pull.puller {
            Puller::Project(project) => Identity::Token(&self.project_tokens[project]),
            Puller::Runner(address) => Identity::Anonymous(address),
        };
        let reference = pull.digest.clone().unwrap_or_else(|| pull.tag.name());
        let result = self.client.pull(identity, &pull.tag.repository(), &reference).await?;
        Ok((pull, result))
    }

    async fn pull_all(&self, pulls: impl IntoIterator<Item = Pull>) -> Result<Vec<(Pull, PullResult)>, Failure> {
        stream::iter(pulls).map(|pull| self.pull(pull)).buffer_unordered(CONCURRENT_PULLS).try_collect().await
    }
}

#[derive(Default)]
struct Tally {
    pulls: usize,
    /// First pulls of new tags that were refused because their checks had not ended in time.
    early_refusals: usize,
    recalls: usize,
    /// Descriptions of the pulls that did not get the right image.
    wrong_pulls: Vec<String>,
}

struct Company<'a> {
    settings: &'a Settings,
    server: Server,
    fleet: Fleet,
    workers: Workers,
    receivers: Receivers,
    catalog: Catalog,
    random: StdRng,
    today: u32,
    /// The tags that got a new digest on each day.
    rebuilt: Vec<BTreeSet<usize>>,
    tally: Tally,
}

/// Creates the teams, their webhooks and the rules. Returns the tokens of the projects.
async fn configure(client: &Client, receivers: &Receivers) -> Result<Vec<String>, Failure> {
    let mut project_tokens = Vec::new();
    for project in 0..PROJECTS {
        project_tokens.push(client.create_token(&format!("{}-{project}", team_name(project % TEAMS)), None).await?);
    }

    let teams: Map<_, _> =
        (0..TEAMS).map(team_name).map(|team| (team.clone(), json!([format!("token:{team}-*")]))).collect();
    client.admin(Method::PATCH, "groups/default/teams", &json!({ "teams": teams })).await?;

    let of_teams = teams.keys().map(|team| (team.as_str(), vec![team]));
    for (name, teams) in of_teams.chain([(SECURITY_WEBHOOK, Vec::new())]) {
        let webhook = json!({ "name": name, "address": format!("{}/{name}", receivers.url), "teams": teams });
        client.admin(Method::PUT, "groups/default/webhooks", &webhook).await?;
    }

    // As the guide recommends, the checks only warn until the workers have gone through the images in use.
    let from = time_format::rfc3339(SystemClock.now().after(DAY * 2 + DAY / 2));
    let mut rules = vec![json!({ "effect": "cooldown", "image": "**", "delay": format!("{COOLDOWN_DAYS}d") })];
    for check in Check::ALL {
        rules.push(json!({ "effect": "require", "image": "**", "check": check.name(), "from": from }));
    }
    client.admin(Method::PATCH, "groups/default/rules", &json!({ "add": rules })).await?;
    Ok(project_tokens)
}

impl<'a> Company<'a> {
    async fn start(settings: &'a Settings, directory: &Path) -> Result<Self, Failure> {
        let upstream = Upstream::start(registry::Config::default()).await?;
        let receivers = Receivers::start().await?;
        let server = Server::start(directory, &upstream.url())?;
        let client = server.client.clone();

        Ok(Self {
            settings,
            server,
            fleet: Fleet { client: client.clone(), project_tokens: configure(&client, &receivers).await? },
            workers: Workers::new(client, settings.rechecks).await?,
            receivers,
            catalog: Catalog::new(upstream),
            random: StdRng::seed_from_u64(1),
            today: 0,
            rebuilt: vec![BTreeSet::new()],
            tally: Tally::default(),
        })
    }

    fn expect_checks(&self, tag: TagId) {
        let newest = self.catalog.builds(tag).last().expect("a tag has a build");
        self.workers.expect(&newest.digest);
    }

    fn add_tags(&mut self, count: usize) -> Vec<TagId> {
        let tags: Vec<_> = (0..count).map(|_| self.catalog.add_tag(self.today)).collect();
        for tag in &tags {
            self.expect_checks(*tag);
        }
        tags
    }

    fn any_tag(&mut self) -> TagId {
        TagId(self.random.random_range(0..self.catalog.tag_count()))
    }

    fn any_base_image(&mut self) -> TagId {
        TagId(self.random.random_range(0..BASE_IMAGES))
    }

    /// A digest of the tag that has been served recently, and is not recalled.
    fn any_digest_in_use(&mut self, tag: TagId) -> Option<String> {
        let is_recent = |day: &u32| day + NOTIFIED_DAYS >= self.today;
        let builds = self.catalog.builds(tag).iter();
        let in_use: Vec<_> = builds.filter(|build| build.is_good() && build.audience.values().any(is_recent)).collect();
        if in_use.is_empty() {
            return None;
        }
        Some(in_use[self.random.random_range(0..in_use.len())].digest.clone())
    }

    /// Compares the results with the catalog, and records who has pulled what.
    fn judge(&mut self, results: Vec<(Pull, PullResult)>) {
        for (pull, result) in results {
            self.tally.pulls += 1;
            let selected = self.catalog.expected(pull.tag, self.today).map(|build| &build.digest);
            let expected = pull.digest.as_ref().or(selected);
            let builds = self.catalog.builds(pull.tag);

            let is_right = match (&result, expected) {
                (PullResult::Served { digest }, Some(expected)) => digest == expected,
                (PullResult::Served { digest }, None) => {
                    builds.iter().any(|build| build.digest == *digest && build.is_good())
                }
                (PullResult::Refused { .. }, expected) => expected.is_none(),
            };
            if !is_right {
                self.tally
                    .wrong_pulls
                    .push(format!("day {}: {pull:?} should get {expected:?}, but got {result}", self.today));
            }

            if let PullResult::Served { digest } = result
                && let Some(build) = self.catalog.build_mut(pull.tag, &digest)
            {
                for webhook in pull.puller.team().into_iter().chain([SECURITY_WEBHOOK.to_owned()]) {
                    build.audience.insert(webhook, self.today);
                }
            }
        }
    }

    /// Pulls all tags once, and waits until they are checked.
    async fn first_day(&mut self) -> Result<(), Failure> {
        for batch in self.add_tags(self.settings.tags).chunks(PULLS_PER_BATCH) {
            let results = self.fleet.pull_all(batch.iter().copied().map(Pull::by_owner)).await?;
            self.judge(results);
            self.server.client.record_pulls().await?;
        }

        // The server requests the checks of images in use at least once an hour.
        self.server.skip(HOUR).await?;
        self.workers.work_during(self.today, async { Ok(()) }).await
    }

    /// Publishes today's rebuilds, and returns the pulls of existing tags.
    fn plan_day(&mut self, rebuilds: usize) -> Vec<Pull> {
        // A base image is rebuilt about once a week, and the other tags share the rest.
        let mut rebuilt = BTreeSet::new();
        while rebuilt.len() < rebuilds {
            let tag = if rebuilt.len() < (BASE_IMAGES / 7).min(rebuilds / 2) {
                self.any_base_image()
            } else {
                self.any_tag()
            };
            if rebuilt.insert(tag.0) {
                self.catalog.rebuild(tag, self.today);
                self.expect_checks(tag);
            }
        }

        // Projects pull the tags that were just rebuilt, those whose cooldown ends, and a share of all the others.
        let mut due = rebuilt.clone();
        self.rebuilt.push(rebuilt);
        if let Some(day) = self.today.checked_sub(COOLDOWN_DAYS) {
            due.extend(&self.rebuilt[day as usize]);
        }
        due.extend((self.today as usize % ROUTINE_DAYS..self.catalog.tag_count()).step_by(ROUTINE_DAYS));
        let mut pulls: Vec<_> = due.into_iter().map(TagId).map(Pull::by_owner).collect();

        for _ in 0..BASE_IMAGE_PULLS_PER_DAY {
            let puller = Puller::Project(self.random.random_range(0..PROJECTS));
            pulls.push(Pull { puller, tag: self.any_base_image(), digest: None });
        }

        for _ in 0..DIGEST_PULLS_PER_DAY {
            let tag = self.any_tag();
            if let Some(digest) = self.any_digest_in_use(tag) {
                pulls.push(Pull { digest: Some(digest), ..Pull::by_owner(tag) });
            }
        }

        for runner in 0..self.settings.runners {
            let address = Ipv4Addr::new(10, 0, 0, 0).to_bits() + self.today * self.settings.runners + runner;
            for _ in 0..PULLS_PER_RUNNER {
                pulls.push(Pull { puller: Puller::Runner(address.into()), tag: self.any_base_image(), digest: None });
            }
        }
        pulls
    }

    /// Recalls a digest of a base image and one of any tag, and notes which webhooks must be told.
    async fn recall(&mut self) -> Result<(), Failure> {
        let mut digests = Vec::new();
        for tag in [self.any_base_image(), self.any_tag()] {
            let Some(digest) = self.any_digest_in_use(tag) else { continue };
            let build = self.catalog.build_mut(tag, &digest).expect("the digest is one of this tag");
            build.is_recalled = true;

            let webhooks = build.audience.iter().filter(|(_, day)| *day + NOTIFIED_DAYS >= self.today);
            let notices =
                webhooks.map(|(webhook, _)| RecallNotice { webhook: webhook.clone(), digest: digest.clone() });
            self.receivers.inbox.lock().expected.extend(notices);
            digests.push(digest);
        }

        if digests.is_empty() {
            return Ok(());
        }
        self.tally.recalls += digests.len();
        let change = json!({ "digests": digests, "reason": "compromised" });
        self.server.client.admin(Method::POST, "groups/default/decisions/recall", &change).await.map(drop)
    }

    async fn next_day(&mut self) -> Result<(), Failure> {
        self.today += 1;
        self.server.skip(DAY).await?;

        let new_tag_count = self.settings.new_digests / NEW_TAG_PERIOD;
        let pulls = self.plan_day(self.settings.new_digests - new_tag_count);
        let new_tags = self.add_tags(new_tag_count);
        let first_pulls = || new_tags.iter().copied().map(Pull::by_owner);

        let all_pulls = async { tokio::try_join!(self.fleet.pull_all(first_pulls()), self.fleet.pull_all(pulls)) };
        let (first_results, results) = self.workers.work_during(self.today, all_pulls).await?;
        self.judge(results);

        // A new tag may be refused while its checks run, but not afterwards.
        let (refused, served): (Vec<_>, Vec<_>) =
            first_results.into_iter().partition(|(_, result)| matches!(result, PullResult::Refused { .. }));
        self.tally.early_refusals += refused.len();
        self.judge(served);
        let retried = self.fleet.pull_all(refused.into_iter().map(|(pull, _)| pull)).await?;
        self.judge(retried);

        self.recall().await
    }

    /// Lets time pass in small steps, until all recall notices have arrived.
    async fn await_notices(&mut self) -> Result<(), Failure> {
        let began = Instant::now();
        while !self.receivers.inbox.lock().missing().is_empty() && began.elapsed() < NOTICE_TIMEOUT {
            self.server.skip(MINUTE / 4).await?;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    fn print_progress(&self, began: Instant) -> Result<(), Failure> {
        let inbox = self.receivers.inbox.lock();
        println!(
            "{:>4} {:>8} {:>8} {:>6} {:>8} {:>8} {:>12} {:>9} {:>7} {:>7}",
            self.today,
            self.catalog.digest_count(),
            self.tally.pulls,
            self.tally.wrong_pulls.len(),
            self.workers.reports(),
            inbox.notices,
            inbox.missing().len(),
            size(current_resident(&[self.server.id()])?),
            processor_time(&[self.server.id()])?.as_secs(),
            began.elapsed().as_secs(),
        );
        Ok(())
    }

    async fn simulate(&mut self) -> Result<IdleUse, Failure> {
        let began = Instant::now();
        println!(" day  digests    pulls  wrong   checks  notices  recalls due    memory  CPU, s  real, s");
        self.first_day().await?;
        self.print_progress(began)?;

        while self.today < self.settings.days {
            self.next_day().await?;
            if self.today.is_multiple_of(5) || self.today == self.settings.days {
                self.print_progress(began)?;
            }
        }

        println!("waiting for the last notices");
        self.await_notices().await?;
        println!("measuring the idle server");
        let steady_share = idle::steady_share(&self.server).await?;
        let hourly = idle::hourly_time(&mut self.server).await?;
        let rechecking_share = tokio::select! {
            share = idle::share_during(&self.server, STEADY_WINDOW) => share?,
            error = self.workers.recheck_slowly(self.today) => return Err(error),
        };
        Ok(IdleUse { steady_share, hourly, rechecking_share })
    }

    fn print_results(&self, idle: &IdleUse) -> Result<(), Failure> {
        let Tally { pulls, early_refusals, recalls, wrong_pulls } = &self.tally;
        let inbox = self.receivers.inbox.lock();
        let server = [self.server.id()];

        println!(
            "\n{} tags, {} digests, {} checks",
            self.catalog.tag_count(),
            self.catalog.digest_count(),
            self.workers.reports()
        );
        println!(
            "{pulls} pulls, {} wrong; {early_refusals} first pulls were refused before their checks",
            wrong_pulls.len()
        );
        println!(
            "{recalls} recalls, {} notices of them required, {} lost",
            inbox.expected.len(),
            inbox.missing().len()
        );
        println!("{} notices of all kinds", inbox.notices);
        println!(
            "idle: {:.2} % of a core, from {:.2} % all the time and {:.2?} once an hour",
            idle.share() * 100.0,
            idle.steady_share * 100.0,
            idle.hourly
        );
        println!("with two rechecks a second: {:.2} % of a core", idle.rechecking_share * 100.0);
        println!(
            "memory of the gateway and the node: {} when idle, {} at most",
            size(current_resident(&server)?),
            size(peak_resident(&server)?)
        );
        Ok(())
    }

    fn decision(&self, idle: &IdleUse) -> Result<(), Failure> {
        let mut problems = Vec::new();

        for pull in self.tally.wrong_pulls.iter().take(PROBLEMS_SHOWN) {
            eprintln!("{pull}");
        }
        if !self.tally.wrong_pulls.is_empty() {
            problems.push(format!("{} pulls did not get the right image", self.tally.wrong_pulls.len()));
        }

        let lost = self.receivers.inbox.lock().missing();
        for RecallNotice { webhook, digest } in lost.iter().take(PROBLEMS_SHOWN) {
            eprintln!("the webhook {webhook} was not told about the recall of {digest}");
        }
        if !lost.is_empty() {
            problems.push(format!("{} recall notices were lost", lost.len()));
        }

        if idle.share() >= IDLE_SHARE_MAX {
            problems.push(format!("the idle server uses {:.1} % of a core", idle.share() * 100.0));
        }

        if !problems.is_empty() {
            return Err(problems.join("; ").into());
        }
        Ok(())
    }
}

/// Prints the tables that take at least a hundredth of the state, and the size of the node's files.
fn print_state_size(node_directory: &Path) -> Result<(), Failure> {
    let tables = fill::table_sizes(node_directory)?;
    let all_rows: u64 = tables.values().map(|(rows, _)| rows).sum();
    let all_bytes: u64 = tables.values().map(|(_, bytes)| bytes).sum();

    println!("\n{:<24} {:>10} {:>10}", "table", "rows", "size");
    for (table, (rows, bytes)) in &tables {
        if *bytes >= all_bytes / 100 {
            println!("{:<24} {rows:>10} {:>10}", table.name(), size(*bytes));
        }
    }
    println!("{:<24} {all_rows:>10} {:>10}", "all tables", size(all_bytes));

    for file in ["state.redb", "log.redb"] {
        println!("{file:<35} {:>10}", size(node_directory.join(file).metadata()?.len()));
    }
    Ok(())
}

pub(crate) fn run(settings: &Settings) -> Result<(), Failure> {
    if settings.tags < BASE_IMAGES.max(settings.new_digests) {
        return Err(format!("--tags must be at least {BASE_IMAGES}, and at least --new-digests").into());
    }
    println!("{}", describe_machine());
    println!("Images have one platform and share their blobs, and clients download only manifests. Backups are off.");
    println!("Workers run no program, and do only a few hundred of the daily rechecks that are due.\n");

    let directory = tempfile::TempDir::with_prefix_in("roadstead-company-", &settings.directory)?;
    // One thread leaves the other cores to the server.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut company = runtime.block_on(Company::start(settings, directory.path()))?;
    let idle = runtime.block_on(company.simulate())?;

    company.print_results(&idle)?;
    let decision = company.decision(&idle);
    company.server.stop()?;
    print_state_size(&server::node_directory(directory.path()))?;
    decision
}
