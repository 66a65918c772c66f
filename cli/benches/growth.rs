//! Shows that the cost of a page, a request or a command follows the size of its answer. It runs the same jobs on a
//! server, and on one with ten times the tags, tokens and pulls, and fails if a job's CPU time grows more than 15-fold.
//!
//! It also compares `apply`, `export` and pulls for a registry with 100 upstreams and one with 1,000. The filter
//! `upstreams` selects only that.
//!
//! `cargo xtask bench growth [--tags 1000] [FILTER]`
//!
//! Growth is a ratio within one run, so `--profile dev` is meaningful too. CPU time is read from Linux's `/proc`.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Parser;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::header::{COOKIE, ORIGIN, SET_COOKIE};
use reqwest::{Client, Method, RequestBuilder, Response};
use roadstead_loadtest::driver::process::processor_time;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Upstream};
use roadstead_testkit::{Roadstead, command, eventually, http_client};
use serde_json::Value;
use tempfile::TempDir;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const ADMIN_TOKEN: &str = "rst_7c1e5a90b3d24f68a1c07e9b52d8f436";
const FACTOR: u64 = 10;
const GROWTH_MAX: f64 = 15.0;
/// The longest that a person should wait for one page or request.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// A job is repeated for this long, because the kernel counts CPU time in steps of 10 ms.
const MEASURED_FOR: Duration = Duration::from_secs(1);

const TAGS_PER_REPOSITORY: u64 = 5;
const TAGS_PER_TOKEN: u64 = 50;
const PULLS_PER_TAG: u64 = 20;
const CONCURRENT_PULLS: usize = 8;

const UPSTREAMS: u64 = 100;
/// The commands take milliseconds, so the fastest of this many runs counts.
const ROUNDS: usize = 3;
const TIMED_PULLS: u32 = 300;
/// How much longer a pull may take with ten times the upstreams. It leaves room for noise.
const PULL_GROWTH_MAX: f64 = 1.5;

