//! Many runs, each in its own process. No state of a run can affect the next one, and a panic ends only one run.
//!
//! First, each scenario is run twice with its first seed and full tracing. If the two traces differ, nothing else is
//! run. Then deliberate errors show that each invariant can fail.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, ExitCode, Output};

use parking_lot::Mutex;

use crate::folder::Folder;
use crate::sabotage::{TRIALS, Trial};
use crate::scenario;

struct Job {
    scenario: String,
    seed: u64,
}

/// Checks determinism and invariants, and then runs every scenario with every seed.
pub(crate) fn run(seeds: Range<u64>, scenarios: &[String], jobs: usize) -> ExitCode {
    let scenarios: Vec<String> = match scenarios {
        [] => scenario::NAMES.map(str::to_owned).to_vec(),
        named => named.to_vec(),
    };
    if let Some(unknown) = scenarios.iter().find(|name| !scenario::NAMES.contains(&name.as_str())) {
        eprintln!("unknown scenario `{unknown}`: expected one of {}", scenario::NAMES.join(", "));
        return ExitCode::from(64);
    }
    let first: VecDeque<Job> =
        scenarios.iter().map(|scenario| Job { scenario: scenario.clone(), seed: seeds.start }).collect();
    let succeeded = Mutex::new(true);
    let record = |ok: bool| *succeeded.lock() &= ok;
    if !run_parallel(jobs, first, |job| is_deterministic(job, record)) {
        println!("the runs are not deterministic, so no further scenarios were run");
        return ExitCode::FAILURE;
    }
    let trials = TRIALS.iter().filter(|trial| scenarios.iter().any(|name| name == trial.scenario));
    record(run_parallel(jobs, trials.collect(), |trial| is_detected(trial)));
    let rest = seeds.skip(1).flat_map(|seed| scenarios.iter().map(move |name| Job { scenario: name.clone(), seed }));
    record(run_parallel(jobs, rest.collect(), run_job));
    let succeeded = *succeeded.lock();
    println!("{}", if succeeded { "all invariants held" } else { "some runs failed" });
    if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Calls `run` for all elements, some of them in parallel. Returns whether all succeeded.
fn run_parallel<T: Send>(jobs: usize, queue: VecDeque<T>, run: impl Fn(&T) -> bool + Sync) -> bool {
    let queue = Mutex::new(queue);
    let all_succeeded = Mutex::new(true);
    let next = || queue.lock().pop_front();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while let Some(job) = next() {
                    let succeeded = run(&job);
                    *all_succeeded.lock() &= succeeded;
                }
            });
        }
    });
    all_succeeded.into_inner()
}

fn child(job: &Job, arguments: &[&str]) -> io::Result<Output> {
    // The child creates its directory inside this one, so that nothing is left even if it is killed.
    let folder = Folder::new()?;
    let program = std::env::current_exe()?;
    command(&program, folder.path(), job).args(arguments).output()
}

fn command(program: &Path, folder: &Path, job: &Job) -> Command {
    let mut command = Command::new(program);
    // Environment variables are removed, because they could make runs differ.
    command.env_clear().env("TMPDIR", folder);
    command.args(["one", "--scenario", &job.scenario, "--seed", &job.seed.to_string()]);
    command
}

fn last_line(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default().to_owned()
}

/// Prints the result of a run. Returns whether it succeeded.
fn print_result(job: &Job, run_result: &io::Result<Output>) -> bool {
    let Job { scenario, seed } = job;
    match run_result {
        Ok(output) if output.status.success() => {
            println!("ok       {scenario} {seed}: {}", last_line(output));
            true
        }
        Ok(output) => {
            println!("FAILED   {scenario} {seed}: {}", output.status);
            print!("{}", String::from_utf8_lossy(&output.stdout));
            print!("{}", String::from_utf8_lossy(&output.stderr));
            println!(
                "reproduce: cargo run -p roadstead-sim -- one --scenario {scenario} --seed {seed} --history-to history.txt"
            );
            false
        }
        Err(error) => {
            println!("FAILED   {scenario} {seed}: {error}");
            false
        }
    }
}

fn run_job(job: &Job) -> bool {
    print_result(job, &child(job, &[]))
}

/// Whether two runs have the same trace. `record` receives whether they succeeded.
fn is_deterministic(job: &Job, record: impl Fn(bool)) -> bool {
    let runs = [(); 2].map(|()| child(job, &["--trace"]));
    record(print_result(job, &runs[0]));
    let lines = runs.map(|run_result| run_result.map(|output| last_line(&output)).unwrap_or_default());
    let is_deterministic = lines[0] == lines[1] && lines[0].contains("trace");
    if !is_deterministic {
        println!("DIFFERS  {} {}:\n  {}\n  {}", job.scenario, job.seed, lines[0], lines[1]);
    }
    is_deterministic
}

/// Whether the expected invariant detects the error.
fn is_detected(trial: &Trial) -> bool {
    let job = Job { scenario: trial.scenario.to_owned(), seed: 0 };
    let run_result = child(&job, &["--sabotage", trial.name]);
    let output = run_result.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let is_detected = output.contains(&format!("violated {}", trial.violates));
    let verdict = if is_detected { "caught  " } else { "MISSED  " };
    println!("{verdict} {}: {}", trial.name, trial.violates);
    is_detected
}
