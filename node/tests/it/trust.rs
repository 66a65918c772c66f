//! Which connections a listener keeps: those of processes whose certificates are valid, as long as they are.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream;
use roadstead_node::testing::cluster::TEST_TIMEOUT;
use roadstead_rpc::pb::admin::v1::StatusRequest;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::{Connect, Connection, Dialer, Identity, ProcessRole, listen};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::service::Routes;
use tonic::transport::Channel;

use crate::certificates::Authority;

/// A listener without services, in this process.
#[derive(Clone)]
struct Server {
    connections: mpsc::UnboundedSender<DuplexStream>,
    opened: Arc<AtomicUsize>,
}

#[async_trait::async_trait]
impl Connect for Server {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Connection>> {
        Ok(Box::new(self.open()))
    }
}

impl Server {
    fn start(identity: &Identity) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        let incoming = stream::unfold(receiver, async |mut receiver| Some((Ok(receiver.recv().await?), receiver)));
        let accepted = listen::accept(incoming, Some(identity.clone()), CancellationToken::new());
        tokio::spawn(listen::server().add_routes(Routes::default()).serve_with_incoming(accepted));
        Self { connections: sender, opened: Arc::default() }
    }

    /// The client's side of a new connection.
    fn open(&self) -> DuplexStream {
        let (client, server) = duplex(64 << 10);
        self.connections.send(server).expect("it listens");
        self.opened.fetch_add(1, Ordering::SeqCst);
        client
    }

    /// A client that has a connection.
    async fn client(&self, identity: &Identity) -> Channel {
        let dialer = Dialer::new(Some(identity.clone())).with_connect(Arc::new(self.clone()));
        let channel = dialer.channel("node:1", ProcessRole::Node).expect("a valid address");
        assert!(is_connected(&channel).await);
        channel
    }
}

/// Whether a call reaches the server, which does not have the service.
async fn is_connected(channel: &Channel) -> bool {
    let status = AdminClient::new(channel.clone()).status(StatusRequest { local: true }).await;
    status.expect_err("there are no services").code() == Code::Unimplemented
}

async fn until_connected(channel: &Channel, expected: bool) {
    let wait = async {
        while is_connected(channel).await != expected {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, wait).await.expect("the connection changes in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_ends_when_the_authority_of_either_side_is_no_longer_trusted() {
    let old = Authority::new();
    let new = Authority::new();
    for server_changes in [true, false] {
        let server = old.identity(ProcessRole::Node);
        let client = old.identity(ProcessRole::Gateway);
        let channel = Server::start(&server).client(&client).await;
        let (changed, role) =
            if server_changes { (&server, ProcessRole::Node) } else { (&client, ProcessRole::Gateway) };
        changed.replace(&new.trusting(role, &[&old, &new])).expect("valid certificates");
        // The other side would refuse a new connection, so this is the one from before.
        assert!(is_connected(&channel).await, "both authorities are trusted");
        changed.replace(&new.trusting(role, &[&new])).expect("valid certificates");
        until_connected(&channel, false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_ends_when_a_certificate_expires_and_cannot_be_resumed() {
    let authority = Authority::new();
    for (server_lives, client_lives) in [(3600, 5), (5, 3600)] {
        let identity = |role, seconds| authority.identity_for(role, Duration::from_secs(seconds));
        let server = Server::start(&identity(ProcessRole::Node, server_lives));
        let channel = server.client(&identity(ProcessRole::Gateway, client_lives)).await;
        until_connected(&channel, false).await;
        assert!(!is_connected(&channel).await, "a new connection is refused");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_calls_use_a_replaced_certificate() {
    let old = Authority::new();
    let new = Authority::new();
    let server = Identity::new(&old.trusting(ProcessRole::Node, &[&old, &new])).expect("valid certificates");
    let client = old.identity(ProcessRole::Gateway);
    let listener = Server::start(&server);
    let dialer = Dialer::new(Some(client.clone())).with_connect(Arc::new(listener.clone()));
    let call = async || is_connected(&dialer.channel("node:1", ProcessRole::Node).expect("a valid address")).await;
    assert!(call().await);
    client.replace(&new.trusting(ProcessRole::Gateway, &[&old, &new])).expect("valid certificates");
    assert!(call().await);
    assert_eq!(listener.opened.load(Ordering::SeqCst), 2);
    server.replace(&old.trusting(ProcessRole::Node, &[&new])).expect("valid certificates");
    assert!(call().await);
    assert_eq!(listener.opened.load(Ordering::SeqCst), 2, "no connection in use has ended");
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_do_not_keep_others_out() {
    let authority = Authority::new();
    let server = Server::start(&authority.identity(ProcessRole::Node));
    // More than a listener keeps.
    let silent: Vec<_> = (0..12_000).map(|_| server.open()).collect();
    let dialer = Dialer::new(Some(authority.identity(ProcessRole::Admin))).with_connect(Arc::new(server.clone()));
    until_connected(&dialer.channel("node:1", ProcessRole::Node).expect("a valid address"), true).await;
    drop(silent);
}
