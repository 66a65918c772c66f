//! Delays further sign-ins after an upstream refused its stored credentials, because registries lock accounts after
//! failed ones. The diagram shows the states of the credentials. After each pause, one request tries them again.
//!
//! ```text
//!   untried ──► accepted ──► refused for 1 min, 2, 4, 8, then 15 each time
//!      └──────────────────────►│  after that time one request finds out
//! ```
//!
//! Until credentials have been accepted once, requests with the password run one at a time, both to token endpoints
//! and, with Basic authentication, to the registry itself. A wrong password then costs two failed sign-ins, however
//! many pulls need it. Once the credentials are accepted, four requests run concurrently, and each further success
//! allows one more. So the limit rises quickly when many machines start to pull at once. After 10 s without a success
//! it drops to four again. A password change at the registry therefore costs at most six failed sign-ins, unless it
//! happens during such a burst. Changed credentials have another [`SourceId`] and start as untried. A pause ends early
//! if a sign-in works at any gateway, or if the upstream is saved again.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use roadstead_base::limits::concurrency::{ConcurrencyLimits, Requester, Slot};
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::ttl_cache::Timed;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::SourceId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::metadata::fleet::SourceStatus;
use roadstead_proto::records::story::Explanation;
use roadstead_proto::time::{Monotonic, Timestamp};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::error::{Result, UpstreamFault};
use crate::metrics::UpstreamMetrics;
use crate::protocol::deadline::Deadline;

/// The first pause after a refused sign-in. Docker Hub locks an account after about ten failed sign-ins.
const PASSWORD_PAUSE: Duration = Duration::from_mins(1);
const PASSWORD_PAUSE_MAX: Duration = Duration::from_mins(15);
/// The limit on concurrent sign-ins when the last successful one was longer ago than `QUIET`. It is low, because the
/// password may have been changed since.
const CONCURRENT_AFTER_QUIET: usize = 4;
/// Most sign-ins that may run at once with the same credentials. The limit rises to this value while the upstream keeps
/// accepting them.
const CONCURRENT_MAX: usize = 32;
/// If the upstream has not accepted the password for this long, the gateway assumes that it may have been changed
/// there.
const QUIET: Duration = Duration::from_secs(10);
/// How long a refused sign-in stays in status reports. Normally a successful sign-in clears it earlier. That never
/// happens for credentials that have been replaced, so the entry has to expire.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_hours(7 * 24);

/// The upstream id in a connection test with settings that are not saved. No stored upstream has this id.
pub const UNSAVED_UPSTREAM: UpstreamId = UpstreamId(0);

/// Reports that an upstream refused its stored credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedCredentials {
    pub upstream: UpstreamId,
    pub group: GroupId,
    pub name: String,
    /// The name of the upstream as logs show it.
    pub label: Arc<Label>,
    pub status: StatusCode,
    pub explanation: Option<Box<Explanation>>,
}

impl RefusedCredentials {
    fn fault(&self) -> UpstreamFault {
        UpstreamFault::CredentialsRefused(self.status, self.explanation.clone())
    }
}

/// Identifies the stored credentials of an upstream.
#[derive(Debug, Clone)]
pub(crate) struct UpstreamAccount {
    pub(super) source: SourceId,
    upstream: UpstreamId,
    pub(crate) group: GroupId,
    name: String,
    label: Arc<Label>,
    saved_at: Timestamp,
}

impl UpstreamAccount {
    pub(crate) fn of(view: &UpstreamView) -> Self {
        let upstream = &view.upstream;

        Self {
            source: view.source.clone(),
            upstream: upstream.id,
            group: upstream.group,
            name: upstream.settings.name.clone(),
            label: Arc::clone(&view.label),
            saved_at: upstream.updated_at,
        }
    }
}

