//! The production transport: reqwest with connection pools, TLS by `roadstead_https`, proxies from the environment.
//!
//! Each request uses the client for the origin of its URL, also after a redirect. Blobs use HTTP/1.1 unless an origin
//! is configured otherwise. Each download then has a connection, and thereby a TCP window, of its own, whereas HTTP/2
//! would send all downloads from a host through one.
//!
//! Requests for automatic upstreams use a second set of clients, whose network policy allows only public addresses. They
//! never find a pooled connection to a private address, wherever a redirect, a token realm or a changed DNS record leads.

use std::collections::HashMap;
use std::fmt;
use std::future::ready;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, USER_AGENT};
use http::{HeaderValue, Version};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use reqwest::tls::TlsInfo;
use roadstead_base::http_exchange::{
    AddressRemedy, ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse,
};
use roadstead_https::Proxies;
use roadstead_proto::configuration::upstream::UpstreamUrl;
use roadstead_proto::limits;
use roadstead_storage::error::with_causes;
use url::{Host, Url};

use super::connection_settings::{Certificates, ConnectionSettings, HttpVersion, OriginConnection, Transport};
use super::error::{connection_error, exchange_error, is_broken};
use super::ipv6_tunnel::{TunnelClient, tunnel_client};
use super::private_addresses::{
    GuardedResolver, NameResolver, NetworkReach, Referral, SharedResolver, SystemNames, on_behalf_of,
};

/// How long an idle connection to an upstream is kept, as in Go's HTTP client. This is safely below the four minutes
/// after which a NAT may drop the connection.
const UPSTREAM_CONNECTION_IDLE: Duration = Duration::from_secs(90);
/// The maximum number of idle connections to keep for each upstream host. This is enough for several concurrent pulls.
const UPSTREAM_CONNECTIONS_IDLE_MAX: usize = 32;
/// Flow control window of an HTTP/2 response. With a latency of 80 ms, 8 MiB allow 100 MB/s, whereas the default of 64
/// KiB allows only 0.8 MB/s. The window is fixed, not adaptive, because it also limits memory.
const UPSTREAM_HTTP2_STREAM_WINDOW: u32 = 8 * 1024 * 1024;
/// Flow control window of a whole HTTP/2 connection. All HTTP/2 requests to an origin share one connection.
const UPSTREAM_HTTP2_CONNECTION_WINDOW: u32 = 16 * 1024 * 1024;
/// Interval of pings on an HTTP/2 connection with outstanding responses. All requests to a host share the connection,
/// so a dead one (dropped by a NAT, for example) would block them all. This interval plus `UPSTREAM_HTTP2_PING_TIMEOUT`
/// must be less than `limits::UPSTREAM_HEADER_TIMEOUT`.
const UPSTREAM_HTTP2_PING_EVERY: Duration = Duration::from_secs(10);
/// How long an HTTP/2 ping may stay unanswered before the connection is closed as dead.
const UPSTREAM_HTTP2_PING_TIMEOUT: Duration = Duration::from_secs(5);
const AGENT: &str = concat!("roadstead/", env!("CARGO_PKG_VERSION"));

/// Sends HTTP requests with reqwest. Follows no redirects, which the upstream client handles.
#[derive(Clone)]
pub struct ReqwestExchange {
    default_clients: Clients,
    kept_origins: Arc<Mutex<KeptOrigins>>,
    /// The clients for each entry of `transport.connections`.
    configured: Vec<Clients>,
    resolver: Arc<GuardedResolver>,
    transport: Arc<Transport>,
    by_ca: Arc<Mutex<ClientsByCa>>,
    names: Arc<dyn NameResolver>,
    /// Sends the requests that are `is_public_only`. Created on first use.
    public: Arc<OnceLock<Result<Self, TransportError>>>,
}

impl fmt::Debug for ReqwestExchange {
    // The clients are left out, because they contain private keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReqwestExchange").finish_non_exhaustive()
    }
}

/// The transport could not be set up.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the HTTP client for upstreams cannot be set up: {0}")]
pub struct TransportError(String);

