//! Outgoing connections: one per address, opened on demand and kept alive.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use roadstead_proto::limits;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::ServiceExt as _;

use crate::connection::Connection;
use crate::identity::{Identity, MutualTls, ProcessRole};

/// Opens connections: TCP in production, a simulated network in tests.
#[async_trait::async_trait]
pub trait Connect: Send + Sync + 'static {
    /// Connects to `host:port`.
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>>;

    /// Resolves `name` (`host:port`) to addresses. A simulated network has no DNS: each name is its own address.
    async fn resolve(&self, name: &str) -> io::Result<Vec<String>> {
        Ok(vec![name.to_owned()])
    }
}

#[derive(Debug, Clone)]
struct Tcp(HttpConnector);

impl Default for Tcp {
    fn default() -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        // The connector divides this timeout among the addresses of a host name, so that one unreachable address does
        // not use all of it.
        connector.set_connect_timeout(Some(limits::RPC_CONNECT_TIMEOUT));
        Self(connector)
    }
}

#[async_trait::async_trait]
impl Connect for Tcp {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let uri =
            Uri::builder().scheme("http").authority(address).path_and_query("/").build().map_err(io::Error::other)?;
        let stream = self.0.clone().oneshot(uri).await.map_err(io::Error::other)?;
        Ok(Box::new(stream.into_inner()))
    }

    async fn resolve(&self, name: &str) -> io::Result<Vec<String>> {
        let mut addresses: Vec<_> = tokio::net::lookup_host(name).await?.map(|address| address.to_string()).collect();
        addresses.sort();
        addresses.dedup();
        Ok(addresses)
    }
}

/// The address is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot connect to `{address}`: {reason}")]
pub struct DialError {
    address: String,
    reason: String,
}

/// Opens and shares connections to nodes and gateways. Clones share the same connections.
#[derive(Clone)]
pub struct Dialer {
    identity: Option<Identity>,
    connect: Arc<dyn Connect>,
    channels: Arc<Mutex<Channels>>,
}

struct Channels {
    /// Channels are not removed individually. The map is bounded by the number of node and gateway addresses ever used.
    open: HashMap<(String, ProcessRole), Channel>,
    identity: Option<watch::Receiver<Arc<MutualTls>>>,
}

impl Channels {
    /// Drops all channels if the certificates were replaced, so that new calls connect with the new certificates. The
    /// old connections close once their running calls finish.
    fn renew(&mut self) {
        if let Some(identity) = &mut self.identity
            && identity.has_changed().unwrap_or_default()
        {
            identity.mark_unchanged();
            self.open.clear();
        }
    }
}

impl std::fmt::Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dialer").field("tls", &self.identity.is_some()).finish_non_exhaustive()
    }
}

impl Dialer {
    /// Connects with mutual TLS if there is an `identity`, otherwise in plain text.
    pub fn new(identity: Option<Identity>) -> Self {
        let channels = Channels { open: HashMap::new(), identity: identity.as_ref().map(Identity::changes) };
        Self { identity, connect: Arc::new(Tcp::default()), channels: Arc::new(Mutex::new(channels)) }
    }

    /// Creates a dialer without TLS that opens its connections with the transport `connect`.
    pub fn through(connect: Arc<dyn Connect>) -> Self {
        Self::new(None).with_connect(connect)
    }

    /// Replaces the transport by `connect`.
    #[must_use]
    pub fn with_connect(mut self, connect: Arc<dyn Connect>) -> Self {
        self.connect = connect;
        self
    }

    /// The certificates of this process.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// The channel to `address` (`host:port`). The server's certificate has to prove `role`. The channel connects with
    /// the first call, and reconnects after a failure, so an error here always concerns the address.
    ///
    /// # Errors
    /// If the address is invalid.
    pub fn channel(&self, address: &str, role: ProcessRole) -> Result<Channel, DialError> {
        let mut channels = self.channels.lock();
        channels.renew();
        if let Some(channel) = channels.open.get(&(address.to_owned(), role)) {
            return Ok(channel.clone());
        }

        let channel = self.open(address, role)?;
        channels.open.insert((address.to_owned(), role), channel.clone());
        Ok(channel)
    }

    /// Resolves `name` (`host:port`) to all addresses in DNS.
    ///
    /// # Errors
    /// If the DNS lookup fails.
    pub async fn resolve(&self, name: &str) -> io::Result<Vec<String>> {
        self.connect.resolve(name).await
    }

    fn open(&self, address: &str, role: ProcessRole) -> Result<Channel, DialError> {
        // The scheme is `http` even with TLS. The connector below does the handshake instead of tonic, because the
        // certificates can be replaced at run time.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| DialError { address: address.to_owned(), reason: error.to_string() })?
            // The timeout is doubled because it covers both the TCP handshake and the TLS handshake.
            .connect_timeout(2 * limits::RPC_CONNECT_TIMEOUT)
            .http2_keep_alive_interval(limits::RPC_PING_EVERY)
            .keep_alive_timeout(limits::RPC_PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(limits::RPC_STREAM_WINDOW)
            .initial_connection_window_size(limits::RPC_CONNECTION_WINDOW);

        let connect = Arc::clone(&self.connect);
        let identity = self.identity.clone();
        let connector = tower::service_fn(move |uri: Uri| {
            let connect = Arc::clone(&connect);
            let identity = identity.clone();
            async move {
                let address = uri.authority().map(|authority| authority.to_string()).unwrap_or_default();
                let stream = connect.connect(&address).await?;
                let stream = match &identity {
                    Some(identity) => Box::new(identity.connect(stream, role).await?),
                    None => stream,
                };
                Ok::<_, io::Error>(TokioIo::new(stream))
            }
        });

        Ok(endpoint.connect_with_connector_lazy(connector))
    }
}
