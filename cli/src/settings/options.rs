//! The options that `roadstead serve` and `roadstead gateway` have in common. The gateway's additional options are in
//! `cluster_options.rs`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use roadstead_base::config::Limits;
use roadstead_cli_common::text_forms::{DurationText, Network, ProtectedImages, SizeText, listen_address};
use roadstead_cli_common::upstream_table::UpstreamTable;
use roadstead_proto::limits;
use serde::{Deserialize, Serialize};

use super::cluster_options::ClusterOptions;
use super::log_format::LogFormat;
use super::oidc::OidcOptions;
use super::storage_options::{StorageOptions, is_default};
use super::tls::{ClusterTlsOptions, ServerTlsFiles};
use super::upstream_connections::ConnectionTable;

// Flags, variables and keys of the configuration file. The examples in `deploy/config` show every key.
//
// Not a doc comment: clap would print it instead of the description of the command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PullOptions {
    /// Listen address for pulls. With port 0, Roadstead picks a free port and prints it [default: 127.0.0.1:8080]
    #[arg(long, value_name = "IP:PORT", value_parser = listen_address)]
    pub(crate) listen: SocketAddr,

    /// Listen address for /metrics, /livez and /readyz [default: 127.0.0.1:8081]
    #[arg(long, value_name = "IP:PORT", value_parser = listen_address)]
    pub(crate) admin_listen: SocketAddr,

    /// Certificate chain (PEM) for the HTTP listeners, which otherwise use plain HTTP. Reloaded automatically when the
    /// file changes
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_certificate: Option<PathBuf>,

    /// Private key (PEM) for that certificate
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,

    /// File with the bearer token that /metrics requires. /livez and /readyz never require one
    #[arg(long, value_name = "FILE")]
    pub(crate) metrics_token_file: Option<PathBuf>,

    /// Data directory; created if missing [default: ./roadstead-data, or ./roadstead-gateway for a gateway]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Format of the log lines on standard error [default: text]
    #[arg(long, value_name = "FORMAT", value_enum)]
    pub(crate) log_format: LogFormat,

    /// ID of the virtual registry for clients that use Roadstead as a mirror, or 0 for none [default: 1, the first
    /// registry]
    #[arg(long, value_name = "ID")]
    pub(crate) mirror_registry: u64,

    /// URL at which clients reach this server, such as `https://images.example.com`. Set it if a proxy terminates TLS,
    /// unless you list that proxy with --trusted-proxy [default: the host of each request, over http]
    #[arg(long, value_name = "URL")]
    pub(crate) public_url: Option<String>,

    /// Network of the proxies and load balancers in front of this server, such as `10.0.1.0/28`. Roadstead trusts their
    /// `X-Forwarded-*` headers, so the network must not contain clients. Can be repeated
    #[arg(long = "trusted-proxy", value_name = "CIDR", value_delimiter = ',')]
    pub(crate) trusted_proxies: Vec<Network>,

    /// Whether all registries allow pulls without a token. If false, each registry has its own setting [default: false,
    /// but `serve` on a loopback address allows local pulls]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(crate) anonymous_pull: Option<bool>,

    /// Message to show at the top of every page of the web interface, including the sign-in page. It can contain
    /// Markdown links and emphasis
    #[arg(long, value_name = "TEXT", hide_short_help = true)]
    pub(crate) ui_banner: Option<String>,

    /// File with additional CA certificates (PEM) to trust for upstreams
    #[arg(long, value_name = "FILE")]
    pub(crate) upstream_ca: Option<PathBuf>,

    /// Directory from which Roadstead may read the password files of upstreams. Keep other secrets out of it, because
    /// an admin could have any file in it sent to an upstream [default: none, so no files are read]
    #[arg(long, value_name = "DIRECTORY", hide_short_help = true)]
    pub(crate) auth_file_dir: Option<PathBuf>,

    /// Private network in which Roadstead may connect to upstreams, such as `10.0.0.0/8` or `192.168.1.7`. Also applies
    /// to redirects and token endpoints. Can be repeated
    #[arg(long = "allow-upstream-network", value_name = "CIDR", value_delimiter = ',')]
    pub(crate) allow_upstream_networks: Vec<Network>,

    /// How long Roadstead serves a cached tag before it asks the upstream again, such as `30m` or `7d`; 0 means
    /// forever. Applies only to the upstreams that the server creates when it first starts [default: 1 second]
    #[arg(long, value_name = "DURATION")]
    pub(crate) ttl: Option<DurationText>,

    /// How long the server keeps accepting connections during a shutdown while /readyz reports 503 [default: 0s, or 3s
    /// for a gateway]
    #[arg(long, value_name = "DURATION", hide_short_help = true)]
    pub(crate) drain_delay: Option<DurationText>,

    /// How long a shutdown waits for running pulls to finish; `serve` accepts new ones meanwhile [default: 60s]
    #[arg(long, value_name = "DURATION", hide_short_help = true)]
    pub(crate) drain_timeout: DurationText,

    /// Free space to keep on the data directory's disk. With less, Roadstead still serves pulls but stores nothing new
    /// [default: 512MiB]
    #[arg(long, value_name = "SIZE", hide_short_help = true)]
    pub(crate) min_free_space: SizeText,

    /// Storage limit for this region's cached images, such as `200GB`. To stay within it, Roadstead evicts the least
    /// recently used images [default: unlimited in a bucket; in a directory, until the disk is 85% full]
    #[arg(long, value_name = "SIZE")]
    pub(crate) storage_budget: Option<SizeText>,

    /// Interval between metadata backups to the object store; 0s turns them off [default: 4h]
    #[arg(long, value_name = "DURATION", hide_short_help = true)]
    pub(crate) backup_interval: DurationText,

    /// Images to keep when storage is full, such as `upstream docker-hub library/python:3.*`. Can be repeated
    #[arg(long = "protected-image", value_name = "IMAGE", value_delimiter = ',', hide_short_help = true)]
    pub(crate) protected_images: Vec<ProtectedImages>,

    /// Memory for frequently pulled layers [default: up to a quarter of the machine's or container's memory]
    #[arg(long, value_name = "SIZE", hide_short_help = true)]
    pub(crate) blob_memory: Option<SizeText>,

    /// Disk space for local copies of layers from the bucket; 0 turns them off [default: half of the free space]
    #[arg(long, value_name = "SIZE", hide_short_help = true)]
    pub(crate) blob_disk: Option<SizeText>,

    /// Memory for manifests [default: 64MiB]
    #[arg(long, value_name = "SIZE", hide_short_help = true)]
    pub(crate) manifest_memory: SizeText,

    /// Number of layers to download at a time before a client requests them. The maximum is 32, and 0 turns this off
    /// [default: 4]
    #[arg(long, value_name = "NUMBER", hide_short_help = true)]
    pub(crate) prefetch: usize,

    /// Whether to speed up slow downloads with parallel connections [default: true]
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, hide_short_help = true)]
    pub(crate) parallel_ranges: bool,

    /// Maximum number of virtual registries in a group [default: 1000]
    #[arg(long, value_name = "NUMBER", hide_short_help = true)]
    pub(crate) registries_per_group: usize,

    /// Maximum number of upstreams that a virtual registry searches in order [default: 20]
    #[arg(long, value_name = "NUMBER", hide_short_help = true)]
    pub(crate) upstreams_per_registry: usize,

    /// Maximum size of a group's configuration, including its registries, upstreams and rules [default: 4MiB]
    #[arg(long, value_name = "SIZE", hide_short_help = true)]
    pub(crate) configuration_per_group: SizeText,

    /// Maximum number of cached manifests and layers in a group. Above it, Roadstead drops the least recently used
    /// ones. A group may also have ten times as many tags [default: 2000000]
    #[arg(long, value_name = "NUMBER", hide_short_help = true)]
    pub(crate) entries_per_group: u64,

    /// Maximum number of concurrent requests per token or CI project, or per address for anonymous clients [default:
    /// 10000]
    #[arg(long, value_name = "NUMBER", hide_short_help = true)]
    pub(crate) requests_per_client: usize,

    /// An upstream, such as `gcr.io`, `https://nvcr.io` or `NAME=URL`. Can be repeated, in lookup order. Replaces the `[[upstream]]` list
    /// in the configuration file. Applies on the first start only [default: Docker Hub, MCR, Quay, GHCR and
    /// registry.k8s.io]
    #[arg(long = "upstream", value_name = "UPSTREAM")]
    #[serde(rename = "upstream")]
    pub(crate) upstreams: Vec<UpstreamTable>,

    #[command(flatten)]
    pub(crate) storage: StorageOptions,

    #[command(flatten, next_help_heading = "Sign-in to the web interface")]
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) oidc: OidcOptions,

    /// The `[cluster]` table of the configuration file. Only `roadstead gateway` accepts it, and moves it into
    /// `GatewayOptions`, which defines the matching flags. `roadstead serve` rejects it. The next field, for
    /// `[cluster_tls]`, is handled in the same way.
    #[arg(skip)]
    pub(crate) cluster: Option<ClusterOptions>,
    #[arg(skip)]
    pub(crate) cluster_tls: Option<ClusterTlsOptions>,

    #[arg(skip)]
    #[serde(rename = "upstream_connection", skip_serializing_if = "Vec::is_empty")]
    pub(crate) upstream_connections: Vec<ConnectionTable>,
}

