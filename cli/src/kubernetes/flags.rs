//! Command-line flags of `roadstead kubernetes`.

use std::path::PathBuf;
use std::str::FromStr;

use roadstead_cli_common::text_forms::HostPort;
use roadstead_proto::image::namespace::Namespace;

use crate::settings::tls::ClusterTlsOptions;

pub(crate) const LONG_ABOUT: &str = "\
Run in Kubernetes.

The kubelet runs `credential-provider`. The other commands belong to the Helm chart of the same version, and their flags may change.";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Act as the kubelet's credential provider, using the pod's service account token as the password
    CredentialProvider,
    /// Create a release's missing Secrets, replace its stuck pods, and add its nodes to the cluster
    #[command(hide = true)]
    Setup(Setup),
    /// Fail if nodes that a release is about to stop are still members of the cluster
    #[command(hide = true)]
    Check(Check),
    /// Write containerd's hosts.toml for the given registries, and remove it on SIGTERM unless a successor is running
    #[command(hide = true)]
    Mirror(Mirror),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Setup {
    /// The Secret to create for the secret key and the tokens
    #[arg(long, value_name = "SECRET")]
    pub(crate) keys: Option<String>,

    /// The Secret to create for a CA, which then issues the node and gateway certificates
    #[arg(long, value_name = "SECRET")]
    pub(crate) authority: Option<String>,

    /// The Secret that holds the nodes' certificate
    #[arg(long, value_name = "SECRET")]
    pub(crate) node_certificate: String,

    /// The Secret that holds the gateways' certificate
    #[arg(long, value_name = "SECRET")]
    pub(crate) gateway_certificate: String,

    /// The nodes' StatefulSet
    #[arg(long, value_name = "NAME")]
    pub(crate) stateful_set: String,

    /// A voter to connect to; can be repeated. If none is in a cluster yet, the first one initializes it
    #[arg(long = "node", value_name = "HOST:PORT", required = true)]
    pub(crate) nodes: Vec<HostPort>,

    /// A node of the release, with the address at which other nodes reach it. Can be repeated
    #[arg(long = "member", value_name = "NUMBER=HOST:PORT")]
    pub(crate) members: Vec<Member>,

    /// Add the members as learners to the cluster of another release
    #[arg(long)]
    pub(crate) learner: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Check {
    /// The highest node ID that keeps running
    #[arg(long, value_name = "NUMBER")]
    pub(crate) replicas: u64,

    /// A node that the release may have, with the address of its pod. Can be repeated
    #[arg(long = "node", value_name = "NUMBER=HOST:PORT")]
    pub(crate) nodes: Vec<Member>,

    /// The nodes' StatefulSet, used in error messages
    #[arg(long, value_name = "NAME")]
    pub(crate) stateful_set: String,

    /// The StatefulSet's namespace, used in error messages
    #[arg(long, value_name = "NAME")]
    pub(crate) namespace: String,

    #[command(flatten)]
    pub(crate) cluster_tls: ClusterTlsOptions,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Mirror {
    /// The address of a virtual registry. A Service name is resolved first, because machines do not use the cluster's
    /// DNS
    #[arg(long, value_name = "URL")]
    pub(crate) url: reqwest::Url,

    /// containerd's `config_path`
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) directory: PathBuf,

    /// A file with the machines' token. It is read again when it changes
    #[arg(long, value_name = "FILE")]
    pub(crate) machine_token_file: Option<PathBuf>,

    /// Also mirror every other host. Without a token of the machine, pods' tokens could reach the origins
    #[arg(long, requires = "machine_token_file")]
    pub(crate) all_hosts: bool,

    /// A host that --all-hosts leaves alone; can be repeated
    #[arg(long, value_name = "HOST")]
    pub(crate) exclude: Vec<Namespace>,

    /// Registry hosts as they appear in image names, such as docker.io
    #[arg(value_name = "REGISTRY")]
    pub(crate) registries: Vec<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) number: u64,
    pub(crate) address: HostPort,
}

impl FromStr for Member {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let member = text
            .split_once('=')
            .and_then(|(number, address)| Some(Self { number: number.parse().ok()?, address: address.parse().ok()? }));
        member.ok_or("expected NUMBER=HOST:PORT")
    }
}
