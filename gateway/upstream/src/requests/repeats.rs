//! Repeats a request that has failed, before its client gets an error or an unconfirmed image.
//!
//! Many failures are over in a moment: GHCR asks for waits of a millisecond, and a load balancer answers 503 while one
//! server restarts. Clients such as containerd ride these out when they pull directly, by retrying at once. Through the
//! gateway they would get a 502 that they do not retry, or an old image, so the gateway does it for them. A request is
//! not repeated if the upstream has been failing since before it began.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{Fuse, select_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use roadstead_metadata::snapshot::UpstreamView;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::debug;

use super::send::{RequestResult, UpstreamRequest};
use crate::client::UpstreamClient;
use crate::error::{LimitScope, UpstreamFault};
use crate::health::account::RequestGuard;
use crate::health::rate_limits::LIMIT_PATIENCE;
use crate::protocol::deadline::Deadline;
use crate::request_kind::{Purpose, RequestKind};

/// The attempts of a request that keeps failing.
const ATTEMPTS: usize = 3;
/// The pause before the first repeat. It doubles with each further one, up to [`BACKOFF_MAX`].
const FIRST_REPEAT_PAUSE: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The longest `Retry-After` that is waited for after a server error, or by a revalidation.
pub(super) const REPEAT_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The pause after the `failed`th attempt of a request has ended in `fault`.
fn pause_after(fault: &UpstreamFault, failed: usize) -> Duration {
    let backoff = FIRST_REPEAT_PAUSE * (1 << (failed - 1).min(8));
    backoff.min(BACKOFF_MAX).max(fault.retry_after().unwrap_or_default())
}

/// The attempts of one request.
pub(super) struct Attempts<'a> {
    pub(super) request: &'a UpstreamRequest<'a>,
    pub(super) client: &'a UpstreamClient,
    pub(super) view: &'a UpstreamView,
    pub(super) guard: &'a RequestGuard<'a>,
}

