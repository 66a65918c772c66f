//! The Terraform provider. It is the `roadstead` executable itself, started by Terraform under the name
//! `terraform-provider-roadstead`.
//!
//! Terraform attributes are named like the fields of the management API, so a JSON object of the API can be used
//! directly as the state of its resource.

#[cfg(test)]
mod docs;
pub mod export;
mod failure;
mod hcl;
mod import_id;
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

use std::path::PathBuf;

use anyhow::Result;
pub use failure::Failure;

/// The start of the file name under which Terraform looks for the provider. The program acts as the provider if it is
/// started with such a name.
pub const PROGRAM: &str = "terraform-provider-roadstead";

/// The `source` in `required_providers`. No Terraform registry exists at this host, so Terraform can never download a
/// third party's provider instead.
const SOURCE: &str = "terraform.local/roadstead/roadstead";

pub const LONG_ABOUT: &str = "\
Install the provider for Terraform and OpenTofu.

The provider is a copy of this program. `roadstead export --format terraform` prints a server's configuration as
Terraform code.";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Copy this program to a directory where `terraform init` can find it
    Install {
        /// A directory that Terraform searches for providers [default: ~/.terraform.d/plugins]
        directory: Option<PathBuf>,
    },
    /// Serve the plugin protocol to the Terraform process that started this program
    #[command(hide = true)]
    Serve,
}

pub fn run(command: Command) -> Result<()> {
    match command {
        Command::Install { directory } => install::run(directory),
        Command::Serve => plugin_server::run(),
    }
}
