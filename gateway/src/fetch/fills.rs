//! The running fills of this gateway. Requests for the same blob of a source share one.
//!
//! The task of a fill belongs to no client. It runs until the blob is complete and stored, or has failed:
//!
//! ```text
//!            ┌────────────── the peer breaks off, hands over, ... ──────────────┐
//!            ▼                                                                  │
//!     coordinator ──► lead: from the upstream, and into object storage ─────────┤
//!                └──► follow: from the gateway that leads ──────────────────────┘
//!                └──► object storage: what is still missing
//!                                      received bytes and their hash are kept
//! ```

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use roadstead_proto::domain::digest::Digest;
use roadstead_proto::domain::epoch::FencingToken;
use roadstead_proto::domain::image::RepositoryName;
use roadstead_proto::domain::registry::{GroupId, UpstreamId};
use roadstead_proto::domain::upstream::SourceId;
use roadstead_proto::trace::{self, Span, SpanKind};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::FetchContext;
use super::access::ContentAccessChecker;
use super::coordinator::{Coordination, Coordinator, OtherDownloads, Role};
use super::download_limits::DownloadLimits;
use super::error::{FetchError, upstream_fault};
use super::fill::Fill;
use super::fill::error::FillError;
use super::fill::intake::Intake;
use super::fill::priority::FillPriority;
use super::fill::spool::{SpoolError, SpoolReader, SpoolSpace};
use super::follow::Follower;
use super::lead::Leader;
use super::read_stored::read_stored;
use super::target::BlobTarget;
use crate::api::Download;
use crate::loop_detection;
use crate::steps;
use crate::upstream::circuit_breakers::Circuit;

/// The last part is set for the fill of a repository that was not admitted to the shared one.
type FillKey = (SourceId, Digest, Option<(UpstreamId, RepositoryName)>);

/// Starts fills and keeps the running ones.
pub(crate) struct Fills {
    running: Mutex<HashMap<FillKey, Arc<Fill>>>,
    space: SpoolSpace,
    leader: Leader,
    follower: Follower,
    limits: DownloadLimits,
    tasks: TaskTracker,
}

/// A request that takes part in a fill.
pub(super) struct JoinedFill {
    pub(super) fill: Arc<Fill>,
    /// Set if the request has access. Its position is tracked by the spool.
    pub(super) reader: Option<SpoolReader>,
    /// Whether this request started the fill.
    pub(super) is_first: bool,
}

/// Removes the fill from the running ones when its task ends, also after a panic.
struct FillGuard {
    fills: Arc<Fills>,
    fill: Arc<Fill>,
}

impl Drop for FillGuard {
    fn drop(&mut self) {
        if self.fill.has_no_bytes() && !self.fill.is_refused() {
            self.fills.leader.metadata.failures.download_failed(self.fill.target().entry());
        }
        self.fills.remove(&self.fill);
        // Takes effect only if the task ended without a result: a final state stays.
        self.fill.abandon();
        self.fill.priority().end();
    }
}

fn key(target: &BlobTarget, is_not_admitted: bool) -> FillKey {
    (target.source(), target.digest, is_not_admitted.then(|| (target.view.upstream.id, target.repository.clone())))
}

impl Fills {
    pub(super) fn new(context: &FetchContext, access: Arc<ContentAccessChecker>, space: SpoolSpace) -> Self {
        let FetchContext { client, store, regions, objects, metadata, session, timeouts, dialer, .. } = context.clone();
        let FetchContext { snapshots, recorder, random, metrics, tasks, .. } = context.clone();
        let draining = CancellationToken::new();
        let coordinator = Arc::new(Coordinator {
            session,
            dialer: dialer.clone(),
            metadata: Arc::clone(&metadata),
            snapshots,
            access: Arc::clone(&access),
            random,
        });
        let follower = Follower {
            dialer,
            store: Arc::clone(&store),
            access: Arc::clone(&access),
            coordinator: Arc::clone(&coordinator),
            metrics,
            draining: draining.clone(),
        };
        let leader =
            Leader { client, regions, metadata, store, recorder, access, coordinator, objects, timeouts, draining };
        Self { running: Mutex::default(), space, leader, follower, limits: DownloadLimits::new(), tasks }
    }

