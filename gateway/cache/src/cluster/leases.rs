//! The gateway's session with the cluster, and the leases that belong to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use roadstead_proto::cache::entry::EntryRef;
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

/// The session of this gateway: opened when first needed, kept alive, and opened again when it was lost.
pub struct Session {
    leases: Arc<dyn Leases>,
    registration: Registration,
    /// The fleet as of the last keep-alive.
    fleet: ArcSwap<Fleet>,
    /// Tracks outages of the metadata, so that only the first pull of an outage waits for a lease in vain.
    is_unavailable: AtomicBool,
    /// Source of random numbers, for provisional fencing tokens.
    random: fn() -> u64,
    /// Notified when the metadata becomes available again.
    recovered: Notify,
    /// The last session that ended. Its leases, and those of all earlier sessions, may belong to other gateways now.
    ended: watch::Sender<SessionId>,
    /// An async mutex, because it is held while a session is opened: concurrent callers share that session.
    current: Mutex<Option<SessionId>>,
}

/// A lease that this gateway holds. Dropping it without [`HeldLease::complete`] releases it in the background.
pub struct HeldLease {
    session: Arc<Session>,
    /// The lease ends with this session.
    id: SessionId,
    key: Option<LeaseKey>,
    pub token: FencingToken,
}

/// The result of an attempt to acquire a lease.
pub enum LeaseResponse {
    Held(HeldLease),
    /// Another gateway holds the lease.
    HeldElsewhere(Holder),
    /// The content is already stored.
    Stored(Box<(roadstead_proto::cache::entry::BlobLocation, roadstead_proto::cache::entry::ContentAccess)>),
}

impl Session {
    pub fn new(leases: Arc<dyn Leases>, registration: Registration, random: fn() -> u64) -> Self {
        let fleet = ArcSwap::default();
        let is_unavailable = AtomicBool::new(false);
        let recovered = Notify::new();
        let ended = watch::Sender::new(SessionId(0));
        Self { leases, registration, fleet, is_unavailable, random, recovered, ended, current: Mutex::new(None) }
    }

    pub fn gateway(&self) -> &GatewayId {
        &self.registration.gateway
    }

    pub fn region(&self) -> &RegionId {
        &self.registration.region
    }

