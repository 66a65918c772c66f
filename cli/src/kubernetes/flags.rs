//! Command-line flags of `roadstead kubernetes`.

use std::path::PathBuf;
use std::str::FromStr;

use roadstead_cli_common::text_forms::HostPort;

use crate::settings::tls::ClusterTlsOptions;

pub(crate) const LONG_ABOUT: &str = "\
Run in Kubernetes.

The kubelet runs `credential-provider`. The other commands belong to the Helm chart of the same version, and their flags may change.";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Answer the kubelet as its credential provider: the password is the token of the pod's service account
    CredentialProvider,
    /// Create the missing Secrets of a release, replace its stuck pods, and make its nodes members of the cluster
    #[command(hide = true)]
    Setup(Setup),
    /// Fail if nodes that a release is about to stop are still members of the cluster
    #[command(hide = true)]
    Check(Check),
    /// Write containerd's hosts.toml for some registries, and remove it at SIGTERM
    #[command(hide = true)]
    Mirror(Mirror),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Setup {
    /// The Secret to create for the secret key and the tokens
    #[arg(long, value_name = "SECRET")]
    pub(crate) keys: Option<String>,

    /// The Secret to create for a certificate authority, which then issues the certificates of nodes and gateways
    #[arg(long, value_name = "SECRET")]
    pub(crate) authority: Option<String>,

    /// The Secret with the certificate of the nodes
    #[arg(long, value_name = "SECRET")]
    pub(crate) node_certificate: String,

    /// The Secret with the certificate of the gateways
    #[arg(long, value_name = "SECRET")]
    pub(crate) gateway_certificate: String,

    /// The StatefulSet of the nodes
    #[arg(long, value_name = "NAME")]
    pub(crate) stateful_set: String,

    /// A voter to call. If none is in a cluster, the first one initializes it. Can be repeated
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
    /// The highest number of a node that keeps running
    #[arg(long, value_name = "NUMBER")]
    pub(crate) replicas: u64,

    /// A node that the release may have, with the address of its pod. Can be repeated
    #[arg(long = "node", value_name = "NUMBER=HOST:PORT")]
    pub(crate) nodes: Vec<Member>,

    /// The StatefulSet of the nodes, for the advice
    #[arg(long, value_name = "NAME")]
    pub(crate) stateful_set: String,

    /// Its namespace, for the advice
    #[arg(long, value_name = "NAME")]
    pub(crate) namespace: String,

    #[command(flatten)]
    pub(crate) cluster_tls: ClusterTlsOptions,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Mirror {
    /// The address of a virtual registry. The name of a Service is resolved, because machines do not use the cluster's DNS
    #[arg(long, value_name = "URL")]
    pub(crate) url: reqwest::Url,

    /// containerd's `config_path`
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) directory: PathBuf,

    /// Registries as in image names, such as docker.io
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
