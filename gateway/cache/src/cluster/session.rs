//! The gateway's session: its registration with the cluster's metadata store, which keep-alives renew. A lease is the
//! exclusive right to download one blob or manifest for the cluster, and ends with the session that acquired it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use roadstead_base::limits::concurrency::{ConcurrencyLimits, Slot};
use roadstead_proto::cache::entry::{BlobLocation, ContentAccess, EntryRef};
use roadstead_proto::cache::lease::{
    AcquireRequest, Acquired, Completion, GatewayId, Holder, KEEP_ALIVE_EVERY, LeaseKey, SESSION_TTL, SessionId,
};
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::epoch::{Epoch, FencingToken};
use roadstead_proto::metadata::fleet::{Fleet, FleetMember, Registration};
use roadstead_proto::metadata::outcome::CompletionResult;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{Leases, MetaError};
use tokio::sync::{Mutex, Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::cluster::keep_alive_reports::FleetReporter;

/// This gateway's registration with the cluster's metadata store. It is opened on first use, renewed by keep-alives,
/// and opened again if it expires. The gateway's download leases end with it.
pub struct Session {
    leases: Arc<dyn Leases>,
    registration: Registration,
    /// The gateways of the cluster and their reports, as of the last keep-alive.
    fleet: ArcSwap<Fleet>,
    /// Ends the pause before the next keep-alive.
    keep_alive_due: Notify,
    /// Set while the metadata store is unavailable. Pulls then do not ask it for a download lease, so only the first
    /// pull of an outage has to wait for that request to fail.
    is_unavailable: AtomicBool,
    /// Generates a random number that makes an object's key unique. It is used while the metadata store is unavailable,
    /// and so cannot supply the usual number from a download lease.
    random: fn() -> u64,
    /// Notified when the metadata becomes available again.
    recovered: Notify,
    /// The ID of this gateway's last ended session (its registration with the cluster). Download leases from that
    /// session or an earlier one may belong to other gateways by now.
    ended: watch::Sender<SessionId>,
    /// The ID of this gateway's open cluster session, if any. The mutex is async because it is held while a session is
    /// opened, so that concurrent callers get the same session.
    current: Mutex<Option<SessionId>>,
    /// The requests for leases that failed or were cancelled, and that the metadata store may have granted anyway.
    unanswered: parking_lot::Mutex<BTreeMap<LeaseKey, AcquireRequest>>,
    /// Lets only one task of this gateway request or hold each lease. The metadata store takes a session's second
    /// request for a retry, and replaces the lease that it has granted for the first.
    turns: ConcurrencyLimits<LeaseKey>,
}

/// A request for a lease that has been sent. Dropping this adds `request` to the session's unanswered requests.
struct SentRequest<'a> {
    session: &'a Session,
    request: Option<AcquireRequest>,
}

impl Drop for SentRequest<'_> {
    fn drop(&mut self) {
        if let Some(request) = self.request.take() {
            self.session.unanswered.lock().insert(request.key.clone(), request);
        }
    }
}

/// A lease that this gateway holds: the exclusive right to download one blob or manifest for the cluster. Dropping it
/// without [`HeldLease::complete`] releases it in the background.
pub struct HeldLease {
    session: Arc<Session>,
    /// The gateway's cluster session in which the lease was acquired. The lease ends if that session expires.
    id: SessionId,
    key: Option<LeaseKey>,
    pub token: FencingToken,
    _turn: Slot,
}

/// The result of an attempt to acquire a lease.
pub enum LeaseResponse {
    Held(HeldLease),
    /// Another task of this gateway holds or requests the lease, and has not finished within `TURN_WAIT`.
    HeldHere,
    /// Another gateway holds the lease.
    HeldElsewhere(Holder),
    /// No download is needed, because the content is already in the object store.
    Stored(Box<(BlobLocation, ContentAccess)>),
}

impl Session {
    pub fn new(leases: Arc<dyn Leases>, registration: Registration, random: fn() -> u64) -> Self {
        Self {
            leases,
            registration,
            fleet: ArcSwap::default(),
            keep_alive_due: Notify::new(),
            is_unavailable: AtomicBool::new(false),
            random,
            recovered: Notify::new(),
            ended: watch::Sender::new(SessionId(0)),
            current: Mutex::new(None),
            unanswered: parking_lot::Mutex::default(),
            turns: ConcurrencyLimits::new(usize::MAX, 1),
        }
    }

    pub fn gateway(&self) -> &GatewayId {
        &self.registration.gateway
    }

    pub fn region(&self) -> &RegionId {
        &self.registration.region
    }