/// In the text of a job, `IMAGE` and `DIGEST` stand for one of the pulled images.
#[derive(Debug, Clone, Copy)]
enum Job {
    Get(&'static str),
    AllPages(&'static str),
    Run(&'static str),
}

const JOBS: &[Job] = &[
    Job::Get("/ui/"),
    Job::Get("/ui/images"),
    Job::Get("/ui/images/IMAGE"),
    Job::Get("/ui/who?image=DIGEST"),
    Job::Get("/ui/search?q=service-1"),
    Job::Get("/ui/adoption"),
    Job::Get("/ui/audit"),
    Job::Get("/ui/policy/withheld"),
    Job::Get("/ui/settings/tokens"),
    Job::Get("/api/v1/attention"),
    Job::Get("/api/v1/history?image=IMAGE"),
    Job::Get("/api/v1/storage?group_by=image"),
    Job::Get("/api/v1/usage"),
    Job::AllPages("/api/v1/images?"),
    Job::AllPages("/api/v1/usage?"),
    Job::AllPages("/api/v4/virtual_registries/container/upstreams/1/cache_entries?"),
    Job::AllPages("/api/v4/virtual_registries/container/upstreams/1/cache_entries?search=blobs&"),
    Job::Run("audit --limit 5000"),
    Job::Run("cache du"),
    Job::Run("cache list --layers --limit 1000000"),
    Job::Run("export"),
    Job::Run("image history IMAGE"),
    Job::Run("image list --limit 1000000"),
    Job::Run("image pulled"),
    Job::Run("image who DIGEST"),
    Job::Run("usage savings"),
];

#[derive(Parser)]
struct Arguments {
    /// Cargo passes it to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
    /// Tags of the smaller server.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(TAGS_PER_TOKEN..))]
    tags: u64,
    /// Run only the jobs that contain this text.
    #[arg(default_value = "")]
    filter: String,
}

struct Cost {
    /// The mean CPU time of the server and the command. The first run is left out: it fills caches, and would weigh more
    /// on the larger server, where fewer runs follow it.
    processor: Duration,
    /// The duration of the first run, which no cache has helped.
    first: Duration,
}

struct Server {
    roadstead: Roadstead,
    upstream: Upstream,
    directory: TempDir,
    client: Client,
    session: String,
}

fn repository(number: u64) -> String {
    format!("team/service-{}", number / TAGS_PER_REPOSITORY)
}

fn tag(number: u64) -> String {
    format!("1.{}", number % TAGS_PER_REPOSITORY)
}

fn image(number: u64) -> Image {
    Image::builder(number).layers(&[64, 64]).build()
}

/// The CPU time of the commands that have ended.
fn time_of_commands() -> Result<Duration, Failure> {
    let status = fs::read_to_string("/proc/self/stat")?;
    let (_, fields) = status.rsplit_once(") ").ok_or("the process has no status")?;
    // These are `cutime` and `cstime`.
    let ticks: Result<u64, _> = fields.split(' ').skip(13).take(2).map(str::parse::<u64>).sum();
    Ok(Duration::from_millis(10 * ticks?))
}

async fn send(request: RequestBuilder) -> Result<Response, Failure> {
    let response = request.send().await?;
    // This includes a redirect to the sign-in page, which would be measured instead of the page.
    if !response.status().is_success() {
        return Err(format!("{} has the status {}", response.url(), response.status()).into());
    }
    Ok(response)
}

impl Server {
    async fn start() -> Result<Self, Failure> {
        let upstream = Upstream::start(Config::default()).await?;
        let directory = tempfile::tempdir()?;
        let mut serve = Command::new(env!("CARGO_BIN_EXE_roadstead"));
        serve.args(["serve", "--listen=127.0.0.1:0", "--admin-listen=127.0.0.1:0"]);
        serve.args(["--allow-upstream-network=127.0.0.0/8", &format!("--upstream=docker.io={}", upstream.url())]);
        serve.arg("--data-dir").arg(directory.path()).env("RUST_LOG", "warn").env("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
        let roadstead = Roadstead::start(serve);

        let client = http_client();
        let sign_in = client.post(format!("{}/ui/sign-in", roadstead.url)).header(ORIGIN, &roadstead.url);
        let signed_in = sign_in.body(format!("token={ADMIN_TOKEN}")).send().await?;
        let cookie = signed_in.headers().get(SET_COOKIE).ok_or("the sign-in has failed")?.to_str()?;
        let session = cookie.split(';').next().unwrap_or_default().to_owned();
        Ok(Self { roadstead, upstream, directory, client, session })
    }

    fn request(&self, method: Method, path: &str, token: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{path}", self.roadstead.url)).bearer_auth(token)
    }

    /// Downloads each tag once. The other pulls come from clients that already have the image.
    async fn fill(&self, tags: u64) -> Result<(), Failure> {
        let mut tokens = Vec::new();
        for number in 0..tags / TAGS_PER_TOKEN {
            let path = format!("/api/v1/tokens?name=project-{number}&role=reader&group_id=1");
            let created = send(self.request(Method::POST, &path, ADMIN_TOKEN)).await?.text().await?;
            let created: Value = serde_json::from_str(&created)?;
            tokens.push(created["token"].as_str().ok_or("a new token has no value")?.to_owned());
        }

        for round in 0..PULLS_PER_TAG {
            let token_of = |number: u64| &tokens[(number + round % 4) as usize % tokens.len()];
            let pulls = stream::iter(0..tags).map(|number| self.pull(number, token_of(number), round == 0));
            pulls.buffer_unordered(CONCURRENT_PULLS).try_collect::<()>().await?;
            // A report makes the gateway save its statistics, of which it buffers only a limited amount.
            self.get("/api/v1/pullers?image=no/such").await?;
        }
        eventually("everything is recorded", async || self.roadstead.metric("roadstead_unrecorded").await == 0.0).await;
        Ok(())
    }

    async fn pull(&self, number: u64, token: &str, is_first: bool) -> Result<(), Failure> {
        let base = format!("/v2/all/{}", repository(number));
        let manifest = format!("{base}/manifests/{}", tag(number));
        if !is_first {
            return send(self.request(Method::HEAD, &manifest, token)).await.map(drop);
        }

        let image = image(number);
        self.upstream.push(&repository(number), &tag(number), &image);
        let blobs: Vec<_> = image.blobs().map(|blob| format!("{base}/blobs/{}", blob.digest())).collect();
        for path in [manifest].into_iter().chain(blobs) {
            send(self.request(Method::GET, &path, token)).await?.bytes().await?;
        }
        Ok(())
    }

    /// Returns whether there is another page.
    async fn get(&self, path: &str) -> Result<bool, Failure> {
        let response = send(self.request(Method::GET, path, ADMIN_TOKEN).header(COOKIE, &self.session)).await?;
        let has_next = response.headers().get("x-next-page").is_some_and(|page| !page.is_empty());
        response.bytes().await?;
        Ok(has_next)
    }

    async fn run(&self, job: Job) -> Result<(), Failure> {
        let (Job::Get(text) | Job::AllPages(text) | Job::Run(text)) = job;
        let name = format!("docker.io/{}:{}", repository(0), tag(0));
        let text = text.replace("IMAGE", &name).replace("DIGEST", image(0).digest());

        match job {
            Job::Get(_) => {
                self.get(&text).await?;
            }
            Job::AllPages(_) => {
                let mut page = 1;
                while self.get(&format!("{text}per_page=100&page={page}")).await? {
                    page += 1;
                }
            }
            Job::Run(_) => {
                let mut client = command(self.directory.path(), &Vec::from_iter(text.split(' ')));
                let output =
                    client.env("ROADSTEAD_URL", &self.roadstead.url).env("ROADSTEAD_TOKEN", ADMIN_TOKEN).output()?;
                if !output.status.success() {
                    return Err(format!("`{text}` has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
                }
            }
        }
        Ok(())
    }

    fn processor_time(&self) -> Result<Duration, Failure> {
        Ok(processor_time(&[self.roadstead.process.id()])? + time_of_commands()?)
    }

    async fn measure(&self, job: Job) -> Result<Cost, Failure> {
        let began = Instant::now();
        self.run(job).await?;
        let first = began.elapsed();

        let before = self.processor_time()?;
        let began = Instant::now();
        let mut runs = 0;
        while began.elapsed() < MEASURED_FOR {
            self.run(job).await?;
            runs += 1;
        }
        Ok(Cost { processor: self.processor_time()?.saturating_sub(before) / runs, first })
    }
}

async fn costs(jobs: &[Job], tags: u64) -> Result<Vec<Cost>, Failure> {
    let server = Server::start().await?;
    let began = Instant::now();
    server.fill(tags).await?;
    println!("pulled {tags} tags {PULLS_PER_TAG} times in {:.0?}", began.elapsed());

    let costs = stream::iter(jobs).then(|job| server.measure(*job)).try_collect().await;
    server.roadstead.stop();
    costs
}

/// A file in which each team has an upstream in the registry `all`. Half of them are found by their host, and half by
/// the names that they own.
fn file_of_teams(count: u64, url: &str) -> String {
    let upstream = |team: u64| {
        let found_by =
            if team.is_multiple_of(2) { format!("owns = ['team{team}/**']") } else { "host_only = true".to_owned() };
        format!(
            "[[upstream]]\nname = 'team{team}'\nurl = '{url}/v2/of-{team}'\nstands_for = 'team{team}.example'\n{found_by}\n"
        )
    };
    let names = Vec::from_iter((0..count).map(|team| format!("'team{team}'")));
    let upstreams: String = (0..count).map(upstream).collect();
    format!("{upstreams}[[registry]]\nname = 'all'\nupstreams = [{}, 'docker.io']\n", names.join(", "))
}

/// How long `apply`, `export` and a cached pull from the last upstream take.
async fn durations_with_upstreams(count: u64) -> Result<[Duration; 3], Failure> {
    let mut fastest = [Duration::MAX; 3];
    for _ in 0..ROUNDS {
        let server = Server::start().await?;
        fs::write(server.directory.path().join("teams.toml"), file_of_teams(count, &server.upstream.url()))?;
        for (job, fastest) in ["apply -f teams.toml --accept none", "export"].into_iter().zip(&mut fastest) {
            let began = Instant::now();
            server.run(Job::Run(job)).await?;
            *fastest = began.elapsed().min(*fastest);
        }

        server.pull(0, ADMIN_TOKEN, true).await?;
        let began = Instant::now();
        for _ in 0..TIMED_PULLS {
            server.pull(0, ADMIN_TOKEN, false).await?;
        }
        fastest[2] = fastest[2].min(began.elapsed() / TIMED_PULLS);
        server.roadstead.stop();
    }
    Ok(fastest)
}

async fn compare_upstreams() -> Result<(), Failure> {
    let small = durations_with_upstreams(UPSTREAMS).await?;
    let large = durations_with_upstreams(FACTOR * UPSTREAMS).await?;

    println!("{UPSTREAMS:>10} {:>10} {:>7}  upstreams", FACTOR * UPSTREAMS, "growth");
    let mut too_slow = Vec::new();
    let jobs = [("apply", GROWTH_MAX), ("export", GROWTH_MAX), ("pull", PULL_GROWTH_MAX)];
    for (((job, growth_max), small), large) in jobs.into_iter().zip(small).zip(large) {
        let growth = large.div_duration_f64(small);
        println!("{small:>10.1?} {large:>10.1?} {growth:>7.1}  {job}");
        if growth > growth_max {
            too_slow.push(job);
        }
    }

    if too_slow.is_empty() {
        Ok(())
    } else {
        Err(format!("these jobs grow too fast with upstreams: {too_slow:?}").into())
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    // `cargo test --all-targets` runs benchmarks too.
    if !std::env::args().any(|argument| argument == "--bench") {
        return Ok(());
    }

    let Arguments { tags, filter, .. } = Arguments::parse();
    let jobs: Vec<Job> = JOBS.iter().copied().filter(|job| format!("{job:?}").contains(&filter)).collect();
    if "upstreams".contains(&filter) {
        compare_upstreams().await?;
    }
    if filter == "upstreams" {
        return Ok(());
    }

    let small = costs(&jobs, tags).await?;
    let large = costs(&jobs, FACTOR * tags).await?;

    println!("{:>10} {:>10} {:>7} {:>10}  job", "CPU, small", "large", "growth", "first run");
    let mut too_costly = Vec::new();
    for ((job, small), large) in jobs.iter().zip(small).zip(large) {
        let growth = large.processor.div_duration_f64(small.processor);
        let is_slow = matches!(job, Job::Get(_)) && large.first > WAIT_MAX;
        let remark = if is_slow { " is slow" } else { "" };
        println!(
            "{:>10.1?} {:>10.1?} {growth:>7.1} {:>10.1?}  {job:?}{remark}",
            small.processor, large.processor, large.first
        );
        if growth.is_nan() || growth > GROWTH_MAX {
            too_costly.push(job);
        }
    }

    if !too_costly.is_empty() {
        return Err(format!("these jobs have grown more than {GROWTH_MAX}-fold: {too_costly:?}").into());
    }
    Ok(())
}
