//! The space that the statistics of a fleet take in the metadata, and how long each question about them takes.
//!
//! `cargo bench -p roadstead --bench fleet_week -- [--days 7] [--rounds 21] [--directory DIR]`
//!
//! The pulls are not made: they are drawn at random, and proposed to the node as the commands that gateways would send. Then
//! `roadstead serve` runs on that node, and answers the questions over HTTP.
//!
//! The fleet has 38 teams, each with one registry and five upstreams. Its 400 projects make 2.5 million pulls a month
//! of 600 images, whose popularity follows Zipf's law. The pulls are spread evenly over the day, which fills more
//! half-hourly rows than a real fleet would. One pull in fifty records a story, which fills the space for stories. The
//! hardened upstreams are unreachable, so the adoption report runs without their tag lists.
//!
//! `--days 40` fills all half-hourly rows, and `--days 400` all daily ones. With more than 40 days, the node's file is
//! larger than in production, because old half-hourly rows are removed only by one sweep at the end.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Parser;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use roadstead_node::testing::fill;
use roadstead_node::{Components, Config, Node};
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::day::Day;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::command::{Command, CreateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::statistics::{Counts, HALF_HOURS_PER_DAY, HalfHour, Series, StatisticsRow};
use roadstead_proto::records::story::{Step, StepKind, Story};
use roadstead_proto::time::Timestamp;
use roadstead_testkit::Roadstead;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// `{from}` is the first day with pulls. `{group}`, `{registry}` and `{upstream}` are those of the first team.
const QUESTIONS: &[(&str, &str)] = &[
    ("savings", "/api/v1/traffic/savings?from={from}"),
    ("savings by team", "/api/v1/traffic/savings?from={from}&group_by=group"),
    ("savings of one team by upstream", "/api/v1/traffic/savings?from={from}&group_id={group}&group_by=upstream"),
    ("traffic by hour", "/api/v1/traffic?from={from}&step=hour"),
    ("traffic by day", "/api/v1/traffic?from={from}&step=day"),
    ("traffic of one registry by hour", "/api/v1/traffic?from={from}&step=hour&registry_id={registry}"),
    ("traffic by day and team, 30 days", "/api/v1/traffic?step=day&group_by=group"),
    ("faults by half hour and upstream", "/api/v1/traffic?from={from}&step=half_hour&group_by=upstream"),
    ("who used a pull limit", "/api/v1/traffic/pull_limit?upstream_id={upstream}"),
    ("pulls refused by each rule", "/api/v1/traffic/refusals?from={from}"),
    ("who pulls an image", "/api/v1/usage?from={from}&image=library/image-0:1.0&group_by=who"),
    ("who has got a digest", "/api/v1/pullers?image={digest}"),
    ("who has got an image, of one team", "/api/v1/pullers?image=library/image-0&group_id={group}"),
    ("who has got the most popular image", "/api/v1/pullers?image=library/image-0"),
    ("what one team has pulled", "/api/v1/pullers?group_id={group}"),
    ("adoption by week and team", "/api/v1/adoption"),
    ("what a rule would have refused", "/api/v1/upstreams/{upstream}/filters/trial?rule=deny+library/image-0"),
    ("why, by request id", "/api/v1/why?text=0000000000000007"),
    ("why, by image and status", "/api/v1/why?text=image+library/image-0:1.0+502+Bad+Gateway"),
];

const TEAMS: usize = 38;
const UPSTREAMS: [&str; 5] = ["hub", "hardened", "quay", "mcr", "ghcr"];
const PROJECTS: usize = 400;
const IMAGES: usize = 600;
/// Pulls that fail or are slow: one in fifty, which is more than the space of stories holds in a week.
const STORIES_PER_DAY: usize = PULLS_PER_DAY / 50;
const IMAGES_PER_PROJECT: usize = 12;
const PULLS_PER_DAY: usize = 2_500_000 / 30;
/// As many as a gateway sends in one command.
const BATCH: usize = 1000;
/// No process listens there.
const UPSTREAM_URL: &str = "http://127.0.0.1:1";

#[derive(Parser)]
struct Arguments {
    /// Cargo passes it to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
    /// Days with pulls, up to today.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..=400))]
    days: u32,
    /// How often each question is asked.
    #[arg(long, default_value_t = 21, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Where the data directory is made.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    directory: PathBuf,
}

fn serve(directory: &Path) -> Roadstead {
    let mut command = process::Command::new(env!("CARGO_BIN_EXE_roadstead"));
    command.args(["serve", "--listen=127.0.0.1:0", "--admin-listen=127.0.0.1:0"]);
    command.args(["--allow-upstream-network=127.0.0.0/8", &format!("--upstream=local={UPSTREAM_URL}")]);
    command.arg("--data-dir").arg(directory).env("RUST_LOG", "error");
    Roadstead::start(command)
}

struct Team {
    group: u64,
    registry: RegistryId,
    upstreams: Vec<UpstreamId>,
}

async fn create_team(meta: &dyn MetaStore, number: usize) -> Result<Team, Failure> {
    let name = format!("team-{number}");
    let create = CreateRegistry {
        group: name.parse()?,
        create_group: true,
        name: name.parse()?,
        description: None,
        at_most: TEAMS,
        auto_upstreams: false,
    };
    let Outcome::RegistryCreated { registry, group } = meta.propose(Command::CreateRegistry(create)).await? else {
        return Err("no registry was created".into());
    };
    let mut upstreams = Vec::new();
    for name in UPSTREAMS {
        let settings = UpstreamSettings::new(name, format!("{UPSTREAM_URL}/{name}").parse()?);
        let settings = UpstreamSettings { hardened: name == "hardened", ..settings };
        let create = Command::CreateUpstream { registry, settings, at_most: UPSTREAMS.len() };
        let Outcome::UpstreamCreated { upstream, .. } = meta.propose(create).await? else {
            return Err("no upstream was created".into());
        };
        upstreams.push(upstream);
    }
    Ok(Team { group: group.0, registry, upstreams })
}

/// An image that a project pulls.
struct Dependency {
    registry: RegistryId,
    /// A row of the series of images, without a time and counts.
    image: StatisticsRow,
    bytes: u64,
}

/// The images of all projects. Their popularity follows Zipf's law.
fn dependencies(teams: &[Team], random: &mut StdRng) -> Vec<Dependency> {
    let harmonic = |sum: &mut f64, rank| {
        *sum += 1.0 / rank as f64;
        Some(*sum)
    };
    let popularity: Vec<f64> = (1..=IMAGES).scan(0.0, harmonic).collect();
    let mut dependencies = Vec::new();
    for project in (0..PROJECTS).flat_map(|project| [project; IMAGES_PER_PROJECT]) {
        let drawn = random.random_range(0.0..popularity[IMAGES - 1]);
        let image = popularity.partition_point(|sum| *sum < drawn);
        let team = &teams[project % TEAMS];
        let row = StatisticsRow {
            series: Series::Images,
            registry: Some(team.registry),
            upstream: Some(team.upstreams[image % UPSTREAMS.len()]),
            repository: format!("library/image-{image}").parse().ok(),
            tag: format!("1.{}", project % 3).parse().ok(),
            account: Some(format!("job:team-{}/project-{project}", project % TEAMS)),
            ..StatisticsRow::default()
        };
        dependencies.push(Dependency { registry: team.registry, image: row, bytes: (10 + image as u64 % 200) << 20 });
    }
    dependencies
}

/// What one pull adds to the traffic.
fn draw_pull(bytes: u64, random: &mut StdRng) -> Counts {
    let none = Counts::default();
    let served = Counts { pulls: 1, served_bytes: bytes, ..none };
    match random.random_range(0..10_000) {
        0..5 => Counts { failed_pulls: 1, upstream_requests: 1, upstream_faults: 1, response_micros: 900_000, ..none },
        5..25 => Counts { refused_pulls: 1, ..none },
        25..225 => Counts {
            downloaded_bytes: bytes,
            download_micros: bytes / 30,
            upstream_requests: 8,
            response_micros: 1_200_000,
            manifest_downloads: 2,
            ..served
        },
        225..725 => Counts { upstream_requests: 1, response_micros: 150_000, ..served },
        _ => Counts { hits: 1, ..served },
    }
}

/// The digest of the index, or of the platform, that a tag has on a day. Each image is rebuilt once a week.
fn digest(image: &StatisticsRow, day: Day, part: &str) -> Digest {
    Digest::sha256(format!("{:?} {:?} {} {part}", image.repository, image.tag, day.0 / 7).as_bytes())
}

/// The commands for one day. Pulls are spread evenly, which fills the most half hours.
fn commands(day: Day, dependencies: &[Dependency], random: &mut StdRng) -> Vec<Command> {
    let mut sums = HashMap::<StatisticsRow, Counts>::new();
    for _ in 0..PULLS_PER_DAY {
        let Dependency { image, bytes, .. } = &dependencies[random.random_range(0..dependencies.len())];
        let start = HalfHour::in_day(day, random.random_range(0..HALF_HOURS_PER_DAY)).start();
        let counts = draw_pull(*bytes, random);
        let Counts { pulls, hits, served_bytes, manifest_downloads, refused_pulls, .. } = counts;
        let mut add = |row, counts| sums.entry(row).or_default().add(counts);
        let served = Counts { pulls, hits, served_bytes, last_pulled_at: Some(start), ..Counts::default() };
        add(StatisticsRow { start: day.start(), ..image.clone() }, served);
        // Docker checks the tag, and then gets the index and the platform by their digests.
        for (part, tag) in [("index", image.tag.clone()), ("index", None), ("platform", None)] {
            let (series, digest) = (Series::Digests, Some(digest(image, day, part)));
            let times = Counts { first_pulled_at: Some(start), last_pulled_at: Some(start), ..Counts::default() };
            add(StatisticsRow { series, digest, tag, ..image.clone() }, Counts { client_downloads: pulls, ..times });
        }
        let StatisticsRow { registry, upstream, .. } = *image;
        let row = |series: Series| StatisticsRow { start, series, registry, upstream, ..Default::default() };
        add(row(Series::Totals), counts);
        if manifest_downloads > 0 {
            let downloads = Counts { manifest_downloads, ..Counts::default() };
            add(StatisticsRow { account: image.account.clone(), ..row(Series::Accounts) }, downloads);
        }
        if refused_pulls > 0 {
            add(StatisticsRow { rule: Some("deny library/*:latest".to_owned()), ..row(Series::Rules) }, counts);
        }
    }
    let rows: Vec<_> = sums.into_iter().map(|(row, counts)| StatisticsRow { counts, ..row }).collect();
    rows.chunks(BATCH).map(|batch| Command::RecordStatistics(batch.to_vec())).collect()
}

/// The stories of one day.
fn stories(day: Day, teams: &[Team], dependencies: &[Dependency]) -> Vec<Story> {
    let story = |number: usize| {
        let Dependency { registry, image, .. } = &dependencies[number * 7 % dependencies.len()];
        let mut story =
            Story::sample(&format!("{number:016x}"), day.start().after(Duration::from_millis(number as u64)));
        let steps = [
            (
                StepKind::Routing,
                "5 upstreams can serve this name: first `hub`, then `hardened`, then `quay`, then `mcr`, then `ghcr`.",
            ),
            (StepKind::CacheMiss, "The content is not in the cache."),
        ];
        story.steps.splice(..0, steps.map(|(kind, text)| Step::new(kind, text)));
        story.steps.push(Step::new(StepKind::Response, "The client gets 502 Bad Gateway."));
        let account = image.account.clone().unwrap_or_default();
        Story {
            group: teams.iter().find(|team| team.registry == *registry).map(|team| GroupId(team.group)),
            registry: Some(*registry),
            repository: image.repository.clone(),
            reference: image.tag.clone().map(Reference::Tag),
            who: format!("{account} {number}"),
            account,
            ..story
        }
    };
    (0..STORIES_PER_DAY).map(story).collect()
}

/// Creates the teams, and records their pulls from `first` to `now`.
async fn record(directory: &Path, first: Day, now: Timestamp) -> Result<Vec<Team>, Failure> {
    let node = Node::start(Config::alone(directory.to_owned()), Components::default()).await?;
    node.ready().await?;
    let meta = node.meta();
    let mut teams = Vec::new();
    for number in 0..TEAMS {
        teams.push(create_team(&*meta, number).await?);
    }
    let mut random = StdRng::seed_from_u64(1);
    let dependencies = dependencies(&teams, &mut random);
    for day in (first.0..=Day::of(now).0).map(Day) {
        for command in commands(day, &dependencies, &mut random) {
            meta.propose(command).await?;
        }
        meta.propose(Command::RecordStories(stories(day, &teams, &dependencies))).await?;
    }
    // Removes the half hours of days that are older than 40 days.
    while let Outcome::Swept { is_complete: false, .. } = meta.propose(Command::Sweep(now)).await? {}
    node.shutdown().await?;
    Ok(teams)
}

fn print_sizes(directory: &Path) -> Result<(), Failure> {
    let sizes = fill::table_sizes(directory)?;
    println!("\n{:<20} {:>10} {:>14}", "table", "rows", "bytes");
    for (table, (rows, bytes)) in &sizes {
        println!("{:<20} {rows:>10} {bytes:>14}", table.name());
    }
    let (rows, bytes) = sizes.values().fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1));
    println!("{:<20} {rows:>10} {bytes:>14}", "all");
    println!("{:<20} {:>10} {:>14}", "state.redb", "", directory.join("state.redb").metadata()?.len());
    Ok(())
}

