//! The network policy, which restricts the IP addresses of upstream requests. It keeps a user who configures upstreams
//! from reaching the gateway's own network (SSRF). The target of each request is checked as follows.
//!
//! ```text
//!   a request, a redirect, a token realm ──► its host is an address ──► the policy
//!                                        └─► its host is a name ──► resolved for this connection ──► the policy ──► connect
//! ```
//!
//! The address of every new connection is checked, which defeats DNS rebinding. The operator can allow ("open") private
//! networks for upstreams. A redirect or token realm may lead into such a network only if it comes from a server in
//! that network. Behind an HTTP proxy, only IP addresses in URLs are checked here, because the proxy resolves names.
//!
//! There is one exception, for storage behind a private endpoint. The operator can name hosts to which any server may
//! redirect a blob download, even if they have an address in [`ENDPOINT_NETWORKS`].
//!
//! Users can test the connection to an upstream. The result does not distinguish a forbidden name from an unknown one,
//! because that would let users map the internal DNS. In an allowed private network, neither the message nor the
//! duration of the test shows whether a port is open.

use std::collections::HashSet;
use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use roadstead_base::http_exchange::{
    AddressRemedy, ConnectionError, ConnectionErrorKind, ExchangeError, ForbiddenAddress, ReferredBy,
};
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use url::{Host, Url};

/// The networks that upstream requests must not reach unless the operator allows them, each with a description. They
/// come from the IANA registries of special-purpose addresses. The first match provides the description.
const CLOSED: [(&str, &str); 27] = [
    ("127.0.0.0/8", "loopback"),
    ("::1/128", "loopback"),
    ("169.254.0.0/16", "link-local, used by cloud metadata services"),
    ("fe80::/10", "link-local"),
    ("168.63.129.16/32", "the address of Azure's platform service"),
    ("10.0.0.0/8", "private"),
    ("172.16.0.0/12", "private"),
    ("192.168.0.0/16", "private"),
    ("fc00::/7", "private"),
    ("fec0::/10", "private"),
    ("100.64.0.0/10", "shared with the provider"),
    ("0.0.0.0/8", "this host"),
    ("::/128", "this host"),
    ("192.0.0.0/24", "reserved"),
    ("192.0.2.0/24", "for documentation"),
    ("198.51.100.0/24", "for documentation"),
    ("203.0.113.0/24", "for documentation"),
    ("2001:db8::/32", "for documentation"),
    ("3fff::/20", "for documentation"),
    ("198.18.0.0/15", "for benchmarks"),
    ("224.0.0.0/4", "multicast"),
    ("ff00::/8", "multicast"),
    ("240.0.0.0/4", "reserved"),
    ("100::/64", "discarded"),
    // Addresses in the next networks embed other addresses, at positions that only the operator of the network knows.
    ("64:ff9b:1::/48", "translated to internal addresses"),
    ("2001::/32", "a tunnel"),
    ("5f00::/16", "for segment routing"),
];

/// The private networks in which a host that the operator has named may receive redirected blob downloads. These are
/// the networks of RFC 1918. `100.64.0.0/10` and `fc00::/7` are left out, because clouds have metadata services there.
const ENDPOINT_NETWORKS: [IpNet; 3] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16)),
];

/// The kind of a request whose URL another server has supplied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Referral {
    /// A blob download that was redirected to a host with `private_blob_redirects`.
    BlobAtPrivateHost,
    /// A blob download that was redirected to any other host name.
    Blob,
    /// Any other redirect, or a token realm.
    Other,
}

impl Referral {
    /// Replaces the advice in the error of such a request with advice that helps.
    pub(super) fn advise(self, error: ExchangeError) -> ExchangeError {
        let ExchangeError::Forbidden(forbidden) = error else { return error };
        let could_be_endpoint = NetworkPolicy::opening(ENDPOINT_NETWORKS.into()).check(forbidden.address).is_ok();
        let remedy = if self == Self::Blob && could_be_endpoint {
            AddressRemedy::AllowBlobRedirects
        } else {
            AddressRemedy::None
        };
        ForbiddenAddress { remedy, ..forbidden }.into()
    }
}

/// Decides which IP addresses the gateway may connect to for an upstream. It allows all public addresses, and the
/// private networks that the operator has listed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkPolicy {
    opened: Vec<IpNet>,
}

/// The networks that a request may reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NetworkReach {
    /// Public addresses and all private networks that the operator has allowed.
    Opened,
    /// Public addresses and these networks.
    Within(Arc<[IpNet]>),
}

