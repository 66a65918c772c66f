//! Settings of one gateway. The caller parses and validates them.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::request::Parts;
use ipnet::IpNet;
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::cache::object::ProtectedImages;
use roadstead_proto::configuration::identity_provider::{ProviderSettings, WebUrl};
use roadstead_proto::configuration::registry::{RegionId, RegistryId};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;

use crate::headers::loop_detection::passed_clusters;
use crate::headers::loopback_trust::is_local;

/// Response headers are sent by then if the size is known. containerd gives up after 30 s without headers.
const HEADER_DEADLINE: Duration = Duration::from_secs(10);
/// A proxy that first downloads a layer itself gets 18 GB in this time, at 10 MB/s.
const PREPARATION_MAX: Duration = Duration::from_secs(30 * 60);
/// How long an unbacked spool waits for a stalled reader before the download continues without that reader.
const SPOOL_STANDSTILL: Duration = Duration::from_secs(30);

/// Longer than a working upstream takes to answer or to send the next bytes, and shorter than a connection takes to time out.
const TAKEOVER_AFTER: Duration = Duration::from_secs(3);

/// Longer than any download takes, so that a running one is not taken for the remains of a process that died.
const UNKNOWN_AFTER: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Clone)]
pub struct Config {
    /// The name of this gateway, stable over restarts.
    pub gateway: GatewayId,
    /// The region of this gateway, whose bucket it reads and writes.
    pub region: RegionId,
    /// The address (`host:port`) where other gateways follow downloads of this one. Without it they wait for the end of
    /// a download.
    pub peer_address: Option<String>,
    /// Whether anonymous clients may pull from every registry. For listeners on loopback.
    pub anonymous_pull: AnonymousPull,
    /// The URL at which clients reach this gateway. Needed if requests do not contain it: behind a load balancer that
    /// terminates TLS and is not a trusted proxy.
    pub public_url: Option<WebUrl>,
    /// Proxies whose `X-Forwarded-*` headers and PROXY protocol are trusted for the client's address and the called URL.
    /// Empty: none.
    pub trusted_proxies: Vec<IpNet>,
    /// Sign-in to the web interface by OpenID Connect. `None`: by token only.
    pub oidc_client: Option<OidcClient>,
    pub limits: Limits,
    /// Secrets of this process, such as the key of the bucket. The API refuses them as passwords of upstreams.
    pub own_secrets: Vec<Secret>,
    /// The folder with the password files of upstreams. `None`: no file is read.
    pub auth_file_dir: Option<PathBuf>,
    /// The registry for paths that name none: with Docker's mirrors, and containerd's `?ns=`.
    pub mirror_registry: Option<RegistryId>,
    /// Directory for spools that outgrow memory. The files in it have no name.
    pub spool_dir: PathBuf,
    /// Directory for audit records that are not in the object store yet. No other gateway may use it.
    pub audit_dir: PathBuf,
    /// The free-space floor of the disks of both directories, in bytes. Below it, downloads are passed on without being
    /// kept, and audit records are dropped.
    pub min_free_bytes: u64,
    pub space: SpaceSettings,
    /// Time between two backups of the metadata. `None`: no backups.
    pub backup_interval: Option<Duration>,
    /// Redirects of clients to the object store. `None`: no redirects.
    pub redirects: Option<Redirects>,
    /// Prefetching of blobs. `None`: no prefetching.
    pub prefetch: Option<Prefetch>,
    /// How long new connections are still accepted after the stop signal, while `/readyz` already fails. Gives load
    /// balancers time to notice.
    pub drain_delay: Duration,
    /// How long running responses may continue after that.
    pub drain_timeout: Duration,
    pub timeouts: Timeouts,
}

impl Config {
    /// A gateway with its files in `directory`, and without optional features. It stops without a drain.
    pub fn new(gateway: GatewayId, directory: &Path) -> Self {
        Self {
            gateway,
            region: RegionId::default_region(),
            peer_address: None,
            anonymous_pull: AnonymousPull::Off,
            public_url: None,
            trusted_proxies: Vec::new(),
            oidc_client: None,
            limits: Limits::default(),
            own_secrets: Vec::new(),
            auth_file_dir: None,
            mirror_registry: None,
            spool_dir: directory.join("spool"),
            audit_dir: directory.join("audit"),
            min_free_bytes: 0,
            space: SpaceSettings::default(),
            backup_interval: None,
            redirects: None,
            prefetch: None,
            drain_delay: Duration::ZERO,
            drain_timeout: Duration::ZERO,
            timeouts: Timeouts::default(),
        }
    }
}

/// The registration of the web interface as a client of an OpenID Connect provider.
#[derive(Debug, Clone)]
pub struct OidcClient {
    pub issuer: WebUrl,
    pub id: String,
    /// `None` for a public client.
    pub secret: Option<Secret>,
    /// Requested besides `openid`, `profile` and `email`.
    pub scopes: Vec<String>,
}

