//! `roadstead-loadtest run`. After SIGINT no new pull starts: running pulls are completed, and the report is written.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use roadstead_loadtest::driver::process::{describe_machine, processor_time};
use roadstead_loadtest::driver::scenario::{BUILT_IN, Load, Scenario};
use roadstead_loadtest::driver::units::Span;
use roadstead_loadtest::puller::{ClientKind, ImageName};
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::text_file;
use roadstead_synthetic::registry::{Config, Upstream};
use tokio_util::sync::CancellationToken;

use super::BAD_USAGE;
use super::drivers::{AccessArgs, Drivers};
use super::local_roadstead::{LocalRoadstead, terminated};
use super::report::{LoadResult, Report, Setup};
use super::rounds::{self, Plan};
use super::servers::{Named, Server};

const THRESHOLD_MISSED: u8 = 2;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Set ROADSTEAD_TOKEN to the token or USER:PASSWORD for the first server, ROADSTEAD_TOKEN_2 for the second, and so on.

Examples:
  roadstead-loadtest run --scenario laptop --start-roadstead --html report.html
  roadstead-loadtest run --scenario nine-o-clock --server https://cache.example/virtual_registries/container/2 --html report.html
  roadstead-loadtest run --runners 20 --time 30s registry.example/library/alpine:3.20")]
pub(crate) struct Args {
    /// Real images to pull instead of the scenario's synthetic ones, as NAME[:TAG]. Without --server, each name must
    /// include its host.
    #[arg(value_name = "IMAGE", required_unless_present = "scenario")]
    images: Vec<String>,
    /// A built-in scenario (see the `scenario` command), or a scenario file.
    #[arg(long, value_name = "NAME|FILE")]
    scenario: Option<String>,
    /// The prefix that comes before the image name in a pull. With several addresses, runners are spread across them
    /// and fail over to the next. Repeat the flag to compare servers; thresholds apply to the first.
    #[arg(long = "server", value_name = "[NAME=]ADDRESS,…")]
    servers: Vec<Named>,
    /// Start a temporary Roadstead on this machine and test it, using ROADSTEAD_BIN or the `roadstead` next to this
    /// program.
    #[arg(long, conflicts_with_all = ["images", "servers", "monitors", "upstream_listen", "drivers"])]
    start_roadstead: bool,
    /// Skip the baseline without a cache, which otherwise runs when one server is tested with synthetic images.
    #[arg(long)]
    no_baseline: bool,
    /// Where to read a server's hardware, CPU time and memory usage: Prometheus metrics URLs, or local process IDs.
    #[arg(long = "monitor", value_name = "[NAME=]URL|PID,…")]
    monitors: Vec<Named>,
    /// The address to serve synthetic images on. The server under test must use it as its upstream.
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:5000")]
    upstream_listen: SocketAddr,
    /// A shell command to run when the scenario's event with this name occurs. Can be repeated.
    #[arg(long = "on", value_name = "EVENT=COMMAND")]
    commands: Vec<String>,
    /// How many times to measure each server. The servers take turns.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// The number of machines that share the load, including this one. The others run `join`.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    drivers: u32,
    /// The address that other drivers connect to.
    #[arg(long, value_name = "IP:PORT", default_value = "0.0.0.0:5050")]
    drivers_listen: SocketAddr,
    /// Write the report as a self-contained HTML page.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write the report as JSON. Pass `-` to print it instead of the tables.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    load: LoadArgs,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Overrides for every load in the scenario")]
struct LoadArgs {
    /// The total number of runners across all drivers.
    #[arg(long)]
    runners: Option<u64>,
    /// How long to keep starting pulls, such as `30s`. Without this or --pulls, each runner pulls each image once.
    #[arg(long, value_name = "DURATION", value_parser = span)]
    time: Option<Span>,
    /// The total number of pulls to make.
    #[arg(long)]
    pulls: Option<u64>,
    /// Pulls per second, regardless of how fast the server responds (open loop).
    #[arg(long)]
    rate: Option<f64>,
    /// The type of client that the runners simulate.
    #[arg(long)]
    client: Option<ClientKind>,
    /// Threshold: the time within which 99 % of pulls must complete.
    #[arg(long, value_name = "DURATION", value_parser = span)]
    max_p99: Option<Span>,
    /// Skip digest verification, which takes most of the driver's CPU time.
    #[arg(long)]
    no_verify: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ScenarioArgs {
    /// The scenario to print.
    #[arg(value_parser = BUILT_IN.iter().map(|(name, _)| *name).collect::<Vec<_>>())]
    name: Option<String>,
}

fn span(text: &str) -> Result<Span, String> {
    text.to_owned().try_into()
}

pub(crate) fn print_scenario(ScenarioArgs { name: wanted }: ScenarioArgs) -> anyhow::Result<()> {
    for (name, text) in BUILT_IN {
        match &wanted {
            None => writeln!(std::io::stdout(), "{name:17}{}", toml::from_str::<Scenario>(text)?.title)?,
            Some(wanted) if wanted == name => write!(std::io::stdout(), "{text}")?,
            Some(_) => {}
        }
    }
    Ok(())
}

impl LoadArgs {
    fn changes_the_size(&self) -> bool {
        self.runners.is_some() || self.time.is_some() || self.pulls.is_some() || self.rate.is_some()
    }