/// The HTTP clients for all origins that have the same TLS and HTTP settings. Each client pools its connections by
/// origin.
#[derive(Clone)]
struct Clients {
    small: reqwest::Client,
    bulk: reqwest::Client,
    /// Opens a new connection for each request. After one connection has broken, the idle ones may be dead too.
    unpooled: reqwest::Client,
    /// For redirected blob downloads, if the origin has `private_blob_redirects`. Its connections may lead to a private
    /// address, so no other request may find them in its pool.
    private_blobs: Option<reqwest::Client>,
    ipv6_tunnel: Option<TunnelClient>,
}

/// The origins whose idle connections are kept, and when each was last used. The list is bounded, because redirects can
/// lead to any number of origins.
#[derive(Default)]
struct KeptOrigins(HashMap<(String, u16), Instant>);

/// The maximum number of origins for which idle connections are kept. A gateway normally contacts fewer origins within
/// [`UPSTREAM_CONNECTION_IDLE`], even counting the token and CDN hosts of each registry.
const ORIGINS_MAX: usize = 128;

/// A cache of HTTP clients for upstreams that trust additional certificate authorities. The key has two parts: the PEM
/// text of those authorities, and the origin's index in `Transport::connections` if it is listed there.
type ClientsByCa = HashMap<(Arc<str>, Option<usize>), Clients>;

/// The maximum number of entries in the `ClientsByCa` cache. A gateway normally uses fewer private certificate
/// authorities than this.
const CLIENTS_BY_CA_MAX: usize = 128;

impl KeptOrigins {
    /// Whether the connection to this origin may be kept after a request.
    fn keeps(&mut self, url: &Url, now: Instant) -> bool {
        let origin = (url.host_str().unwrap_or_default().to_owned(), url.port_or_known_default().unwrap_or_default());
        if self.0.len() >= ORIGINS_MAX && !self.0.contains_key(&origin) {
            self.0.retain(|_, used| now.duration_since(*used) < UPSTREAM_CONNECTION_IDLE);
        }

        let is_kept = self.0.len() < ORIGINS_MAX || self.0.contains_key(&origin);
        if is_kept {
            self.0.insert(origin, now);
        }
        is_kept
    }
}

impl ReqwestExchange {
    /// Creates the HTTP clients: one set for each origin that has its own settings, and a default set for all other
    /// origins.
    pub fn new(transport: &Transport) -> Result<Self, TransportError> {
        Self::resolving(transport, Arc::new(SystemNames))
    }

    /// Creates the clients for all origins, and resolves host names with `names` instead of the system's resolver.
    pub fn resolving(transport: &Transport, names: Arc<dyn NameResolver>) -> Result<Self, TransportError> {
        let proxies = [&Proxies::of_process().https, &Proxies::of_process().http].into_iter().flatten();
        let proxies = proxies.filter_map(|proxy| proxy.target.uri().host()).map(str::to_owned).collect();
        let resolver = Arc::new(GuardedResolver::new(Arc::clone(&names), transport.network.clone(), proxies));

        let default_settings = ConnectionSettings::default();
        let default_clients = Clients::new(transport, &default_settings, &resolver)?;
        let mut built = vec![(&default_settings, default_clients.clone())];
        for connection in &transport.connections {
            let settings = &connection.settings;
            let clients = match built.iter().find(|(other, _)| *other == settings) {
                Some((_, clients)) => clients.clone(),
                None => Clients::new(transport, settings, &resolver)?,
            };
            built.push((settings, clients));
        }

        Ok(Self {
            default_clients,
            kept_origins: Arc::default(),
            configured: built.into_iter().skip(1).map(|(_, clients)| clients).collect(),
            resolver,
            transport: Arc::new(transport.clone()),
            by_ca: Arc::default(),
            names,
            public: Arc::default(),
        })
    }

