//! The metadata in this process: implements the traits of `roadstead-proto` on this member of the group.
//!
//! Reads run on the caller's task, not on the blocking pool: a read takes a few microseconds from redb's cache, less
//! than a switch to another thread and back (`benches/latency.rs` measures both).

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::TryStreamExt as _;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError};
use openraft::vote::RaftLeaderId;
use openraft::{Instant as _, LinearizerOption};
use roadstead_proto::cache::lease::{AcquireRequest, Acquired, Completion, LeaseKey, SESSION_TTL, SessionId};
use roadstead_proto::clock::Clock;
use roadstead_proto::epoch::{FencingToken, Revision};
use roadstead_proto::metadata::command::{Command, Proposal};
use roadstead_proto::metadata::fleet::{Fleet, Registration, Report};
use roadstead_proto::metadata::outcome::{CompletionResult, Outcome};
use roadstead_proto::metadata::query::{Consistency, Query, QueryResponse};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::Session;
use roadstead_proto::metadata::{self, Leases, MetaError, MetaStore, SnapshotPieces, Watch};
use roadstead_proto::offload::offload;
use roadstead_proto::trace::{Span, SpanKind};
use roadstead_state::rows::RowsError;
use roadstead_state::{query, read};
use tokio::time::timeout;

use crate::clock_skew::ClockSkew;
use crate::gateway_sessions::Sessions;
use crate::raft::compaction::Compactor;
use crate::raft::config::by_heartbeats;
use crate::raft::{ApplyAnswer, Group, Types, Write, export};
use crate::store::full_disk::Disk;
use crate::store::rows::is_unreadable;
use crate::store::state::{StateFile, View};
use crate::watch::Publisher;

/// How long a leader with an expired lease tries to reach its quorum before it refers a write to another member. A
/// reachable quorum responds within a few heartbeats.
const LEASE_CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// [`MetaStore`] and [`Leases`] on this member.
pub struct LocalMeta {
    pub(crate) group: Group,
    pub(crate) compactor: Arc<Compactor>,
    pub(crate) state: Arc<StateFile>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) sessions: Sessions,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) skew: Arc<ClockSkew>,
    /// How long a call waits for a quorum.
    pub(crate) quorum_timeout: Duration,
}

impl LocalMeta {
    /// A consistent view of the rows.
    async fn view(&self, consistency: Consistency) -> Result<View, MetaError> {
        if consistency == Consistency::Linearizable {
            self.confirm_leadership(by_heartbeats()).await?;
        }
        self.state.read().map_err(|error| MetaError::Unavailable(error.to_string()))
    }

    /// The open sessions, as this member knows them.
    pub(crate) async fn sessions(&self) -> Result<Vec<(SessionId, Session)>, MetaError> {
        read::sessions(self.view(Consistency::Local).await?.rows()).map_err(read_error)
    }

    /// The fleet with the `open` sessions, while this member leads in `term`.
    pub(crate) fn fleet_of(&self, term: u64, open: Vec<(SessionId, Session)>) -> Fleet {
        Fleet { wrong_clocks: self.skew.wrong_clocks(), ..self.sessions.fleet(term, open, self.clock.monotonic()) }
    }

    /// Runs a query, and also returns the revision of the state that it saw.
    pub(crate) async fn read_at(
        &self,
        query: Query,
        consistency: Consistency,
    ) -> Result<(QueryResponse, Revision), MetaError> {
        let view = self.view(consistency).await?;
        let scans = query.scans();
        let run = move || {
            let revision = revision(&view)?;
            Ok::<_, RowsError>((query::run(view.rows(), &query, revision)?, revision))
        };
        let response =
            if scans { offload(run).await.map_err(|error| MetaError::Unavailable(error.to_string()))? } else { run() };
        response.map_err(read_error)
    }

    /// The revision up to which this member has applied the log.
    pub(crate) fn applied(&self) -> Revision {
        Revision(self.state.applied_index().unwrap_or(0))
    }

    /// Waits up to `max_wait` until this member has applied `revision`. Returns whether it has.
    pub(crate) async fn wait_applied(&self, revision: Revision, max_wait: Duration) -> bool {
        if self.applied() >= revision {
            return true;
        }
        let wait = self.group.wait(Some(max_wait));
        wait.applied_index_at_least(Some(revision.0), "this member catches up").await.is_ok()
    }