    /// Returns the session, or opens one. A caller that waited here for another caller's failed attempt does not make
    /// its own.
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
        self.ended.send_if_modified(|ended| {
            *ended < session && {
                *ended = session;
                true
            }
        });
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
            // The next keep-alive opens a new session.
            Err(MetaError::Refused(Refusal::NoSession)) => {
                warn!(
                    session = session.0, gateway = %self.registration.gateway.0,
                    "the session was lost: this gateway did not reach the metadata for too long, or another process uses the same gateway id"
                );
                self.lost(session).await;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Tries to acquire the lease on `key`, to record `entry`. A caller that then looks for the result of an earlier holder has to read
    /// linearizably: the nearest node may not have applied it yet, and the upstream would be asked twice.
    pub async fn acquire(
        self: &Arc<Self>,
        key: LeaseKey,
        entry: EntryRef,
        upstream_epoch: Epoch,
        unreadable: Option<FencingToken>,
    ) -> Result<LeaseResponse, MetaError> {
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
            match self.leases.acquire(request).await {
                Ok(Acquired::Granted(token)) => {
                    return Ok(LeaseResponse::Held(HeldLease {
                        session: Arc::clone(self),
                        id: session,
                        key: Some(key),
                        token,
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

    /// Waits at most `timeout` for the end of another gateway's lease. Returns whether it has ended.
    pub async fn ended(&self, key: &LeaseKey, holder: &Holder, timeout: Duration) -> bool {
        match self.leases.await_release(key, holder.token, timeout).await {
            Ok(has_ended) => has_ended,
            Err(_) => {
                // The metadata is unavailable. The next attempt to acquire the lease reports that.
                tokio::time::sleep(timeout.min(RELEASE_PAUSE)).await;
                false
            }
        }
    }

    /// The fleet as of the last keep-alive.
    pub fn fleet(&self) -> Arc<Fleet> {
        self.fleet.load_full()
    }

    /// The gateways of this region, as of the last keep-alive.
    pub fn region_members(&self) -> Vec<FleetMember> {
        let fleet = self.fleet();
        fleet.gateways.iter().filter(|member| member.registration.region == *self.region()).cloned().collect()
    }

    /// Whether this gateway has the oldest session of `members`.
    pub fn has_oldest_session(&self, members: &[FleetMember]) -> bool {
        let oldest = members.iter().min_by_key(|member| member.session);
        oldest.is_some_and(|oldest| oldest.registration.gateway == *self.gateway())
    }

    /// The other gateways of this region that have a peer address.
    pub fn neighbours<'a>(&'a self, fleet: &'a Fleet) -> impl Iterator<Item = &'a Registration> {
        let others = fleet.gateways.iter().map(|member| &member.registration);
        others.filter(|other| {
            other.gateway != *self.gateway() && other.region == *self.region() && !other.address.is_empty()
        })
    }

    /// Whether the metadata takes no writes, as far as is known. Requests then do not wait for a lease.
    pub fn is_unavailable(&self) -> bool {
        self.is_unavailable.load(Ordering::Relaxed)
    }

    /// The fencing token for an object that is stored without a lease. Storing bytes needs no quorum: only recording them does.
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

    /// Keeps the session alive and exchanges reports with the fleet until `stop`, then closes the session.
    pub async fn keep_alive(self: Arc<Self>, reporter: Arc<FleetReporter>, stop: CancellationToken) {
        let exchanges = async {
            loop {
                // A keep-alive that hangs for this long has failed: the session has ended by then.
                let answer = tokio::time::timeout(SESSION_TTL, self.exchange(&reporter)).await;
                let answer =
                    answer.unwrap_or_else(|_| Err(MetaError::Unavailable(format!("no answer within {SESSION_TTL:?}"))));
                if let Err(error) = answer {
                    debug!(%error, "the session could not be kept alive");
                    self.record_answer(Err(&error));
                    reporter.record_no_response();
                }
                // Retries sooner while the metadata is unavailable.
                let pause = if self.is_unavailable() { KEEP_ALIVE_EVERY / 4 } else { KEEP_ALIVE_EVERY };
                tokio::time::sleep(pause).await;
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = exchanges => {}
        }
        if let Some(session) = self.current.lock().await.take()
            && let Err(error) = self.leases.close_session(session).await
        {
            debug!(%error, "the session could not be closed; it ends by itself");
        }
    }
}

/// Pause where the metadata cannot report the end of another gateway's lease.
const RELEASE_PAUSE: Duration = Duration::from_millis(200);
/// Pause before another attempt to release a lease.
const RELEASE_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Attempts to record a result. The result is kept meanwhile.
const COMPLETE_ATTEMPTS: u32 = 5;
/// First pause between two attempts; doubles each time.
const COMPLETE_PAUSE: Duration = Duration::from_millis(50);

impl HeldLease {
    pub fn key(&self) -> Option<&LeaseKey> {
        self.key.as_ref()
    }

    /// Waits until the session has ended, and the lease with it. Another gateway may hold the lease by then.
    pub async fn lost(&self) {
        // This cannot fail: `self.session` owns the sender.
        drop(self.session.ended.subscribe().wait_for(|ended| *ended >= self.id).await);
    }

    /// Releases the lease in the background. The future completes when other gateways can acquire it, or after a timeout.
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

    /// Records a result and releases the lease. `build` gets the lease's key and token.
    pub async fn complete(
        mut self,
        build: impl FnOnce(LeaseKey, FencingToken) -> Completion,
    ) -> Result<CompletionResult, MetaError> {
        let Some(key) = self.key.take() else { return Err(MetaError::Refused(Refusal::LeaseLost)) };
        let completion = build(key.clone(), self.token);
        let mut attempt = 0;
        loop {
            match self.session.leases.complete(completion.clone()).await {
                // After an answer that was lost, "lease lost" may mean that the first try was recorded.
                Err(error) if attempt + 1 < COMPLETE_ATTEMPTS && error.code().is_retryable() => {
                    tokio::time::sleep(COMPLETE_PAUSE * 2u32.pow(attempt)).await;
                    attempt += 1;
                }
                Err(error) if error.code().is_retryable() => {
                    // The lease may still be held while the session lives, so it is released on drop.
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
        // Without a runtime the process is ending, and the lease ends with the session.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let id = self.id;
            runtime.spawn(async move {
                // A lease that is not released blocks other gateways until the session ends, and a session survives
                // outages.
                while let Err(error) = session.leases.release(&key, token).await {
                    debug!(%error, "a lease could not be released: this is tried again");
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
#[path = "leases_tests.rs"]
mod tests;
