//! Helpers for health probes: a temporary "not ready" handler for start-up, and a listener that is later handed over to
//! the real server.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use http::header::RETRY_AFTER;
use roadstead_base::http_server::{IncomingRequest, Listener, RequestHandler};
use roadstead_rpc::Connection;
use tokio::net::TcpListener;

/// Response to `/livez`.
pub(crate) fn alive() -> Response {
    "alive\n".into_response()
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
            _ => (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "5")], "not ready: no node has responded yet\n")
                .into_response(),
        }
    }
}
