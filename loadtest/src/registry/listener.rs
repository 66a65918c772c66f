//! A listening port that can be closed and reopened.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::body::Body;
use super::counters::LiveCounters;
use super::faults::wire::{ServerConnection, Wire};
use super::requests::route::Origin;
use super::tls::{self, Negotiated};
use super::{Protocol, Tls};

/// How long answers in progress may take to finish when the server shuts down.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How many connections may wait to be accepted. Tests open hundreds at once.
const BACKLOG: u32 = 1024;

/// The send buffer of one HTTP/2 stream. It is several megabytes, so that the client's window is the limit.
const HTTP2_SEND_BUFFER: usize = 4 * 1024 * 1024;

/// One listening port and its connections.
#[derive(Debug)]
pub(super) struct Port {
    addr: SocketAddr,
    context: ConnectionContext,
    state: Mutex<ListenerState>,
    /// Cancelled once, when the server shuts down.
    shutdown: CancellationToken,
}

/// Answers one request of a connection.
pub(super) type AnswerRequest =
    Arc<dyn Fn(Request<Incoming>, Arc<ServerConnection>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// What every connection of a port needs.
#[derive(Clone)]
struct ConnectionContext {
    origin: Origin,
    tls: Option<TlsAcceptor>,
    counters: LiveCounters,
    answer: AnswerRequest,
}

impl fmt::Debug for ConnectionContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionContext").field("origin", &self.origin).finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct ListenerState {
    /// `None` while the port is closed.
    accepting: Option<Accepting>,
    /// A socket that is bound but not listening. It reserves the port while that is closed, and listens next.
    spare: TcpSocket,
}

#[derive(Debug)]
struct Accepting {
    task: JoinHandle<()>,
    /// Accepts no more connections; open ones may finish.
    drain: CancellationToken,
    /// Accepts no more connections and cuts off the open ones.
    stop: CancellationToken,
}

impl Port {
    pub(super) async fn open(
        addr: SocketAddr,
        origin: Origin,
        tls: Option<&Tls>,
        counters: LiveCounters,
        answer: AnswerRequest,
    ) -> io::Result<Self> {
        let tls = tls.map(|tls| tls.acceptor(origin)).transpose()?;
        let context = ConnectionContext { origin, tls, counters, answer };
        let socket = bind(addr)?;
        let shutdown = CancellationToken::new();
        let addr = socket.local_addr()?;
        // Several sockets can bind a port only before one of them listens.
        let spare = bind(addr)?;
        let accepting = Some(Accepting::start(socket.listen(BACKLOG)?, context.clone(), &shutdown));
        Ok(Self { addr, context, state: Mutex::new(ListenerState { accepting, spare }), shutdown })
    }

    pub(super) fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Cuts off every connection and refuses new ones.
    pub(super) async fn close(&self) {
        if let Some(mut accepting) = self.state.lock().await.accepting.take() {
            accepting.stop.cancel();
            accepting.ended().await;
        }
    }

    /// Listens again, on the same port.
    pub(super) async fn reopen(&self) -> io::Result<()> {
        let mut state = self.state.lock().await;
        if state.accepting.is_none() {
            let spare = bind(self.addr)?;
            let listener = std::mem::replace(&mut state.spare, spare).listen(BACKLOG)?;
            state.accepting = Some(Accepting::start(listener, self.context.clone(), &self.shutdown));
        }
        Ok(())
    }

    /// Lets answers in progress finish, for a limited time.
    pub(super) async fn drain(&self) {
        if let Some(accepting) = &mut self.state.lock().await.accepting {
            accepting.drain.cancel();
            if timeout(DRAIN_TIMEOUT, accepting.ended()).await.is_err() {
                accepting.stop.cancel();
                accepting.ended().await;
            }
        }
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

impl Accepting {
    fn start(listener: TcpListener, context: ConnectionContext, shutdown: &CancellationToken) -> Self {
        let drain = CancellationToken::new();
        let stop = shutdown.child_token();
        Self { task: tokio::spawn(accept(listener, context, drain.clone(), stop.clone())), drain, stop }
    }

    async fn ended(&mut self) {
        if !self.task.is_finished() {
            // The task is cancelled only with the runtime, and a panic has been printed already.
            let _ = (&mut self.task).await;
        }
    }
}

fn bind(addr: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Connections of the previous listener linger on the port.
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    Ok(socket)
}

async fn accept(listener: TcpListener, context: ConnectionContext, drain: CancellationToken, stop: CancellationToken) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            () = drain.cancelled() => break,
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    context.counters.connected(context.origin);
                    drop(connections.spawn(serve_connection(stream, context.clone(), drain.clone())));
                }
                Err(error) => debug!(%error, "cannot accept a connection"),
            },
            Some(_) = connections.join_next() => {}
        }
    }
    drop(listener);
    tokio::select! {
        () = stop.cancelled() => {}
        () = async { while connections.join_next().await.is_some() {} } => {}
    }
    connections.shutdown().await;
}

/// Serves all requests of one connection.
async fn serve_connection(stream: TcpStream, context: ConnectionContext, drain: CancellationToken) {
    // Answers are small or fast. Waiting for more data would only add latency.
    let _ = stream.set_nodelay(true);
    let connection = Arc::new(ServerConnection::default());
    let wire = Wire::new(stream, Arc::clone(&connection));
    let counters = &context.counters;
    let Some(acceptor) = &context.tls else {
        counters.negotiated(context.origin, Protocol::Http1, false);
        return serve_http(wire, Protocol::Http1, context, connection, drain).await;
    };
    let accepted = tokio::select! {
        accepted = acceptor.accept(wire) => accepted,
        () = drain.cancelled() => return,
    };
    match accepted {
        Ok(stream) => {
            let Negotiated { protocol, client_certificate } = tls::negotiated(&stream);
            counters.negotiated(context.origin, protocol, client_certificate);
            serve_http(stream, protocol, context, connection, drain).await;
        }
        Err(error) => {
            counters.handshake_failed();
            debug!(%error, "TLS handshake failed");
        }
    }
}

async fn serve_http(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    protocol: Protocol,
    context: ConnectionContext,
    connection: Arc<ServerConnection>,
    drain: CancellationToken,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let answer = (context.answer)(request, Arc::clone(&connection));
        async move { Ok::<_, Infallible>(answer.await) }
    });
    let io = TokioIo::new(io);
    // The two builders have the same methods but no common trait.
    macro_rules! until_ended {
        ($serving:expr) => {{
            let mut serving = std::pin::pin!($serving);
            tokio::select! {
                ended = serving.as_mut() => ended,
                () = drain.cancelled() => {
                    serving.as_mut().graceful_shutdown();
                    serving.await
                }
            }
        }};
    }
    let ended = match protocol {
        Protocol::Http1 => until_ended!(
            http1::Builder::new().timer(TokioTimer::new()).header_read_timeout(None).serve_connection(io, service)
        ),
        Protocol::Http2 => until_ended!(
            http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .max_send_buf_size(HTTP2_SEND_BUFFER)
                .serve_connection(io, service)
        ),
    };
    if let Err(error) = ended {
        debug!(%error, "connection closed with an error");
    }
}
