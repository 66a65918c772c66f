//! Reads and writes the metadata through the raft member in this process, by implementing the metadata traits of
//! `roadstead-proto`.
//!
//! Reads run on the caller's task, not on the blocking pool: a read takes a few microseconds from redb's cache, less
//! than a switch to another thread and back (`benches/latency.rs` measures both).

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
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
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::Session;
use roadstead_proto::metadata::{self, Leases, MetaError, MetaStore, SnapshotPieces, Watch};
use roadstead_proto::metadata::{AnyAnswer, AnyQuery, ChangeFeed};
use roadstead_proto::offload::offload;
use roadstead_proto::records::allowances::{Allowance, NodeVolume};
use roadstead_proto::time::Timestamp;
use roadstead_proto::trace::{Span, SpanKind};
use roadstead_state::rows::RowsError;
use roadstead_state::{query, read};
use tokio::time::timeout;

use crate::blocking::blocking;
use crate::clock_skew::ClockSkew;
use crate::raft::config::by_heartbeats;
use crate::raft::{ApplyAnswer, RaftHandle, Types, Write, export};
use crate::sessions::Sessions;
use crate::store::full_disk::Disk;
use crate::store::rows::is_unreadable;
use crate::store::state::{StateFile, StateView};
use crate::store::volume;

/// If the raft leader's lease has expired when a write arrives, the leader tries for this long to confirm its
/// leadership with a quorum. It then tells the client to try another member. A reachable quorum responds within a few
/// heartbeats.
const LEASE_CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a measurement of the volume may take. A network volume that has lost its server never answers, and the
/// member's status must not wait for it.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(250);

/// Access to the metadata through the raft member in this process. Implements [`MetaStore`] and [`Leases`].
pub struct LocalMeta {
    pub(crate) group: RaftHandle,
    pub(crate) state: Arc<StateFile>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) directory: PathBuf,
    pub(crate) feed: Arc<ChangeFeed>,
    pub(crate) sessions: Sessions,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) skew: Arc<ClockSkew>,
    /// How long a call waits for a quorum.
    pub(crate) quorum_timeout: Duration,
    /// See [`Self::restored_at`]. It never changes once it is known, because a restore creates a new group.
    pub(crate) restored_at: OnceLock<Timestamp>,
}

impl LocalMeta {
    /// A point-in-time view of the metadata. For a linearizable read, this member first confirms that it is the raft
    /// leader.
    async fn view(&self, consistency: Consistency) -> Result<StateView, MetaError> {
        if consistency == Consistency::Linearizable {
            self.confirm_leadership(by_heartbeats()).await?;
        }
        self.state.read().map_err(unavailable)
    }

    /// The gateways that are registered in the cluster (their open sessions), according to this member's local state.
    pub(crate) async fn sessions(&self) -> Result<Vec<(SessionId, Session)>, MetaError> {
        let view = self.view(Consistency::Local).await?;
        read::sessions(view.rows()).map_err(read_error)
    }

    /// Returns the status of the connected gateways, which `open` lists. Also reports nodes and gateways with a skewed
    /// clock. The caller must be the raft leader of `term`.
    pub(crate) fn fleet_of(&self, term: u64, open: Vec<(SessionId, Session)>) -> Fleet {
        Fleet { wrong_clocks: self.skew.wrong_clocks(), ..self.sessions.fleet(term, open, self.clock.monotonic()) }
    }

    /// Runs a query. Also returns the revision (raft log index) of the state that was read.
    pub(crate) async fn read_at(
        &self,
        query: AnyQuery,
        consistency: Consistency,
    ) -> Result<(AnyAnswer, Revision), MetaError> {
        let view = self.view(consistency).await?;
        let scans = query.scans();
        let run = move || {
            let revision = revision(&view)?;
            Ok::<_, RowsError>((query::run(view.rows(), &query, revision)?, revision))
        };

        let response = if scans { offload(run).await.map_err(unavailable)? } else { run() };
        response.map_err(read_error)
    }

