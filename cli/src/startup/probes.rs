//! Helpers for health probes: plain-text responses, a temporary "not ready" handler for start-up, and a listener that
//! is later handed over to the real server.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use axum::response::Response;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use roadstead_base::http_server::{IncomingRequest, Listener, RequestHandler};
use roadstead_rpc::Connection;
use tokio::net::TcpListener;

/// A plain-text response.
pub(crate) fn plain(status: StatusCode, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

/// Response to `/livez`.
pub(crate) fn alive() -> Response {
    plain(StatusCode::OK, "alive\n")
}

/// A TCP listener that the temporary "not ready" server hands over to the real server. It stays bound throughout, so no
/// connection is refused in between.
#[derive(Debug, Clone)]
pub(crate) struct SharedListener(Arc<TcpListener>);

impl From<TcpListener> for SharedListener {
    fn from(listener: TcpListener) -> Self {
        Self(Arc::new(listener))
    }
}

#[async_trait]
impl Listener for SharedListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        let _ = stream.set_nodelay(true);
        Ok((Box::new(stream), peer))
    }
}

/// The request handler for start-up. It answers `/livez` with 200, and everything else with 503.
pub(crate) struct StartingProbes;

#[async_trait]
impl RequestHandler for StartingProbes {
    async fn answer(&self, request: IncomingRequest) -> Response {
        match request.head.uri.path() {
            "/livez" => alive(),
            _ => {
                let mut response = plain(StatusCode::SERVICE_UNAVAILABLE, "not ready: no node has answered yet\n");
                response.headers_mut().insert(http::header::RETRY_AFTER, HeaderValue::from_static("5"));
                response
            }
        }
    }
}
