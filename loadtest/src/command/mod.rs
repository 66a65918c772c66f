//! The commands of the program, one file each.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `upstream.rs` | `upstream`: flags of the synthetic registry, its default image, its certificates |
//! | `herd.rs` | `herd`: pulls one URL with many clients at once |
//! | `run.rs` | `run`: pulls images as containerd does, with many clients |
//! | `run_report.rs` | the report of `run` |
//! | `measure.rs` | `measure`: requests per second of a server, its processor time, and the printed report |
//! | `s3.rs` | `s3`: an S3 server over a directory that checks signatures |
//! | `storm.rs` | `storm`: which seeds are run, after how many failures it stops, and how violations are printed |
//! | `promises.rs` | `promises`: runs the model of the promises against real processes |
//! | `size.rs` | parses sizes such as `10MB` and `4MiB` |

mod herd;
mod measure;
mod promises;
mod run;
mod run_report;
mod s3;
mod size;
mod storm;
mod upstream;

/// Exit code for invalid usage, as in `sysexits.h`.
pub(crate) const BAD_USAGE: u8 = 64;

/// The synthetic upstream of Roadstead's tests and the load driver, as a program.
#[derive(Debug, clap::Parser)]
#[command(name = "roadstead-loadtest", version)]
pub(crate) enum Command {
    /// Serve seeded synthetic images as a registry.
    Upstream(Box<upstream::Args>),
    /// Pull one URL with many clients at once and print their latencies.
    Herd(herd::Args),
    /// Pull images as containerd does, with many clients, and print throughput and latencies.
    Run(run::Args),
    /// Measure how many requests per second a server answers, with latencies and the server's processor time.
    Measure(measure::Args),
    /// Serve a directory as an S3 server that checks signatures.
    S3(s3::Args),
    /// Run random fault scenarios against a gateway and check the results. Each scenario is generated from a seed.
    Storm(storm::Args),
    /// Check the answers of a cluster against the documentation, under random changes that a seed gives.
    Promises(promises::Args),
}

impl Command {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self {
            Command::Upstream(args) => upstream::run(*args),
            Command::Herd(args) => herd::run(args),
            Command::Run(args) => run::run(args),
            Command::Measure(args) => measure::run(args),
            Command::S3(args) => s3::run(args),
            Command::Storm(args) => storm::run(args),
            Command::Promises(args) => promises::run(args),
        }
    }
}
