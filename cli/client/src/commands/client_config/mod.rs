//! `roadstead client-config`: makes a container client pull through this server, without changing image names.

mod allowlist;
mod coverage;
mod existing_settings;
mod install;
pub(crate) mod installed;
mod layout;
mod managed_files;
mod policy_files;
mod setup;
mod snippet;
mod warnings;

use std::ffi::OsString;
use std::path::Path;

use roadstead_cli_common::api::Api;

use self::snippet::ConfiguredClient;
use crate::error::Result;
use crate::output::CommandOutput;
use crate::runtimes::Machine;

pub(crate) const LONG_ABOUT: &str = "\
Configure a container client to pull through the server, without changing image names.

`client-config install` writes the files for Docker, containerd, podman, Docker-in-Docker or Buildx on this machine.

`client-config CLIENT` changes nothing. It prints the configuration for Docker Hub to standard output, and the name of
its file to standard error. Use it for the other clients, or to maintain the files yourself.";

#[derive(Debug, clap::Args)]
#[command(subcommand_negates_reqs = true)]
pub struct Flags {
    #[command(subcommand)]
    command: Option<Command>,
    /// The client to print the configuration for
    #[arg(value_enum, required = true)]
    client: Option<ConfiguredClient>,
    /// The registry for the client to use, by ID or name [default: `all`, or the token's only registry]
    #[arg(long, global = true)]
    registry: Option<String>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Configure a container client on this machine to pull through Roadstead
    #[command(long_about = install::LONG_ABOUT)]
    Install(install::InstallFlags),
    /// Switch this machine between `enforce` and `fallback`; works without a server
    Mode(install::ModeFlags),
    /// Remove the files that `install` wrote; works without a server
    Remove(install::RemoveFlags),
}

/// Runs the command. `authorities` is the file with the CA of the server's certificate, if that is a private one.
pub async fn run(
    api: impl Fn() -> Result<Api>,
    Flags { command, client, registry }: Flags,
    authorities: Option<&Path>,
    variable: &impl Fn(&str) -> Option<OsString>,
    say: impl Fn(CommandOutput),
) -> Result<()> {
    let machine = Machine::from_environment(variable);
    let registry = registry.as_deref();
    say(match command {
        Some(Command::Install(flags)) => install::install(&api()?, &flags, registry, authorities, machine).await?,
        Some(Command::Mode(flags)) => return install::switch(&flags, machine, say),
        Some(Command::Remove(flags)) => install::remove(&flags, machine)?,
        None => {
            let client = client.expect("clap requires a client if there is no subcommand");
            snippet::run(&api()?, client, registry, &machine).await?
        }
    });
    Ok(())
}