    /// Returns once this member has applied everything that was committed when this was called.
    async fn confirm_leadership(&self, option: LinearizerOption) -> Result<(), MetaError> {
        match timeout(self.quorum_timeout, self.group.ensure_linearizable(option)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => Err(not_leader(&forward)),
            Ok(Err(RaftError::APIError(_))) => Err(MetaError::Unavailable("the leader reaches no quorum".to_owned())),
            Ok(Err(error)) => Err(MetaError::Unavailable(error.to_string())),
            Err(_) => Err(MetaError::Unavailable(self.no_quorum())),
        }
    }

    /// Appends one proposal. Returns once it is committed and applied here.
    async fn write(&self, proposal: Proposal) -> Result<ApplyAnswer, MetaError> {
        loop {
            match self.group.client_write(Write(proposal.clone())).await {
                Ok(response) => return Ok(response.data),
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => match forward.reason {
                    // This member leads, but has had no contact with a quorum for a while: its term has just begun, or
                    // the machine was suspended. Nothing was appended, so the write can be retried.
                    ForwardReason::LeaseExpired => {
                        let confirmed = timeout(LEASE_CONFIRM_TIMEOUT, self.confirm_leadership(by_lease())).await;
                        if !matches!(confirmed, Ok(Ok(()))) {
                            return Err(MetaError::NotLeader { leader: None });
                        }
                    }
                    _ => return Err(not_leader(&forward)),
                },
                // After any other error the outcome of the write is unknown.
                Err(error) => return Err(MetaError::Unavailable(error.to_string())),
            }
        }
    }

    fn no_quorum(&self) -> String {
        format!("no response from a quorum within {:?}", self.quorum_timeout)
    }

    fn is_only_voter(&self) -> bool {
        let id = self.group.metrics().borrow_watched().id;
        self.group.voter_ids().eq([id])
    }

    /// Fails if the disk of this member is full. Other members of the group may take writes meanwhile.
    fn check_disk(&self) -> Result<(), MetaError> {
        match self.disk.is_full() {
            false => Ok(()),
            true if self.is_only_voter() => Err(disk_full()),
            true => Err(MetaError::NotLeader { leader: None }),
        }
    }

    /// Returns once the disk is full and no other member could complete a write.
    async fn writes_blocked(&self) {
        self.disk.wait_until_full().await;
        if !self.is_only_voter() {
            std::future::pending::<()>().await;
        }
    }

    /// The term in which this member leads, or `None` if it does not.
    pub(crate) fn leader_term(&self) -> Option<u64> {
        self.group.as_leader().ok().map(|leader| leader.leader_id().term())
    }

    /// Whether a quorum responded to this member, the leader, recently.
    fn has_quorum_contact(&self) -> bool {
        let metrics = self.group.metrics().borrow_watched().clone();
        // On a slow line, the last answer is to a heartbeat of two round trips ago.
        let recent = SESSION_TTL / 2;
        self.is_only_voter() || metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < recent)
    }

    /// Ends expired sessions. One step of the leader's background job; does nothing on other members.
    ///
    /// # Errors
    /// Returns an error if the sessions could not be read or ended. The next step tries again.
    pub async fn end_expired_sessions(&self) -> Result<Vec<SessionId>, MetaError> {
        // Without a quorum, or with a full disk, no keep-alive is accepted, so missing keep-alives do not prove that a
        // gateway is dead.
        let accepts_keep_alives = !self.disk.is_full() && self.has_quorum_contact();
        let Some(term) = self.leader_term().filter(|_| accepts_keep_alives) else {
            self.sessions.clear();
            return Ok(Vec::new());
        };
        let open: Vec<_> = self.sessions().await?.into_iter().map(|(id, _)| id).collect();
        let expired = self.sessions.expired(term, self.clock.monotonic(), &open);
        if !expired.is_empty() {
            tracing::info!(sessions = ?expired, "ending expired sessions");
            self.propose(Command::EndSessions(expired.clone())).await?;
        }
        Ok(expired)
    }
}

/// Leadership is confirmed by the lease while that is fresh, otherwise by a round of heartbeats.
fn by_lease() -> LinearizerOption {
    LinearizerOption::new(None, true)
}

/// Distinguishes an unreadable store from a damaged one, also in the response to the client.
fn read_error(error: RowsError) -> MetaError {
    let cause = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
    tracing::error!(%error, cause, "failed to read the metadata");
    if is_unreadable(&error) {
        MetaError::Unavailable(error.to_string())
    } else {
        MetaError::Damaged(error.to_string())
    }
}

fn disk_full() -> MetaError {
    MetaError::Unavailable("the disk of the metadata is full; changes are possible once there is free space".to_owned())
}

