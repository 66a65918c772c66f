//! Shows that admission scales with the cache: [`costs`] measures single operations, and [`company`] simulates months
//! of use.
//!
//! `cargo xtask bench admission [company [--days 120] [--tags 20000] [--new-digests 500] [--runners 100]]`

mod company;
mod costs;

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use roadstead_allocator as _;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Parser)]
struct Arguments {
    /// Cargo passes it to every benchmark.
    #[arg(long, global = true, hide = true)]
    bench: bool,
    #[command(subcommand)]
    scenario: Option<Scenario>,
}

#[derive(Subcommand)]
enum Scenario {
    /// Compare the CPU time of single operations in a small and a large state. This is the default.
    Costs,
    /// Simulate the pulls, checks and recalls of a company.
    Company(company::Settings),
    /// Run the server of the company. The simulation starts it as a child process.
    #[command(hide = true)]
    Serve { directory: PathBuf, upstream_url: String },
}

fn main() -> Result<(), Failure> {
    // `cargo test --all-targets` runs benchmarks too.
    if !std::env::args().any(|argument| argument == "--bench") {
        return Ok(());
    }

    match Arguments::parse().scenario.unwrap_or(Scenario::Costs) {
        Scenario::Costs => costs::run(),
        Scenario::Company(settings) => company::run(&settings),
        Scenario::Serve { directory, upstream_url } => company::serve(&directory, &upstream_url),
    }
}