/// Most concurrent DNS lookups. The system's resolver blocks a thread for each, and file I/O needs the same thread
/// pool.
const LOOKUPS_MAX: usize = 128;
const LOOKUPS_OF_A_GROUP_MAX: usize = 32;

tokio::task_local! {
    /// The group (tenant) on whose behalf the current request is sent.
    static GROUP: Option<GroupId>;
    /// The networks that the host names of the current request may resolve to.
    static REACH: NetworkReach;
}

/// Runs `request` on behalf of `group` (a tenant). Concurrent DNS lookups are limited per group, and the lookups of
/// this request count towards that limit.
pub async fn on_behalf_of<T>(group: Option<GroupId>, request: impl Future<Output = T>) -> T {
    GROUP.scope(group, request).await
}

impl NetworkReach {
    /// Public addresses only.
    pub fn public() -> Self {
        Self::Within(Arc::default())
    }

    fn policy(&self, policy: &NetworkPolicy) -> NetworkPolicy {
        match self {
            Self::Opened => policy.clone(),
            Self::Within(networks) => NetworkPolicy::opening(networks.to_vec()),
        }
    }

    /// Runs `request`, and lets its host names resolve only to addresses in the networks that `self` allows.
    pub async fn limit<T>(self, request: impl Future<Output = T>) -> T {
        REACH.scope(self, request).await
    }

    /// The networks that the current task may reach: those set by `limit`, or else all that the policy allows.
    pub(super) fn of_caller() -> Self {
        REACH.try_with(Clone::clone).unwrap_or(Self::Opened)
    }
}

/// The host name has no address.
#[derive(Debug, thiserror::Error)]
#[error("the host name does not resolve: {}", .0.to_string().trim_start_matches("failed to lookup address information: "))]
pub(super) struct Unresolved(#[from] io::Error);

impl Unresolved {
    pub(super) fn exchange_error(&self) -> ExchangeError {
        ExchangeError::Connection(ConnectionError { kind: ConnectionErrorKind::Unresolved, text: self.to_string() })
    }
}

impl NetworkPolicy {
    /// Allows public addresses and these networks.
    pub fn opening(opened: Vec<IpNet>) -> Self {
        Self { opened }
    }

    /// Allows every address.
    pub fn open() -> Self {
        Self { opened: vec![Ipv4Net::default().into(), Ipv6Net::default().into()] }
    }

    pub fn opened(&self) -> &[IpNet] {
        &self.opened
    }

    /// Checks whether an address may be connected to.
    ///
    /// # Errors
    /// If the address is forbidden. The error says why, and how the operator can allow it.
    pub fn check(&self, address: IpAddr) -> Result<(), ForbiddenAddress> {
        let is_open = |address: IpAddr| self.opened.iter().any(|network| network.contains(&address));
        if is_open(address) {
            return Ok(());
        }

        let candidates = [Some(address), embedded(address)].into_iter().flatten();
        for candidate in candidates.filter(|candidate| !is_open(*candidate)) {
            if let Some(description) = closed(candidate) {
                let remedy = AddressRemedy::AllowNetwork;
                return Err(ForbiddenAddress { address, description, network: candidate.into(), remedy });
            }
        }
        Ok(())
    }

    /// Checks a URL whose host is an IP address against the network policy. A host name passes here, and is checked
    /// when it is resolved.
    ///
    /// # Errors
    /// If the policy forbids the address.
    pub fn check_url(&self, url: &Url) -> Result<(), ForbiddenAddress> {
        match url.host() {
            Some(Host::Ipv4(address)) => self.check(address.into()),
            Some(Host::Ipv6(address)) => self.check(address.into()),
            Some(Host::Domain(_)) | None => Ok(()),
        }
    }
}

fn closed(address: IpAddr) -> Option<&'static str> {
    static PARSED: LazyLock<Vec<(IpNet, &str)>> = LazyLock::new(|| {
        let parsed = |(network, description): &(&str, &'static str)| {
            (network.parse().expect("CLOSED holds networks"), *description)
        };
        CLOSED.iter().map(parsed).collect()
    });
    PARSED.iter().find(|(network, _)| network.contains(&address)).map(|(_, description)| *description)
}

