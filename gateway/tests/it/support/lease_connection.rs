//! The connection of one gateway to the leases. Tests can record and delay its calls.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use roadstead_proto::cache::lease::{AcquireRequest, Acquired, Completion, LeaseKey, SessionId};
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::metadata::fleet::{Fleet, Registration, Report};
use roadstead_proto::metadata::outcome::CompletionResult;
use roadstead_proto::metadata::{Leases, MetaError};
use roadstead_state::memory::InMemoryMeta;
use tokio::sync::watch;

use crate::support::gateway::GatewayFixture;

pub(crate) struct LeaseConnection {
    meta: Arc<InMemoryMeta>,
    is_silent: watch::Sender<bool>,
    granted: Mutex<Vec<FencingToken>>,
    completed: Mutex<Vec<FencingToken>>,
    writes: AtomicUsize,
    next_delay: Mutex<Option<Duration>>,
}

impl LeaseConnection {
    pub(crate) fn of(gateway: &GatewayFixture) -> Arc<Self> {
        let granted = Mutex::default();
        let completed = Mutex::default();
        let is_silent = watch::Sender::new(false);
        Arc::new(Self {
            meta: Arc::clone(&gateway.meta),
            is_silent,
            granted,
            completed,
            writes: AtomicUsize::new(0),
            next_delay: Mutex::default(),
        })
    }

    /// Delays the next request for a lease, as an election does.
    pub(crate) fn delay_next_request(&self, delay: Duration) {
        *self.next_delay.lock().unwrap() = Some(delay);
    }

    /// While it is silent, heartbeats are held, so the gateway does not learn that its session has ended.
    pub(crate) fn is_silent(&self, is_silent: bool) {
        self.is_silent.send_replace(is_silent);
    }

    /// The fencing tokens of the leases granted over it.
    pub(crate) fn granted(&self) -> Vec<FencingToken> {
        self.granted.lock().unwrap().clone()
    }

    /// The fencing tokens of all completions, whether they succeeded or not.
    pub(crate) fn completed(&self) -> Vec<FencingToken> {
        self.completed.lock().unwrap().clone()
    }

    /// How often a lease was requested, completed or released. Each is an entry in the Raft log.
    pub(crate) fn writes(&self) -> usize {
        self.writes.load(Ordering::SeqCst)
    }
}

#[async_trait]
impl Leases for LeaseConnection {
    async fn open_session(&self, registration: &Registration) -> Result<SessionId, MetaError> {
        self.meta.open_session(registration).await
    }

    async fn keep_alive(&self, session: SessionId, report: &Report) -> Result<Fleet, MetaError> {
        self.is_silent.subscribe().wait_for(|is_silent| !is_silent).await.unwrap();
        self.meta.keep_alive(session, report).await
    }

    async fn close_session(&self, session: SessionId) -> Result<(), MetaError> {
        self.meta.close_session(session).await
    }

    async fn acquire(&self, request: AcquireRequest) -> Result<Acquired, MetaError> {
        let delay = self.next_delay.lock().unwrap().take();
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }

        self.writes.fetch_add(1, Ordering::SeqCst);
        let is_of_a_blob = matches!(request.key, LeaseKey::Blob { .. });
        let acquired = self.meta.acquire(request).await?;
        if let (Acquired::Granted(token), true) = (&acquired, is_of_a_blob) {
            self.granted.lock().unwrap().push(*token);
        }
        Ok(acquired)
    }

    async fn complete(&self, completion: Completion) -> Result<CompletionResult, MetaError> {
        self.writes.fetch_add(1, Ordering::SeqCst);
        self.completed.lock().unwrap().push(completion.token);
        self.meta.complete(completion).await
    }

    async fn release(&self, key: &LeaseKey, token: FencingToken) -> Result<(), MetaError> {
        self.writes.fetch_add(1, Ordering::SeqCst);
        self.meta.release(key, token).await
    }

    async fn await_release(&self, key: &LeaseKey, token: FencingToken, timeout: Duration) -> Result<bool, MetaError> {
        self.meta.await_release(key, token, timeout).await
    }
}