    fn apply(&self, load: &mut Load) {
        load.runners = self.runners.unwrap_or(load.runners);
        load.client = self.client.unwrap_or(load.client);
        load.rate = self.rate.or(load.rate);
        load.max_p99 = self.max_p99.or(load.max_p99);
        load.verify &= !self.no_verify;

        if self.time.is_some() || self.pulls.is_some() {
            // Scale the ramp-up and the times of the scenario's scheduled actions (events) to the new duration.
            if let Some(new) = self.time
                && let Some(old) = load.time
                && !old.0.is_zero()
            {
                let moments = load.events.iter_mut().map(|event| &mut event.at).chain([&mut load.ramp]);
                for moment in moments {
                    moment.0 = new.0.mul_f64(moment.0.div_duration_f64(old.0).min(1.0));
                }
            }
            (load.time, load.pulls) = (self.time, self.pulls);
        }
    }
}

impl Args {
    fn scenario_text(&self) -> anyhow::Result<String> {
        let Some(wanted) = &self.scenario else { return Ok("[[load]]\nwarm = false\n".to_owned()) };
        if let Some((_, text)) = BUILT_IN.iter().find(|(name, _)| name == wanted) {
            return Ok((*text).to_owned());
        }
        text_file::SETTINGS.open(wanted).with_context(|| {
            format!("`{wanted}` is neither a built-in scenario (see `roadstead-loadtest scenario`) nor a readable file")
        })
    }

    fn plan(&self) -> anyhow::Result<(Plan, String)> {
        let text = self.scenario_text()?;
        let mut scenario: Scenario = toml::from_str(&text).context("cannot parse the scenario")?;
        for load in &mut scenario.loads {
            self.load.apply(load);
        }
        scenario.check()?;

        // The scenario's title is dropped if the command line overrides the size of the load or the images, because the
        // title may describe the original values.
        if self.load.changes_the_size() || !self.images.is_empty() {
            scenario.title.clear();
        }

        if self.images.is_empty() {
            ensure!(
                !scenario.images.is_empty(),
                "the scenario has no [[image]]: add one, or pass the names of real images"
            );
            ensure!(
                !self.servers.is_empty() || self.start_roadstead,
                "--server is missing: set it to the prefix that comes before the image name in a pull. To test on \
                 this machine, use --start-roadstead"
            );
        } else {
            let needs_upstream = scenario.events().any(|event| event.rebuild.is_some() || event.upstream.is_some());
            ensure!(
                !needs_upstream,
                "this scenario's events change the synthetic upstream, so it cannot pull other images"
            );
        }

        let servers = Server::all(&self.servers, &self.monitors)?;
        for image in &self.images {
            format!("{}{image}", servers[0].prefixes[0]).parse::<ImageName>()?;
        }

        let mut commands = Vec::new();
        for text in &self.commands {
            let known = text.split_once('=').filter(|(name, _)| scenario.events().any(|event| event.name == *name));
            let (name, command) = known.with_context(|| {
                format!("--on {text}: expected the name of one of the scenario's events before `=`")
            })?;
            commands.push((name.to_owned(), command.to_owned()));
        }

        Ok((
            Plan { scenario, servers, images: self.images.clone(), commands, rounds: self.rounds, upstream: None },
            text,
        ))
    }

    /// Starts the synthetic upstream and the temporary Roadstead, if the test needs them, and adds them to the plan.
    async fn start_servers(&self, plan: &mut Plan) -> anyhow::Result<Option<LocalRoadstead>> {
        if !self.images.is_empty() {
            return Ok(None);
        }

        let listen = if self.start_roadstead { Config::default().listen } else { self.upstream_listen };
        let started = Upstream::start(Config { listen, ..Config::default() }).await;
        let url = plan
            .upstream
            .insert(started.with_context(|| format!("cannot listen on {listen} (--upstream-listen)"))?)
            .url();

        if plan.servers.len() == 1 && !self.no_baseline {
            if self.drivers > 1 && (listen.ip().is_loopback() || listen.ip().is_unspecified()) {
                eprintln!(
                    "Skipping the baseline without a cache, because other drivers cannot reach {listen} \
                     (--upstream-listen)."
                );
            } else {
                eprintln!("Each load is repeated without a cache. Use --no-baseline to skip that.");
                plan.servers.push(Server { is_baseline: true, ..Server::at("no cache", &url) });
            }
        }

        if !self.start_roadstead {
            return Ok(None);
        }

        let roadstead = LocalRoadstead::start(&format!("--upstream=driver={url}")).await?;
        plan.servers[0] = Server::at("Roadstead", &format!("{}/all", roadstead.url));
        // The server is monitored only on systems that have `/proc`.
        plan.servers[0].monitors.extend(processor_time(&[roadstead.id()]).map(|_| roadstead.id().to_string()));
        Ok(Some(roadstead))
    }

