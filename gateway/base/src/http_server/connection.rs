//! One connection of a client: its protocol, its requests, and its end.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures::task::AtomicWaker;
use http::header::{CONTENT_LENGTH, CONTENT_SECURITY_POLICY, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use roadstead_proto::image::digest::encode_hex;
use roadstead_proto::records::story::search_terms::is_request_id;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tracing::debug;

use super::request::{Authorized, IncomingRequest, RequestHandler};
use super::tls_and_proxy_protocol::{Established, ListenerTransport, tcp_of};
use super::unread_answers::{AnswerBudgets, HasOwnBudget, UnreadFrame};
use crate::headers::client_address::OverTls;
use crate::limits::concurrency::RequestSlots;
use crate::metrics::load::{InFlightGuard, Load};

/// Largest header block of a request. Bearer tokens of CI providers reach 8 KiB.
const REQUEST_HEADERS_MAX_BYTES: usize = 32 * 1024;
/// Largest header block of a response. No budget counts headers, and those of redirects and links repeat the request's address.
const RESPONSE_HEADERS_MAX_BYTES: usize = 8 * 1024;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The gateway serves no web pages here. If a browser shows a response anyway, it must not run anything in it.
const NO_ACTIVE_CONTENT: HeaderValue = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'; sandbox");

/// Concurrent requests of an HTTP/2 connection.
const STREAMS_MAX: u32 = 100;
/// Bytes of request bodies that an HTTP/2 client may send before the server reads them. The protocol allows no smaller
/// window for a connection. Only forms and management requests have a body that is read, and these are short.
const RECEIVE_WINDOW: u32 = 65_535;
/// Bytes of a response that are buffered for an HTTP/2 client.
const SEND_BUFFER: usize = 64 * 1024;
/// Most headers of a request. HTTP/2 repeats a header in one byte, and each one takes a hundred bytes here.
const HEADERS_MAX: usize = 100;

static PROTOCOL: LazyLock<auto::Builder<TokioExecutor>> = LazyLock::new(|| {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        // The listener closes idle connections. A timer for each request would take a tenth of the time of a pull from
        // memory.
        .header_read_timeout(None)
        .max_buf_size(REQUEST_HEADERS_MAX_BYTES)
        .http2()
        .timer(TokioTimer::new())
        // Limits the memory that a client can occupy by not reading, for each stream.
        .max_concurrent_streams(STREAMS_MAX)
        .max_send_buf_size(SEND_BUFFER)
        .initial_stream_window_size(RECEIVE_WINDOW)
        .initial_connection_window_size(RECEIVE_WINDOW)
        .max_header_list_size(REQUEST_HEADERS_MAX_BYTES as u32);
    builder
});

/// How a connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(super) enum CloseMode {
    /// After the running requests. The client is asked to send no others.
    Gracefully = 1,
    /// Immediately.
    AtOnce = 2,
}

/// The state that a connection's task, its requests and its listener share.
pub(super) struct ClientConnection {
    handler: Arc<dyn RequestHandler>,
    load: Load,
    budgets: AnswerBudgets,
    authorized: Authorized,
    /// `begun` counts received requests, and `ended` those whose responses were sent or dropped.
    begun: AtomicU32,
    ended: AtomicU32,
    /// Frames of responses that were sent, and requests that began while no other was running.
    progress: AtomicU32,
    /// A [`CloseMode`], or 0.
    close_mode: AtomicU8,
    task: AtomicWaker,
    /// A response body failed, and its framing cannot show that to the client.
    body_failed: AtomicBool,
}

impl ClientConnection {
    pub(super) fn new(handler: Arc<dyn RequestHandler>, load: Load, budgets: AnswerBudgets) -> Arc<Self> {
        let authorized = Authorized::default();
        let begun = AtomicU32::new(0);
        let ended = AtomicU32::new(0);
        let progress = AtomicU32::new(0);
        let close_mode = AtomicU8::new(0);
        let task = AtomicWaker::new();
        let body_failed = AtomicBool::new(false);
        Arc::new(Self { handler, load, budgets, authorized, begun, ended, progress, close_mode, task, body_failed })
    }

    /// Whether no request is running.
    pub(super) fn is_idle(&self) -> bool {
        let ended = self.ended.load(Ordering::Acquire);
        self.begun.load(Ordering::Acquire) == ended
    }