    /// Prepares for the end of the process: prefetches are cancelled, client fills run to their end.
    pub(super) fn drain(&self) {
        self.leader.draining.cancel();
    }

    /// Waits until few enough downloads are running for a prefetch to start.
    pub(super) async fn quiet(&self) {
        self.limits.quiet().await;
    }

    fn running(&self) -> MutexGuard<'_, HashMap<FillKey, Arc<Fill>>> {
        // A poisoned lock stays usable: every critical section only inserts or removes.
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The running fill of a digest from a source.
    pub(super) fn find(&self, source: &SourceId, digest: &Digest) -> Option<Arc<Fill>> {
        self.running().get(&(source.clone(), *digest, None)).cloned()
    }

    /// The fills that visible groups have started and that have received bytes, oldest first.
    pub(crate) fn downloads(&self, is_visible: impl Fn(GroupId) -> bool) -> Vec<Download> {
        let mut fills: Vec<Arc<Fill>> = self.running().values().cloned().collect();
        fills.retain(|fill| is_visible(fill.target().requester.group) && fill.transferred().0 > 0);
        fills.sort_by_key(|fill| fill.requested_at);
        let download = |fill: &Arc<Fill>| {
            let BlobTarget { view, repository, digest, size, .. } = fill.target();
            // Readers have no group. If other groups take part, only the accounts of the visible ones are counted.
            let groups = fill.requesters().groups();
            let visible = groups.iter().filter(|group| is_visible(**group)).count();
            let clients = if visible == groups.len() { fill.clients() } else { visible };
            Download {
                image: repository.to_string(),
                digest: digest.to_string(),
                upstream_id: view.upstream.id.0,
                upstream: view.upstream.settings.name.clone(),
                received_bytes: fill.transferred().0,
                total_bytes: fill.size().or(*size),
                duration_ms: u64::try_from(fill.requested_at.elapsed().as_millis()).unwrap_or(u64::MAX),
                clients: clients as u64,
            }
        };
        fills.iter().map(download).collect()
    }

    /// Removes a fill from the running ones, unless another one has replaced it.
    pub(super) fn remove(&self, fill: &Arc<Fill>) {
        let mut running = self.running();
        for repository in [None, key(fill.target(), true).2] {
            let key = (fill.source.clone(), fill.digest(), repository);
            if running.get(&key).is_some_and(|current| Arc::ptr_eq(current, fill)) {
                running.remove(&key);
            }
        }
    }

    /// Starts a prefetch. `None` if the blob is already downloading.
    pub(super) fn prefetch(
        self: &Arc<Self>,
        target: &BlobTarget,
        size: u64,
        unreadable: Option<FencingToken>,
    ) -> Option<Arc<Fill>> {
        if self.running().contains_key(&key(target, false)) {
            return None;
        }
        // The reader is dropped at once, so that the spool never waits for it.
        let others = OtherDownloads::replacing(unreadable);
        let joined = self.join_or_start(target, FillPriority::prefetch(size), others, false).ok()?;
        joined.is_first.then_some(joined.fill)
    }

    /// Starts a fill for another gateway while no leases are granted, or returns the running one.
    pub(super) fn lead_for_peer(self: &Arc<Self>, target: &BlobTarget) -> Option<Arc<Fill>> {
        // The reader is dropped at once: the other gateway attaches its own.
        self.join_or_start(target, FillPriority::client(), OtherDownloads::chosen(), false)
            .ok()
            .map(|joined| joined.fill)
    }

