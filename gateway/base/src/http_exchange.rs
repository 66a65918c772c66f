//! The interface for sending a single HTTP request. Redirects, authentication and the interpretation of statuses are
//! left to the caller.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use http::{HeaderMap, Method, StatusCode};
use ipnet::IpNet;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::upstream::UpstreamUrl;
use url::Url;

/// An outgoing HTTP request, to an upstream or an identity provider.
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
    /// responses, and may let a redirect reach a host with a private address.
    pub bulk: bool,
    /// The server that caused this request, by a redirect or by naming a token realm. `None` for a request to the
    /// upstream itself.
    pub referred_by: Option<ReferredBy>,
    /// The group that the request is sent for. Concurrent DNS lookups are limited for each group.
    pub group: Option<GroupId>,
    /// Certificate authorities (PEM) that the upstream's settings add to the trusted ones.
    pub ca: Option<Arc<str>>,
    /// Whether a client has chosen the upstream, and not the operator. The request may then reach only port 443 of a
    /// public address, without a proxy or a client certificate.
    pub is_public_only: bool,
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
    /// The response body. The stream fails if no data arrives within the transport's idle timeout.
    pub body: BoxStream<'static, Result<Bytes, ExchangeError>>,
}

impl HttpResponse {
    /// Reads the whole body. `None` if it is longer than `max` bytes.
    pub async fn read_at_most(mut self, max: usize) -> Result<Option<Vec<u8>>, ExchangeError> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.body.try_next().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > max {
                return Ok(None);
            }
        }
        Ok(Some(bytes))
    }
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
    Connection(ConnectionError),
    /// The network policy forbids the address for upstreams.
    #[error(transparent)]
    Forbidden(#[from] ForbiddenAddress),
    /// No data arrived in time.
    #[error("{0}")]
    Timeout(String),
}

/// Why a connection failed or broke.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ConnectionError {
    pub kind: ConnectionErrorKind,
    pub text: String,
}

/// The failures that a connection test or a retry tells apart. Clients get the same error for all kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionErrorKind {
    /// The host name has no address.
    Unresolved,
    /// The server's TLS certificate is not accepted.
    Certificate,
    /// The server was reached, but the connection was then reset, closed or found dead.
    Broken,
    Other,
}

impl From<String> for ConnectionError {
    fn from(text: String) -> Self {
        Self { kind: ConnectionErrorKind::Other, text }
    }
}

impl From<&str> for ConnectionError {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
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

    /// Whether a connection error for this URL could reveal which hosts or ports exist in a private network. This can
    /// happen if the operator allows upstreams in private networks.
    async fn reveals_network(&self, _url: &UpstreamUrl) -> bool {
        false
    }
}

/// The IP address of the server whose redirect or token realm led to a request; `None` behind a proxy. The address is
/// kept because the server's name may resolve differently by now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReferredBy(pub Option<IpAddr>);

/// An address that the network policy forbids for upstreams.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{address} is not an allowed upstream address ({description}); {}", advice(*.remedy, .network))]
pub struct ForbiddenAddress {
    pub address: IpAddr,
    pub description: &'static str,
    pub network: IpNet,
    pub remedy: AddressRemedy,
}

/// The setting that would allow a forbidden address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressRemedy {
    AllowNetwork,
    /// A blob download was redirected to a private address, by a server outside that network.
    AllowBlobRedirects,
    /// The upstream is automatic, so no setting of the gateway applies to it.
    CreateUpstream,
    /// Any other redirect or token realm from outside the network. Allowing the network would not help.
    None,
}

fn advice(remedy: AddressRemedy, network: &IpNet) -> String {
    match remedy {
        AddressRemedy::AllowNetwork => {
            format!("the gateway's operator can allow it with --allow-upstream-network {network}")
        }
        AddressRemedy::AllowBlobRedirects => "the gateway's operator can allow layer downloads from this host with \
                                              `private_blob_redirects = true` in an [[upstream_connection]]"
            .to_owned(),
        AddressRemedy::CreateUpstream => {
            "automatic upstreams use only public addresses, so create an upstream for the host".to_owned()
        }
        AddressRemedy::None => {
            "an upstream outside that network may not use it as a redirect target or token realm".to_owned()
        }
    }
}
