//! `roadstead`: a pull-through cache for container images, as one binary.
//!
//! This crate has the commands that run a server or administer a cluster. It is the only one that depends on both gateway and node, and
//! it alone decides whether metadata and blobs are in this process or in others.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "a test may panic when it cannot continue"))]

mod cluster;
mod command;
mod directory;
mod gateway;
mod healthcheck;
mod help;
mod kubernetes;
mod node;
mod serve;
mod settings;
mod startup;
mod tls;

use std::convert::Infallible;
use std::error::Error;
use std::fmt::Display;
use std::process::ExitCode;

use command::Request;
use roadstead_allocator as _;
use rustix::fs::Mode;
use rustix::process::umask;
use serde::de::DeserializeOwned;
use settings::Overrides;

fn main() -> ExitCode {
    let request = match command::parse(std::env::args_os()) {
        Ok(request) => request,
        Err(error) => return roadstead_cli_common::exit::after_parsing(&error),
    };
    let variable = |name: &str| std::env::var_os(name);
    // All files of a server, a cluster or an authority are for this user alone, in any directory, unless their mode is set
    // explicitly. Commands for a running server start other programs, which would inherit this.
    if !matches!(request, Request::Client(_) | Request::CredentialHelper(_) | Request::TerraformProvider(_)) {
        umask(Mode::RWXG | Mode::RWXO);
    }
    // Every setting is validated before anything is bound or written.
    match request {
        Request::Serve(options, restore) => {
            run_server(options, |options| serve::plan(options, restore, variable), serve::run)
        }
        Request::Gateway(options) => run_server(options, |options| gateway::plan(options, variable), gateway::run),
        Request::Node(options) => run_server(options, node::plan, node::run),
        Request::Cluster(flags) => run_command(cluster::plan(*flags, variable), cluster::run),
        Request::Tls(flags) => run_command(tls::plan(flags), tls::run),
        Request::Kubernetes(command) => run_command(Ok::<_, Infallible>(*command), kubernetes::run),
        Request::Healthcheck => run_command(healthcheck::plan(variable), healthcheck::run),
        Request::Client(command) => run_command(roadstead_client::plan(*command, variable), roadstead_client::run),
        Request::CredentialHelper(action) => roadstead_client::credential_helper::run(action, variable),
        Request::TerraformProvider(command) => run_command(Ok::<_, Infallible>(command), roadstead_terraform::run),
        Request::Completion(shell) => roadstead_cli_common::exit::print_and_exit(&command::completion(shell)),
    }
}

/// Runs a server role until it ends, or prints its settings for `--check-config`.
fn run_server<T: clap::Args + DeserializeOwned, P: Display, D: Error + 'static, E: Error + 'static>(
    options: Overrides<T>,
    plan: impl FnOnce(Overrides<T>) -> Result<P, D>,
    run: impl FnOnce(P) -> Result<(), E>,
) -> ExitCode {
    let check_only = options.is_check();
    let variables = options.variables().join(", ");
    match plan(options) {
        Ok(plan) if check_only => roadstead_cli_common::exit::print_and_exit(&plan),
        // Errors name flags and keys, and the value may have come from a forgotten variable.
        Err(error) if !variables.is_empty() => {
            let code = roadstead_cli_common::exit::failed(roadstead_cli_common::exit::USAGE, &error);
            roadstead_cli_common::exit::progress(format_args!(
                "These environment variables override the configuration file: {variables}"
            ));
            code
        }
        plan => run_command(plan, run),
    }
}

/// Runs a command that does one thing and exits.
fn run_command<P, D: Error + 'static, E: Error + 'static>(
    plan: Result<P, D>,
    run: impl FnOnce(P) -> Result<(), E>,
) -> ExitCode {
    match plan.map(run) {
        Err(error) => roadstead_cli_common::exit::failed(roadstead_cli_common::exit::USAGE, &error),
        Ok(Err(error)) => roadstead_cli_common::exit::failed(roadstead_cli_common::exit::FAILURE, &error),
        Ok(Ok(())) => ExitCode::SUCCESS,
    }
}