#[derive(Debug, Default)]
struct CredentialState {
    /// When the credentials were last accepted, and for which group.
    accepted: Option<(Monotonic, GroupId)>,
    /// The last two repositories from which content was fetched with these credentials, the latest first.
    repositories: [Option<RepositoryName>; 2],
    /// How many requests may send these credentials at once. Zero until the upstream has accepted them; requests then
    /// run one at a time.
    concurrent: usize,
    /// The upstream's last refusal of the credentials, unless it has accepted them since. Sign-ins are paused for the
    /// duration `ttl` of this value.
    refusal: Option<Timed<RefusedCredentials>>,
    /// The password that was last sent. It is kept to detect a change, because passwords from cloud providers and files
    /// are rotated while the account stays the same.
    password: Option<HeaderValue>,
    renewed_at: Option<Monotonic>,
    /// When a user last saved the settings of an upstream that has these credentials. Saving them ends a pause of the
    /// sign-ins.
    saved_at: Timestamp,
}

#[derive(Debug)]
struct SignInAttempts {
    state: Mutex<CredentialState>,
    /// Limits the concurrent requests that send these credentials. Waiting clients are served in rotation.
    requests: ConcurrencyLimits<Requester>,
    /// When the last successful check of the password began. The mutex is held during a check, so that concurrent
    /// requests share one.
    checked_at: tokio::sync::Mutex<Option<Instant>>,
}

impl Default for SignInAttempts {
    fn default() -> Self {
        Self { state: Mutex::default(), requests: ConcurrencyLimits::new(1, CONCURRENT_MAX), checked_at: None.into() }
    }
}

impl SignInAttempts {
    fn set_concurrency(&self, state: &mut CredentialState, concurrent: usize) {
        state.concurrent = concurrent;
        self.requests.resize(concurrent.max(1));
    }
}

/// Limits the concurrent sign-ins of each upstream account, and pauses them after a refusal, so that the upstream does
/// not lock the account.
pub(crate) struct CredentialGuard {
    attempts: Cache<SourceId, Arc<SignInAttempts>>,
    refusals: mpsc::UnboundedSender<RefusedCredentials>,
    clock: Arc<dyn Clock>,
    metrics: UpstreamMetrics,
}

impl CredentialGuard {
    /// Creates a guard and the channel on which it reports each refusal once.
    pub(crate) fn new(
        clock: Arc<dyn Clock>,
        metrics: UpstreamMetrics,
    ) -> (Self, mpsc::UnboundedReceiver<RefusedCredentials>) {
        let (refusals, receiver) = mpsc::unbounded_channel();
        (Self { attempts: Cache::new(limits::SOURCES_IN_MEMORY), refusals, clock, metrics }, receiver)
    }

    /// Notes the password that is about to be sent. If it differs from the previous one, a pause after a refusal ends.
    pub(crate) fn note_password(&self, source: &SourceId, password: &HeaderValue) {
        let attempts = self.attempts.get_or_default(source);
        let mut state = attempts.state.lock();
        let earlier = state.password.replace(password.clone());
        if earlier.is_some_and(|earlier| earlier != password) {
            state.renewed_at = Some(self.clock.monotonic());
            self.end_pause(&mut state);
        }
    }

    /// Waits until the concurrency limit allows a request with the account's password. The caller holds the returned
    /// slot until it has recorded the response. Fails while sign-ins are paused because the upstream has refused the
    /// password.
    pub(crate) async fn password_slot(&self, account: &UpstreamAccount, deadline: &Deadline) -> Result<Slot> {
        let attempts = self.attempts.get_or_default(&account.source);
        {
            let mut state = attempts.state.lock();
            if state.saved_at < account.saved_at {
                state.saved_at = account.saved_at;
                self.end_pause(&mut state);
                self.metrics.credentials_refused(account.upstream, false);
            }
            let is_quiet = state.accepted.is_some_and(|(at, _)| self.clock.monotonic().since(at) > QUIET);
            if is_quiet && state.concurrent > CONCURRENT_AFTER_QUIET {
                attempts.set_concurrency(&mut state, CONCURRENT_AFTER_QUIET);
            }
        }

        let slot = deadline.queue(async |requester| attempts.requests.take(&requester.key()).await).await?;
        let state = attempts.state.lock();
        let now = self.clock.monotonic();
        if let Some(refusal) = &state.refusal
            && refusal.is_valid(now)
        {
            let remaining = refusal.until().since(now);
            return Err(refusal.answer.fault().paused(remaining));
        }

        Ok(slot)
    }

