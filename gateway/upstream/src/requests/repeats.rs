//! Repeats a request that has failed, before its client gets an error or an unconfirmed image.
//!
//! Many failures are over in a moment: GHCR asks for waits of a millisecond, and a load balancer answers 503 while one
//! server restarts. Clients such as containerd ride these out when they pull directly, by retrying at once. Through the
//! gateway they would get a 502 that they do not retry, or an old image, so the gateway does it for them. A request that
//! begins while the upstream is failing is sent only once.

use std::pin::pin;
use std::time::Duration;

use futures::future::Fuse;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use roadstead_metadata::snapshot::UpstreamView;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::debug;

use super::send::{RequestResult, UpstreamRequest};
use crate::client::UpstreamClient;
use crate::error::UpstreamFault;
use crate::health::circuit_breaker::{ATTEMPTS, is_outage};
use crate::health::rate_limits::LIMIT_PATIENCE;
use crate::health::source::RequestGuard;
use crate::request_kind::{Purpose, RequestKind};

/// The pause before the first repeat. It doubles with each further one, up to [`BACKOFF_MAX`].
const FIRST_REPEAT_PAUSE: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The longest `Retry-After` that is waited for after a server error, or by a revalidation.
const REPEAT_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The pause after the `failed`th attempt of a request has ended in `fault`.
fn pause_after(fault: &UpstreamFault, failed: usize) -> Duration {
    let backoff = FIRST_REPEAT_PAUSE * (1 << (failed - 1).min(8));
    backoff.min(BACKOFF_MAX).max(fault.retry_after().unwrap_or_default())
}

fn is_limit(fault: &UpstreamFault) -> bool {
    matches!(fault, UpstreamFault::RateLimited { .. })
}

impl UpstreamRequest<'_> {
    /// Sends a request that has nothing to fall back on. It is repeated twice after a server error, and for some seconds
    /// at a rate limit.
    pub(super) async fn download(
        &self,
        client: &UpstreamClient,
        view: &UpstreamView,
        guard: &RequestGuard,
    ) -> RequestResult {
        // Repeats begin in the first half of the available time, so that a refusal does not turn into a timeout.
        let give_up_at = Instant::now() + LIMIT_PATIENCE.min(self.deadline.remaining() / 2);
        if let Some(wait) = guard.limit_wait.filter(|wait| !wait.is_zero()) {
            guard.record_waiting();
            sleep_until(give_up_at.min(Instant::now() + wait)).await;
        }

        let mut attempts = 0;
        loop {
            let answer = self.exchange(client, view, 0).await;
            attempts += 1;
            if self.deadline.silence() >= client.stale_timeout {
                guard.record_late_answer();
            }

            let fault = match answer {
                Err(fault) if self.counts_against_upstream(&fault) => fault,
                answer => return answer,
            };
            let pause = pause_after(&fault, attempts);
            let earliest = Instant::now() + pause;
            let may_repeat = guard.may_repeat && earliest < give_up_at;

            if is_limit(&fault) {
                let is_used_up = self.kind == RequestKind::ManifestGet && client.is_rate_budget_used_up(view);
                let turn = guard.take_turn(&fault, is_used_up, earliest);
                let Some(turn) = turn.filter(|_| may_repeat) else { return Err(fault) };

                guard.record_waiting();
                let has_ended = timeout_at(turn.at.min(give_up_at), turn.limit_ended).await.is_ok();
                if !has_ended && turn.at >= give_up_at {
                    return Err(fault);
                }
            } else {
                let is_passing = matches!(&fault, UpstreamFault::Status { status, .. }
                    if matches!(status.as_u16(), 408 | 500 | 502..=504));
                if !(is_passing && may_repeat && attempts < ATTEMPTS && pause <= REPEAT_PAUSE_MAX) {
                    return Err(fault);
                }
            }

            debug!(upstream = %view.label, fault = fault.detail(), "repeating a refused request");
            guard.record_repeat();
            sleep_until(earliest).await;
        }
    }

    /// Sends a revalidation, with up to three attempts. The next one begins when an attempt fails, or beside it when it
    /// is overdue. The first answer wins.
    pub(super) async fn revalidate(
        &self,
        client: &UpstreamClient,
        view: &UpstreamView,
        guard: &RequestGuard,
    ) -> RequestResult {
        let attempt = |number: usize, pause: Duration| async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            (number, self.exchange(client, view, number).await)
        };
        let watch = |pause: Duration| self.deadline.silent_for(client.stale_timeout, pause).fuse();

        let mut running = FuturesUnordered::from_iter([attempt(0, Duration::ZERO)]);
        let mut latest_is_overdue = pin!(watch(Duration::ZERO));
        let mut begun = 1;
        let mut overdue = 0;
        loop {
            let has_attempts = guard.may_repeat && begun < ATTEMPTS;
            let pause = tokio::select! {
                biased;
                Some((number, answer)) = running.next() => {
                    let fault = match answer {
                        Err(fault) if is_outage(&fault) || is_limit(&fault) || self.is_unusable(&fault) => fault,
                        answer => {
                            if number < overdue {
                                guard.record_late_answer();
                            }
                            return answer;
                        }
                    };

                    let is_paused = is_limit(&fault) && guard.record_refused_revalidation(&fault);
                    let pause = pause_after(&fault, begun);
                    let has_time = pause <= REPEAT_PAUSE_MAX && pause * 2 < self.deadline.remaining();
                    if !has_attempts || !has_time || is_paused {
                        if running.is_empty() {
                            return Err(fault);
                        }
                        if number + 1 == begun {
                            latest_is_overdue.set(Fuse::terminated());
                        }
                        continue;
                    }
                    debug!(upstream = %view.label, fault = fault.detail(), "repeating a failed revalidation");
                    pause
                }
                () = &mut latest_is_overdue => {
                    overdue = begun;
                    if self.purpose == Purpose::Pull {
                        guard.record_overdue(&UpstreamFault::timeout(client.stale_timeout));
                    }
                    if !has_attempts {
                        continue;
                    }
                    Duration::ZERO
                }
            };

            guard.record_repeat();
            running.push(attempt(begun, pause));
            latest_is_overdue.set(watch(pause));
            begun += 1;
        }
    }
}

#[cfg(test)]
#[path = "repeats_tests.rs"]
mod tests;