    /// The transport for a request of an automatic upstream to `url`.
    fn public_for(&self, url: &Url) -> Result<&Self, ExchangeError> {
        // Upstreams with the same address share their downloads, so leaving out the certificate would not be enough.
        let has_identity =
            |connection: &OriginConnection| connection.settings.identity.is_some() && connection.host.is_host_of(url);
        let obstacle = if url.scheme() != "https" || url.port().is_some() {
            "use only HTTPS on port 443"
        } else if Proxies::of_process().for_url(url).is_some() {
            "do not use the proxy, behind which addresses cannot be checked"
        } else if self.transport.connections.iter().any(has_identity) {
            "do not use hosts that have a client certificate"
        } else {
            let public = self.public.get_or_init(|| Self::resolving(&self.transport.public(), Arc::clone(&self.names)));
            return public.as_ref().map_err(|error| ExchangeError::Connection(error.to_string().into()));
        };
        let text = format!("automatic upstreams {obstacle}; create an upstream with `roadstead upstream create`");
        Err(ExchangeError::Connection(text.into()))
    }

    /// The clients that also trust an upstream's own certificate authorities, `ca`. They are created on first use.
    fn clients_with(&self, ca: Arc<str>, configured: Option<usize>) -> Result<Clients, TransportError> {
        let mut by_ca = self.by_ca.lock();
        let connections = &self.transport.connections;
        let key = (ca, configured);
        if let Some(clients) = by_ca.get(&key) {
            return Ok(clients.clone());
        }

        let mut settings = match configured {
            Some(index) => connections[index].settings.clone(),
            None => ConnectionSettings::default(),
        };
        let (pem, _) = &key;
        let added = Certificates::from_pem(pem.as_bytes()).map_err(|error| TransportError(error.to_string()))?;
        settings.authorities = match settings.authorities {
            Some(own) => Some(own.and(&added)),
            None => Some(added),
        };
        let clients = Clients::new(&self.transport, &settings, &self.resolver)?;

        // When an upstream's CA certificates are changed, the HTTP clients for the old ones stay in this cache. So the
        // cache is cleared when it is full, and the clients still in use are created again.
        if by_ca.len() >= CLIENTS_BY_CA_MAX {
            by_ca.clear();
        }
        by_ca.insert(key, clients.clone());
        Ok(clients)
    }
}

impl Clients {
    fn new(
        transport: &Transport,
        settings: &ConnectionSettings,
        resolver: &Arc<GuardedResolver>,
    ) -> Result<Self, TransportError> {
        let build = |http, idle_max| {
            let builder = client_builder(transport, settings, http, resolver).pool_max_idle_per_host(idle_max);
            builder.build().map_err(|error| TransportError(with_causes(&error)))
        };
        let bulk_http = if settings.http == HttpVersion::Auto { HttpVersion::Http1 } else { settings.http };
        let small = build(settings.http, UPSTREAM_CONNECTIONS_IDLE_MAX)?;
        let bulk =
            if bulk_http == settings.http { small.clone() } else { build(bulk_http, UPSTREAM_CONNECTIONS_IDLE_MAX)? };
        let unpooled = build(settings.http, 0)?;
        let private_blobs =
            if settings.private_blob_redirects { Some(build(bulk_http, UPSTREAM_CONNECTIONS_IDLE_MAX)?) } else { None };

        let ipv6_tunnel = Proxies::of_process().https.as_ref().map(|proxy| {
            let authorities = [&transport.authorities, &settings.authorities].into_iter().flatten();
            let mut builder = hyper_util::client::legacy::Builder::new(TokioExecutor::new());
            builder.pool_timer(TokioTimer::new()).pool_idle_timeout(UPSTREAM_CONNECTION_IDLE);
            tunnel_client(
                &builder,
                proxy,
                roadstead_https::tls_config(authorities, settings.identity.as_ref(), bulk_http),
            )
        });
        Ok(Self { small, bulk, unpooled, private_blobs, ipv6_tunnel })
    }
}