    /// Changes whenever a response makes progress or ends, and when a request begins on an idle connection. A client
    /// that reads no answers makes no progress by sending further requests.
    pub(super) fn progress(&self) -> u32 {
        self.ended.load(Ordering::Acquire).wrapping_add(self.progress.load(Ordering::Relaxed))
    }

    pub(super) fn authorized(&self) -> &Authorized {
        &self.authorized
    }

    /// Whether the connection is being closed.
    pub(super) fn is_closing(&self) -> bool {
        self.close_mode.load(Ordering::Acquire) != 0
    }

    pub(super) fn close(&self, mode: CloseMode) {
        self.close_mode.fetch_max(mode as u8, Ordering::AcqRel);
        self.task.wake();
    }

    /// Returns when the connection has to be closed.
    async fn closed(&self) {
        poll_fn(|context| {
            self.task.register(context.waker());
            if self.is_closing() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Serves the connection until it ends.
    pub(super) async fn serve(
        self: Arc<Self>,
        stream: Box<dyn roadstead_rpc::Connection>,
        peer: IpAddr,
        transport: ListenerTransport,
    ) {
        let established = tokio::select! {
            established = transport.establish(stream, peer) => established,
            () = self.closed() => return,
        };
        match established {
            Ok(established) => self.serve_http(established).await,
            Err(error) => debug!(%peer, %error, "a connection failed before its first request"),
        }
    }

    async fn serve_http(self: Arc<Self>, Established { stream, client, is_tls }: Established) {
        let stream = ClientStream { stream, connection: Arc::clone(&self) };
        let connection = Arc::clone(&self);
        let service = service_fn(move |request| Arc::clone(&connection).handle(request, client, is_tls));
        let mut http = pin!(PROTOCOL.serve_connection(TokioIo::new(stream), service));
        let mut is_shutting_down = false;
        let served = poll_fn(|context| {
            self.task.register(context.waker());
            let close_mode = self.close_mode.load(Ordering::Acquire);
            if close_mode == CloseMode::AtOnce as u8 {
                return Poll::Ready(Ok(()));
            }
            if close_mode == CloseMode::Gracefully as u8 && !is_shutting_down {
                is_shutting_down = true;
                http.as_mut().graceful_shutdown();
            }
            http.as_mut().poll(context)
        });
        if let Err(error) = served.await {
            debug!(%error, "a connection failed");
        }
    }

    async fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
        client: IpAddr,
        is_tls: bool,
    ) -> Result<Response<RunningBody>, Infallible> {
        let running = RunningRequest::new(Arc::clone(&self));
        let is_http_1_0 = request.version() < Version::HTTP_11;
        // hyper omits the body itself over HTTP/1.
        let omits_body = request.method() == Method::HEAD && request.version() == Version::HTTP_2;
        let (mut head, body) = request.into_parts();
        let body = match head.method {
            // These have no body by definition (RFC 9110 §9.3.1). If a client sends one, it is discarded as it arrives, and
            // not held until the request ends.
            Method::GET | Method::HEAD => {
                drop(body);
                Body::empty()
            }
            _ => Body::new(body),
        };
        if is_tls {
            head.extensions.insert(OverTls);
        }
        let id = request_id(&head.headers);
        let authorized = self.authorized.for_next_request();
        let mut response = if head.headers.len() > HEADERS_MAX {
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE.into_response()
        } else {
            let received = IncomingRequest { head, body, id: id.clone(), client, authorized: authorized.clone() };
            self.handler.answer(received).await
        };
        if response.headers().values().map(HeaderValue::len).sum::<usize>() > RESPONSE_HEADERS_MAX_BYTES {
            let message = "the answer would repeat an address that is too long: shorten the query or the host name\n";
            response = (StatusCode::URI_TOO_LONG, message).into_response();
        }
        let headers = response.headers_mut();
        headers.insert(REQUEST_ID, id);
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.entry(CONTENT_SECURITY_POLICY).or_insert(NO_ACTIVE_CONTENT);
        let is_framed = !is_http_1_0 || response.headers().contains_key(CONTENT_LENGTH);
        let slots = response.extensions_mut().remove();
        if omits_body {
            let length = response.body().size_hint().exact();
            *response.body_mut() = Body::empty();
            if let Some(length) = length.filter(|length| *length > 0) {
                response.headers_mut().entry(CONTENT_LENGTH).or_insert(length.into());
            }
        }
        let counted_for = response.extensions().get::<HasOwnBudget>().is_none().then_some(authorized);
        Ok(response.map(|body| RunningBody {
            body,
            counted_for,
            unread: None,
            running,
            has_begun: false,
            is_framed,
            _slots: slots,
        }))
    }
}

pub(super) struct RunningRequest {
    connection: Arc<ClientConnection>,
    _counted: InFlightGuard,
}

impl RunningRequest {
    pub(super) fn new(connection: Arc<ClientConnection>) -> Self {
        if connection.is_idle() {
            connection.progress.fetch_add(1, Ordering::Relaxed);
        }
        connection.begun.fetch_add(1, Ordering::AcqRel);
        Self { _counted: connection.load.request(), connection }
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.connection.ended.fetch_add(1, Ordering::AcqRel);
    }
}

/// The body of a response. Its request runs until the body is sent or dropped. Not boxed, because every pull from
/// memory has one.
struct RunningBody {
    body: Body,
    /// Decides which budget the frames count for. `None` if the body has its own.
    counted_for: Option<Authorized>,
    /// The rest of the last frame of `body`.
    unread: Option<UnreadFrame>,
    running: RunningRequest,
    has_begun: bool,
    /// Whether a client can distinguish the end of the body from the end of the connection.
    is_framed: bool,
    /// `None` for a response from memory.
    _slots: Option<RequestSlots>,
}

impl RunningBody {
    /// hyper polls a body once before it waits for the client, so a body in memory counts from the start.
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let mut unread = match (self.unread.take(), &self.counted_for) {
            (Some(unread), _) => unread,
            (None, None) => return Pin::new(&mut self.body).poll_frame(cx),
            (None, Some(client)) => {
                let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else { return Poll::Ready(None) };
                let budgets = &self.running.connection.budgets;
                let budget = if client.is_signed_in() { &budgets.signed_in } else { &budgets.others };
                match frame.into_data().and_then(|data| budget.hold(data, client.is_set()).map_err(Frame::data)) {
                    Ok(unread) => unread,
                    Err(small) => return Poll::Ready(Some(Ok(small))),
                }
            }
        };
        let piece = unread.poll_piece(cx).map_ok(Frame::data).map_err(axum::Error::new);
        self.unread = (!unread.is_sent()).then_some(unread);
        piece.map(Some)
    }
}

impl http_body::Body for RunningBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = self.poll_piece(cx);
        if frame.is_ready() {
            // This frame may wait until the client reads. The previous one was sent.
            if self.has_begun {
                self.running.connection.progress.fetch_add(1, Ordering::Relaxed);
            }
            self.has_begun = true;
        }
        if matches!(frame, Poll::Ready(Some(Err(_)))) && !self.is_framed {
            self.running.connection.body_failed.store(true, Ordering::Relaxed);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.unread.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The client's request id if it is harmless, else a new one.
fn request_id(headers: &HeaderMap) -> HeaderValue {
    let client_id = headers.get(REQUEST_ID).filter(|value| is_request_id(value.as_bytes()));
    client_id.cloned().unwrap_or_else(next_id)
}

/// Unique in this process by a counter, and among processes by its random start. Randomness for each id would be a
/// system call per request.
fn next_id() -> HeaderValue {
    static LAST: LazyLock<AtomicU64> = LazyLock::new(|| {
        let mut bytes = [0; 8];
        // Without randomness, two processes may produce equal ids. A pull does not fail for that.
        let _ = getrandom::fill(&mut bytes);
        AtomicU64::new(u64::from_be_bytes(bytes))
    });
    let hex = encode_hex(&LAST.fetch_add(1, Ordering::Relaxed).to_be_bytes());
    HeaderValue::from_maybe_shared(Bytes::from(hex)).unwrap_or(HeaderValue::from_static("-"))
}

/// The stream of a connection. It is reset, not closed, after the failure of a body whose framing cannot show it: over
/// HTTP/1.0, a body without a length is complete when the connection closes (RFC 9112 §8).
struct ClientStream {
    stream: Box<dyn roadstead_rpc::Connection>,
    connection: Arc<ClientConnection>,
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        if self.connection.body_failed.load(Ordering::Relaxed)
            && let Some(tcp) = tcp_of(&*self.stream)
        {
            let _ = tcp.set_zero_linger();
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
