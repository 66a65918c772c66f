//! Keeps the revalidation of tags from costing pulls. This module does no I/O, and takes the current time as an argument.
//!
//! Nearly every pull revalidates its tag, but could be answered from the cache instead. So revalidations are the first to
//! be given up when an upstream cannot keep up:
//!
//! - If it answers them with 429 in two namespaces, its limit is probably on all requests. Revalidations are then
//!   *rationed* to half their rate, which leaves the rest to images that are not cached. The ration grows again slowly.
//! - If it answers several in a row late, it is *slow*, and pulls stop waiting for it. One prompt answer ends that.

use std::time::Duration;

use roadstead_proto::time::Monotonic;

use super::namespace_limits::NamespaceKey;
use crate::error::{Result, UpstreamFault};

/// Revalidations are counted in windows of this length. After a 429, none is sent for as long.
const WINDOW: Duration = Duration::from_secs(1);
/// Two refusals that are at most this far apart are taken to have the same cause.
const SAME_LIMIT_WITHIN: Duration = Duration::from_secs(10);
/// The ration grows by one revalidation per window in this time.
const RATION_GROWS_EVERY: Duration = Duration::from_secs(5);
/// The rationing ends after this time without another 429.
const RATION_LASTS: Duration = Duration::from_mins(5);
/// The number of late answers in a row after which an upstream is slow.
const LATE_ANSWERS: u32 = 3;
/// How long an upstream counts as slow if it is not asked again.
const SLOW_FOR: Duration = Duration::from_mins(15);
/// How long the status says that revalidations are being left out, after the last one was.
const SKIP_SHOWN_FOR: Duration = Duration::from_mins(1);

#[derive(Debug)]
struct Ration {
    per_window: u64,
    since: Monotonic,
    fault: UpstreamFault,
}

impl Ration {
    fn allowed(&self, now: Monotonic) -> u64 {
        let age = now.since(self.since);
        if age < WINDOW { 0 } else { self.per_window + age.as_secs() / RATION_GROWS_EVERY.as_secs() }
    }
}

/// How an upstream has coped with the recent revalidations of one group at this gateway.
#[derive(Debug, Default)]
pub(super) struct RevalidationPace {
    window_began: Monotonic,
    sent: u64,
    sent_in_previous_window: u64,
    ration: Option<Ration>,
    last_refusal: Option<(NamespaceKey, Monotonic)>,
    skipped_at: Option<Monotonic>,
    answered_at: Option<Monotonic>,
    late_answers: u32,
    late_at: Monotonic,
}

impl RevalidationPace {
    /// Counts a revalidation that is about to be sent.
    ///
    /// # Errors
    /// If the ration is used up.
    pub(super) fn admit(&mut self, now: Monotonic) -> Result<()> {
        let window_age = now.since(self.window_began);
        if window_age >= WINDOW {
            self.sent_in_previous_window = if window_age < WINDOW * 2 { self.sent } else { 0 };
            self.sent = 0;
            self.window_began = now;
        }

        self.ration.take_if(|ration| now.since(ration.since) >= RATION_LASTS);
        if let Some(ration) = &self.ration
            && self.sent >= ration.allowed(now)
        {
            self.skipped_at = Some(now);
            return Err(ration.fault.clone().paused(WINDOW));
        }

        self.sent += 1;
        Ok(())
    }

    /// Records a 429 for a namespace that was not known to be limited.
    pub(super) fn record_refusal(&mut self, namespace: NamespaceKey, fault: &UpstreamFault, now: Monotonic) {
        let earlier = self.last_refusal.replace((namespace, now));
        if earlier.is_none_or(|(other, at)| other == namespace || now.since(at) > SAME_LIMIT_WITHIN) {
            return;
        }

        let half = (self.sent.max(self.sent_in_previous_window) / 2).max(1);
        let per_window = match &self.ration {
            // An upstream that refuses everything says nothing about the rate that it allows otherwise.
            Some(ration) if self.answered_at.is_none_or(|at| at < ration.since.after(WINDOW)) => ration.per_window,
            _ => half,
        };
        self.ration = Some(Ration { per_window, since: now, fault: fault.clone() });
    }

