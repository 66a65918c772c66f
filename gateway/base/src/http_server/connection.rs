//! Serves the HTTP requests of one client connection, and closes it.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::Either;
use futures::task::AtomicWaker;
use http::header::{CONTENT_LENGTH, CONTENT_SECURITY_POLICY, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use roadstead_rpc::Connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tracing::debug;

use super::request::{Authorized, IncomingRequest, RequestHandler};
use super::request_id::{REQUEST_ID, request_id};
use super::transport::{Established, ListenerTransport, tcp_of};
use super::unread_responses::{AnswerBudgets, HasOwnBudget, UnreadFrame};
use crate::headers::client_address::OverTls;
use crate::limits::concurrency::RequestSlots;
use crate::metrics::{Running, RunningGuard};

/// Largest header block of a request. Bearer tokens of CI providers reach 8 KiB.
const REQUEST_HEADERS_MAX_BYTES: usize = 32 * 1024;
/// The maximum size of a response's headers. A limit is needed because no memory budget covers headers, and a client
/// can inflate them: `Location` and `Link` repeat the URL of the request.
const RESPONSE_HEADERS_MAX_BYTES: usize = 8 * 1024;

/// A `Content-Security-Policy` that blocks all active content. It is for responses that are not web pages, in case a
/// browser displays one anyway.
const NO_ACTIVE_CONTENT: HeaderValue = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'; sandbox");

/// A response of up to this size, such as most manifests, is copied into one buffer. The kernel sends that with less work.
const JOINED_MAX_BYTES: usize = 4 * 1024;

/// Concurrent requests of an HTTP/2 connection.
const STREAMS_MAX: u32 = 100;
/// Bytes of request bodies that an HTTP/2 client may send before the server reads them. The protocol allows no smaller
/// window for a connection. Only forms and management requests have a body that is read, and these are short.
const RECEIVE_WINDOW: u32 = 65_535;
/// Bytes of a response that are buffered for an HTTP/2 client.
const SEND_BUFFER: usize = 64 * 1024;
/// The maximum number of headers in a request. HTTP/2 can encode a repeated header in one byte, but each decoded header
/// takes about a hundred bytes of memory.
const HEADERS_MAX: usize = 100;

static PROTOCOL: LazyLock<auto::Builder<TokioExecutor>> = LazyLock::new(|| {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        // hyper's timeout for request headers is off, because the listener closes idle connections itself. Setting a
        // timer for each request would cost a tenth of the time that it takes to serve a pull from memory.
        .header_read_timeout(None)
        .max_buf_size(REQUEST_HEADERS_MAX_BYTES)
        .http2()
        .timer(TokioTimer::new())
        // A client could occupy memory by opening many HTTP/2 streams and not reading the responses. The limits below
        // restrict that memory.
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
    /// The connection is closed after its running requests have ended. The client is asked to send no new ones.
    Gracefully = 1,
    /// The connection is closed immediately, which aborts its running requests.
    AtOnce = 2,
}

/// The state that a connection's task, its requests and its listener share.
pub(super) struct ClientConnection {
    handler: Arc<dyn RequestHandler>,
    requests: Running,
    budgets: AnswerBudgets,
    authorized: Authorized,
    /// `begun` counts received requests, and `ended` those whose responses were sent or dropped.
    begun: AtomicU32,
    ended: AtomicU32,
    /// A counter that increases for each sent response frame, and whenever a request begins on an idle connection.
    progress: AtomicU32,
    /// The requested [`CloseMode`] as a number, or 0 if the connection is not being closed.
    close_mode: AtomicU8,
    task: AtomicWaker,
    /// Set if a response body without a known length has failed over HTTP/1.0. A normal close of the connection would
    /// look like the end of a complete body, so the connection must be reset.
    body_failed: AtomicBool,
}

impl ClientConnection {
    pub(super) fn new(handler: Arc<dyn RequestHandler>, requests: Running, budgets: AnswerBudgets) -> Arc<Self> {
        Arc::new(Self {
            handler,
            requests,
            budgets,
            authorized: Authorized::default(),
            begun: AtomicU32::new(0),
            ended: AtomicU32::new(0),
            progress: AtomicU32::new(0),
            close_mode: AtomicU8::new(0),
            task: AtomicWaker::new(),
            body_failed: AtomicBool::new(false),
        })
    }

    /// Whether no request is running.
    pub(super) fn is_idle(&self) -> bool {
        let ended = self.ended.load(Ordering::Acquire);
        self.begun.load(Ordering::Acquire) == ended
    }

    /// A counter for detecting stalled connections. It changes when a response sends data or ends, and when a request
    /// begins on an idle connection. A client that reads no responses cannot change it by sending further requests.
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
        stream: Box<dyn Connection>,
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
        let stream = ClientStream { stream, joined: Vec::new(), connection: Arc::clone(&self) };
        let connection = Arc::clone(&self);
        let service = service_fn(move |request: Request<Incoming>| {
            let is_http_1 = request.version() < Version::HTTP_2;
            let mut answer = Box::pin(Arc::clone(&connection).handle(request, client, is_tls));
            // Before hyper polls the answer, it reads from the connection again. A request that has been answered by then
            // has given the read buffer back, so that hyper need not allocate another one.
            let at_once = if is_http_1 { (&mut answer).now_or_never() } else { None };
            at_once.map_or(Either::Right(answer), |response| Either::Left(std::future::ready(response)))
        });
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
    ) -> Result<Response<RunningBody>, !> {
        let running = RunningRequest::new(Arc::clone(&self));
        let is_http_1_0 = request.version() < Version::HTTP_11;
        // The response to a HEAD request has no body. hyper drops the body itself over HTTP/1, so only HTTP/2 needs
        // this.
        let omits_body = request.method() == Method::HEAD && request.version() == Version::HTTP_2;

        let (mut head, body) = request.into_parts();
        let body = match head.method {
            // GET and HEAD requests have no meaningful body (RFC 9110 §9.3.1). If a client sends one, it is discarded
            // as it arrives, and not held until the request ends.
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

        if has_oversized_headers(&response) {
            let message = "the URL is too long to include in the response: shorten the query or the host name\n";
            response = (StatusCode::URI_TOO_LONG, message).into_response();
        }

        let headers = response.headers_mut();
        headers.insert(REQUEST_ID, id);
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.entry(CONTENT_SECURITY_POLICY).or_insert(NO_ACTIVE_CONTENT);

        let is_framed = !is_http_1_0 || response.headers().contains_key(CONTENT_LENGTH);
        let slots = response.extensions_mut().remove();
        if omits_body {
            remove_body_keeping_length(&mut response);
        }

        let has_own_budget = response.extensions().get::<HasOwnBudget>().is_some();
        let counted_for = (!has_own_budget).then_some(authorized);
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

fn has_oversized_headers(response: &Response<Body>) -> bool {
    let header_bytes: usize = response.headers().values().map(HeaderValue::len).sum();
    header_bytes > RESPONSE_HEADERS_MAX_BYTES
}

/// Turns a response into that of a HEAD request, whose `Content-Length` describes the omitted body.
fn remove_body_keeping_length(response: &mut Response<Body>) {
    let length = response.body().size_hint().exact();
    *response.body_mut() = Body::empty();
    if let Some(length) = length.filter(|length| *length > 0) {
        response.headers_mut().entry(CONTENT_LENGTH).or_insert(length.into());
    }
}

pub(super) struct RunningRequest {
    connection: Arc<ClientConnection>,
    _counted: RunningGuard,
}

impl RunningRequest {
    pub(super) fn new(connection: Arc<ClientConnection>) -> Self {
        if connection.is_idle() {
            connection.progress.fetch_add(1, Ordering::Relaxed);
        }
        connection.begun.fetch_add(1, Ordering::AcqRel);
        Self { _counted: connection.requests.begin(), connection }
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.connection.ended.fetch_add(1, Ordering::AcqRel);
    }
}

/// A response body that keeps its request counted as running until the body is sent or dropped. It is not boxed, which
/// saves an allocation for every response.
struct RunningBody {
    body: Body,
    /// Selects the memory budget that this body's unsent data counts against: the one for authenticated clients, or the
    /// one for anonymous clients. `None` if the body limits its own memory use.
    counted_for: Option<Authorized>,
    /// The part of the current frame of `body` that has not been sent to the client yet.
    unread: Option<UnreadFrame>,
    running: RunningRequest,
    has_begun: bool,
    /// Whether a client can distinguish the end of the body from the end of the connection.
    is_framed: bool,
    /// The request's concurrency slots (like semaphore permits), held until the body ends. `None` for a response that
    /// is served from memory.
    _slots: Option<RequestSlots>,
}

impl RunningBody {
    /// Returns the next piece of the body. A large frame is split into pieces, and counts against the memory budget for
    /// unsent responses until all of them are sent. This works even if the client reads nothing, because hyper always
    /// polls a body at least once.
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let mut unread = match (self.unread.take(), &self.counted_for) {
            (Some(unread), _) => unread,
            (None, None) => return Pin::new(&mut self.body).poll_frame(cx),
            (None, Some(client)) => {
                let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else { return Poll::Ready(None) };
                let budgets = &self.running.connection.budgets;
                let budget = if client.is_signed_in() { &budgets.signed_in } else { &budgets.others };
                let data = match frame.into_data() {
                    Ok(data) => data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                };
                match budget.hold(data, client.is_set()) {
                    Ok(unread) => unread,
                    Err(small) => return Poll::Ready(Some(Ok(Frame::data(small)))),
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
            // hyper takes another frame only after it has sent the previous one, so this counts as progress of the
            // connection. The first frame does not count, because nothing has been sent before it.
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

/// The stream of a connection. Over HTTP/1.0, a body without a length counts as complete when the connection closes
/// (RFC 9112 §8). If such a body fails, the stream is therefore reset and not closed.
struct ClientStream {
    stream: Box<dyn Connection>,
    /// The head and the body of the last small response.
    joined: Vec<u8>,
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
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, joined, .. } = self.get_mut();
        let length = parts.iter().map(|part| part.len()).sum();
        if length > JOINED_MAX_BYTES {
            return Pin::new(stream).poll_write_vectored(cx, parts);
        }

        joined.clear();
        joined.reserve_exact(length);
        for part in parts {
            joined.extend_from_slice(part);
        }
        Pin::new(stream).poll_write(cx, joined)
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