    /// Returns the ID of this gateway's session with the metadata store, and opens one if needed. Opening fails at once
    /// while the store is known to be unavailable, so that callers that queued for the lock do not each wait for a
    /// timeout.
    async fn current(&self) -> Result<SessionId, MetaError> {
        let mut current = self.current.lock().await;
        if let Some(session) = *current {
            return Ok(session);
        }
        if self.is_unavailable() {
            return Err(MetaError::Unavailable("the last keep-alive failed".to_owned()));
        }
        self.open(&mut current).await
    }

    async fn open(&self, current: &mut Option<SessionId>) -> Result<SessionId, MetaError> {
        let session = self.leases.open_session(&self.registration).await?;
        debug!(session = session.0, "session opened");
        *current = Some(session);
        Ok(session)
    }

    async fn lost(&self, session: SessionId) {
        self.ended.send_modify(|ended| *ended = session.max(*ended));
        let mut current = self.current.lock().await;
        if *current == Some(session) {
            *current = None;
        }
    }

    /// Sends one keep-alive with this gateway's report, and processes the response.
    async fn exchange(&self, reporter: &FleetReporter) -> Result<(), MetaError> {
        let session = {
            let mut current = self.current.lock().await;
            match *current {
                Some(session) => session,
                None => self.open(&mut current).await?,
            }
        };

        let (report, at) = reporter.report();
        match self.leases.keep_alive(session, &report).await {
            Ok(fleet) => {
                self.record_answer(Ok(&fleet));
                reporter.apply_response(&fleet, at);
            }
            // The metadata store no longer knows this gateway's session. The next keep-alive opens a new one.
            Err(MetaError::Refused(Refusal::NoSession)) => {
                warn!(
                    session = session.0, gateway = %self.registration.gateway.0,
                    "the session was lost: this gateway could not reach the metadata for too long, or another process \
                     uses the same gateway ID"
                );
                self.lost(session).await;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Tries to acquire the lease (the exclusive right to download) for `key`. The download's result will be recorded
    /// as `entry`.
    ///
    /// The previous holder of the lease may have just stored the content. To check for that, the caller must use a
    /// linearizable read, because a stale read would cause a second download.
    pub async fn acquire(
        self: &Arc<Self>,
        key: LeaseKey,
        entry: EntryRef,
        upstream_epoch: Epoch,
        unreadable: Option<FencingToken>,
    ) -> Result<LeaseResponse, MetaError> {
        let Ok(turn) = tokio::time::timeout(TURN_WAIT, self.turns.take(&key)).await else {
            return Ok(LeaseResponse::HeldHere);
        };

        let mut reopened = false;
        loop {
            let session = self.current().await.inspect_err(|error| self.record_answer(Err(error)))?;
            let request = AcquireRequest {
                session,
                key: key.clone(),
                entry: entry.clone(),
                upstream_epoch,
                region: self.registration.region.clone(),
                unreadable,
            };
            match self.send(request).await {
                Ok(Acquired::Granted(token)) => {
                    return Ok(LeaseResponse::Held(HeldLease {
                        session: Arc::clone(self),
                        id: session,
                        key: Some(key),
                        token,
                        _turn: turn,
                    }));
                }
                Ok(Acquired::Held(holder)) => return Ok(LeaseResponse::HeldElsewhere(holder)),
                Ok(Acquired::Stored { location, access }) => {
                    return Ok(LeaseResponse::Stored(Box::new((location, access))));
                }
                Err(MetaError::Refused(Refusal::NoSession)) if !reopened => {
                    reopened = true;
                    self.lost(session).await;
                }
                Err(error) => {
                    self.record_answer(Err(&error));
                    return Err(error);
                }
            }
        }
    }

    /// Sends a request for a lease, and remembers it unless the response shows whether this gateway has the lease.
    async fn send(&self, request: AcquireRequest) -> Result<Acquired, MetaError> {
        let follows_unanswered = self.unanswered.lock().remove(&request.key).is_some();
        let mut sent = SentRequest { session: self, request: Some(request.clone()) };

        let response = self.leases.acquire(request).await;
        let is_known = match &response {
            Ok(Acquired::Granted(_) | Acquired::Held(_)) | Err(MetaError::Refused(Refusal::NoSession)) => true,
            // These responses grant nothing, but do not show what became of an earlier request.
            Ok(Acquired::Stored { .. }) | Err(MetaError::Refused(_)) => !follows_unanswered,
            Err(_) => false,
        };
        if is_known {
            sent.request = None;
        }
        response
    }

    /// Releases the leases that were granted without this gateway learning of it. They would otherwise last as long as
    /// its session, and no other gateway could store their content. Never returns.
    async fn release_unanswered(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(RELEASE_RETRY_PAUSE).await;

            let keys: Vec<_> = self.unanswered.lock().keys().cloned().collect();
            for key in keys {
                if self.is_unavailable() {
                    break;
                }
                let request = self.unanswered.lock().get(&key).cloned();
                if let Some(request) = request {
                    self.acquire_and_release(request).await;
                }
            }
        }
    }

    /// A release needs the lease's token, which only a repetition of the request can supply.
    async fn acquire_and_release(self: &Arc<Self>, request: AcquireRequest) {
        let AcquireRequest { session, key, entry, upstream_epoch, unreadable, .. } = request;
        let mut response = self.acquire(key.clone(), entry.clone(), upstream_epoch, unreadable).await;
        if let Ok(LeaseResponse::Stored(stored)) = &response {
            // The lease for stored content is granted only to a gateway that offers to replace the object.
            let object = stored.0.key;
            response = self.acquire(key.clone(), entry, upstream_epoch, Some(object.token)).await;
        }

        // The upstream has changed, so the request cannot be repeated. Ending the session releases the lease too.
        if let Err(MetaError::Refused(_)) = response {
            self.unanswered.lock().remove(&key);
            self.lost(session).await;
        }
    }

    /// Waits at most `timeout` for the end of another gateway's lease. Returns whether it has ended.
    pub async fn ended(&self, key: &LeaseKey, holder: &Holder, timeout: Duration) -> bool {
        match self.leases.await_release(key, holder.token, timeout).await {
            Ok(has_ended) => has_ended,
            Err(_) => {
                // The metadata store is unavailable. The error is dropped here, because the caller's next attempt to
                // acquire the lease fails in the same way.
                tokio::time::sleep(timeout.min(RELEASE_PAUSE)).await;
                false
            }
        }
    }

    /// The gateways of the cluster and their reports, as of the last keep-alive.
    pub fn fleet(&self) -> Arc<Fleet> {
        self.fleet.load_full()
    }

    /// Sends the next keep-alive without the usual pause. Its response updates [`Self::fleet`].
    pub fn refresh_fleet_soon(&self) {
        self.keep_alive_due.notify_one();
    }

    /// Waits for the response to the first keep-alive.
    pub async fn until_fleet_is_known(&self) {
        while self.fleet().gateways.is_empty() {
            tokio::time::sleep(KEEP_ALIVE_EVERY / 10).await;
        }
    }

    /// The gateways of this region, as of the last keep-alive.
    pub fn region_members(&self) -> Vec<FleetMember> {
        let fleet = self.fleet();
        fleet.gateways.iter().filter(|member| member.registration.region == *self.region()).cloned().collect()
    }

    /// Whether this gateway has been registered with the cluster for longer than all other `members`. This elects one
    /// gateway for background work.
    pub fn has_oldest_session(&self, members: &[FleetMember]) -> bool {
        let oldest = members.iter().min_by_key(|member| member.session);
        oldest.is_some_and(|oldest| oldest.registration.gateway == *self.gateway())
    }

    /// Whether this gateway does the background work of its region.
    pub fn is_oldest_in_region(&self) -> bool {
        self.has_oldest_session(&self.region_members())
    }

    /// The other gateways of this region that have an address for requests from gateways.
    pub fn neighbours<'a>(&'a self, fleet: &'a Fleet) -> impl Iterator<Item = &'a Registration> {
        let others = fleet.gateways.iter().map(|member| &member.registration);
        others.filter(|other| {
            other.gateway != *self.gateway() && other.region == *self.region() && !other.address.is_empty()
        })
    }

    /// Whether the metadata store is known to accept no writes at present. Downloads then start without asking it for a
    /// lease.
    pub fn is_unavailable(&self) -> bool {
        self.is_unavailable.load(Ordering::Relaxed)
    }

    /// Generates a random token to make an object's key unique. That token normally comes from the download lease, but
    /// no leases are granted while the metadata store has no quorum. With a random token, the blob can be stored now
    /// and recorded in the metadata later.
    pub fn provisional_token(&self) -> FencingToken {
        FencingToken::provisional((self.random)())
    }

    /// Waits for the next time that the metadata becomes available again.
    pub async fn wait_for_recovery(&self) {
        self.recovered.notified().await;
    }

    fn record_answer(&self, answer: Result<&Fleet, &MetaError>) {
        match answer {
            Ok(fleet) => {
                self.fleet.store(Arc::new(fleet.clone()));
                if self.is_unavailable.swap(false, Ordering::Relaxed) {
                    info!("the metadata is available again");
                    self.recovered.notify_waiters();
                }
            }
            Err(MetaError::Refused(_)) => {}
            Err(error) => {
                if !self.is_unavailable.swap(true, Ordering::Relaxed) {
                    warn!(%error, "the metadata is unavailable: fetched content is recorded later");
                }
            }
        }
    }

    /// Sends keep-alives to the metadata store until `stop` is cancelled, and then closes this gateway's session. Each
    /// keep-alive also exchanges status reports with the other gateways.
    pub async fn keep_alive(self: Arc<Self>, reporter: Arc<FleetReporter>, stop: CancellationToken) {
        let exchanges = async {
            loop {
                // A keep-alive that takes longer than the session's lifetime counts as failed: the session has expired
                // by then.
                let answer = match tokio::time::timeout(SESSION_TTL, self.exchange(&reporter)).await {
                    Ok(answer) => answer,
                    Err(_) => Err(MetaError::Unavailable(format!("no response within {SESSION_TTL:?}"))),
                };
                if let Err(error) = answer {
                    debug!(%error, "the session could not be kept alive");
                    self.record_answer(Err(&error));
                    reporter.record_no_response();
                }

                // Retries sooner while the metadata is unavailable.
                let pause = if self.is_unavailable() { KEEP_ALIVE_EVERY / 4 } else { KEEP_ALIVE_EVERY };
                let _ = tokio::time::timeout(pause, self.keep_alive_due.notified()).await;
            }
        };

        stop.run_until_cancelled(futures::future::join(exchanges, self.release_unanswered())).await;
        if let Some(session) = self.current.lock().await.take()
            && let Err(error) = self.leases.close_session(session).await
        {
            debug!(%error, "the session could not be closed; it will expire");
        }
    }
}

/// How long a request for a lease waits for another task of this gateway that has the lease. That task is usually about
/// to record its result. The wait is short, because a slow object store must not delay pulls.
const TURN_WAIT: Duration = Duration::from_millis(500);
/// If waiting for the end of another gateway's download lease fails, this gateway pauses this long before it requests
/// the lease again.
const RELEASE_PAUSE: Duration = Duration::from_millis(200);
/// Pause before another attempt to release a lease.
const RELEASE_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of attempts to record the result of a download in the metadata.
const COMPLETE_ATTEMPTS: u32 = 5;
/// The pause after the first failed attempt to record a download's result. It doubles with each attempt.
const COMPLETE_PAUSE: Duration = Duration::from_millis(50);

impl HeldLease {
    pub fn key(&self) -> Option<&LeaseKey> {
        self.key.as_ref()
    }

    /// Waits until this download lease is lost because the gateway's cluster session has ended. Another gateway may
    /// hold the lease by then.
    pub async fn lost(&self) {
        // This cannot fail: `self.session` owns the sender.
        drop(self.session.ended.subscribe().wait_for(|ended| *ended >= self.id).await);
    }

    /// Releases the lease in the background. The future completes when other gateways can acquire it, or after a
    /// timeout.
    pub fn release(self) -> impl Future<Output = ()> {
        let leases = Arc::clone(&self.session.leases);
        let key = self.key.clone();
        let token = self.token;
        drop(self);

        async move {
            if let Some(key) = key {
                drop(leases.await_release(&key, token, SESSION_TTL).await);
            }
        }
    }

    /// Records the result of the download in the metadata store, and releases the lease. `build` creates that record
    /// from the lease's key and token.
    pub async fn complete(
        mut self,
        build: impl FnOnce(LeaseKey, FencingToken) -> Completion,
    ) -> Result<CompletionResult, MetaError> {
        let Some(key) = self.key.take() else { return Err(MetaError::Refused(Refusal::LeaseLost)) };
        let completion = build(key.clone(), self.token);

        let mut attempt = 0;
        loop {
            match self.session.leases.complete(completion.clone()).await {
                // Retries after a temporary error. The failed attempt may in fact have succeeded and released the
                // lease. The retry can then fail with `LeaseLost`.
                Err(error) if attempt + 1 < COMPLETE_ATTEMPTS && error.code().is_retryable() => {
                    tokio::time::sleep(COMPLETE_PAUSE * 2u32.pow(attempt)).await;
                    attempt += 1;
                }
                Err(error) if error.code().is_retryable() => {
                    // All attempts have failed, so this gateway may still hold the lease. Restoring the key makes
                    // `Drop` release it.
                    self.key = Some(key);
                    return Err(error);
                }
                ended => return ended,
            }
        }
    }
}

impl Drop for HeldLease {
    fn drop(&mut self) {
        let Some(key) = self.key.take() else { return };

        let session = Arc::clone(&self.session);
        let token = self.token;
        // Without a tokio runtime the process is exiting. The lease need not be released then, because it expires when
        // the gateway's keep-alives stop.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let id = self.id;
            runtime.spawn(async move {
                // Retries until the lease is released or this gateway's cluster session ends. The session can survive
                // an outage of the metadata store, and an unreleased lease would keep other gateways from downloading
                // the content.
                while let Err(error) = session.leases.release(&key, token).await {
                    debug!(%error, "a lease could not be released; retrying");
                    let has_ended = *session.ended.borrow() >= id;
                    if has_ended || !error.code().is_retryable() {
                        break;
                    }
                    tokio::select! {
                        () = session.wait_for_recovery() => {}
                        () = tokio::time::sleep(RELEASE_RETRY_PAUSE) => {}
                    }
                }
            });
        }
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