    pub(super) fn record_answer(&mut self, now: Monotonic) {
        self.answered_at = Some(now);
    }

    /// Whether the upstream answers other revalidations at this moment, so that a failed one does not indicate an outage.
    pub(super) fn has_just_answered(&self, now: Monotonic) -> bool {
        self.answered_at.is_some_and(|at| now.since(at) < WINDOW)
    }

    pub(super) fn record_late(&mut self, now: Monotonic) {
        self.late_answers = self.late_answers.saturating_add(1);
        self.late_at = now;
    }

    pub(super) fn record_prompt(&mut self) {
        self.late_answers = 0;
    }

    pub(super) fn is_slow(&self, now: Monotonic) -> bool {
        self.late_answers >= LATE_ANSWERS && now.since(self.late_at) < SLOW_FOR
    }

    /// Why tags are being served unconfirmed, if they are, and when that was last seen. The text follows the upstream's name.
    pub(super) fn delay(&self, now: Monotonic) -> Option<(Monotonic, &'static str)> {
        if self.is_slow(now) {
            return Some((self.late_at, "is slow"));
        }
        let skipped_at = self.skipped_at.filter(|at| now.since(*at) < SKIP_SHOWN_FOR)?;
        Some((skipped_at, "limits the rate of requests"))
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(1_000_000).after(Duration::from_secs(seconds))
    }

    fn admitted_of_100(pace: &mut RevalidationPace, now: Monotonic) -> usize {
        (0..100).filter(|_| pace.admit(now).is_ok()).count()
    }

    fn refuse(pace: &mut RevalidationPace, namespaces: [u64; 2], now: Monotonic) {
        for namespace in namespaces {
            let fault = UpstreamFault::of_status(StatusCode::TOO_MANY_REQUESTS, None);
            pace.record_refusal(NamespaceKey(namespace), &fault, now);
        }
    }

    #[test]
    fn refusals_in_two_namespaces_halve_the_rate_which_then_recovers() {
        let mut pace = RevalidationPace::default();
        assert_eq!(admitted_of_100(&mut pace, at(0)), 100);

        refuse(&mut pace, [1, 2], at(0));

        let admitted = [0, 1, 60, 300].map(|second| admitted_of_100(&mut pace, at(second)));
        assert_eq!(admitted, [0, 50, 62, 100]);
    }

    #[test]
    fn the_limit_of_one_namespace_rations_nothing() {
        let mut pace = RevalidationPace::default();

        refuse(&mut pace, [1, 1], at(0));

        assert_eq!((admitted_of_100(&mut pace, at(0)), pace.delay(at(0))), (100, None));
    }

    #[test]
    fn the_ration_shrinks_only_while_the_upstream_also_answers() {
        let mut pace = RevalidationPace::default();
        for second in [0, 2, 4] {
            admitted_of_100(&mut pace, at(second));
            refuse(&mut pace, [1, 2], at(second));
        }
        assert_eq!(admitted_of_100(&mut pace, at(6)), 50);

        pace.record_answer(at(6));
        refuse(&mut pace, [1, 2], at(6));
        assert_eq!(admitted_of_100(&mut pace, at(8)), 25);
    }

    #[test]
    fn three_late_answers_in_a_row_make_an_upstream_slow_until_a_prompt_one() {
        let mut pace = RevalidationPace::default();
        for _ in 0..3 {
            assert!(!pace.is_slow(at(0)));
            pace.record_late(at(0));
        }
        assert_eq!(pace.delay(at(1)), Some((at(0), "is slow")));

        pace.record_prompt();
        assert!(!pace.is_slow(at(1)));
    }
}
