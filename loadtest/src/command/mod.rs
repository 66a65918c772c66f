//! The commands of the program.

mod demo;
mod drivers;
mod local_roadstead;
mod report;
mod rounds;
mod run;
mod servers;
mod upstream;

use std::process::ExitCode;

/// Exit code for invalid usage, as in `sysexits.h`.
pub(crate) const BAD_USAGE: u8 = 64;

/// Load-test a container registry by simulating a fleet of CI runners.
#[derive(Debug, clap::Parser)]
#[command(name = "roadstead-loadtest", version)]
pub(crate) enum Command {
    /// Start Roadstead, synthetic upstreams and a company's CI fleet on this machine, with a guided tour in the browser.
    ///
    /// The demo runs the program in ROADSTEAD_BIN, or the `roadstead` next to this one. Press Ctrl-C to stop it and
    /// delete its data.
    Demo,
    /// Run a load test. Exits with 0 if all thresholds are met, and with 2 otherwise.
    Run(Box<run::Args>),
    /// Join a test that `run --drivers` is leading on another machine.
    Join(drivers::Args),
    /// List the built-in scenarios, or print one so that you can save and edit it.
    Scenario(run::ScenarioArgs),
    /// Serve synthetic images as a registry, without generating load.
    Upstream(Box<upstream::Args>),
}

impl Command {
    #[tokio::main]
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        match self {
            Command::Demo => demo::run().await?,
            Command::Run(args) => return run::run(*args).await,
            Command::Join(args) => drivers::join(args).await?,
            Command::Scenario(args) => run::print_scenario(args)?,
            Command::Upstream(args) => upstream::run(*args).await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}
