//! The commands of the program.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `run.rs` | `run` and `scenario`: flags, and the scenario that results from them |
//! | `servers.rs` | the addresses of a server under test, and how its processor time and memory are read |
//! | `rounds.rs` | the order of loads and servers, warm-ups, events, and the live display |
//! | `drivers.rs` | `join`: how several machines share a job, and send their samples |
//! | `report/` | the results as JSON, the verdict, the tables, and the HTML page |
//! | `upstream.rs` | `upstream`: flags of the synthetic registry, its default image, its certificates |
//! | `s3.rs`, `storm.rs`, `promises.rs` | hidden commands for the tests of Roadstead itself |

mod drivers;
mod promises;
mod report;
mod rounds;
mod run;
mod s3;
mod servers;
mod storm;
mod upstream;

use std::process::ExitCode;

/// Exit code for invalid usage, as in `sysexits.h`.
pub(crate) const BAD_USAGE: u8 = 64;

/// Puts the load of a CI fleet on a container registry, and reports whether it holds.
#[derive(Debug, clap::Parser)]
#[command(name = "roadstead-loadtest", version)]
pub(crate) enum Command {
    /// Run a load test. Exits with 0 if all thresholds hold, and with 2 if one is missed.
    Run(Box<run::Args>),
    /// Take a share of a test that `run --drivers` leads on another machine.
    Join(drivers::Args),
    /// List the built-in scenarios, or print one as a file to edit.
    Scenario(run::ScenarioArgs),
    /// Serve synthetic images as a registry, without a load.
    Upstream(Box<upstream::Args>),
    /// Serve a directory as an S3 server that checks signatures.
    #[command(hide = true)]
    S3(s3::Args),
    /// Run random fault scenarios against a gateway and check the results. Each scenario is generated from a seed.
    #[command(hide = true)]
    Storm(storm::Args),
    /// Check the answers of a cluster against the documentation, under random changes that a seed gives.
    #[command(hide = true)]
    Promises(promises::Args),
}

impl Command {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        match self {
            Command::Run(args) => return tokio::runtime::Runtime::new()?.block_on(run::run(*args)),
            Command::Join(args) => tokio::runtime::Runtime::new()?.block_on(drivers::join(args))?,
            Command::Scenario(args) => run::print_scenario(args)?,
            Command::Upstream(args) => upstream::run(*args)?,
            Command::S3(args) => s3::run(args)?,
            Command::Storm(args) => storm::run(args)?,
            Command::Promises(args) => promises::run(args)?,
        }
        Ok(ExitCode::SUCCESS)
    }
}