/// The IPv4 address that is embedded in an IPv6 address.
fn embedded(address: IpAddr) -> Option<IpAddr> {
    let IpAddr::V6(address) = address else { return None };
    let [first, second, third, fourth, fifth, sixth, seventh, eighth] = address.segments();
    let to_ipv4 = |high: u16, low: u16| Some(Ipv4Addr::from((u32::from(high) << 16) | u32::from(low)).into());
    match (first, second, third, fourth, fifth, sixth) {
        // Mapped, compatible and translated addresses (RFC 4291, 6052): the last 32 bits.
        (0, 0, 0, 0, 0, 0 | 0xffff) if address != Ipv6Addr::LOCALHOST && !address.is_unspecified() => {
            to_ipv4(seventh, eighth)
        }
        (0, 0, 0, 0, 0xffff, 0) | (0x64, 0xff9b, 0, 0, 0, 0) => to_ipv4(seventh, eighth),
        // 6to4 (RFC 3056): the 32 bits after the prefix.
        (0x2002, high, low, _, _, _) => to_ipv4(high, low),
        _ => None,
    }
}

/// Resolves host names. Every connection resolves its name again, because the owner may change the addresses at any
/// time.
#[async_trait]
pub trait NameResolver: Debug + Send + Sync {
    /// All addresses of a host.
    ///
    /// # Errors
    /// Fails if the host has no address or the lookup fails.
    async fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>>;
}

/// The resolver of the operating system.
#[derive(Debug)]
pub struct SystemNames;

#[async_trait]
impl NameResolver for SystemNames {
    async fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        Ok(tokio::net::lookup_host((host, 0)).await?.map(|address| address.ip()).collect())
    }
}

/// Resolves names for connections, and leaves out the addresses that the network policy forbids.
#[derive(Debug)]
pub(super) struct GuardedResolver {
    resolver: Arc<dyn NameResolver>,
    lookups: ConcurrencyLimits<Option<GroupId>>,
    pub(super) policy: NetworkPolicy,
    /// The hosts of the environment's proxies, in lower case. The operator chose them, so the policy does not apply.
    pub(super) proxies: HashSet<String>,
}

impl GuardedResolver {
    pub(crate) fn new(resolver: Arc<dyn NameResolver>, policy: NetworkPolicy, proxies: HashSet<String>) -> Self {
        Self { resolver, lookups: ConcurrencyLimits::new(LOOKUPS_MAX, LOOKUPS_OF_A_GROUP_MAX), policy, proxies }
    }

    async fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        let group = GROUP.try_with(|group| *group).ok().flatten();
        let slot = self.lookups.take(&group).await;
        let resolver = Arc::clone(&self.resolver);
        let host = host.to_owned();

