//! Wraps the metadata client of a gateway and records its calls and their results.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use roadstead_proto::cache::lease::{AcquireRequest, Acquired, Completion, LeaseKey, SessionId};
use roadstead_proto::epoch::{FencingToken, Revision};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::fleet::{Fleet, Registration, Report};
use roadstead_proto::metadata::outcome::{CompletionResult, Outcome, WatchEvent};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery, Leases, MetaError, MetaStore, Watch};
use tokio::sync::mpsc;

use crate::history::{Counter, EventKind, Recorder};
use crate::sabotage::Sabotage;

pub(crate) struct Recording<M> {
    inner: Arc<M>,
    recorder: Recorder,
    calls: Counter,
    sabotage: Option<Sabotage>,
    is_outage: AtomicBool,
}

impl<M> Recording<M> {
    pub(crate) fn new(inner: Arc<M>, recorder: Recorder, calls: Counter, sabotage: Option<Sabotage>) -> Self {
        Self { inner, recorder, calls, sabotage, is_outage: AtomicBool::new(false) }
    }

    fn set_outage(&self, is_outage: bool) {
        if self.is_outage.swap(is_outage, Ordering::Relaxed) != is_outage {
            self.recorder.record(EventKind::MetadataOutage(is_outage));
        }
    }

    /// Runs a call that tells the gateway whether the metadata takes writes. The gateway gives up on a keep-alive that hangs, so a
    /// call that is dropped has failed too.
    async fn observed<T>(&self, call: impl Future<Output = Result<T, MetaError>>) -> Result<T, MetaError> {
        struct Unanswered<'a, M>(&'a Recording<M>);
        impl<M> Drop for Unanswered<'_, M> {
            fn drop(&mut self) {
                self.0.set_outage(true);
            }
        }
        let unanswered = Unanswered(self);
        let answer = call.await;
        if matches!(answer, Ok(_) | Err(MetaError::Refused(_))) {
            std::mem::forget(unanswered);
        }
        answer
    }
}

impl<M> Recording<M> {
    fn sabotaged(&self, answer: Result<Acquired, MetaError>) -> Result<Acquired, MetaError> {
        match (self.sabotage, answer) {
            (Some(Sabotage::EveryGatewayLeads), Ok(Acquired::Held(_))) => {
                Ok(Acquired::Granted(FencingToken(1_000_000 + self.calls.next())))
            }
            (Some(Sabotage::OneToken), Ok(Acquired::Granted(_))) => Ok(Acquired::Granted(FencingToken(7))),
            (_, answer) => answer,
        }
    }
}

pub(crate) fn revision_of(event: &WatchEvent) -> u64 {
    match event {
        WatchEvent::Changed(change) => change.revision.0,
        WatchEvent::Progress(revision) => revision.0,
    }
}

#[async_trait]
impl<M: MetaStore> MetaStore for Recording<M> {
    async fn read(&self, query: AnyQuery, consistency: Consistency) -> Result<AnyAnswer, MetaError> {
        self.inner.read(query, consistency).await
    }

    async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        let removal = match &command {
            Command::EvictObjects(_) => Some("evicted"),
            Command::RetireObjects { .. } => Some("retired"),
            _ => None,
        };
        let outcome = self.inner.propose(command).await;
        if let Some(removal) = removal {
            self.recorder.record(EventKind::Removed(removal));
        }
        outcome
    }

    async fn watch(&self, after: Revision) -> Result<Watch, MetaError> {
        let mut watch = self.inner.watch(after).await?;
        let recorder = self.recorder.clone();
        let watcher = format!("{}#{}", recorder.host(), self.calls.next());
        recorder.record(EventKind::WatchStarted { watcher: watcher.clone(), after: after.0 });
        let is_sabotaged = self.sabotage == Some(Sabotage::RepeatedEvents);
        let (sender, receiver) = mpsc::channel(16);
        tokio::spawn(async move {
            loop {
                let event = watch.next().await;
                if let Ok(event) = &event {
                    recorder.record(EventKind::Notified { watcher: watcher.clone(), revision: revision_of(event) });
                }
                let is_over = event.is_err();
                if is_sabotaged && event.is_ok() {
                    recorder.record(EventKind::Notified { watcher: watcher.clone(), revision: 0 });
                }
                if sender.send(event).await.is_err() || is_over {
                    return;
                }
            }
        });
        Ok(Watch::relay(receiver))
    }
}

#[async_trait]
impl<M: Leases> Leases for Recording<M> {
    async fn open_session(&self, registration: &Registration) -> Result<SessionId, MetaError> {
        self.observed(self.inner.open_session(registration)).await
    }

    async fn keep_alive(&self, session: SessionId, report: &Report) -> Result<Fleet, MetaError> {
        let answer = self.observed(self.inner.keep_alive(session, report)).await;
        if answer.is_ok() {
            self.set_outage(false);
        }
        if matches!(answer, Err(MetaError::Refused(Refusal::NoSession))) {
            self.recorder.record(EventKind::SessionLost);
        }
        answer
    }

    async fn close_session(&self, session: SessionId) -> Result<(), MetaError> {
        self.inner.close_session(session).await
    }

    async fn acquire(&self, request: AcquireRequest) -> Result<Acquired, MetaError> {
        let call = self.calls.next();
        let key = format!("{:?}", request.key);
        self.recorder.record(EventKind::AcquireRequested { call, key: key.clone() });
        let answer = self.sabotaged(self.observed(self.inner.acquire(request)).await);
        self.recorder.record(match &answer {
            Ok(Acquired::Granted(token)) => EventKind::Granted { call, key, token: token.0 },
            _ => EventKind::NotGranted { call },
        });
        if matches!(answer, Err(MetaError::Refused(Refusal::NoSession))) {
            self.recorder.record(EventKind::SessionLost);
        }
        answer
    }

    async fn complete(&self, completion: Completion) -> Result<CompletionResult, MetaError> {
        let call = self.calls.next();
        let key = format!("{:?}", completion.key);
        self.recorder.record(EventKind::CompleteRequested { call, key, token: completion.token.0 });
        let answer = self.inner.complete(completion).await;
        let accepted = match &answer {
            Ok(_) => Some(true),
            Err(MetaError::Refused(_)) => Some(false),
            Err(_) => None,
        };
        self.recorder.record(EventKind::Completed { call, accepted });
        answer
    }

    async fn release(&self, key: &LeaseKey, token: FencingToken) -> Result<(), MetaError> {
        self.inner.release(key, token).await
    }

    async fn await_release(&self, key: &LeaseKey, token: FencingToken, patience: Duration) -> Result<bool, MetaError> {
        self.inner.await_release(key, token, patience).await
    }
}
