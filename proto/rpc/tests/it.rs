//! Connections between nodes and gateways.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use roadstead_rpc::listen::{accept, server};
use roadstead_rpc::pb::admin::v1::StatusRequest;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::{Connect, Connection, Dialer, ProcessRole};
use tokio::io::DuplexStream;
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::service::Routes;

/// Returns one connection, and refuses further ones.
struct SingleConnection(Mutex<Option<DuplexStream>>);

#[async_trait::async_trait]
impl Connect for SingleConnection {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Connection>> {
        let stream = self.0.lock().unwrap().take().ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(stream))
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_server_keeps_the_connection_when_many_calls_are_cancelled() {
    let (client_side, server_side) = tokio::io::duplex(1 << 20);
    let dialer = Dialer::through(Arc::new(SingleConnection(Mutex::new(Some(client_side)))));
    let client = AdminClient::new(dialer.channel("node:1", ProcessRole::Node).unwrap());
    let call = async || client.clone().status(StatusRequest { local: true }).await.map(drop).unwrap_err().code();
    let cancelled = join_all((0..90).map(|_| tokio::time::timeout(Duration::from_millis(10), call()))).await;
    assert!(cancelled.iter().all(Result::is_err));

    let incoming = futures::stream::iter([Ok::<_, io::Error>(server_side)]);
    let serve =
        server().add_routes(Routes::default()).serve_with_incoming(accept(incoming, None, CancellationToken::new()));
    tokio::spawn(serve);
    assert_eq!(call().await, Code::Unimplemented, "the response of a server without services");
}