        // A DNS lookup cannot be cancelled. It therefore runs in its own task, which holds the concurrency permit
        // (`slot`) until the lookup ends, even if the request is dropped earlier.
        let lookup = tokio::spawn(async move {
            let _slot = slot;
            resolver.addresses(&host).await
        });
        lookup.await.map_err(io::Error::other)?
    }

    /// Checks the target of a request, as far as that is possible before its name is resolved.
    ///
    /// # Errors
    /// If the network policy forbids the target.
    pub(crate) async fn admit(&self, url: &Url) -> Result<(), ExchangeError> {
        self.policy.check_url(url)?;
        match url.host() {
            // The DNS resolver does not apply the network policy to the host name of an HTTP proxy. A URL with that
            // host name would therefore bypass the policy, so its addresses are checked here.
            Some(Host::Domain(host)) if self.proxies.contains(host) => {
                let addresses = self.addresses(host).await;
                let addresses = addresses.map_err(|error| Unresolved(error).exchange_error())?;
                for address in addresses {
                    self.policy.check(address)?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns the networks that a request may reach when the server `referred_by` has supplied its URL, in a redirect
    /// or as a token realm. These are all public networks, and the allowed private networks that contain that server.
    /// For [`Referral::BlobAtPrivateHost`], they also include [`ENDPOINT_NETWORKS`].
    /// `target` is the URL, and whether the request goes through a proxy.
    ///
    /// # Errors
    /// If the target is in none of these networks, or its name does not resolve. This is checked before the request,
    /// because a pooled connection from an earlier request would bypass the resolver.
    pub(super) async fn reach(
        &self,
        referred_by: ReferredBy,
        referral: Referral,
        target: (&Url, bool),
    ) -> Result<NetworkReach, ExchangeError> {
        let server = referred_by.0.map(|address| address.to_canonical());
        let contains_server = |network: &&IpNet| server.is_some_and(|address| network.contains(&address));
        let mut networks: Vec<IpNet> = self.policy.opened().iter().filter(contains_server).copied().collect();
        if referral == Referral::BlobAtPrivateHost {
            networks.extend(ENDPOINT_NETWORKS);
        }
        let reach = NetworkReach::Within(networks.into());

        let (url, _) = target;
        let policy = reach.policy(&self.policy);
        policy.check_url(url)?;
        if !self.policy.opened().is_empty() {
            let addresses = self.resolve_url(target).await.map_err(|error| Unresolved(error).exchange_error())?;
            allowed(&policy, addresses)?;
        }
        Ok(reach)
    }

    /// The IP addresses of a URL's host. Empty for a host name if the request goes through a proxy, because the proxy
    /// resolves the name.
    async fn resolve_url(&self, (url, is_proxied): (&Url, bool)) -> io::Result<Vec<IpAddr>> {
        let addresses = match url.host() {
            Some(Host::Ipv4(address)) => vec![address.into()],
            Some(Host::Ipv6(address)) => vec![address.into()],
            Some(Host::Domain(host)) if !is_proxied => self.addresses(host).await?,
            Some(Host::Domain(_)) | None => Vec::new(),
        };
        Ok(addresses.into_iter().map(|address| address.to_canonical()).collect())
    }

    /// Checks the URL of a new upstream against the network policy, using the current DNS records of its host.
    ///
    /// # Errors
    /// If all addresses of the name are forbidden by the network policy.
    pub(crate) async fn check_address(&self, url: &Url, is_proxied: bool) -> Result<(), ForbiddenAddress> {
        self.policy.check_url(url)?;
        if is_proxied {
            return Ok(());
        }
        let Some(Host::Domain(host)) = url.host() else { return Ok(()) };

        let addresses = tokio::time::timeout(limits::HTTP_CONNECT_TIMEOUT, self.addresses(host)).await;
        let Ok(Ok(addresses)) = addresses else { return Ok(()) };
        allowed(&self.policy, addresses).map(drop)
    }

    /// Whether showing a connection error for this URL to a user could reveal details of the operator's private
    /// network.
    ///
    /// If the policy allows any private network, this is `true` for a private address. It is then also `true` for a
    /// name that does not resolve, so that users cannot probe which internal names exist. It is always `true` behind a
    /// proxy, because the error names the proxy and the target's address is unknown.
    pub(crate) async fn reveals_network(&self, url: &Url, is_proxied: bool) -> bool {
        if is_proxied {
            return true;
        }
        if self.policy.opened().is_empty() {
            return false;
        }

        let addresses = tokio::time::timeout(limits::HTTP_CONNECT_TIMEOUT, self.resolve_url((url, false))).await;
        let Ok(Ok(addresses)) = addresses else { return true };

        let public = NetworkPolicy::default();
        addresses.is_empty() || addresses.iter().any(|address| public.check(*address).is_err())
    }
}

/// The resolver as reqwest uses it.
pub(super) struct SharedResolver(pub(super) Arc<GuardedResolver>);

impl Resolve for SharedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let host = name.as_str().to_owned();
        let resolver = Arc::clone(&self.0);
        let is_proxy = resolver.proxies.contains(&host.to_ascii_lowercase());
        let policy = (!is_proxy).then(|| NetworkReach::of_caller().policy(&resolver.policy));
        let group = GROUP.try_with(|group| *group).ok().flatten();

        Box::pin(async move {
            let addresses = on_behalf_of(group, resolver.addresses(&host)).await.map_err(Unresolved)?;
            let open = if let Some(policy) = policy { allowed(&policy, addresses)? } else { addresses };
            // The connector adds the port of the URL.
            Ok(Box::new(open.into_iter().map(|address| SocketAddr::new(address, 0))) as Addrs)
        })
    }
}

/// Filters `addresses` down to those that the network policy allows. Fails only if it forbids all of them.
fn allowed(policy: &NetworkPolicy, addresses: Vec<IpAddr>) -> Result<Vec<IpAddr>, ForbiddenAddress> {
    let mut forbidden = None;
    let mut open = Vec::with_capacity(addresses.len());
    for address in addresses {
        match policy.check(address) {
            Ok(()) => open.push(address),
            Err(error) => forbidden = Some(error),
        }
    }

    match forbidden {
        Some(error) if open.is_empty() => Err(error),
        _ => Ok(open),
    }
}

#[cfg(test)]
#[path = "private_addresses_tests.rs"]
mod tests;