    /// Frees the `slot` of a request once it has met `silence`, so that requests that hang do not block all others. A
    /// password that has never been accepted keeps its slot, because the upstream may be delaying a rejection. Never returns.
    pub(crate) async fn release_after(
        &self,
        silence: impl Future<Output = ()>,
        source: &SourceId,
        slot: &mut Option<Slot>,
    ) -> ! {
        if slot.is_some() {
            silence.await;
            slot.take_if(|_| self.is_accepted(source));
        }
        std::future::pending().await
    }

    /// After an upstream has denied access to a repository, checks whether the password is wrong. `sign_in` must try
    /// the password without naming that repository. Concurrent requests share one check, so that a wrong password is
    /// sent only once more.
    pub(crate) async fn check_password(
        &self,
        account: &UpstreamAccount,
        sign_in: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let attempts = self.attempts.get_or_default(&account.source);
        let answered_at = Instant::now();
        let mut checked_at = attempts.checked_at.lock().await;

        let refusal = attempts.state.lock().refusal.clone();
        let was_checked_meanwhile = *checked_at > Some(answered_at);
        let began = Instant::now();
        let result = match refusal {
            Some(refusal) if refusal.is_valid(self.clock.monotonic()) => Err(refusal.answer.fault()),
            _ if was_checked_meanwhile => Ok(()),
            _ => sign_in.await.inspect(|()| *checked_at = Some(began)),
        };
        self.record(account, &result);
        result
    }

    /// Remembers that content was fetched from `repository` with these credentials, so that it can be used to test the
    /// password later.
    pub(crate) fn record_repository(&self, account: &UpstreamAccount, repository: &RepositoryName) {
        let attempts = self.attempts.get_or_default(&account.source);
        let [latest, before] = &mut attempts.state.lock().repositories;
        if latest.as_ref() != Some(repository) {
            *before = latest.replace(repository.clone());
        }
    }

    /// The last two repositories that were pulled successfully with these credentials. When a registry refuses a
    /// request, a retry with one of them shows whether the password is wrong or only the requested name. Two are kept,
    /// because the refused request may have been for one of them.
    pub(crate) fn known_repositories(&self, account: &UpstreamAccount) -> impl Iterator<Item = RepositoryName> + use<> {
        let repositories =
            self.attempts.get(&account.source).map(|attempts| attempts.state.lock().repositories.clone());
        repositories.into_iter().flatten().flatten()
    }

    /// Records the outcome of a request with the credentials.
    pub(crate) fn record<T>(&self, account: &UpstreamAccount, answer: &Result<T>) {
        match answer {
            Ok(_) => self.record_accepted(account),
            Err(UpstreamFault::CredentialsRefused(status, explanation)) => {
                self.record_refused(account, *status, explanation.as_deref())
            }
            Err(_) => {}
        }
    }

    /// Lists the upstream accounts that this gateway has recently signed in with. The list is sent to the other
    /// gateways.
    pub(crate) fn report(&self, now: Monotonic) -> impl Iterator<Item = SourceStatus> {
        self.attempts.iter().filter_map(move |entry| {
            let (at, group) = entry.1.state.lock().accepted?;
            let status = SourceStatus { signed_in: Some(now.since(at)), ..SourceStatus::new(group, entry.0.clone()) };
            status.is_news().then_some(status)
        })
    }

    /// The stored credentials whose last sign-in was refused, each with the time and the fault.
    pub(crate) fn failures(
        &self,
        now: Monotonic,
    ) -> impl Iterator<Item = (GroupId, SourceId, Monotonic, UpstreamFault)> {
        self.attempts.iter().filter_map(move |entry| {
            let Timed { answer, at, .. } = entry.1.state.lock().refusal.clone()?;
            let is_shown = answer.upstream != UNSAVED_UPSTREAM && now.since(at) < REFUSAL_SHOWN_FOR;
            is_shown.then(|| (answer.group, entry.0.clone(), at, answer.fault()))
        })
    }