    /// When this member's group was restored from a backup; 0 if it never was. `None` while the member has no state.
    pub(crate) fn restored_at(&self) -> Option<Timestamp> {
        if let Some(restored_at) = self.restored_at.get() {
            return Some(*restored_at);
        }

        // The first thing that a member of a restored group applies is a snapshot, which includes the counters.
        let view = self.state.read().ok()?;
        view.applied().ok()??;
        let counters = read::counters(view.rows()).map_err(read_error).ok()?;
        Some(*self.restored_at.get_or_init(|| counters.restored_at))
    }

    /// This member's use of its volume. `None` if the volume does not respond.
    pub(crate) async fn volume(&self) -> Option<Allowance> {
        // Each attempt would block another thread.
        if self.disk.is_stalled() {
            return None;
        }
        let directory = self.directory.clone();
        timeout(MEASURE_TIMEOUT, blocking(move || volume::measure(&directory))).await.ok()?.ok()
    }

    /// The index of the last raft log entry that this member has applied.
    pub(crate) fn applied(&self) -> Revision {
        Revision(self.state.applied_index().unwrap_or(0))
    }

    /// Waits up to `max_wait` until this member has applied the raft log up to the index `revision`. Returns whether it
    /// has.
    pub(crate) async fn wait_applied(&self, revision: Revision, max_wait: Duration) -> bool {
        if self.applied() >= revision {
            return true;
        }
        let wait = self.group.wait(Some(max_wait));
        wait.applied_index_at_least(Some(revision.0), "this member is catching up").await.is_ok()
    }

    /// Confirms that this member is the raft leader, and waits until it has applied everything that was committed
    /// before the call.
    async fn confirm_leadership(&self, option: LinearizerOption) -> Result<(), MetaError> {
        match timeout(self.quorum_timeout, self.group.ensure_linearizable(option)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => Err(not_leader(&forward)),
            Ok(Err(RaftError::APIError(_))) => Err(unavailable("the leader cannot reach a quorum")),
            Ok(Err(error)) => Err(unavailable(error)),
            Err(_) => Err(self.no_quorum()),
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
                // Any error other than a redirect to the leader leaves it unknown whether the write was committed.
                Err(error) => return Err(unavailable(error)),
            }
        }
    }

    fn no_quorum(&self) -> MetaError {
        unavailable(format!("no response from a quorum within {:?}", self.quorum_timeout))
    }

    fn is_only_voter(&self) -> bool {
        let id = self.group.metrics().borrow_watched().id;
        self.group.voter_ids().eq([id])
    }

    /// Fails if the disk of this member is full or has stalled. In a group with other voters the error is `NotLeader`,
    /// so that the client tries another member.
    fn check_disk(&self) -> Result<(), MetaError> {
        let error = if self.disk.is_full() {
            disk_full()
        } else if self.disk.is_stalled() {
            unavailable("the metadata disk has stalled; repair its volume to allow changes again")
        } else {
            return Ok(());
        };

        if self.is_only_voter() {
            return Err(error);
        }
        Err(MetaError::NotLeader { leader: None })
    }

    /// Completes when the disk is full and this member is the only voter, so that no write can succeed. With other
    /// voters it never completes.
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
        // `last_quorum_acked` is the time at which the last acknowledged heartbeat was sent. On a slow network that can
        // be two round trips ago, so the limit is generous.
        let recent = SESSION_TTL / 2;
        self.is_only_voter() || metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < recent)
    }

    /// Ends the sessions of gateways that have stopped sending keep-alives, which releases their download leases. A
    /// background job calls this periodically. It does nothing unless this member is the raft leader.
    ///
    /// # Errors
    /// Returns an error if the sessions could not be read or ended. The job's next run tries again.
    pub async fn end_expired_sessions(&self) -> Result<Vec<SessionId>, MetaError> {
        // This member rejects keep-alives while it has no quorum or cannot write to its disk. It must not end sessions
        // then, because even healthy gateways would appear silent.
        let accepts_keep_alives = self.check_disk().is_ok() && self.has_quorum_contact();
        let term = if accepts_keep_alives { self.leader_term() } else { None };
        let Some(term) = term else {
            self.sessions.clear();
            return Ok(Vec::new());
        };

        let open: Vec<_> = self.sessions().await?.into_iter().map(|(id, _)| id).collect();
        let expired = self.sessions.expired(term, self.clock.monotonic(), &open);
        if !expired.is_empty() {
            tracing::info!(sessions = ?expired, "ending expired sessions");
            self.propose(Command::ExpireSessions(expired.clone())).await?;
        }

        Ok(expired)
    }
}

