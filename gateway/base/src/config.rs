//! Settings of one gateway. The caller parses and validates them.

use std::num::NonZeroUsize;
use std::path::PathBuf;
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

/// The default of [`Config::token_grace_period`].
pub const TOKEN_GRACE_PERIOD: Duration = Duration::from_hours(1);

/// If the size of a blob is known, the client gets its response headers after at most this time. containerd gives up
/// after 30 s without headers.
const HEADER_DEADLINE: Duration = Duration::from_secs(10);
/// How long a crowd waits for a new layer to be stored, so that it can be redirected. The clients have no response
/// headers yet, so this must stay well below containerd's 30 s.
const REDIRECT_WAIT: Duration = Duration::from_secs(20);
/// Some upstreams are proxies, and send nothing until they have downloaded the whole layer. This is how long to wait
/// for them. At 10 MB/s, it is enough for 18 GB.
const PREPARATION_MAX: Duration = Duration::from_mins(30);
/// A download that is buffered only in memory can advance only as fast as its slowest reader. This is how long it waits
/// for a stalled reader before it continues without that reader.
const SPOOL_STANDSTILL: Duration = Duration::from_secs(30);

/// How long a gateway waits for another gateway's stalled download before it takes the download over. This is longer
/// than a healthy upstream takes to send its next bytes, and shorter than a connection timeout.
const TAKEOVER_AFTER: Duration = Duration::from_secs(3);

/// How long a client waits for another repository's download that makes almost no progress. This is longer than a
/// takeover by another gateway takes, and shorter than the time after which clients give up.
const SLOW_DOWNLOAD_WAIT: Duration = Duration::from_secs(10);

/// An unreferenced object is deleted once it is this old. No download takes this long, so the object of a running
/// download is not mistaken for the leftover of a crash.
const UNKNOWN_AFTER: Duration = Duration::from_hours(24);

/// The value of an environment variable, unless it is empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

#[derive(Debug, Clone)]
pub struct Config {
    /// The name of this gateway, stable over restarts.
    pub gateway: GatewayId,
    /// The region of this gateway, whose bucket it reads and writes.
    pub region: RegionId,
    /// The address (`host:port`) at which other gateways stream a blob while this gateway downloads it. Without an
    /// address, they wait until the download has ended.
    pub peer_address: Option<String>,
    /// Whether anonymous clients may pull from every registry. This is meant for a gateway that listens only on
    /// loopback.
    pub anonymous_pull: AnonymousPull,
    /// The URL at which clients reach this gateway. Needed if requests do not contain it: behind a load balancer that
    /// terminates TLS and is not a trusted proxy.
    pub public_url: Option<WebUrl>,
    /// The networks of trusted proxies. Only these may report the client's address and the requested URL, by
    /// `X-Forwarded-*` headers or the PROXY protocol. If the list is empty, no proxy is trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// The OpenID Connect client for signing in to the web interface. With `None`, users can sign in only with a token.
    pub oidc_client: Option<OidcClient>,
    pub limits: Limits,
    /// Secrets of this process, such as the key of the bucket. The API refuses them as passwords of upstreams.
    pub own_secrets: Vec<Secret>,
    /// The folder with the password files of upstreams. `None`: no file is read.
    pub auth_file_dir: Option<PathBuf>,
    /// The virtual registry that serves pulls whose path selects no registry. Docker and containerd send such paths to
    /// a mirror.
    pub mirror_registry: Option<RegistryId>,
    /// The directory for temporary files. A download is buffered in such a file if it is too large for memory. The
    /// files are unlinked, so they do not appear in the directory.
    pub spool_dir: PathBuf,
    /// Directory for audit records that are not in the object store yet. No other gateway may use it.
    pub audit_dir: PathBuf,
    /// The space that must stay free on the disks of `spool_dir` and `audit_dir`, in bytes. With less free space,
    /// downloads are served without being cached, and audit records are dropped.
    pub min_free_bytes: u64,
    pub space: SpaceSettings,
    /// Time between two backups of the metadata. `None`: no backups.
    pub backup_interval: Option<Duration>,
    /// Redirects of clients to the object store. `None`: no redirects.
    pub redirects: Option<Redirects>,
    /// Prefetching of blobs. `None`: no prefetching.
    pub prefetch: Option<Prefetch>,
    /// How long tokens are accepted while no metadata node is reachable. The time is limited because the gateway does
    /// not learn of revocations meanwhile.
    pub token_grace_period: Duration,
    /// How long new connections are still accepted after the stop signal, while `/readyz` already fails. Gives load
    /// balancers time to notice.
    pub drain_delay: Duration,
    /// How long running responses may continue after `drain_delay` has ended.
    pub drain_timeout: Duration,
    pub timeouts: Timeouts,
}

/// The registration of the web interface as a client of an OpenID Connect provider.
#[derive(Debug, Clone)]
pub struct OidcClient {
    pub issuer: WebUrl,
    pub id: String,
    /// The OAuth client secret. `None` for a public client.
    pub secret: Option<Secret>,
    /// The OAuth scopes that are requested in addition to `openid`, `profile` and `email`.
    pub scopes: Vec<String>,
}

impl OidcClient {
    /// Whether `provider` has this client's issuer, and this client's ID as its audience.
    pub fn is_audience_of(&self, provider: &ProviderSettings) -> bool {
        provider.issuer == self.issuer && provider.audience.as_str() == self.id
    }
}

