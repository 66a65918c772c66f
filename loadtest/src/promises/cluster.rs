//! The interface to the gateways under test, and HTTP over it.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http::request::Builder;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

/// The number of gateways in a cluster.
pub const GATEWAYS: usize = 2;
/// The admin token of a cluster.
pub const ADMIN_TOKEN: &str = "rst_0123456789abcdef0123456789abcdef01234567";
/// Longer than a gateway waits for all upstreams together.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(150);
/// Shorter than a gateway keeps an idle connection, so that it never closes one while a request is sent.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// Running gateways that share their metadata and their store, and allow no anonymous pulls.
pub trait Cluster {
    /// A connection to a gateway.
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// Connects to the public listener of a gateway.
    fn connect(&self, gateway: usize) -> impl Future<Output = io::Result<Self::Stream>>;

    /// Stops a gateway gracefully, and starts it again.
    fn restart(&self, gateway: usize) -> impl Future<Output = io::Result<()>>;
}

/// The connections of one client.
pub(super) struct Connections<'a, C> {
    pub cluster: &'a C,
    open: [Option<(SendRequest<Full<Bytes>>, Instant)>; GATEWAYS],
}

impl<'a, C: Cluster> Connections<'a, C> {
    pub fn new(cluster: &'a C) -> Self {
        Self { cluster, open: Default::default() }
    }

    pub async fn send(&mut self, gateway: usize, request: Builder, body: String) -> io::Result<Response<Bytes>> {
        let request = request.header("host", "localhost").body(Full::from(body)).map_err(io::Error::other)?;
        let mut sender =
            match self.open[gateway].take().filter(|(sender, used)| !sender.is_closed() && used.elapsed() < IDLE_MAX) {
                Some((sender, _)) => sender,
                None => {
                    let stream = TokioIo::new(self.cluster.connect(gateway).await?);
                    let (sender, connection) = handshake(stream).await.map_err(io::Error::other)?;
                    tokio::spawn(connection);
                    sender
                }
            };
        let exchange = async {
            sender.ready().await?;
            let (head, body) = sender.send_request(request).await?.into_parts();
            hyper::Result::Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
        };
        let response = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await?.map_err(io::Error::other)?;
        self.open[gateway] = Some((sender, Instant::now()));
        Ok(response)
    }
}