/// The openraft option for a linearizable read that needs no network round trip while the leader's lease is valid. If
/// the lease has expired, the leader first confirms its leadership with heartbeats.
fn by_lease() -> LinearizerOption {
    LinearizerOption::new(None, true)
}

/// Logs a failed read and converts its error: `Unavailable` if the file cannot be read, `Damaged` if its content is
/// invalid.
fn read_error(error: RowsError) -> MetaError {
    let cause = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
    tracing::error!(%error, cause, "failed to read the metadata");
    if is_unreadable(&error) { unavailable(error) } else { MetaError::Damaged(error.to_string()) }
}

fn unavailable(reason: impl std::fmt::Display) -> MetaError {
    MetaError::Unavailable(reason.to_string())
}

fn disk_full() -> MetaError {
    unavailable("the metadata disk is full; free some space to allow changes again")
}

fn not_leader(forward: &ForwardToLeader<Types>) -> MetaError {
    MetaError::NotLeader { leader: forward.leader_node.as_ref().map(|node| node.addr.clone()) }
}

fn revision(view: &StateView) -> Result<Revision, RowsError> {
    let applied = view.applied().map_err(RowsError::new)?;
    Ok(Revision(applied.map_or(0, |applied| applied.index)))
}

#[async_trait]
impl MetaStore for LocalMeta {
    async fn read(&self, query: AnyQuery, consistency: Consistency) -> Result<AnyAnswer, MetaError> {
        let span = Span::begin(SpanKind::Internal, || "metadata read".to_owned());
        let (response, _) = self.read_at(query, consistency).await?;
        span.end(None);
        Ok(response)
    }

    async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        let span = Span::begin(SpanKind::Internal, || "metadata write".to_owned());
        let time_limit = self.quorum_timeout + command.extra_time();
        let proposal = Proposal { at: self.clock.now(), command };
        self.check_disk()?;

        let result = tokio::select! {
            result = timeout(time_limit, self.write(proposal)) => result,
            () = self.writes_blocked() => return Err(disk_full()),
        };
        let ApplyAnswer(applied) = result.map_err(|_| self.no_quorum())??;
        span.end(None);

        let applied =
            applied.ok_or_else(|| MetaError::Damaged("raft returned no outcome for a proposal".to_owned()))?;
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

        self.feed.watch(after)
    }

    async fn snapshot(&self) -> Result<SnapshotPieces, MetaError> {
        let view = self.view(Consistency::Linearizable).await?;
        let pieces = export::pieces(view);
        Ok(Box::pin(pieces.map_err(|error| MetaError::Damaged(error.to_string()))))
    }

    async fn volumes(&self) -> Vec<NodeVolume> {
        Vec::from_iter(self.volume().await.map(|allowance| NodeVolume { address: None, allowance }))
    }
}

#[async_trait]
impl Leases for LocalMeta {
    async fn open_session(&self, registration: &Registration) -> Result<SessionId, MetaError> {
        metadata::open_session(self, registration).await
    }

    /// Records a gateway's keep-alive in the raft leader's memory, without a log entry. The leader first confirms that
    /// it still leads. Otherwise a deposed leader in a network partition would keep telling a gateway that it is
    /// registered, although the new leader has ended that registration.
    async fn keep_alive(&self, session: SessionId, report: &Report) -> Result<Fleet, MetaError> {
        // Gateways acquire a lease from this member before they download a blob, and a full disk makes that impossible.
        // Rejecting the keep-alive too tells the gateway not to wait for leases from this member.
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
            // `token` is the raft log index at which the lease was granted. This member first has to apply that index.
            // Otherwise it would not find the lease, and would wrongly report it as released.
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
                    return Err(unavailable("the node has stopped"));
                }
            }
        };
        timeout(max_wait, wait).await.unwrap_or(Ok(false))
    }
}
