//! A listener and its connections: limits on requests, request ids, and graceful shutdown.
//!
//! The time after which a connection is idle is `CONNECTION_IDLE` in `roadstead_proto::limits`.

mod connection;
mod open_connections;
mod request;
pub mod request_body;
pub(super) mod request_id;
mod transport;
mod unread_responses;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connection::{ClientConnection, CloseMode};
use futures::future::BoxFuture;
use open_connections::OpenConnections;
use roadstead_proto::limits;
use tokio::net::TcpListener;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use crate::metrics::Running;
use crate::telemetry::log_limit::LogLimit;
pub use request::{Authentication, Authorized, IncomingRequest, RequestHandler};
pub use transport::{ListenerTransport, ServerCertificate};
use unread_responses::AnswerBudgets;
pub use unread_responses::HasOwnBudget;

/// The source of connections: TCP in production, a simulated network in tests.
#[async_trait]
pub trait Listener: Send + 'static {
    /// The next connection, and the client's address.
    async fn accept(&mut self) -> io::Result<(Box<dyn roadstead_rpc::Connection>, SocketAddr)>;
}

#[async_trait]
impl Listener for TcpListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn roadstead_rpc::Connection>, SocketAddr)> {
        let (stream, peer) = TcpListener::accept(self).await?;
        let _ = stream.set_nodelay(true);
        Ok((Box::new(stream), peer))
    }
}

/// How often a server that waits for a quiet moment looks at its connections.
const QUIET_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Serves connections until `stop` is cancelled, and then waits at most `drain_timeout` for the running requests.
/// `requests` counts the running requests.
pub fn serve(
    listener: Box<dyn Listener>,
    transport: ListenerTransport,
    handler: Arc<dyn RequestHandler>,
    requests: Running,
    stop: CancellationToken,
    drain_timeout: Duration,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut server = HttpServer::new(listener, transport, handler, requests);
        server.accept_until(Box::pin(stop.cancelled())).await;
        server.close(drain_timeout).await;
    })
}

/// A listener and its connections, for a caller that needs more steps in its shutdown than [`serve`] has.
pub struct HttpServer {
    listener: Box<dyn Listener>,
    transport: ListenerTransport,
    handler: Arc<dyn RequestHandler>,
    requests: Running,
    connections: OpenConnections,
    budgets: AnswerBudgets,
    tasks: TaskTracker,
}

impl HttpServer {
    /// Creates a server that accepts nothing yet. `requests` counts the running requests.
    pub fn new(
        listener: Box<dyn Listener>,
        transport: ListenerTransport,
        handler: Arc<dyn RequestHandler>,
        requests: Running,
    ) -> Self {
        Self {
            listener,
            transport,
            handler,
            requests,
            connections: OpenConnections::default(),
            budgets: AnswerBudgets::default(),
            tasks: TaskTracker::new(),
        }
    }

    /// Accepts connections until `end` completes. The port and the connections stay open.
    pub fn accept_until<'a>(&'a mut self, mut end: BoxFuture<'a, ()>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // Accept errors are logged at a limited rate, because they can repeat ten times a second until an operator
            // acts.
            let failure_log = LogLimit::new();
            let mut failures = 0_u64;
            let mut checks = interval(limits::CONNECTION_CHECK_INTERVAL);
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);

            loop {
                let accepted = tokio::select! {
                    () = &mut end => return,
                    _ = checks.tick(), if !self.connections.is_empty() => {
                        self.connections.close_idle(Instant::now());
                        continue;
                    }
                    accepted = self.listener.accept() => accepted,
                };
                match accepted {
                    Ok((stream, peer)) => self.spawn_connection(stream, peer),
                    Err(error) => {
                        let closed = self.connections.make_room(Instant::now());
                        failures += 1;
                        if failure_log.allows() {
                            let times = std::mem::take(&mut failures);
                            warn!(%error, times, closed, "failed to accept connections, so idle ones were closed: if \
                                 too many files are open, raise the limit (ulimit -n)");
                        }
                        sleep(limits::ACCEPT_PAUSE).await;
                    }
                }
            }
        })
    }

    fn spawn_connection(&mut self, stream: Box<dyn roadstead_rpc::Connection>, peer: SocketAddr) {
        let connection = ClientConnection::new(Arc::clone(&self.handler), self.requests.clone(), self.budgets.clone());
        // An IPv4 client of an IPv6 listener counts as an IPv4 client.
        let client = peer.ip().to_canonical();
        self.connections.add(Arc::clone(&connection), client.into(), Instant::now());
        self.tasks.spawn(connection.serve(stream, client, self.transport.clone()));
    }

    /// Accepts connections until a moment at which no response is being sent and `other_work` is empty, or until
    /// `timeout` has passed.
    pub async fn accept_until_quiet(&mut self, other_work: &TaskTracker, timeout: Duration) {
        let began = Instant::now();
        while began.elapsed() < timeout {
            self.connections.close_busy();
            if !self.connections.has_closing() && other_work.is_empty() {
                return;
            }
            self.accept_until(Box::pin(sleep(QUIET_CHECK_INTERVAL))).await;
        }
    }

    /// Closes the port, and waits at most `timeout` for the running requests.
    pub async fn close(self, timeout: Duration) {
        let Self { listener, connections, tasks, .. } = self;
        drop(listener);

        connections.close(CloseMode::Gracefully);
        tasks.close();
        if tokio::time::timeout(timeout, tasks.wait()).await.is_err() {
            warn!("the drain timeout expired; closing the connections that are still open");
            connections.close(CloseMode::AtOnce);
        }
    }
}

#[cfg(test)]
#[path = "http_server_tests.rs"]
mod tests;