    /// Joins the running fill of a digest from a source, or starts one. A client that joins a prefetch turns it into a
    /// client fill. With a copy in another region, the upstream may not be needed, so its circuit breaker is ignored.
    pub(super) fn join_or_start(
        self: &Arc<Self>,
        target: &BlobTarget,
        priority: FillPriority,
        mut others: OtherDownloads,
        has_copy: bool,
    ) -> Result<JoinedFill, FetchError> {
        let view = &target.view;
        let key = key(target, others.is_not_admitted);
        let joined = {
            let mut running = self.running();
            let current = running.get(&key);
            if let Some(fill) = current
                && fill.spool().has_beginning()
                && target.may_share(&fill.target().view, &fill.target().repository)
            {
                fill.requesters().add(&target.requester);
                if !priority.began_as_prefetch() {
                    fill.priority().promote();
                }
                // What another repository downloads is not shown.
                if fill.target().is_of(view.upstream.id, &target.repository) {
                    trace::step(|| steps::joined_download(&view.upstream.settings.name));
                }
                // The spool must not wait for a reader that has no access yet.
                let has_access = fill.admits(view.upstream.id, &target.repository);
                let reader = has_access.then(|| fill.spool().attach()).flatten();
                return Ok(JoinedFill { fill: Arc::clone(fill), reader, is_first: false });
            }
            if !has_copy && let Some(fault) = self.leader.client.open_fault(view, Circuit::Blobs, &target.requester) {
                return Err(upstream_fault(view, fault));
            }
            // The running fill has dropped its beginning, or this repository may not read it.
            others.is_separate |= current.is_some() || others.is_not_admitted;
            let fill = Arc::new(Fill::new(
                target.clone(),
                self.leader.metadata.generation(),
                self.space.spool(target.requester.group),
                priority,
            ));
            let reader = fill.spool().attach().ok_or(FillError::Spool(SpoolError::Passed))?;
            running.insert(key, Arc::clone(&fill));
            JoinedFill { fill, reader: Some(reader), is_first: true }
        };
        let fill = Arc::clone(&joined.fill);
        let draining = self.leader.draining.clone();
        let abandoned_prefetch = async move {
            draining.cancelled().await;
            if !fill.priority().is_prefetch() {
                std::future::pending::<()>().await;
            }
        };
        // Made before the task, which may be abandoned before it runs at all.
        let guard = FillGuard { fills: Arc::clone(self), fill: Arc::clone(&joined.fill) };
        self.tasks.spawn(trace::carried(loop_detection::carried(async move {
            let mut span = Span::begin(SpanKind::Internal, || "download".to_owned());
            span.text("roadstead.digest", guard.fill.digest());
            tokio::select! {
                () = guard.fills.run(&guard.fill, others) => {}
                () = abandoned_prefetch => {}
            }
            span.end(guard.fill.failure());
        })));
        Ok(joined)
    }

    /// Runs a fill to its end.
    async fn run(&self, fill: &Fill, mut others: OtherDownloads) {
        let source = &fill.target().view.source;
        let mut slot = Some(self.limits.lead(fill.requesters(), source).await);
        let mut intake = Intake::new(fill, self.leader.timeouts.standstill);
        loop {
            let step = match self.leader.coordinator.role(fill, &mut others, intake.is_open()).await {
                Ok(Role::Lead(coordination)) => {
                    if slot.is_none() {
                        slot = Some(self.limits.lead(fill.requesters(), source).await);
                    }
                    fill.set_can_be_followed(Some(!matches!(coordination, Coordination::Uncoordinated)));
                    self.leader.lead(fill, coordination, &mut others, &mut intake).await
                }
                Ok(Role::Follow(peer)) => {
                    // A follower must not block downloads that this gateway leads: the gateway it follows may be
                    // waiting for one of them.
                    drop(slot.take());
                    let _following = self.limits.follow(fill.requesters(), source).await;
                    fill.set_can_be_followed(Some(false));
                    self.follower.follow(fill, &peer, &mut others, &mut intake).await
                }
                Ok(Role::ReadStored(content)) => {
                    let Leader { store, access, .. } = &self.leader;
                    read_stored(&**store, access, fill, *content, &mut others, &mut intake).await
                }
                Err(end) => return fill.enter(end),
            };
            if step.is_break() {
                return;
            }
            fill.set_can_be_followed(None);
        }
    }
}
