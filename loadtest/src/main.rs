//! `roadstead-loadtest`: the load driver and the synthetic upstream as a program. Its commands are in `command/`.

mod command;

use std::process::ExitCode;

use clap::Parser;
use roadstead_allocator as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

fn main() -> ExitCode {
    let command = match command::Command::try_parse() {
        Ok(command) => command,
        Err(usage) => {
            // Printing fails only when the output is closed.
            let _ = usage.print();
            return if usage.use_stderr() { ExitCode::from(command::BAD_USAGE) } else { ExitCode::SUCCESS };
        }
    };

    let filter = std::env::var("RUST_LOG").ok().filter(|text| !text.is_empty()).and_then(|text| text.parse().ok());
    let filter = filter.unwrap_or_else(|| Targets::new().with_default(tracing::Level::INFO));
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    tracing_subscriber::registry().with(filter).with(lines).init();

    // Each simulated client needs up to four connections. If the limit on open files cannot be raised, the error is
    // ignored: pulls that exceed it fail and report the reason.
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });

    match command.run() {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
