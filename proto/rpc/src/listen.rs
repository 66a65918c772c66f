//! Incoming connections, and the settings of all gRPC servers.

use std::io;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use roadstead_proto::limits;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;

use crate::connection::{Connection, PeerConnection};
use crate::handshake;
use crate::identity::Identity;

/// How many calls a client may cancel before a busy server has processed them. If it cancels more, the connection is
/// closed. The default of 20 is too low: a gateway exceeds it as soon as a node is slow.
const RPC_CANCELLED_CALLS_MAX: usize = 10_000;

/// A server with the common settings. Its connections come from [`accept`].
pub fn server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(limits::RPC_PING_EVERY))
        .http2_keepalive_timeout(Some(limits::RPC_PING_TIMEOUT))
        .http2_max_pending_accept_reset_streams(Some(RPC_CANCELLED_CALLS_MAX))
        .initial_stream_window_size(limits::RPC_STREAM_WINDOW)
        .initial_connection_window_size(limits::RPC_CONNECTION_WINDOW)
}

/// Serves `routes` until the future `stop` completes and the running calls have finished. The function is not generic,
/// so that the server is compiled only once.
pub fn serve<'a>(
    routes: Routes,
    incoming: BoxStream<'static, io::Result<PeerConnection>>,
    stop: BoxFuture<'a, ()>,
) -> BoxFuture<'a, Result<(), tonic::transport::Error>> {
    Box::pin(server().add_routes(routes).serve_with_incoming_shutdown(incoming, stop))
}

/// Accepts connections: by mutual TLS if there is an `identity`, otherwise in plain text. Cancelling `close` closes all
/// connections.
pub fn accept<IO: Connection>(
    incoming: impl Stream<Item = io::Result<IO>> + Send + 'static,
    identity: Option<Identity>,
    close: CancellationToken,
) -> BoxStream<'static, io::Result<PeerConnection>> {
    match identity {
        Some(identity) => handshake::accept(incoming, identity, close),
        None => incoming
            .map_ok(move |stream| PeerConnection::new(Box::new(stream), None, close.clone().cancelled_owned()))
            .boxed(),
    }
}
