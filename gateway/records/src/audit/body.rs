//! A response body that writes the audit record of its pull. The record is written when the body has been sent or
//! dropped, because only then is the number of bytes known. A long download also gets interim records, so that a killed
//! process does not lose hours of it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use roadstead_proto::time::Monotonic;
use tracing::warn;

use super::queue::AuditLog;
use super::record::{AuditedPull, PullOutcome};

/// How often a running download gets an interim audit record. If the process is killed, at most this much of the
/// download is missing from the log.
const AUDIT_PROGRESS_EVERY: Duration = Duration::from_secs(30);

/// A response body that records its pull when it ends.
pub struct AuditedBody {
    body: Body,
    /// Bytes sent to the client since the previous audit record of this pull.
    sent: u64,
    recorded_at: Monotonic,
    log: Arc<AuditLog>,
    /// Turns an error of the body into the one-word reason for the audit record.
    cause: fn(&axum::Error) -> String,
    /// The pull and its outcome, for the interim and final audit records. `drop` moves them out for the final one.
    pull: Option<(AuditedPull, PullOutcome)>,
}

/// A request that has ended, with the bytes that were sent since its previous record.
pub(crate) type EndedPull = (AuditedPull, PullOutcome, u64);

impl AuditedBody {
    /// `pull` is `None` for a request that is not audited.
    pub fn new(
        body: Body,
        log: Arc<AuditLog>,
        pull: Option<(AuditedPull, PullOutcome)>,
        cause: fn(&axum::Error) -> String,
    ) -> Self {
        Self { body, sent: 0, recorded_at: log.monotonic(), log, cause, pull }
    }

    /// Leaves the final record to the caller.
    pub(crate) fn end(&mut self) -> Option<EndedPull> {
        self.pull.take().map(|(pull, outcome)| (pull, outcome, self.sent))
    }

    /// Logs the failure of the body and notes it for the audit record, under the request id. The client only sees its
    /// connection break.
    fn record_failure(&mut self, error: &axum::Error) {
        if let Some((pull, outcome)) = &mut self.pull {
            let image = &pull.repository;
            let reference = &pull.reference;
            warn!(request = ?pull.request, %image, %reference, sent = self.sent, %error, "a response body failed; \
                 aborting the connection");
            outcome.error = Some((self.cause)(error));
        }
    }

    fn count_sent(&mut self, bytes: usize) {
        self.sent += bytes as u64;

        // At the end of the body no interim record is written, because the final record of the pull follows
        // immediately.
        if http_body::Body::is_end_stream(&self.body) {
            return;
        }

        let now = self.log.monotonic();
        if now.since(self.recorded_at) >= AUDIT_PROGRESS_EVERY
            && let Some((pull, outcome)) = &self.pull
        {
            self.log.progress(pull, outcome, std::mem::take(&mut self.sent));
            self.recorded_at = now;
        }
    }
}

impl http_body::Body for AuditedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        match &frame {
            Poll::Ready(Some(Ok(frame))) => {
                if let Some(data) = frame.data_ref() {
                    let bytes = data.len();
                    self.count_sent(bytes);
                }
            }
            Poll::Ready(Some(Err(error))) => self.record_failure(error),
            Poll::Ready(None) | Poll::Pending => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for AuditedBody {
    fn drop(&mut self) {
        if let Some((pull, outcome, bytes)) = self.end() {
            self.log.pull(pull, outcome, bytes);
        }
    }
}
