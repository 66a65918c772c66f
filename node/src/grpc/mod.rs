//! The gRPC server of a metadata node.
//!
//! This file decides how long calls in progress may take when the server stops. How a certificate proves a role is decided in
//! `roadstead_rpc`.

mod admin;
mod lease;
mod meta;
mod raft;

use std::io;
use std::sync::Arc;

use futures::Stream;
use futures::future::BoxFuture;
use roadstead_proto::limits;
use roadstead_proto::pb::meta::v1::leases_server::LeasesServer;
use roadstead_proto::pb::meta::v1::meta_server::MetaServer;
use roadstead_rpc::pb::admin::v1::admin_server::AdminServer;
use roadstead_rpc::pb::raft::v1::raft_server::RaftServer;
use roadstead_rpc::restore::RestoreGuard;
use roadstead_rpc::{Connection, Identity, RoleGuard, listen};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;

use crate::Node;
use crate::local_metadata::LocalMeta;

/// State shared by all services.
#[derive(Clone)]
struct Service {
    node: Arc<Node>,
    meta: Arc<LocalMeta>,
    guard: RoleGuard,
    /// Cancelled when the server closes. Ends streams that otherwise never end.
    closing: CancellationToken,
}

/// Serves the gRPC services of `node` on `listener`, with mutual TLS if `identity` is set. When `stop` is cancelled, it
/// transfers the raft leadership, ends the streams, waits for calls in progress, and returns. The node itself keeps
/// running until the caller calls [`Node::shutdown`].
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
    let guard = RoleGuard::of(identity.as_ref());
    let service = Service { node: Arc::clone(&node), meta: node.meta(), guard, closing: closing.clone() };

    let meta = MetaServer::new(service.clone()).max_decoding_message_size(limits::RPC_MESSAGE_MAX);
    let lease = LeasesServer::new(service.clone()).max_decoding_message_size(limits::RPC_MESSAGE_MAX);
    let raft = RaftServer::new(service.clone()).max_decoding_message_size(limits::RPC_MESSAGE_MAX);
    let admin = AdminServer::new(service);

    let metadata = node.meta();
    let restored_at = move || metadata.restored_at();
    let routes = Routes::new(raft)
        .add_service(RestoreGuard::new(meta, restored_at.clone()))
        .add_service(RestoreGuard::new(lease, restored_at.clone()))
        .add_service(RestoreGuard::new(admin, restored_at));

    let incoming = listen::accept(incoming, identity, close_connections.clone());
    let close = async {
        stop.cancelled().await;
        node.membership().hand_over().await;
        closing.cancel();
        // Forcibly closes the connections that are still open after the drain timeout. The timer runs in a separate
        // task, because the graceful shutdown only starts when this async block completes.
        tokio::spawn(async move {
            tokio::time::sleep(limits::RPC_DRAIN_TIMEOUT).await;
            close_connections.cancel();
        });
    };
    listen::serve(routes, incoming, Box::pin(close)).await
}
