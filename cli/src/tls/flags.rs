//! Command-line flags of `roadstead tls`.

use std::path::PathBuf;

use roadstead_cli_common::text_forms::DurationText;
use roadstead_rpc::ProcessRole;

const DIRECTORY: &str = "./roadstead-tls";

/// The introduction that `roadstead tls --help` prints. `command.rs` sets it on the subcommand. If it were set on the
/// `Flags` struct, clap would overwrite it with the description of a flattened struct.
pub(crate) const LONG_ABOUT: &str = "\
Create the certificate authority of a cluster, and the certificates that it signs.

Nodes, gateways and administrators authenticate to each other with certificates of one authority. A certificate names a role
and not a host, so that it stays valid when addresses change. Certificates from another tool work as well. They need the DNS
name (subjectAltName) node.roadstead.internal, gateway.roadstead.internal or admin.roadstead.internal, and must allow the use
as server and as client certificate.";

const AFTER_HELP: &str = "\
Examples:
  roadstead tls init
  roadstead tls issue --role node --name node-1
  roadstead tls issue --role admin --valid 30d";

/// The flags of `roadstead tls`.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Flags {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a certificate authority: ca.pem and ca.key
    Init {
        /// The directory for ca.pem and ca.key. It is created if it does not exist
        #[arg(long, value_name = "DIRECTORY", default_value = DIRECTORY)]
        dir: PathBuf,

        /// How long the authority is valid
        #[arg(long, value_name = "DURATION", default_value = "3650d")]
        valid: DurationText,
    },
    /// Create a certificate and its private key, signed by the authority
    Issue {
        /// The role that the certificate proves: node, gateway or admin
        #[arg(long, value_name = "ROLE")]
        role: ProcessRole,

        /// The common name of the certificate, and the name of its files [default: the role]
        #[arg(long, value_name = "NAME")]
        name: Option<String>,

        /// The directory with ca.pem and ca.key. The certificate and its key are written there too
        #[arg(long, value_name = "DIRECTORY", default_value = DIRECTORY)]
        dir: PathBuf,

        /// How long the certificate is valid
        #[arg(long, value_name = "DURATION", default_value = "365d")]
        valid: DurationText,
    },
}