fn client_builder(
    transport: &Transport,
    settings: &ConnectionSettings,
    http: HttpVersion,
    resolver: &Arc<GuardedResolver>,
) -> reqwest::ClientBuilder {
    let authorities = [&transport.authorities, &settings.authorities].into_iter().flatten();
    roadstead_https::client_builder(authorities, settings.identity.as_ref(), http)
        .redirect(reqwest::redirect::Policy::none())
        .dns_resolver(Arc::new(SharedResolver(Arc::clone(resolver))))
        .connect_timeout(limits::HTTP_CONNECT_TIMEOUT)
        .pool_idle_timeout(UPSTREAM_CONNECTION_IDLE)
        .tcp_nodelay(true)
        .tls_info(true)
        .http2_initial_stream_window_size(UPSTREAM_HTTP2_STREAM_WINDOW)
        .http2_initial_connection_window_size(UPSTREAM_HTTP2_CONNECTION_WINDOW)
        .http2_keep_alive_interval(UPSTREAM_HTTP2_PING_EVERY)
        .http2_keep_alive_timeout(UPSTREAM_HTTP2_PING_TIMEOUT)
        .user_agent(AGENT)
}

/// Sends a request. If it is a GET or HEAD whose connection breaks before the response, it is repeated once on a new
/// connection.
async fn send_or_repeat(
    client: &reqwest::Client,
    unpooled: &reqwest::Client,
    request: reqwest::Request,
) -> Result<reqwest::Response, reqwest::Error> {
    let repeat = if request.method().is_safe() { request.try_clone() } else { None };
    match (client.execute(request).await, repeat) {
        (Err(error), Some(repeat)) if is_broken(&error) => unpooled.execute(repeat).await,
        (response, _) => response,
    }
}

/// The body of a response, with an idle timeout. A body without a length ends with the connection. Some servers close
/// it without a TLS `close_notify`, which is accepted here as it is by Go's clients. A truncated body is still
/// detected, by its digest or as invalid JSON.
fn body_stream(response: reqwest::Response, idle: Duration) -> impl Stream<Item = Result<Bytes, ExchangeError>> {
    let has_end = response.version() > Version::HTTP_11
        || [CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| response.headers().contains_key(name));
    let chunks = response.bytes_stream().take_while(move |chunk| {
        let lacks_close_notify =
            |error: &reqwest::Error| with_causes(error).contains("without sending TLS close_notify");
        let is_end = !has_end && chunk.as_ref().is_err_and(lacks_close_notify);
        ready(!is_end)
    });

    futures::stream::try_unfold(chunks, move |mut chunks| async move {
        let next = tokio::time::timeout(idle, chunks.try_next()).await.map_err(|_| ExchangeError::timeout(idle))?;
        let chunk = next.map_err(|error| exchange_error(error, None))?;
        Ok(chunk.map(|chunk| (chunk, chunks)))
    })
}

#[async_trait]
impl HttpExchange for ReqwestExchange {
    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        let url = url.api("");
        // If the request goes through a proxy, the proxy resolves the host name, so its addresses cannot be checked
        // here.
        let is_proxied = Proxies::of_process().for_url(&url).is_some();
        self.resolver.check_address(&url, is_proxied).await
    }

    async fn reveals_network(&self, url: &UpstreamUrl) -> bool {
        let url = url.api("");
        self.resolver.reveals_network(&url, Proxies::of_process().for_url(&url).is_some()).await
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        if request.is_public_only {
            let public = self.public_for(&request.url)?;
            let referral = request.referred_by.map(|_| Referral::Other);
            let response = on_behalf_of(request.group, public.exchange(request, referral)).await;
            return response.map_err(|error| match error {
                ExchangeError::Forbidden(address) => {
                    ForbiddenAddress { remedy: AddressRemedy::CreateUpstream, ..address }.into()
                }
                other => other,
            });
        }

        let referral = self.referral(&request);
        let response = on_behalf_of(request.group, self.exchange(request, referral)).await;
        match referral {
            Some(referral) => response.map_err(|error| referral.advise(error)),
            None => response,
        }
    }
}

impl ReqwestExchange {
    /// `None` if the request does not follow a redirect or a token realm.
    fn referral(&self, request: &HttpRequest) -> Option<Referral> {
        request.referred_by?;
        if !request.bulk || request.url.domain().is_none() {
            return Some(Referral::Other);
        }

        let configured = self.transport.connections.iter().find(|connection| connection.host.is_host_of(&request.url));
        let is_private_host = configured.is_some_and(|connection| connection.settings.private_blob_redirects);
        Some(if is_private_host { Referral::BlobAtPrivateHost } else { Referral::Blob })
    }

