//! The real gateway and node code under a deterministic simulation.
//!
//! `docs/developers/testing.md` says how to run it, and what it does not cover. The node, gateway and storage crates
//! run whole, with unmodified libraries. These parts are replaced:
//!
//! - Hosts, the network and monotonic time, by turmoil. Each host has a paused tokio runtime, and the hosts take turns
//!   to run for one millisecond. See `Dialer::through`, `grpc::serve`, `server::Listener` and
//!   `Gateway::with_peers_through`.
//! - Wall clocks, through `Clock`. Each host has its own, which a scenario can skew.
//! - Threads, through `proto::offload`. Offloaded work runs as a task on the host's runtime, and takes a random time of
//!   less than 4 ms.
//! - `getrandom` and `clock_gettime`, by mad-turmoil at link time. That also seeds tokio's scheduling and the iteration
//!   order of hash maps.
//! - Database disks, through `FileAccess`. They are in memory, and a crash keeps a random subset of the unsynced
//!   writes.
//! - The bucket, which is in memory behind `FaultyStore`, and the upstream, through `HttpExchange`.
//!
//! During a run, clients pull, two writers change the configuration, and two watchers receive the changes. At the end,
//! all faults are removed, every client must finish its pulls, and the configuration is read back.

mod clock;
mod content;
mod context;
mod draw;
mod folder;
mod history;
mod hosts;
mod invariants;
mod net;
mod parent;
mod promises;
mod recording;
mod run;
mod sabotage;
mod scenario;
mod trace;
mod upstream;

use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};

use crate::folder::Folder;

/// The real gateway and node code under a deterministic simulation.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    series: SeriesArgs,
}

#[derive(Args)]
struct SeriesArgs {
    /// The seeds to run, as FROM..TO. TO is not included.
    #[arg(long, default_value = "0..4", value_parser = seeds)]
    seeds: Range<u64>,
    /// The scenarios to run, separated by commas. Default: all.
    #[arg(long, value_delimiter = ',')]
    scenarios: Vec<String>,
    /// Number of runs in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

#[derive(Subcommand)]
enum Command {
    /// Run one scenario with one seed, in a temporary directory.
    One(RunArgs),
}

#[derive(Args)]
struct RunArgs {
    /// The name of the scenario.
    #[arg(long)]
    scenario: String,
    /// The seed.
    #[arg(long)]
    seed: u64,
    /// Print a hash of all log output, to compare two runs.
    #[arg(long)]
    trace: bool,
    /// Write the log output to this file. Implies `--trace`.
    #[arg(long, value_parser = absolute_path)]
    trace_to: Option<PathBuf>,
    /// Inject this deliberate error, which an invariant has to detect.
    #[arg(long)]
    sabotage: Option<String>,
    /// Write the history of events to this file.
    #[arg(long, value_parser = absolute_path)]
    history_to: Option<PathBuf>,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let (from, to) = text.split_once("..").ok_or("expected FROM..TO")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| error.to_string());
    Ok(number(from)?..number(to)?)
}

/// Resolves an output path before the run changes the working directory.
fn absolute_path(text: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(text)
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    match cli.command {
        Some(Command::One(run_args)) => run_one(&run_args),
        None => parent::run(cli.series.seeds, &cli.series.scenarios, cli.series.jobs),
    }
}

fn run_one(run_args: &RunArgs) -> ExitCode {
    let scenario = scenario::of(&run_args.scenario, run_args.seed);
    if scenario.is_none() && ![scenario::PROMISES, scenario::DEFAULTS].contains(&run_args.scenario.as_str()) {
        eprintln!("unknown scenario `{}`: expected one of {}", run_args.scenario, scenario::NAMES.join(", "));
        return ExitCode::from(64);
    }

    // The hosts use relative paths, so that the directory's name does not appear in the trace.
    let folder = Folder::new().expect("cannot create a temporary directory");
    std::env::set_current_dir(folder.path()).expect("cannot enter the temporary directory");

    mad_turmoil::rand::set_rng(rand::SeedableRng::seed_from_u64(run_args.seed));
    roadstead_proto::offload::simulate(run_args.seed);
    let trace = (run_args.trace || run_args.trace_to.is_some())
        .then(|| trace::Trace::begin(run_args.trace_to.as_deref()).expect("cannot write the trace"));
    let Some(scenario) = scenario else { return run_promises(run_args, trace, &folder) };
    let run_result = {
        let _clocks = mad_turmoil::time::SimClocksGuard::init();
        run::run(&scenario, run_args.seed, run_args.sabotage.as_deref().and_then(sabotage::named))
    };
    let events = run_result.history.all();
    let mut violations: Vec<String> =
        run_result.failure.iter().map(|failure| format!("the run failed: {failure}")).collect();
    for (name, check) in invariants::ALL {
        violations.extend(check(&events).into_iter().map(|violation| format!("{name}: {violation}")));
    }
    if let Some(path) = &run_args.history_to {
        let text: String = events.iter().map(|event| format!("{event}\n")).collect();
        std::fs::write(path, text).expect("cannot write the history");
    }
    for violation in violations.iter() {
        println!("violated {violation}");
    }
    let (traced, lines) = trace.map(|trace| trace.end()).unwrap_or_default();
    println!(
        "hash {} trace {traced} events {} lines {lines} lasted {:.1}",
        run_result.history.hash(),
        events.len(),
        run_result.lasted.as_secs_f64()
    );
    if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_promises(run_args: &RunArgs, trace: Option<trace::Trace>, folder: &Folder) -> ExitCode {
    let directory = folder.path().to_owned();
    // Tokio confines a panic to its task, so the run would continue.
    std::panic::set_hook(Box::new(move |panic| {
        eprintln!("{panic}");
        // `exit` runs no destructors.
        let _ = std::fs::remove_dir_all(&directory);
        std::process::exit(1);
    }));
    let history = {
        let _clocks = mad_turmoil::time::SimClocksGuard::init();
        let sabotage = run_args.sabotage.as_deref().and_then(sabotage::named);
        promises::run(&run_args.scenario, run_args.seed, sabotage).expect("the run failed")
    };
    let text = history.to_string();
    if let Some(path) = &run_args.history_to {
        std::fs::write(path, &text).expect("cannot write the history");
    }
    let violations = roadstead_model::judge(&history, promises::TOLERANCE);
    for violation in violations.iter() {
        println!("violated {violation}");
    }
    let (traced, lines) = trace.map(|trace| trace.end()).unwrap_or_default();
    let hash = roadstead_proto::image::digest::Digest::sha256(text.as_bytes()).hex();
    println!("hash {hash:.16} trace {traced} answers {} lines {lines}", history.answers());
    if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
