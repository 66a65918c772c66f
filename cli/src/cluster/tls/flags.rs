//! Command-line flags of `roadstead cluster tls`.

use std::path::PathBuf;

use roadstead_cli_common::text_forms::DurationText;
use roadstead_rpc::ProcessRole;

const DIRECTORY: &str = "./roadstead-tls";

/// The introduction that `roadstead cluster tls --help` prints. It is set on the subcommand. If it were set on the
/// `Flags` struct, clap would overwrite it with the description of a flattened struct.
pub(crate) const LONG_ABOUT: &str = "\
Create a certificate authority (CA) for a cluster, and issue certificates from it.

Nodes, gateways and administrators authenticate to each other with certificates from the same CA. A certificate
identifies a role rather than a host, so it stays valid when addresses change. Certificates from another tool work
as well. They need the DNS name (subjectAltName) node.roadstead.internal, gateway.roadstead.internal or
admin.roadstead.internal, and must be valid for both server and client authentication.";

const AFTER_HELP: &str = "\
Examples:
  roadstead cluster tls init
  roadstead cluster tls issue --role node --name node-1
  roadstead cluster tls issue --role admin --valid 30d";

/// The flags of `roadstead cluster tls`.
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

        /// How long the CA is valid
        #[arg(long, value_name = "DURATION", default_value = "3650d")]
        valid: DurationText,
    },
    /// Create a private key and a certificate signed by the CA
    Issue {
        /// The certificate's role: node, gateway or admin
        #[arg(long, value_name = "ROLE")]
        role: ProcessRole,

        /// The certificate's common name, which is also used for its file names [default: the role]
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