/// The timeouts of upstream requests, in real time. The timeout for a stalled response body is not here: the HTTP
/// transport has its own setting for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// How long to wait for an upstream's response headers if no cached copy can be served instead.
    pub answer: Duration,
    /// How long a revalidation waits for the upstream before it sends a second request beside the first.
    pub stale: Duration,
    /// The extra time, on top of the `answer` timeout, that a reachable upstream gets to start sending a blob. Some
    /// upstreams are proxies that download the whole blob first. The wait ends early if the blob is no longer needed.
    pub preparation: Duration,
    /// After this time the client gets its response headers, if the size is known and the upstream has not answered
    /// yet.
    pub headers: Duration,
    /// How long a crowd waits for a new layer to be stored, before it is streamed to instead of redirected.
    pub redirect: Duration,
    /// How long a download that is buffered only in memory waits for a stalled reader.
    pub standstill: Duration,
    /// Gateways that need the same blob wait for one gateway to download it. If that download receives nothing for this
    /// long, the waiting gateways ask the upstream themselves.
    pub takeover: Duration,
    /// If a download makes almost no progress for this long, the clients of other repositories leave it.
    pub slow_download: Duration,
    /// First pause before a broken body is resumed; doubles after each attempt without progress.
    pub resume_pause: Duration,
    /// Longest pause before a broken body is resumed, unless the upstream requests a longer one.
    pub resume_pause_max: Duration,
}

impl Timeouts {
    /// How long a pull waits for an answer that it can do without: for one request, and for a second one beside it. Longer
    /// silence counts as a failure of the upstream.
    pub fn patience(&self) -> Duration {
        self.stale * 2
    }
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            answer: limits::UPSTREAM_HEADER_TIMEOUT,
            stale: limits::UPSTREAM_STALE_DEADLINE,
            preparation: PREPARATION_MAX,
            headers: HEADER_DEADLINE,
            redirect: REDIRECT_WAIT,
            standstill: SPOOL_STANDSTILL,
            takeover: TAKEOVER_AFTER,
            slow_download: SLOW_DOWNLOAD_WAIT,
            resume_pause: limits::RESUME_BACKOFF,
            resume_pause_max: limits::RESUME_BACKOFF_MAX,
        }
    }
}

/// The settings for evicting and deleting objects in the object store of the region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpaceSettings {
    pub limit: StorageLimit,
    /// Images that are exempt from eviction, as long as their group uses no more than its share of the object store's
    /// space.
    pub protected_images: Vec<ProtectedImages>,
    /// An unreferenced object is deleted once it is this old. This is also the interval between searches for such
    /// objects.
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
    /// The object store may hold at most this many bytes.
    Budget(u64),
    /// The store is in this directory, and leaves a part of its volume free.
    Volume(PathBuf),
    /// The object store is a bucket without a size limit.
    Unlimited,
}

/// The resource limits of a gateway, of each group and of each client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub registries_per_group: usize,
    pub upstreams_per_registry: usize,
    /// The maximum size of the configuration of one group's registries and upstreams, in bytes. Changes by admins are
    /// exempt.
    pub configuration_per_group: u64,
    /// The maximum number of cache entries per group. Above it, the least recently used entries are dropped.
    pub entries_per_group: u64,
    /// The maximum number of concurrent requests per client. A client is an account, or an IP address if it is
    /// anonymous.
    pub requests_per_client: usize,
    /// The size of the in-memory cache for manifests, in bytes. Blobs have a separate cache, so that layers never evict
    /// manifests.
    pub manifest_memory: u64,
    /// A slow download may continue as several parallel range requests. This is the smallest such range, in bytes. With
    /// `None`, a blob is downloaded with one request.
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

/// Whether the gateway allows anonymous pulls from all registries, regardless of each registry's own setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnonymousPull {
    Off,
    /// Anonymous pulls are allowed only for programs on this machine. Requests that come through a proxy or from a web
    /// page, or that name another host, do not qualify. Not every proxy can be recognised, so these pulls never use an
    /// upstream's account.
    Local,
    On,
}

impl AnonymousPull {
    /// The setting as it applies to a request: `Off` in place of `Local`, unless the request is local.
    #[must_use]
    pub fn for_request(self, head: &Parts) -> Self {
        // If an upstream's URL points at this cluster, the gateway sends requests to itself. Such a request looks
        // local, but a remote client may have caused it, so it is excluded.
        let qualifies = || is_local(head) && passed_clusters().is_none_or(|passed| !passed.has_returned);
        if self == Self::Local && !qualifies() { Self::Off } else { self }
    }

    /// Whether a local program needs no token for any image of a registry. `has_account` is whether one of the
    /// registry's upstreams has an account.
    pub fn allows_all(self, has_account: bool) -> bool {
        self == Self::On || (self == Self::Local && !has_account)
    }

    /// Whether the setting allows anonymous pulls for at least some requests.
    pub fn is_possible(self) -> bool {
        self != Self::Off
    }
}

/// Fetches the configuration and layers of an image ahead of the client, after its manifest was fetched from an
/// upstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Prefetch {
    /// The maximum number of blobs that are prefetched concurrently.
    pub at_once: NonZeroUsize,
}

/// Redirects of blob requests to the object store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirects {
    /// Only requests for blobs of at least this many bytes are redirected.
    pub min_size: u64,
    /// Only clients in these networks are redirected: those that can reach the object store.
    pub networks: Vec<IpNet>,
    /// How long a presigned URL is valid.
    pub expiry: Duration,
}