impl Attempts<'_> {
    pub(super) async fn run(&self) -> RequestResult {
        if self.request.kind.is_revalidation() { self.revalidate().await } else { self.download().await }
    }

    /// Sends one attempt, and records what it shows about the upstream's health.
    async fn attempt(&self, deadline: Deadline) -> RequestResult {
        let Self { request, client, view, guard } = self;
        let mut exchange = pin!(request.exchange(client, view, &deadline));
        let mut silence = Duration::ZERO;
        let answer = loop {
            tokio::select! {
                biased;
                answer = &mut exchange => break answer,
                () = deadline.silent_for(silence + client.patience()) => silence += client.patience(),
            }

            if request.is_being_prepared.load(Ordering::Relaxed) {
                guard.record_answer();
            } else if request.purpose != Purpose::Probe
                && !request.is_resume()
                && (silence == client.patience() || !guard.is_overtaken())
            {
                guard.record_failure(&UpstreamFault::timeout(silence));
            }
        };

        match &answer {
            _ if !silence.is_zero() => {}
            Err(fault) if request.is_failure(fault) => guard.record_failure(fault),
            Ok(_) | Err(UpstreamFault::Denied(_)) => guard.record_answer(),
            Err(_) => {}
        }
        answer
    }

    /// Like [`Self::attempt`]. If the upstream stays silent, a pull that has joined the request gets an attempt of its own
    /// beside it, because a connection can stay dead after its outage. The first attempt goes on in any case.
    async fn attempt_for_each_pull(&self) -> RequestResult {
        let Self { request, client, .. } = self;
        let mut running = Vec::new();
        loop {
            if running.len() == ATTEMPTS {
                drop(running.remove(1));
            }
            let overdue = if running.is_empty() { client.patience() } else { client.stale_timeout };
            let latest = request.deadline.for_attempt();
            running.push(Box::pin(self.attempt(latest.clone())));

            let needs_another = async {
                // A proxy may be busy with a blob, so the pulls that arrive together leave it at one request.
                if request.kind.is_for_blob() {
                    latest.silent_for(overdue).await;
                }
                request.deadline.requesters().joined().await;
                latest.silent_for(overdue).await;
            };
            tokio::select! {
                biased;
                (answer, ..) = select_all(&mut running) => return answer,
                () = needs_another => {}
            }
        }
    }

    /// The number of attempts that a request without a fallback gets if they end in `fault`.
    fn attempts_for(&self, fault: &UpstreamFault) -> usize {
        let UpstreamRequest { kind, purpose, .. } = *self.request;
        match fault {
            // Requests for signatures often fail even at healthy registries.
            _ if purpose != Purpose::Pull && kind != RequestKind::TagsList => 1,
            UpstreamFault::Status { status, .. } if matches!(status.as_u16(), 408 | 500 | 502..=504) => ATTEMPTS,
            // The next attempt starts at the registry, which replaces an expired signed URL.
            UpstreamFault::Connection(_) | UpstreamFault::RedirectTarget(..) if kind == RequestKind::BlobGet => 2,
            _ => 1,
        }
    }

    /// Sends a request that has nothing to fall back on. It is repeated twice after a server error, and for some seconds
    /// at a rate limit.
    async fn download(&self) -> RequestResult {
        let Self { request, client, view, guard } = self;
        // Repeats begin in the first half of the available time, so that a refusal does not turn into a timeout.
        let give_up_at = Instant::now() + LIMIT_PATIENCE.min(request.deadline.remaining() / 2);
        if let Some(wait) = guard.limit_wait.filter(|wait| !wait.is_zero()) {
            guard.record_waiting();
            sleep_until(give_up_at.min(Instant::now() + wait)).await;
        }

        let mut attempts = 0;
        loop {
            let fault = match self.attempt_for_each_pull().await {
                Err(fault) if request.purpose != Purpose::Probe && !request.is_resume() => fault,
                answer => return answer,
            };
            attempts += 1;
            let pause = pause_after(&fault, attempts);
            let earliest = Instant::now() + pause;
            let may_repeat = earliest < give_up_at && guard.may_repeat();

            match fault.limit() {
                Some(LimitScope::Namespace) => {
                    let is_used_up = request.kind == RequestKind::ManifestGet && client.is_rate_budget_used_up(view);
                    let turn = guard.take_turn(&fault, is_used_up, earliest);
                    let Some(turn) = turn.filter(|_| may_repeat) else { return Err(fault) };

                    guard.record_waiting();
                    let has_ended = timeout_at(turn.at.min(give_up_at), turn.limit_ended).await.is_ok();
                    if !has_ended && turn.at >= give_up_at {
                        return Err(fault);
                    }
                }
                Some(LimitScope::Tokens) if may_repeat => {}
                None if may_repeat && attempts < self.attempts_for(&fault) && pause <= REPEAT_PAUSE_MAX => {}
                _ => return Err(fault),
            }

            debug!(upstream = %view.label, fault = fault.detail(), "repeating a refused request");
            sleep_until(earliest).await;
        }
    }

    /// Sends a revalidation, with up to three attempts. The next one begins when an attempt fails, or beside it when it
    /// is overdue. The first answer wins.
    async fn revalidate(&self) -> RequestResult {
        let Self { request, client, view, guard } = self;
        let begin = |number: usize, pause: Duration| {
            let deadline = request.deadline.for_attempt();
            let watched = deadline.clone();
            let attempt = async move {
                let _running = (number == 1).then(|| guard.first_attempt());
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                (number, self.attempt(deadline).await)
            };
            (attempt, async move { watched.silent_for(client.stale_timeout).await }.fuse())
        };

        let mut begun = 1;
        let (attempt, is_overdue) = begin(begun, Duration::ZERO);
        let mut running = FuturesUnordered::from_iter([attempt]);
        let mut latest_is_overdue = pin!(is_overdue);
        loop {
            let pause = tokio::select! {
                biased;
                Some((number, answer)) = running.next() => {
                    let fault = match answer {
                        Err(fault) if fault.is_outage() || fault.limit().is_some() || request.is_unusable(&fault) => fault,
                        answer => return answer,
                    };

                    let pause = pause_after(&fault, begun);
                    let has_time = pause <= REPEAT_PAUSE_MAX && pause * 2 < request.deadline.remaining();
                    let may_repeat = has_time && begun < ATTEMPTS && guard.may_repeat();
                    let is_paused = fault.limit() == Some(LimitScope::Namespace)
                        && guard.record_refused_revalidation(&fault, may_repeat && begun == 1);
                    if !may_repeat || is_paused {
                        if running.is_empty() {
                            return Err(fault);
                        }
                        if number == begun {
                            latest_is_overdue.set(Fuse::terminated());
                        }
                        continue;
                    }
                    debug!(upstream = %view.label, fault = fault.detail(), "repeating a failed revalidation");
                    pause
                }
                () = &mut latest_is_overdue => {
                    if begun == ATTEMPTS || !guard.may_repeat() {
                        continue;
                    }
                    Duration::ZERO
                }
            };

            begun += 1;
            let (attempt, is_overdue) = begin(begun, pause);
            running.push(attempt);
            latest_is_overdue.set(is_overdue);
        }
    }
}

#[cfg(test)]
#[path = "repeats_tests.rs"]
mod tests;
