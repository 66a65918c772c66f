//! `roadstead`: a pull-through cache for container images, as one binary.
//!
//! This crate has the commands that run a server or administer a cluster. The gateway serves pulls, and the raft node
//! stores the metadata. Only this crate depends on both, so it alone decides whether the two run in one process.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "a test may panic when it cannot continue"))]

mod cluster;
mod command;
mod corrections;
mod directory;
mod gateway;
mod healthcheck;
mod help;
mod kubernetes;
mod node;
mod random;
mod serve;
mod settings;
mod startup;
mod verbs;

use std::fmt::Display;
use std::process::ExitCode;

use anyhow::Result;
use command::Command;
use roadstead_allocator as _;
use roadstead_cli_common::exit;
use roadstead_cli_common::text_forms::terminal;
use roadstead_https::Proxies;
use rustix::fs::Mode;
use rustix::process::umask;
use serde::de::DeserializeOwned;
use settings::Overrides;
use startup::bucket_check;

fn main() -> ExitCode {
    terminal::measure();
    let command = match command::parse(std::env::args_os()) {
        Ok(command) => command,
        Err(error) => return exit::after_parsing(&error),
    };
    let variable = |name: &str| std::env::var_os(name);
    Proxies::enable(variable);

    // The servers and the `cluster` commands set a umask that makes new files private to this user by
    // default. The client commands keep the user's umask, because their child processes would inherit the change.
    if !matches!(command, Command::Client(_) | Command::CredentialHelper { .. } | Command::TerraformProvider(_)) {
        umask(Mode::RWXG | Mode::RWXO);
    }

    // Every setting is validated before anything is bound or written.
    match command {
        Command::Serve { options, store, .. } if store.check_storage => {
            run_command(serve::storage(options, &variable), bucket_check::run)
        }
        Command::Gateway { options, store } if store.check_storage => {
            run_command(gateway::storage(options, &variable), bucket_check::run)
        }
        Command::Serve { options, restore, store } => {
            run_server(options, |options| serve::plan(options, restore, store.start_afresh, variable), serve::run)
        }
        Command::Gateway { options, store } => {
            run_server(options, |options| gateway::plan(options, store.start_afresh, variable), gateway::run)
        }
        Command::Node(options) => run_server(options, node::plan, node::run),
        Command::Cluster(flags) => run_command(cluster::plan(*flags, variable), cluster::run),
        Command::Kubernetes(command) => run_command(Ok(*command), kubernetes::run),
        Command::Healthcheck => run_command(healthcheck::plan(variable), |plan| Ok(healthcheck::run(plan)?)),
        Command::Client(command) => match roadstead_client::run(*command, variable) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) if error.is::<roadstead_client::AlreadyReported>() => ExitCode::from(exit::FAILURE),
            Err(error) => exit::failed(roadstead_client::exit_code(&error), &*error),
        },
        Command::CredentialHelper { action } => roadstead_client::credential_helper::run(action, variable),
        Command::TerraformProvider(command) => run_command(Ok(command), roadstead_terraform::run),
        Command::Completion { shell } => exit::print_and_exit(&command::completion(shell)),
    }
}

/// Validates the settings of `serve`, `gateway` or `node`, and runs that server until it ends. With `--check-config`,
/// prints the settings instead of running it.
fn run_server<T: clap::Args + DeserializeOwned, P: Display>(
    options: Overrides<T>,
    plan: impl FnOnce(Overrides<T>) -> Result<P>,
    run: impl FnOnce(P) -> Result<()>,
) -> ExitCode {
    let check_only = options.is_check();
    let variables = options.variables().join(", ");
    match plan(options) {
        Ok(plan) if check_only => exit::print_and_exit(&plan),
        // Error messages name flags and file keys, but the invalid value may come from a forgotten environment
        // variable. The variables that are set are therefore listed too.
        Err(error) if !variables.is_empty() => {
            let code = exit::failed(exit::USAGE, &*error);
            exit::progress(format_args!("These environment variables override the configuration file: {variables}"));
            code
        }
        plan => run_command(plan, run),
    }
}

/// Runs a command that is not a server, and returns its exit code. `plan` is the result of validating the command's
/// flags.
fn run_command<P>(plan: Result<P>, run: impl FnOnce(P) -> Result<()>) -> ExitCode {
    match plan.map(run) {
        Err(error) => exit::failed(exit::USAGE, &*error),
        Ok(Err(error)) => exit::failed(exit::FAILURE, &*error),
        Ok(Ok(())) => ExitCode::SUCCESS,
    }
}
