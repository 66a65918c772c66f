//! Command-line flags of `roadstead cluster`.

use std::path::PathBuf;

use roadstead_cli_common::arguments::Format;
use roadstead_cli_common::text_forms::HostPort;

use super::tls;
use crate::settings::tls::ClusterTlsOptions;
use crate::startup::restore::BackupSelector;

/// The introduction that `roadstead cluster --help` prints. `command.rs` sets it on the subcommand. If it were set on
/// the `Flags` struct, clap would overwrite it with the description of a flattened struct.
pub(crate) const LONG_ABOUT: &str = "\
Administer a cluster: create its certificates, initialize it, add and remove nodes, show its status, and save its metadata.

Most commands connect to one node. Any node will do, because nodes forward requests to the leader. If the nodes use
TLS, the command needs a certificate with the `admin` role: set --cluster-ca, --cluster-certificate and
--cluster-key, or the environment variables below.";

const AFTER_HELP: &str = "\
Environment:
  ROADSTEAD_NODE               the address of the node to call (HOST:PORT), as --node
  ROADSTEAD_ADMIN_CA           as --cluster-ca
  ROADSTEAD_ADMIN_CERTIFICATE  as --cluster-certificate
  ROADSTEAD_ADMIN_KEY          as --cluster-key

Examples:
  roadstead cluster init --node 10.0.0.1:7000
  roadstead cluster add --node 10.0.0.1:7000 --id 2 --address 10.0.0.2:7000
  roadstead cluster status
  roadstead cluster snapshot --out metadata.snapshot";

/// The flags of `roadstead cluster`.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Flags {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Call(NodeCommand),
    /// Create the data directory for a new cluster's first node from a backup or a snapshot file; works offline
    Restore(Restore),
    /// Discard the stored passwords, webhook secrets and signing keys after the secret key was lost; also for a single
    /// server
    DiscardSecrets(DiscardSecrets),
    /// Create the certificates of nodes, gateways and administrators; works offline
    #[command(long_about = tls::LONG_ABOUT)]
    Tls(tls::Flags),
}

// The commands that call a running node. Not a doc comment: clap would print it.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum NodeCommand {
    /// Initialize a cluster with a waiting node as its first member
    Init {
        #[command(flatten)]
        access: NodeAccess,

        /// Another node that will join; can be repeated. If it is already in a cluster, no new cluster is created,
        /// because the node at --node may have lost its data
        #[arg(long = "other", value_name = "HOST:PORT")]
        others: Vec<HostPort>,
    },
    /// Show nodes and gateways
    Status {
        #[command(flatten)]
        access: NodeAccess,

        /// The output format
        #[arg(long, value_enum, value_name = "FORMAT", default_value_t)]
        output: Format,

        /// Short for `--output json`
        #[arg(long, conflicts_with = "output")]
        json: bool,
    },
    /// Add a waiting node
    Add {
        #[command(flatten)]
        access: NodeAccess,

        /// The new node's --node-id
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,

        /// The new node's --address, at which other nodes can reach it
        #[arg(long, value_name = "HOST:PORT")]
        address: HostPort,

        /// Add the node as a non-voting member, which receives all metadata and serves reads
        #[arg(long)]
        learner: bool,
    },
    /// Remove a node, even if it is unreachable, or gateways that are gone for good
    Remove {
        #[command(flatten)]
        access: NodeAccess,

        /// The ID of the node to remove
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..),
            required_unless_present = "gateways")]
        id: Option<u64>,

        /// A gateway that has lost contact and no longer serves clients; can be repeated. Recalls and revocations then
        /// stop reporting it as unconfirmed
        #[arg(long = "gateway", value_name = "NAME", value_delimiter = ',', conflicts_with = "id")]
        gateways: Vec<String>,
    },
    /// Transfer leadership to another node
    Transfer {
        #[command(flatten)]
        access: NodeAccess,

        /// The ID of the new leader [default: the node with the most recent log]
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
        to: Option<u64>,
    },
    /// Save the metadata to a snapshot file
    Snapshot {
        #[command(flatten)]
        access: NodeAccess,

        /// The file to write, or - for standard output. An existing file is replaced once the snapshot is complete
        #[arg(long, value_name = "FILE")]
        out: PathBuf,

        /// Save the contacted node's own state, even if it cannot reach the other nodes. The state may be outdated
        #[arg(long)]
        local: bool,
    },
}

impl NodeCommand {
    pub(super) fn access(&self) -> &NodeAccess {
        match self {
            Self::Init { access, .. }
            | Self::Status { access, .. }
            | Self::Add { access, .. }
            | Self::Remove { access, .. }
            | Self::Transfer { access, .. }
            | Self::Snapshot { access, .. } => access,
        }
    }
}

// The flags that select the raft node to call and the TLS certificates for the call. Not a doc comment: clap would
// print it instead of the description of the command that flattens this struct.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct NodeAccess {
    /// The address of the node to connect to [default: 127.0.0.1:7000] [environment: ROADSTEAD_NODE]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) node: Option<HostPort>,

    /// The certificates.
    #[command(flatten)]
    pub(crate) cluster_tls: ClusterTlsOptions,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Restore {
    /// A gateway's configuration file, which specifies the bucket and the secret key. The gateway's environment
    /// variables also apply
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// The name of the backup in the bucket, such as 2027-01-15T080000Z
    #[arg(long, value_name = "NAME", default_value = "newest")]
    pub(crate) backup: BackupSelector,

    /// A file from `roadstead cluster snapshot`, to use instead of a backup
    #[arg(long, value_name = "FILE", conflicts_with_all = ["config", "backup"])]
    pub(crate) snapshot: Option<PathBuf>,

    /// Succeed without changing anything if the data directory is not empty
    #[arg(long)]
    pub(crate) if_empty: bool,

    /// The data directory to create. If it exists, it must be empty
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: PathBuf,

    /// The ID of the node that will use the directory
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) node_id: u64,

    /// The address at which other nodes will reach that node
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) address: HostPort,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DiscardSecrets {
    /// The data directory of a stopped `roadstead serve`, to use instead of connecting to a node
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "node")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Discard the secrets; without this flag, the command only lists them, and fails
    #[arg(short, long)]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) access: NodeAccess,
}
