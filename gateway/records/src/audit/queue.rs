//! Accepts audit records. A pull never waits here: if the queue is full, its record is dropped and counted.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authentication::Principal;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::time::{Monotonic, Timestamp};
use roadstead_storage::object::SegmentKind;
use tokio::sync::{mpsc, oneshot};

use super::checkpoint::{ChangeUnderWay, ChangesUnderWay, Checkpoint, CheckpointRequest, CheckpointRequests, Purpose};
use super::gaps::{GapCause, Losses};
use super::record::{AuditedPull, ChangeRecord, Problem, PullOutcome, PullRecord};
use super::space_limit::AuditSpace;
use crate::metrics::RecordMetrics;

/// Most audit records that wait to be written, some 500 bytes each. Further ones are dropped: a pull never waits for
/// its record.
pub(super) const AUDIT_QUEUE: usize = 16_384;

/// How long a search waits for the writer. It then goes on with the records that are on the disk.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub(super) enum QueuedEvent {
    Pull(Box<PullRecord>),
    Change(Box<ChangeRecord>),
    /// A change that affects access. It always gets its own record, and is never merged with others.
    AccessChange(Box<ChangeRecord>),
}

impl QueuedEvent {
    pub(super) fn kind(&self) -> SegmentKind {
        match self {
            Self::Pull(_) => SegmentKind::Pulls,
            Self::Change(_) | Self::AccessChange(_) => SegmentKind::Changes,
        }
    }

    pub(super) fn at(&self) -> Timestamp {
        match self {
            Self::Pull(record) => record.at,
            Self::Change(record) | Self::AccessChange(record) => record.at,
        }
    }

    pub(super) fn is_signed_in(&self) -> bool {
        match self {
            Self::Pull(record) => matches!(record.pull.principal, Principal::Authenticated(_)),
            Self::Change(record) | Self::AccessChange(record) => !record.is_refused_sign_in(),
        }
    }

    /// The bytes that were sent for a pull.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Pull(record) => record.bytes,
            Self::Change(_) | Self::AccessChange(_) => 0,
        }
    }
}

fn size_of_record(record: &ChangeRecord) -> u64 {
    record.clone().line("").encode().len() as u64
}

/// Sends records to the writer task.
pub struct AuditLog {
    pub(super) losses: Arc<Losses>,
    pub(super) checkpoints: Arc<CheckpointRequests>,
    pub(super) changes_under_way: Arc<ChangesUnderWay>,
    events: mpsc::Sender<QueuedEvent>,
    space: Arc<AuditSpace>,
    clock: Arc<dyn Clock>,
    metrics: RecordMetrics,
}

impl AuditLog {
    /// Returns the log and the receiver for its writer.
    pub(super) fn new(
        space: Arc<AuditSpace>,
        clock: Arc<dyn Clock>,
        metrics: RecordMetrics,
    ) -> (Self, mpsc::Receiver<QueuedEvent>) {
        let (events, records) = mpsc::channel(AUDIT_QUEUE);
        (
            Self {
                losses: Arc::default(),
                checkpoints: Arc::default(),
                changes_under_way: Arc::default(),
                events,
                space,
                clock,
                metrics,
            },
            records,
        )
    }

    /// The size of the log in the object store, and its limit.
    pub fn space(&self) -> &AuditSpace {
        &self.space
    }

