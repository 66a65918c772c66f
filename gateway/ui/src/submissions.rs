//! Runs a form only once, however often the browser sends it. A double click gets the response to the first click, which
//! may show a secret, and a later reload is refused.
//!
//! Each gateway remembers only its own submissions. `page.js` keeps a double click from reaching another gateway, and the
//! forms that undo a recall, end a hold or rotate a token also send the version of what they have shown.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, Shared};
use http::StatusCode;
use parking_lot::Mutex;
use roadstead_proto::image::digest::{Digest, encode_hex};

use crate::browser::Browser;
use crate::error::{PageError, Result};

/// The hidden field that makes a form unique. Forms without it can be sent again without harm.
pub const SUBMISSION: &str = "submission";

/// How long a response is kept for the second click of a double click.
const RESPONSE_KEPT: Duration = Duration::from_secs(5);
/// The number of submissions that are remembered.
const REMEMBERED_MAX: usize = 10_000;

const ALREADY_SENT: &str = "this form has already been sent; open its page again to see the result";

type PendingResponse = Shared<BoxFuture<'static, Result<http::Response<Bytes>>>>;

#[derive(Clone, Default)]
pub struct Submissions(Arc<Mutex<VecDeque<Submission>>>);

struct Submission {
    key: Digest,
    response: Option<PendingResponse>,
}

/// A new value for the field [`SUBMISSION`].
pub fn new_id() -> String {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map(|()| encode_hex(&bytes)).unwrap_or_default()
}

impl Submissions {
    /// Responds with `handler`, unless the same form has been sent before.
    pub async fn once(&self, browser: &Browser, handler: BoxFuture<'static, Response>) -> Result {
        if !browser.form.has(SUBMISSION) {
            return Ok(handler.await);
        }

        let key = Digest::sha256(browser.form.link(browser.target()).as_bytes());
        let pending =
            self.find_or_start(key, handler).ok_or_else(|| PageError::new(StatusCode::BAD_REQUEST, ALREADY_SENT))?;
        Ok(pending.await?.map(Body::from))
    }

    /// `None` if the response to this submission is no longer kept.
    fn find_or_start(&self, key: Digest, handler: BoxFuture<'static, Response>) -> Option<PendingResponse> {
        let mut all = self.0.lock();
        if let Some(earlier) = all.iter().find(|submission| submission.key == key) {
            return earlier.response.clone();
        }

        let buffered = async move {
            let (head, body) = handler.await.into_parts();
            Ok::<_, PageError>(http::Response::from_parts(head, axum::body::to_bytes(body, usize::MAX).await?))
        };
        let response: PendingResponse = buffered.boxed().shared();
        // The browser aborts its first request at the second click, so the handler needs a task of its own.
        tokio::spawn(self.clone().finish(key, response.clone()));

        if all.len() == REMEMBERED_MAX {
            all.pop_front();
        }
        all.push_back(Submission { key, response: Some(response.clone()) });
        Some(response)
    }

    async fn finish(self, key: Digest, response: PendingResponse) {
        let has_failed = |status: StatusCode| status.is_client_error() || status.is_server_error();
        if response.await.is_ok_and(|response| has_failed(response.status())) {
            // The visitor may try again.
            self.0.lock().retain(|submission| submission.key != key);
            return;
        }

        tokio::time::sleep(RESPONSE_KEPT).await;
        if let Some(submission) = self.0.lock().iter_mut().find(|submission| submission.key == key) {
            submission.response = None;
        }
    }
}