impl OidcClient {
    /// Whether an identity provider describes the ID tokens that are issued to this client.
    pub fn is_audience_of(&self, provider: &ProviderSettings) -> bool {
        provider.issuer == self.issuer && provider.audience.as_str() == self.id
    }
}

/// Timeouts of upstream requests, in real time. Silence within a body is detected by the transport, which has its own
/// setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// From request to response headers, if nothing is cached.
    pub answer: Duration,
    /// The same if a stale copy is available.
    pub stale: Duration,
    /// How much longer than `answer` a registry that is up may take to begin a blob, while that blob is awaited.
    pub preparation: Duration,
    /// After this time the client gets its response headers, if the size is known and the upstream has not answered
    /// yet.
    pub headers: Duration,
    /// How long an unbacked spool waits for a stalled reader.
    pub standstill: Duration,
    /// How long gateways wait for a lease holder that gets nothing from the upstream, before they ask it themselves.
    pub takeover: Duration,
    /// First pause before a broken body is resumed; doubles after each attempt without progress.
    pub resume_pause: Duration,
    /// Longest such pause, unless the upstream requests a longer one.
    pub resume_pause_max: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            answer: limits::UPSTREAM_HEADER_TIMEOUT,
            stale: limits::UPSTREAM_STALE_DEADLINE,
            preparation: PREPARATION_MAX,
            headers: HEADER_DEADLINE,
            standstill: SPOOL_STANDSTILL,
            takeover: TAKEOVER_AFTER,
            resume_pause: limits::RESUME_BACKOFF,
            resume_pause_max: limits::RESUME_BACKOFF_MAX,
        }
    }
}

/// How the object store of the region is kept small and intact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpaceSettings {
    pub limit: StorageLimit,
    /// Images that stay while their group takes no more than its part of the store.
    pub protected_images: Vec<ProtectedImages>,
    /// Age from which an object that nothing refers to is deleted, and how often the store is searched for such objects.
    pub unknown_after: Duration,
}

impl Default for SpaceSettings {
    fn default() -> Self {
        Self { limit: StorageLimit::Unlimited, protected_images: Vec::new(), unknown_after: UNKNOWN_AFTER }
    }
}

/// The space that an object store may take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageLimit {
    /// This many bytes.
    Budget(u64),
    /// The store is in this directory, and leaves a part of its volume free.
    Volume(PathBuf),
    /// A bucket without a budget.
    Unlimited,
}

/// Limits of a gateway, of each group and of each client. The parts of a gateway get this value as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub registries_per_group: usize,
    pub upstreams_per_registry: usize,
    /// Configuration of a group's registries and upstreams, in bytes. Admins are exempt.
    pub configuration_per_group: u64,
    /// Cache entries of a group. Above it, the entries that were unused for longest are dropped.
    pub entries_per_group: u64,
    /// Concurrent requests of a client: of an account, or of an address if the client is anonymous.
    pub requests_per_client: usize,
    /// Memory for manifests, in bytes. Separate from that for blobs, so that layers never evict manifests.
    pub manifest_memory: u64,
    /// The smallest of the ranges in which a slow download continues, in bytes. With `None`, a blob is one request.
    pub smallest_range: Option<u64>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            registries_per_group: limits::REGISTRIES_PER_GROUP,
            upstreams_per_registry: limits::UPSTREAMS_PER_REGISTRY,
            configuration_per_group: limits::CONFIGURATION_PER_GROUP,
            entries_per_group: limits::ENTRIES_PER_GROUP,
            requests_per_client: limits::REQUESTS_PER_CLIENT,
            manifest_memory: 64 * 1024 * 1024,
            smallest_range: Some(1024 * 1024),
        }
    }
}

/// Whether anonymous pulls are allowed from all registries, and not only from those that allow them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnonymousPull {
    Off,
    /// Only for programs on this machine: not for requests through a proxy, from a web page, or for another host.
    Local,
    On,
}

impl AnonymousPull {
    /// Whether the setting applies to a request.
    pub fn applies(self, head: &Parts) -> bool {
        match self {
            Self::Off => false,
            // A request that has come back to this cluster is sent on behalf of any client.
            Self::Local => is_local(head) && passed_clusters().is_none_or(|passed| !passed.has_returned),
            Self::On => true,
        }
    }

    /// Whether it applies to any request.
    pub fn is_possible(self) -> bool {
        self != Self::Off
    }
}

/// Fetches the configuration and layers of an image ahead of the client, after its manifest was fetched from an
/// upstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Prefetch {
    /// Concurrent blob downloads.
    pub at_once: NonZeroUsize,
}

/// Redirects of blob requests to the object store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirects {
    /// Smallest blob, in bytes.
    pub min_size: u64,
    /// Only clients in these networks are redirected: those that can reach the object store.
    pub networks: Vec<IpNet>,
    /// How long a presigned URL is valid.
    pub expiry: Duration,
}
