//! The services of a node, over a network.
//!
//! This file decides how long calls in progress may take when the server stops. How a certificate proves a role is decided in
//! `roadstead_rpc`.

mod admin;
mod lease;
mod meta;
mod raft;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use roadstead_proto::limits;
use roadstead_rpc::pb::admin::v1::admin_server::AdminServer;
use roadstead_rpc::pb::raft::v1::raft_server::RaftServer;
use roadstead_rpc::{Connection, Guard, Identity, listen};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;

use crate::Node;

/// How long calls in progress may take to finish when the server stops. Streams end at once.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// State shared by all services.
#[derive(Clone)]
struct Service {
    node: Arc<Node>,
    guard: Guard,
    /// Cancelled when the server closes. Ends streams that otherwise never end.
    closing: CancellationToken,
}

/// Serves the member `node` on `listener`, by mutual TLS with `identity`, until `stop` is cancelled. Then it transfers
/// the leadership while the other members are still reachable, ends the streams, waits for calls in progress, and
/// returns. The member itself keeps running; [`Node::shutdown`] is the next step.
///
/// # Errors
/// Returns an error if the listener fails.
pub fn serve(
    node: Arc<Node>,
    listener: TcpListener,
    identity: Option<Identity>,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    Box::pin(serve_through(node, TcpIncoming::from(listener).with_nodelay(Some(true)), identity, stop))
}

/// Like [`serve`], over connections of any kind.
///
/// # Errors
/// Returns an error if `incoming` fails.
pub async fn serve_through<IO: Connection>(
    node: Arc<Node>,
    incoming: impl Stream<Item = io::Result<IO>> + Send + 'static,
    identity: Option<Identity>,
    stop: CancellationToken,
) -> Result<(), tonic::transport::Error> {
    let closing = CancellationToken::new();
    let close_connections = CancellationToken::new();
    let guard = Guard::of(identity.as_ref());
    let meta = meta::service(Arc::clone(&node), guard, closing.clone());
    let lease = lease::service(node.meta(), guard, closing.clone());
    let service = Service { node: Arc::clone(&node), guard, closing: closing.clone() };
    let raft = RaftServer::new(service.clone()).max_decoding_message_size(limits::RPC_MESSAGE_MAX);
    let admin = AdminServer::new(service);
    let routes = Routes::new(meta).add_service(lease).add_service(raft).add_service(admin);
    let incoming = listen::accept(incoming, identity, close_connections.clone());
    let close = async {
        stop.cancelled().await;
        node.membership().hand_over().await;
        closing.cancel();
        // A separate task, because it must continue after this future has ended.
        tokio::spawn(async move {
            tokio::time::sleep(CLOSE_TIMEOUT).await;
            close_connections.cancel();
        });
    };
    listen::serve(routes, incoming, Box::pin(close)).await
}