impl PullOptions {
    pub(crate) fn server_tls(&self) -> ServerTlsFiles {
        ServerTlsFiles { certificate: self.tls_certificate.clone(), key: self.tls_key.clone() }
    }
}

impl Default for PullOptions {
    fn default() -> Self {
        let defaults = Limits::default();
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 8080)),
            admin_listen: SocketAddr::from(([127, 0, 0, 1], 8081)),
            tls_certificate: None,
            tls_key: None,
            metrics_token_file: None,
            data_dir: None,
            log_format: LogFormat::default(),
            // Registry 1 is the virtual registry that a new server creates on its first start.
            mirror_registry: 1,
            public_url: None,
            trusted_proxies: Vec::new(),
            anonymous_pull: None,
            ui_banner: None,
            upstream_ca: None,
            auth_file_dir: None,
            allow_upstream_networks: Vec::new(),
            ttl: None,
            drain_delay: None,
            drain_timeout: DurationText(Duration::from_mins(1)),
            min_free_space: SizeText(limits::MIN_FREE_SPACE_DEFAULT),
            storage_budget: None,
            backup_interval: DurationText(Duration::from_hours(4)),
            protected_images: Vec::new(),
            blob_memory: None,
            blob_disk: None,
            parallel_ranges: true,
            manifest_memory: SizeText(defaults.manifest_memory),
            // The number of layers that the server downloads at once before the client requests them. docker and
            // containerd request three at a time, so four keeps the server ahead.
            prefetch: 4,
            registries_per_group: defaults.registries_per_group,
            upstreams_per_registry: defaults.upstreams_per_registry,
            configuration_per_group: SizeText(defaults.configuration_per_group),
            entries_per_group: defaults.entries_per_group,
            requests_per_client: defaults.requests_per_client,
            upstreams: Vec::new(),
            storage: StorageOptions::default(),
            oidc: OidcOptions::default(),
            cluster: None,
            cluster_tls: None,
            upstream_connections: Vec::new(),
        }
    }
}
