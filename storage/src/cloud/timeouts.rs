//! Time limits of the HTTP requests to a bucket. They apply to every operation, and to each retry separately.
//!
//! The limits apply to silence and never to a whole response, because bodies are read at a client's pace.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use reqwest::{Method, StatusCode};
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::breaker::Breaker;
use super::throttling::{self, THROTTLING_WAIT, Throttling, is_throttled};
use crate::error::with_causes;

/// Longest time without data while an object is read, before or within the response. It is short because a pull is
/// waiting, and can get the content from the upstream instead.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write may take, without the time for sending its body.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit of a write assumes at least this upload speed, in bytes per second: 2 Mbit/s.
const WRITE_SPEED_MIN: u64 = 256 * 1024;
/// How long listings, deletions and the completion of an upload may take. No pull waits for them.
pub(super) const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(30);
/// The request that completes a multipart upload gets one more second for each this many bytes of its body. The body
/// lists the parts, about ten per KiB, and the store may copy every part before it responds.
const PART_LIST_BYTES_PER_SECOND: u64 = 1024;

/// A response body must deliver this many bytes in each timeout period, or it counts as stalled. With the read timeout
/// of 5 s, that is a minimum speed of 3 KiB/s. Pulls leave a slow bucket long before that, and come back to it only if
/// the upstream fails too.
const PROGRESS_MIN: usize = 16 * 1024;

/// How long the store may send nothing, before or within its response to `request`.
fn time_limit(request: &HttpRequest) -> Duration {
    let method = request.method();
    let length = request.body().content_length() as u64;
    let query = request.uri().query().unwrap_or_default();

    if query.contains("comp=blocklist") || (method == Method::POST && query.contains("uploadId=")) {
        BACKGROUND_TIMEOUT + Duration::from_secs(length / PART_LIST_BYTES_PER_SECOND)
    } else if is_write(request) {
        WRITE_TIMEOUT + Duration::from_secs(length / WRITE_SPEED_MIN)
    } else if method.is_safe() && query.is_empty() {
        READ_TIMEOUT
    } else {
        BACKGROUND_TIMEOUT
    }
}

/// Wraps an HTTP connector, or a client created by it. Adds time limits to each request, retries of throttled
/// writes, and optionally a circuit breaker.
#[derive(Debug, Clone)]
pub(super) struct Limited<T> {
    pub(super) inner: T,
    pub(super) breaker: Option<Arc<Breaker>>,
    pub(super) throttling: Arc<Throttling>,
}

impl HttpConnector for Limited<Arc<dyn HttpConnector>> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let inner = self.inner.connect(options)?;
        Ok(HttpClient::new(Limited { inner, breaker: self.breaker.clone(), throttling: Arc::clone(&self.throttling) }))
    }
}

fn is_write(request: &HttpRequest) -> bool {
    request.method() == Method::PUT || request.method() == Method::POST
}

impl Limited<HttpClient> {
    /// The error message for `request` if the circuit breaker refuses it. Throttled reads open the breaker too, but a
    /// write can afford to wait until the throttling ends.
    fn refusal(&self, request: &HttpRequest) -> Option<String> {
        let breaker = self.breaker.as_ref()?;
        if is_write(request) && self.throttling.is_temporary() {
            return None;
        }
        breaker.refusal()
    }

    /// Sends a request, and repeats it while it is a write that the bucket throttles. `limit` applies to each attempt.
    async fn send(&self, request: &HttpRequest, limit: Duration) -> Result<HttpResponse, HttpError> {
        let began = Instant::now();
        let mut retries = 0;
        loop {
            let attempt = async {
                let mut response = self.inner.execute(request.clone()).await?;
                let is_throttled = is_throttled(&mut response).await?;
                Ok((response, is_throttled))
            };
            let (response, is_throttled) = timeout(limit, attempt).await.unwrap_or_else(|_| Err(silence(limit)))?;

            if is_throttled {
                self.throttling.refused();
            } else if is_write(request) && response.status().is_success() {
                self.throttling.written();
            }

            let may_wait = is_write(request) && began.elapsed() < THROTTLING_WAIT && self.throttling.is_temporary();
            if !is_throttled || !may_wait {
                return Ok(response);
            }
            sleep(throttling::pause(retries)).await;
            retries += 1;
        }
    }
}

#[async_trait]
impl HttpService for Limited<HttpClient> {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(refusal) = self.refusal(&request) {
            // The circuit breaker is open, so the request must fail without retries. `object_store` does not retry
            // errors of the kind `Unknown`.
            return Err(HttpError::new_boxed(HttpErrorKind::Unknown, refusal.into()));
        }

        let limit = time_limit(&request);
        let is_read = request.method().is_safe();
        let sent_at = Instant::now();
        let response = self.send(&request, limit).await;

        if let Some(breaker) = &self.breaker {
            match &response {
                Ok(response) if is_outage(response.status()) => {
                    breaker.failed(is_read, format!("it responded with {}", response.status()));
                }
                Ok(_) => breaker.answered(),
                Err(error) if error.kind() == HttpErrorKind::Timeout => breaker.timed_out(sent_at, with_causes(error)),
                Err(error) => breaker.failed(is_read, with_causes(error)),
            }
        }

        let breaker = self.breaker.clone();
        Ok(response?.map(|body| {
            HttpResponseBody::new(LimitedBody { body, limit, silence: None, received: 0, left: limit, breaker })
        }))
    }
}

/// Whether a status means that the store is overloaded or failing. 501 does not: it is the answer to an operation that
/// the store lacks.
fn is_outage(status: StatusCode) -> bool {
    status == StatusCode::TOO_MANY_REQUESTS || (status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED)
}

fn silence(limit: Duration) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Timeout, format!("the object store sent nothing for {limit:?}").into())
}

/// A body that fails if its reader waits longer than `limit` for the next [`PROGRESS_MIN`] bytes.
struct LimitedBody {
    body: HttpResponseBody,
    limit: Duration,
    /// The timer of the time limit. It runs only while the reader waits for data.
    silence: Option<Pin<Box<Sleep>>>,
    /// The number of bytes received since the timeout was last reset.
    received: usize,
    left: Duration,
    breaker: Option<Arc<Breaker>>,
}

impl Body for LimitedBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            if let Some(silence) = self.silence.take() {
                self.left = silence.deadline().saturating_duration_since(Instant::now());
            }
            if let Some(Ok(frame)) = &frame
                && let Some(data) = frame.data_ref()
            {
                self.received += data.len();
            }

            // The timeout restarts after enough bytes. It also restarts if it has run out but data was ready, because
            // the delay was then caused by a busy reader and not by the store.
            if self.received >= PROGRESS_MIN || self.left.is_zero() {
                self.received = 0;
                self.left = self.limit;
            }
            return Poll::Ready(frame);
        }

        let left = self.left;
        ready!(self.silence.get_or_insert_with(|| Box::pin(sleep(left))).as_mut().poll(cx));

        let error = silence(self.limit);
        if let Some(breaker) = self.breaker.take() {
            breaker.stalled(error.to_string());
        }
        Poll::Ready(Some(Err(error)))
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
#[path = "timeouts_tests.rs"]
mod tests;