    /// Handles another gateway's report of a successful sign-in. If this gateway has paused sign-ins with the same
    /// credentials, and the success is more recent than its own refusal, the pause ends.
    pub(crate) fn apply(&self, status: &SourceStatus, requested_at: Monotonic) {
        let (Some(age), Some(attempts)) = (status.signed_in, self.attempts.get(&status.source)) else { return };
        let mut state = attempts.state.lock();
        if state.refusal.as_ref().is_some_and(|refusal| refusal.at < requested_at.before(age)) {
            self.end_pause(&mut state);
        }
    }

    fn end_pause(&self, state: &mut CredentialState) {
        if let Some(Timed { answer: RefusedCredentials { upstream, label, .. }, .. }) = state.refusal.take() {
            self.metrics.credentials_refused(upstream, false);
            info!(upstream = %label, "the upstream's stored credentials are in use again");
        }
    }

    /// Whether the upstream's last verdict on these credentials was to accept them.
    pub(crate) fn is_accepted(&self, source: &SourceId) -> bool {
        self.attempts.get(source).is_some_and(|attempts| {
            let state = attempts.state.lock();
            state.accepted.is_some() && state.refusal.is_none()
        })
    }

    /// Whether the credentials were accepted within `QUIET`, so that they are very likely still valid.
    pub(crate) fn has_just_accepted(&self, account: &UpstreamAccount) -> bool {
        let accepted = self.attempts.get_or_default(&account.source).state.lock().accepted;
        accepted.is_some_and(|(at, _)| self.clock.monotonic().since(at) <= QUIET)
    }

    pub(crate) fn record_accepted(&self, account: &UpstreamAccount) {
        let attempts = self.attempts.get_or_default(&account.source);
        let mut state = attempts.state.lock();
        let concurrent = (state.concurrent + 1).clamp(CONCURRENT_AFTER_QUIET, CONCURRENT_MAX);
        attempts.set_concurrency(&mut state, concurrent);
        state.accepted = Some((self.clock.monotonic(), account.group));
        self.end_pause(&mut state);
    }

    fn record_refused(&self, account: &UpstreamAccount, status: StatusCode, explanation: Option<&Explanation>) {
        let attempts = self.attempts.get_or_default(&account.source);
        let now = self.clock.monotonic();
        let mut state = attempts.state.lock();
        let pause = match &state.refusal {
            // Sign-ins are already paused, because a concurrent one was refused first. The pause is not lengthened.
            Some(refusal) if refusal.is_valid(now) => return,
            Some(refusal) => (refusal.ttl * 2).clamp(PASSWORD_PAUSE, PASSWORD_PAUSE_MAX),
            // The pause is short if the password has just been renewed, because the refused request may have used the
            // old one.
            None if state.renewed_at.is_some_and(|at| now.since(at) < QUIET) => Duration::from_secs(1),
            None => PASSWORD_PAUSE,
        };

        let UpstreamAccount { upstream, group, name, label, .. } = account.clone();
        let refused = RefusedCredentials {
            upstream,
            group,
            name,
            label,
            status,
            explanation: explanation.cloned().map(Box::new),
        };
        // Clear the "credentials refused" gauge of the upstream that was refused before. It may be another upstream
        // with the same credentials. Its gauge would stay set for ever, because `end_pause` clears only that of the
        // latest refusal.
        if let Some(earlier) = state.refusal.replace(Timed { answer: refused.clone(), at: now, ttl: pause }) {
            self.metrics.credentials_refused(earlier.answer.upstream, false);
        }
        attempts.set_concurrency(&mut state, 0);
        state.repositories = [None, None];

        warn!(
            upstream = %account.label, %status, explanation = explanation.map(|explanation| &*explanation.text),
            next_sign_in = ?pause,
            "the upstream refuses its stored credentials: store new ones with `roadstead upstream update`"
        );
        self.metrics.credentials_refused(account.upstream, true);
        // Sending fails only during shutdown, when the receiver has been dropped, so the error is ignored.
        let _ = self.refusals.send(refused);
    }
}

#[cfg(test)]
#[path = "credential_guard_tests.rs"]
mod tests;