    /// Waits until everything that this gateway has recorded or counted can be found by a search.
    pub async fn flush(&self) {
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.checkpoint(Purpose::Search, drop)).await;
    }

    /// Returns the result of `then`, which the writer calls once it has caught up. Never returns after the writer's end.
    pub(crate) async fn checkpoint<T: Send + 'static>(
        &self,
        purpose: Purpose,
        then: impl FnOnce(Checkpoint) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, answer) = oneshot::channel();
        let then = Box::new(move |checkpoint| drop(sender.send(then(checkpoint))));
        self.checkpoints.waiting.lock().push(CheckpointRequest { purpose, then });
        self.checkpoints.added.notify_one();
        answer.await.ok()
    }

    /// To be called before a change is proposed, and kept until it is recorded. If the process is killed in between, the
    /// change lies in the gap that the crash leaves.
    pub fn begin_change(&self) -> ChangeUnderWay {
        self.changes_under_way.begin(self.clock.now())
    }

    /// Records the end of a pull. `bytes` were sent since its previous record.
    pub fn pull(&self, pull: AuditedPull, outcome: PullOutcome, bytes: u64) {
        self.record(pull, outcome, bytes, false, None);
    }

    /// Like [`Self::pull`], for a request that has failed.
    pub(crate) fn failure(&self, pull: AuditedPull, outcome: PullOutcome, bytes: u64, problem: Arc<dyn Problem>) {
        self.record(pull, outcome, bytes, false, Some(problem));
    }

    /// Writes an interim record for a download that is still running. `bytes` were sent since its previous record.
    pub(super) fn progress(&self, pull: &AuditedPull, outcome: &PullOutcome, bytes: u64) {
        self.record(pull.clone(), outcome.clone(), bytes, true, None);
    }

    fn record(
        &self,
        pull: AuditedPull,
        outcome: PullOutcome,
        bytes: u64,
        is_partial: bool,
        problem: Option<Arc<dyn Problem>>,
    ) {
        let at = self.clock.now();
        let duration = pull.began.elapsed();
        let record = PullRecord { pull, outcome, at, bytes, duration, is_partial, retries: 0, problem };
        self.send(QueuedEvent::Pull(Box::new(record)));
    }

    /// The monotonic time of the clock that the audit log uses.
    pub(super) fn monotonic(&self) -> Monotonic {
        self.clock.monotonic()
    }

    /// Records a change of the configuration. Such records are rare and must not be dropped, so this waits while the
    /// queue is full.
    pub async fn change(&self, record: ChangeRecord) {
        self.send_change(QueuedEvent::Change(Box::new(record))).await;
    }

    /// Records a configuration change that affects access. It is never merged with other records. Its size counts
    /// towards the daily audit quota of the group (tenant) `by`.
    pub async fn access_change(&self, record: ChangeRecord, by: Option<GroupId>) {
        self.access_changes(vec![record], by).await;
    }

    /// Like [`Self::access_change`], but waits for the disk only once.
    pub async fn access_changes(&self, records: Vec<ChangeRecord>, by: Option<GroupId>) {
        for record in records {
            if let Some(group) = by {
                self.space.add_access_change(Day::of(self.clock.now()), group, size_of_record(&record));
            }
            self.send_change(QueuedEvent::AccessChange(Box::new(record))).await;
        }
        // The records must survive a crash that follows the response.
        self.flush().await;
    }

    /// Whether a group (tenant) has enough of its daily audit quota left to record another change that affects access.
    /// Changes of rules have the largest records, so they may use only half of the quota. The rest stays available for
    /// urgent changes, such as replacing a password.
    pub fn has_room_for_change(&self, group: GroupId, has_rules: bool) -> bool {
        self.has_room_after(group, 0, has_rules)
    }

    /// Whether the group would have room for each of these changes, after the ones before it.
    pub fn has_room_for_changes(&self, group: GroupId, records: &[ChangeRecord]) -> bool {
        let mut earlier = 0;
        records.iter().all(|record| {
            let has_room = self.has_room_after(group, earlier, record.change.rules.is_some());
            earlier += size_of_record(record);
            has_room
        })
    }

    fn has_room_after(&self, group: GroupId, bytes: u64, has_rules: bool) -> bool {
        let (used, allowed) = self.space.add_access_change(Day::of(self.clock.now()), group, 0);
        let quota = if has_rules { allowed / 2 } else { allowed };
        used + bytes < quota
    }

    async fn send_change(&self, event: QueuedEvent) {
        if self.events.send(event).await.is_err() {
            self.metrics.audit_dropped.add("queue", 1);
        }
    }

    pub(super) fn send(&self, event: QueuedEvent) {
        // Anonymous pulls may fill only three quarters of the queue, so that they cannot crowd out the records of
        // signed-in clients.
        let has_room = event.is_signed_in() || self.events.capacity() > AUDIT_QUEUE / 4;
        let (kind, at) = (event.kind(), event.at());
        if !has_room || self.events.try_send(event).is_err() {
            self.losses.add(kind, GapCause::Queue, at);
            self.metrics.audit_dropped.add("queue", 1);
        }
    }
}