    async fn exchange(&self, request: HttpRequest, referral: Option<Referral>) -> Result<HttpResponse, ExchangeError> {
        let HttpRequest { method, url, mut headers, body: content, timeout, bulk, referred_by, group, ca, .. } =
            request;
        let is_at_private_host = referral == Some(Referral::BlobAtPrivateHost);
        self.resolver.admit(&url).await?;
        if let Some(group) = group
            && self.transport.connections.iter().any(|connection| connection.refuses(&url, group))
        {
            let remedy = "see client_certificate_groups in its [[upstream_connection]]";
            return Err(ExchangeError::Connection(format!("group {group} may not use this host ({remedy})").into()));
        }

        let proxy = Proxies::of_process().for_url(&url);
        let reach = match referred_by.zip(referral) {
            None => NetworkReach::of_caller(),
            Some((referred_by, referral)) => {
                self.resolver.reach(referred_by, referral, (&url, proxy.is_some())).await?
            }
        };

        let configured = self.transport.connections.iter().position(|connection| connection.host.is_host_of(&url));
        let is_kept = configured.is_some() || self.kept_origins.lock().keeps(&url, Instant::now());
        let with_ca = ca.map(|ca| self.clients_with(ca, configured)).transpose();
        let with_ca = with_ca.map_err(|error| ExchangeError::Connection(error.to_string().into()))?;
        let clients = match (&with_ca, configured) {
            (Some(clients), _) => clients,
            (None, Some(index)) => &self.configured[index],
            (None, None) => &self.default_clients,
        };
        let client = match &clients.private_blobs {
            Some(client) if is_at_private_host => client,
            _ if bulk || !is_kept => &clients.bulk,
            _ => &clients.small,
        };

        if !is_kept {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let mut request = client.request(method, url.clone()).headers(headers);
        if let Some(content) = content {
            request = request.body(content);
        }

        let needs_tunnel = proxy.is_some() && url.scheme() == "https" && matches!(url.host(), Some(Host::Ipv6(_)));
        let sent = async {
            let failed = |error| exchange_error(error, proxy);
            let tunnel = if needs_tunnel { clients.ipv6_tunnel.as_ref() } else { None };
            let Some(tunnel) = tunnel else {
                let request = request.build().map_err(failed)?;
                return send_or_repeat(client, &clients.unpooled, request).await.map_err(failed);
            };

            let request = request.header(USER_AGENT, AGENT).build().and_then(TryInto::try_into).map_err(failed)?;
            let response = tunnel.request(request).await;
            let response =
                response.map_err(|error| ExchangeError::Connection(connection_error(&error, true, proxy)))?;
            Ok(response.map(reqwest::Body::wrap).into())
        };
        let response =
            tokio::time::timeout(timeout, reach.limit(sent)).await.map_err(|_| ExchangeError::timeout(timeout))??;

        let status = response.status();
        let headers = response.headers().clone();
        // A private host is reached from outside its network. Its address is withheld, so that its own redirects and
        // token realms cannot lead further into that network.
        let has_address = proxy.is_none() && !is_at_private_host;
        let remote = if has_address { response.remote_addr().map(|address| address.ip()) } else { None };
        let certificate = response.extensions().get().and_then(TlsInfo::peer_certificate).map(Box::from);
        Ok(HttpResponse {
            status,
            headers,
            remote,
            certificate,
            body: body_stream(response, self.transport.idle_timeout).boxed(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_to_a_limited_number_of_origins_are_kept() {
        let mut origins = KeptOrigins::default();
        let began = Instant::now();
        let url = |port| Url::parse(&format!("http://cdn.example:{port}/")).unwrap();
        assert!((1000..1000 + ORIGINS_MAX).all(|port| origins.keeps(&url(port), began)));
        assert!(!origins.keeps(&url(1), began) && origins.keeps(&url(1000), began));
        assert!(
            origins.keeps(&url(1), began + UPSTREAM_CONNECTION_IDLE),
            "the idle connections of the others are closed by then"
        );
    }
}
