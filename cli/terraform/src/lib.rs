//! The Terraform provider. It is the `roadstead` executable itself, started by Terraform under the name
//! `terraform-provider-roadstead`.
//!
//! Terraform attributes are named like the fields of the management API, so a JSON object of the API can be used
//! directly as the state of its resource.

#[cfg(test)]
mod docs_tests;
pub mod export;
mod failure;
mod hcl;
mod install;
mod lifecycle;
mod messages;
mod plugin_server;
mod provider;
mod provider_block;
mod resources;
mod schema;
mod state;
mod values;

use std::io;
use std::path::PathBuf;

pub use failure::Failure;
use roadstead_cli_common::exit::OutputError;

/// The start of the file name under which Terraform looks for the provider. The program acts as the provider if it is
/// started with such a name.
pub const PROGRAM: &str = "terraform-provider-roadstead";

/// The `source` in `required_providers`. No Terraform registry exists at this host, so Terraform can never download a
/// third party's provider instead.
const SOURCE: &str = "terraform.local/roadstead/roadstead";

pub const LONG_ABOUT: &str = "\
Install the provider for Terraform and OpenTofu.

The provider is a copy of this program. `roadstead export --format terraform` prints the configuration of a server as code for it.";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Copy this program to where `terraform init` finds it
    Install {
        /// Where to install it: a directory that Terraform searches for providers [default: ~/.terraform.d/plugins]
        directory: Option<PathBuf>,
    },
    /// Answer the Terraform process that started this program
    #[command(hide = true)]
    Serve,
}

#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("there is no home directory; set HOME, or name a directory")]
    NoHome,
    #[error("cannot install the provider as {}", path.display())]
    Install { path: PathBuf, source: io::Error },
    #[error("this is the Terraform provider of Roadstead, and only Terraform starts it; run `terraform init`")]
    NotStartedByTerraform,
    #[error("cannot listen on a socket in {}; set TMPDIR to a directory with a short path", directory.display())]
    Socket { directory: PathBuf, source: io::Error },
    #[error("cannot create a certificate")]
    Certificate(#[from] rcgen::Error),
    #[error("cannot set up TLS")]
    Tls(#[from] rustls::Error),
    #[error("cannot start the provider")]
    Process(#[from] io::Error),
    #[error(transparent)]
    Unprinted(#[from] OutputError),
}

pub fn run(command: Command) -> Result<(), ProviderError> {
    match command {
        Command::Install { directory } => install::run(directory),
        Command::Serve => plugin_server::run(),
    }
}