    /// Returns one sentence for the report about the hardware of each server. This reads every `--monitor` source once,
    /// so a wrong address fails before the test starts.
    async fn describe_machines(&self, servers: &[Server]) -> anyhow::Result<Vec<String>> {
        if self.start_roadstead {
            return Ok(vec![format!("Roadstead: on the same machine as the driver ({})", describe_machine())]);
        }

        let client = self.access.access(0)?.client();
        let mut sentences = Vec::new();
        for server in servers.iter().filter(|server| !server.is_baseline) {
            let machines = server.describe_machines(&client).await?;
            let machines = machines.as_deref().unwrap_or("hardware unknown (use --monitor to report it)");
            sentences.push(format!("{}: {machines}", server.name));
        }
        Ok(sentences)
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let stop = CancellationToken::new();
    let has_begun = Cell::new(false);
    let starts_roadstead = args.start_roadstead;
    // On a signal, the future of the test is dropped, which also kills the temporary Roadstead server.
    tokio::select! {
        biased;
        signal = interrupted(&has_begun, &stop) => signal?,
        signal = terminated(), if starts_roadstead => signal?,
        code = test(args, &has_begun, &stop) => return code,
    }

    // Exit at once. Dropping the runtime would wait for the blocking tasks that still hash images.
    std::process::exit(130)
}

async fn test(args: Args, has_begun: &Cell<bool>, stop: &CancellationToken) -> anyhow::Result<ExitCode> {
    let (mut plan, scenario) = match args.plan() {
        Ok(planned) => planned,
        Err(error) => {
            eprintln!("error: {error:#}");
            return Ok(BAD_USAGE.into());
        }
    };

    let prints_json = args.json.as_ref().is_some_and(|path| path.as_os_str() == "-");
    // Open the report files now, so that a wrong path fails before a long run and not after it.
    let json = if prints_json { None } else { args.json.as_ref() };
    for path in args.html.iter().chain(json) {
        File::options()
            .create(true)
            .append(true)
            .open(path)
            .with_context(|| format!("cannot write {}", path.display()))?;
    }

    let _roadstead = args.start_servers(&mut plan).await?;
    let machines = args.describe_machines(&plan.servers).await?;
    let mut drivers = Drivers::gather(args.access, args.drivers, args.drivers_listen).await?;

    has_begun.set(true);
    let started_at = SystemClock.now();
    let mut loads: Vec<_> = plan.scenario.loads.iter().map(|load| LoadResult::new(load, &plan.servers)).collect();
    let incomplete = match rounds::play(&plan, &mut drivers, stop, &mut loads).await {
        Err(error) if !loads[0].has_begun() => return Err(error),
        Err(error) => Some(format!("The test is incomplete: {error:#}")),
        Ok(()) => stop.is_cancelled().then(|| "The test was interrupted.".to_owned()),
    };

    let missed = if incomplete.is_some() { ExitCode::FAILURE } else { THRESHOLD_MISSED.into() };
    let setup = Setup::new(started_at, plan.rounds, machines, drivers.machines.clone(), scenario);
    let report = Report::new(&plan.scenario, setup, loads, incomplete, plan.events_without_effect());

    if let Some(path) = &args.html {
        fs::write(path, report.html()?)?;
    }
    if let Some(path) = json {
        fs::write(path, serde_json::to_vec_pretty(&report)?)?;
    }
    writeln!(
        std::io::stdout(),
        "{}",
        if prints_json { serde_json::to_string(&report)? } else { report.text().to_string() }
    )?;
    Ok(if report.passed { ExitCode::SUCCESS } else { missed })
}

/// Waits until the user aborts the program with Ctrl-C. If the test has already begun, the first Ctrl-C only cancels
/// `stop`, so that running pulls can complete. The function then returns at the second Ctrl-C.
async fn interrupted(has_begun: &Cell<bool>, stop: &CancellationToken) -> std::io::Result<()> {
    tokio::signal::ctrl_c().await?;
    if has_begun.get() {
        eprintln!("\nWaiting for the running pulls. Press Ctrl-C again to exit without a report.");
        stop.cancel();
        tokio::signal::ctrl_c().await?;
    }
    Ok(())
}
