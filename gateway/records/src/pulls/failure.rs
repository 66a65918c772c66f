//! A request that has not succeeded, and what engines send because of it.

use std::time::Duration;

use roadstead_proto::limits::SAME_PULL;
use roadstead_proto::time::Timestamp;

use super::request::{Content, Outcome, PROMPTLY, Request};

/// containerd does not wait before a retry.
const AT_ONCE: Duration = Duration::from_secs(1);
/// skopeo, podman and Buildah wait as long as a 429 tells them, but a minute at most.
const AFTER_WAITING: Duration = Duration::from_secs(65);

#[derive(Debug, Clone)]
pub(super) struct Failure {
    /// The latest attempt.
    request: Request,
    /// `None` if it is not known how many there have been. Only the gateway can then tell that a request is a retry.
    attempts: Option<u64>,
    has_waited: bool,
}

impl Failure {
    pub(super) fn new(request: &Request) -> Self {
        let attempts = (!request.is_merged && !request.is_known_retry).then_some(1);
        Self { request: *request, attempts, has_waited: false }
    }

    pub(super) fn at(&self) -> Timestamp {
        self.request.last_at
    }

    pub(super) fn is_postponed(&self) -> bool {
        self.request.outcome == Outcome::Postponed
    }

    pub(super) fn is_of_layer(&self) -> bool {
        self.request.content == Content::Blob
    }

    pub(super) fn has_target_of(&self, request: &Request) -> bool {
        self.request.target == request.target && self.is_of_layer() == (request.content == Content::Blob)
    }

    /// Whether a retry can succeed. No engine retries a refusal.
    pub(super) fn is_temporary(&self) -> bool {
        !matches!(self.status(), 400..=407 | 409..=428)
    }

    /// Docker repeats a failed HEAD as a GET, to get the text of the error.
    pub(super) fn is_repeated_as_get(&self, request: &Request) -> bool {
        let limit = if request.outcome == Outcome::Served { PROMPTLY } else { SAME_PULL };
        self.may_precede(request) && self.request.is_head && !request.is_head && self.pause_before(request) <= limit
    }

    /// Whether an engine would send `request` as its next attempt. Many machines can share an address, so any further
    /// request is another pull.
    pub(super) fn is_retried_by(&self, request: &Request) -> bool {
        if !self.may_precede(request) || self.request.is_head != request.is_head {
            return false;
        }
        if request.is_known_retry || request.is_merged {
            return request.is_known_retry;
        }

        let pause = self.pause_before(request);
        let attempts_max = match self.status() {
            408 | 429 if pause <= AT_ONCE && !self.has_waited => 6,
            500 | 503 | 504 if pause <= AT_ONCE => 2,
            429 if pause <= AFTER_WAITING && !request.is_head => 5,
            _ => 1,
        };
        self.attempts.is_some_and(|attempts| attempts < attempts_max)
    }

    /// Whether the retries of earlier failures may be among the requests of this one.
    pub(super) fn hides_retries_like(&self, request: &Request) -> bool {
        self.attempts.is_none() && self.has_target_of(request)
    }

    /// Notes that `request` has repeated this one, and has not succeeded either.
    pub(super) fn repeat(&mut self, request: &Request) {
        if self.request.is_head != request.is_head {
            *self = Self::new(request);
            return;
        }

        self.attempts = self.attempts.map(|attempts| attempts.saturating_add(request.count));
        self.has_waited |= self.pause_before(request) > AT_ONCE;
        self.request = *request;
    }

    /// Whether the client has sent `request` only because of this failure. An engine that falls back to the origin still
    /// asks Roadstead first for each manifest and layer, and containerd looks for a refused manifest among the blobs.
    pub(super) fn leads_to(&self, request: &Request) -> bool {
        let is_fallback = self.request.is_lookup() && request.may_fall_back && !request.is_lookup();
        let is_manifest_as_blob =
            !self.is_of_layer() && request.content == Content::Blob && self.request.target == request.target;
        let has_same_cause = request.outcome == self.request.outcome || request.outcome == Outcome::Failed(404);
        (is_fallback || is_manifest_as_blob) && has_same_cause
    }

    fn may_precede(&self, request: &Request) -> bool {
        self.has_target_of(request) && (request.outcome != Outcome::Served || self.is_temporary())
    }

    fn status(&self) -> u16 {
        match self.request.outcome {
            Outcome::Failed(status) => status,
            _ => 429,
        }
    }

    fn pause_before(&self, request: &Request) -> Duration {
        request.sent_at.since(self.at())
    }
}
