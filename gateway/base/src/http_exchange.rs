//! The transport interface: one HTTP request, one response. The client handles redirects, authentication and
//! classification.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use http::{HeaderMap, Method, StatusCode};
use ipnet::IpNet;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::upstream::UpstreamUrl;
use url::Url;

/// One request.
#[derive(Clone)]
pub struct HttpRequest {
    /// GET or HEAD; POST for the token endpoint of an identity provider.
    pub method: Method,
    pub url: Url,
    /// All headers, including `Authorization`.
    pub headers: HeaderMap,
    pub body: Option<Bytes>,
    /// Time limit for the headers of the response.
    pub timeout: Duration,
    /// Whether the response is the content of a blob. The transport may use other connections for it than for small
    /// responses.
    pub bulk: bool,
    /// The server whose redirect or token realm led here. `None` for a request to the upstream itself.
    pub referred_by: Option<ReferredBy>,
    /// The group whose upstream is asked. Its name lookups have a limit of their own.
    pub group: Option<GroupId>,
    /// Certificate authorities (PEM) that the upstream's settings add to the trusted ones.
    pub ca: Option<Arc<str>>,
}

impl fmt::Debug for HttpRequest {
    // Headers contain credentials and redirect targets contain signatures: neither is ever printed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.method, self.url.host_str().unwrap_or_default(), self.url.path())
    }
}

/// The head of a response, and its body as it arrives.
pub struct HttpResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The address of the server. Unknown behind a proxy.
    pub remote: Option<IpAddr>,
    /// The certificate of the server (DER). `None` without TLS.
    pub certificate: Option<Box<[u8]>>,
    /// The body. Each item arrives within the transport's idle timeout after the one before.
    pub body: BoxStream<'static, Result<Bytes, ExchangeError>>,
}

impl fmt::Debug for HttpResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpResponse").field("status", &self.status).finish_non_exhaustive()
    }
}

/// Why an exchange failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExchangeError {
    /// The connection failed or broke.
    #[error("{0}")]
    Connection(String),
    /// The address is closed to upstreams.
    #[error(transparent)]
    Forbidden(#[from] ForbiddenAddress),
    /// No data arrived in time.
    #[error("{0}")]
    Timeout(String),
}

impl ExchangeError {
    pub fn timeout(waited: Duration) -> Self {
        Self::Timeout(format!("no response within {:.1} s", waited.as_secs_f64()))
    }
}

/// Sends HTTP requests. Production uses `ReqwestExchange`; a simulation has its own
/// implementation.
#[async_trait]
pub trait HttpExchange: Send + Sync + 'static {
    /// Sends a request and waits for the head of the response.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError>;

    /// Checks whether a new upstream may have this address. A name that does not resolve is allowed, because it may do
    /// so later. Every connection is checked again.
    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress>;

    /// Whether the connection error for this address would reveal something about a network that is open to upstreams.
    async fn reveals_network(&self, _url: &UpstreamUrl) -> bool {
        false
    }
}

/// The address of the server whose response led to a request. Its name may resolve to another one by now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReferredBy(pub Option<IpAddr>);

/// An address that is closed to upstreams.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{address} is closed to upstreams ({description}); {}", advice(*.is_led, .network))]
pub struct ForbiddenAddress {
    pub address: IpAddr,
    pub description: &'static str,
    pub network: IpNet,
    pub is_led: bool,
}

fn advice(is_led: bool, network: &IpNet) -> String {
    if is_led {
        return "redirects and token realms of upstreams outside its network may not use it".to_owned();
    }
    format!("the gateway's operator can open it: --allow-upstream-network {network}")
}

impl ForbiddenAddress {
    /// The same error if the response of an upstream elsewhere led there: opening the network would not help.
    pub fn led(self) -> Self {
        Self { is_led: true, ..self }
    }
}