async fn ask(directory: &Path, team: &Team, first: Day, rounds: u32) -> Result<(), Failure> {
    let server = serve(directory);
    let token = std::fs::read_to_string(directory.join("admin-token"))?;
    let client = reqwest::Client::builder().no_proxy().build()?;
    println!("\n{:<40} {:>10} {:>10} {:>10}", "question", "median ms", "max ms", "bytes");
    for (question, path) in QUESTIONS {
        let path = path.replace("{from}", &first.to_string()).replace("{group}", &team.group.to_string());
        let image =
            StatisticsRow { repository: "library/image-0".parse().ok(), tag: "1.0".parse().ok(), ..Default::default() };
        let path = path
            .replace("{digest}", &digest(&image, first, "index").to_string())
            .replace("{registry}", &team.registry.to_string())
            .replace("{upstream}", &team.upstreams[0].to_string());
        let mut times = Vec::new();
        let mut bytes = 0;
        let mut is_cut = false;
        for _ in 0..rounds {
            let began = Instant::now();
            let request = client.get(format!("{}{path}", server.url)).header("private-token", token.trim());
            let response = request.send().await?.error_for_status()?;
            is_cut |= response.headers().contains_key("x-incomplete");
            let body = response.text().await?;
            times.push(began.elapsed());
            bytes = body.len();
            is_cut |= body.contains(r#""is_complete":false"#) || body.contains(r#""missing":[""#);
        }
        times.sort();
        let [median, max] =
            [times[times.len() / 2], times[times.len() - 1]].map(|time: Duration| time.as_secs_f64() * 1000.0);
        println!("{question:<40} {median:>10.1} {max:>10.1} {bytes:>10}{}", if is_cut { "  incomplete" } else { "" });
    }
    Ok(())
}

async fn measure(arguments: &Arguments, directory: &Path) -> Result<(), Failure> {
    let now = Timestamp(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis().try_into()?);
    let first = Day::of(now).before(arguments.days - 1);
    println!("recording {} days with {PULLS_PER_DAY} pulls each, of {TEAMS} teams", arguments.days);
    serve(directory).stop();
    let teams = record(&directory.join("node"), first, now).await?;
    print_sizes(&directory.join("node"))?;
    ask(directory, &teams[0], first, arguments.rounds).await
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments = Arguments::parse();
    // `cargo test --all-targets` runs benchmarks too.
    if !arguments.bench {
        return Ok(());
    }
    let directory = arguments.directory.join(format!("roadstead-fleet-week-{}", process::id()));
    let result = measure(&arguments, &directory).await;
    std::fs::remove_dir_all(&directory)?;
    result
}