fn not_leader(forward: &ForwardToLeader<Types>) -> MetaError {
    MetaError::NotLeader { leader: forward.leader_node.as_ref().map(|node| node.addr.clone()) }
}

fn revision(view: &View) -> Result<Revision, RowsError> {
    let applied = view.applied().map_err(RowsError::new)?;
    Ok(Revision(applied.map_or(0, |applied| applied.index)))
}

#[async_trait]
impl MetaStore for LocalMeta {
    async fn read(&self, query: Query, consistency: Consistency) -> Result<QueryResponse, MetaError> {
        let span = Span::begin(SpanKind::Internal, || "metadata read".to_owned());
        let (response, _) = self.read_at(query, consistency).await?;
        span.end(None);
        Ok(response)
    }

    async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        let span = Span::begin(SpanKind::Internal, || "metadata write".to_owned());
        let proposal = Proposal { at: self.clock.now(), command };
        self.check_disk()?;
        let result = tokio::select! {
            result = timeout(self.quorum_timeout, self.write(proposal)) => result,
            () = self.writes_blocked() => return Err(disk_full()),
        };
        let result = result.map_err(|_| MetaError::Unavailable(self.no_quorum()))??;
        span.end(None);
        let applied =
            result.0.ok_or_else(|| MetaError::Damaged("raft returned no outcome for a proposal".to_owned()))?;
        Ok(applied.outcome?)
    }

    async fn watch(&self, after: Revision) -> Result<Watch, MetaError> {
        if !self.wait_applied(after, self.quorum_timeout).await {
            let applied = self.applied().0;
            return Err(MetaError::Unavailable(format!(
                "this node has applied revision {applied}, not yet {}",
                after.0
            )));
        }
        self.publisher.watch(after)
    }

    async fn snapshot(&self) -> Result<SnapshotPieces, MetaError> {
        let pieces = export::pieces(self.view(Consistency::Linearizable).await?);
        Ok(Box::pin(pieces.map_err(|error| MetaError::Damaged(error.to_string()))))
    }
}

#[async_trait]
impl Leases for LocalMeta {
    async fn open_session(&self, registration: &Registration) -> Result<SessionId, MetaError> {
        metadata::open_session(self, registration).await
    }

    /// Changes only the leader's memory. The leader first confirms by its lease (or by a round of heartbeats if the
    /// lease is not fresh) that it still leads. Otherwise a gateway that is partitioned together with an old leader
    /// would trust a session that the new leader has ended.
    async fn keep_alive(&self, session: SessionId, report: &Report) -> Result<Fleet, MetaError> {
        // Otherwise a gateway would trust a session under which it gets no lease.
        self.check_disk()?;
        self.confirm_leadership(by_lease()).await?;
        let term = self.leader_term().ok_or(MetaError::NotLeader { leader: None })?;
        let open = self.sessions().await?;
        let (_, own) = open.iter().find(|(id, _)| *id == session).ok_or(Refusal::NoSession)?;
        self.skew.record(format!("gateway {}", own.gateway), report.time);
        self.sessions.record_keep_alive(term, session, report, self.clock.monotonic());
        Ok(self.fleet_of(term, open))
    }

    async fn close_session(&self, session: SessionId) -> Result<(), MetaError> {
        self.propose(Command::EndSessions(vec![session])).await.map(drop)
    }

    async fn acquire(&self, request: AcquireRequest) -> Result<Acquired, MetaError> {
        metadata::acquire(self, request).await
    }

    async fn complete(&self, completion: Completion) -> Result<CompletionResult, MetaError> {
        metadata::complete(self, completion).await
    }

    async fn release(&self, key: &LeaseKey, token: FencingToken) -> Result<(), MetaError> {
        self.propose(Command::Release { key: key.clone(), token }).await.map(drop)
    }

    async fn await_release(&self, key: &LeaseKey, token: FencingToken, max_wait: Duration) -> Result<bool, MetaError> {
        let wait = async {
            // The token is the revision of the grant. A member that has not applied that revision does not know the
            // lease yet.
            if !self.wait_applied(Revision(token.0), max_wait).await {
                return Ok(false);
            }
            let mut metrics = self.group.metrics();
            loop {
                let lease = read::lease(self.view(Consistency::Local).await?.rows(), key).map_err(read_error)?;
                if lease.is_none_or(|lease| lease.token != token) {
                    return Ok(true);
                }
                if metrics.changed().await.is_err() {
                    return Err(MetaError::Unavailable("the node has stopped".to_owned()));
                }
            }
        };
        timeout(max_wait, wait).await.unwrap_or(Ok(false))
    }
}
