//! `MetaStore` and `Leases` over gRPC calls to the nodes.
//!
//! The time limits and pauses are `META_…` and `WATCH_SILENCE_MAX` in `roadstead_proto::limits`.
//!
//! # Guarantees
//!
//! - **Reads do not go back in time.** Each member is at a revision of its own. Every response carries its revision,
//!   and every request carries the highest revision that this client has seen. A member that is behind it waits a
//!   moment or refuses, and then another member is called. If every reachable member is behind and has no quorum to
//!   catch up from, cache rows are read anyway, because an older tag is better than none. The configuration is not
//!   read then, because a revoked token could become valid again: the caller keeps its current configuration.
//! - **A write happens at most once.** A write that was certainly not executed is sent to another member. If the answer
//!   was lost, the caller gets [`MetaError::Unavailable`], unless repeating the write is harmless.
//! - **Only the newest restore is used.** Once the client has reached a node of a restored cluster, nodes from before
//!   that restore refuse its calls. See [`roadstead_rpc::restore`].
//! - **No call outlives its deadline.** A node that hangs delays only a few calls, because the client remembers it.

mod backup_stream;
mod failure;
mod hedging;
mod leader;
mod members;
mod probe;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use failure::SideEffects;
use members::Members;
pub use probe::{NodeProbe, NodeProbes};
use roadstead_proto::cache::lease::{AcquireRequest, Acquired, Completion, LeaseKey, SessionId};
use roadstead_proto::cache::object::StorageQuery;
use roadstead_proto::epoch::{FencingToken, Revision};
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, Proposal};
use roadstead_proto::metadata::fleet::{Fleet, Registration, Report};
use roadstead_proto::metadata::outcome::{CompletionResult, Outcome};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{self, AnyAnswer, AnyQuery, Leases, MetaError, MetaStore, SnapshotPieces, Watch};
use roadstead_proto::pb::meta::v1 as pb;
use roadstead_proto::records::allowances::NodeVolume;
use roadstead_proto::time::Timestamp;
use roadstead_proto::trace::TraceContext;
use roadstead_proto::wire::{AwaitRelease, DecodeError, KeepAlive, ReadRequest, Record};
use roadstead_rpc::Dialer;
use roadstead_rpc::pb::admin::v1::NodeStatus;
use roadstead_rpc::restore::NodeChannel;
use roadstead_rpc::revision::{put_revision, revision_of};
use roadstead_rpc::spans::{client_span, traced_request};
use tokio::time::Instant;
use tonic::Request;

/// How long a member may take to send the whole configuration, which may be large and the connection slow. No pull
/// waits for it.
const META_CONFIGURATION_ATTEMPT: Duration = Duration::from_secs(20);

type MetaClient = pb::meta_client::MetaClient<NodeChannel>;
type LeasesClient = pb::leases_client::LeasesClient<NodeChannel>;

/// A client of the metadata. Clones share their state.
#[derive(Clone)]
pub struct GrpcMeta {
    members: Arc<Members>,
    highest_revision: Arc<HighestRevision>,
}

/// The highest revision that this client has seen.
#[derive(Debug, Default)]
struct HighestRevision(AtomicU64);

impl HighestRevision {
    fn revision(&self) -> Revision {
        Revision(self.0.load(Ordering::Acquire))
    }

    fn raise(&self, revision: Revision) {
        self.0.fetch_max(revision.0, Ordering::AcqRel);
    }
}

impl GrpcMeta {
    /// Creates a client for the group that `nodes` (`host:port`) belong to. A name may resolve to several nodes.
    /// Connections are opened when they are needed, so this cannot fail.
    pub fn new(nodes: Vec<String>, dialer: Dialer) -> Self {
        Self { members: Arc::new(Members::new(nodes, dialer)), highest_revision: Arc::default() }
    }

    /// Reports the state of every metadata node, by sending `query` to each. Also asks one of them for the members of
    /// the raft group.
    pub async fn probe_nodes(&self, query: StorageQuery) -> NodeProbes {
        probe::all(&self.members, &AnyQuery::Storage(query)).await
    }

    /// The status of every member of the raft group, including those that this client is not configured with. `None` if
    /// the leader is unknown or does not respond.
    pub async fn member_statuses(&self) -> Option<Vec<NodeStatus>> {
        probe::members_by_leader(&self.members).await
    }

    /// Calls every node once, so that later calls use the newest restore among those that answer. A running
    /// [watch](MetaStore::watch) repeats this by itself.
    pub async fn find_newest_restore(&self) {
        probe::find_newest_restore(&self.members).await;
    }

    async fn propose_with(&self, command: Command, effects: SideEffects) -> Result<Outcome, MetaError> {
        let time_limit = limits::META_LEADER_TIMEOUT + command.extra_time();
        // `Timestamp(0)` is a placeholder. The node that proposes the command to raft fills in the time.
        let message = Proposal { at: Timestamp(0), command }.to_message();
        let span = client_span("roadstead.meta.v1.Meta/Propose");
        let deadline = Instant::now() + time_limit;
        let send = |channel: NodeChannel, timeout: Duration| {
            let request = bounded(message.clone(), timeout, span.context());
            async move { meta_client(channel).propose(request).await }
        };

        let answer = leader::call(&self.members, deadline, effects, send).await?;
        span.end(None);

        self.highest_revision.raise(revision_of(answer.metadata()));
        let outcome = Result::<Outcome, Refusal>::from_message(answer.into_inner());
        Ok(outcome.map_err(undecodable)??)
    }
}

fn meta_client(channel: NodeChannel) -> MetaClient {
    MetaClient::new(channel).max_decoding_message_size(limits::RPC_MESSAGE_MAX)
}

fn leases_client(channel: NodeChannel) -> LeasesClient {
    LeasesClient::new(channel).max_decoding_message_size(limits::RPC_MESSAGE_MAX)
}

/// Builds a gRPC request with a `grpc-timeout` header, so that the server knows how long the caller will wait.
fn bounded<T>(message: T, timeout: Duration, context: Option<TraceContext>) -> Request<T> {
    let mut request = traced_request(message, context);
    request.set_timeout(timeout);
    request
}

fn undecodable(error: DecodeError) -> MetaError {
    MetaError::Damaged(error.to_string())
}

#[async_trait]
impl MetaStore for GrpcMeta {
    async fn read(&self, query: AnyQuery, consistency: Consistency) -> Result<AnyAnswer, MetaError> {
        // Reads of the configuration and of tokens must never go back in time, because that could make a revoked token
        // valid again. Other reads may return older data if every reachable node lags behind.
        let must_be_current = matches!(query, AnyQuery::Configuration(_) | AnyQuery::DryRun(_) | AnyQuery::Tokens(_));
        let message = ReadRequest { query, consistency }.to_message();
        let span = client_span("roadstead.meta.v1.Meta/Read");
        let context = span.context();
        let send = |floor: Revision| {
            let message = &message;
            move |channel: NodeChannel, timeout: Duration| {
                let mut request = bounded(message.clone(), timeout, context);
                put_revision(request.metadata_mut(), floor);
                async move { meta_client(channel).read(request).await }
            }
        };

        let answer = match consistency {
            Consistency::Linearizable => {
                let deadline = Instant::now() + limits::META_LEADER_TIMEOUT;
                leader::call(&self.members, deadline, SideEffects::None, send(Revision(0))).await?
            }
            Consistency::Local => {
                let deadline = Instant::now() + limits::META_LOCAL_TIMEOUT;
                let min_timeout = if must_be_current { META_CONFIGURATION_ATTEMPT } else { Duration::ZERO };
                // In a cut-off region, asking for the newer revision would delay every read for the whole outage.
                let accepts_older = !must_be_current && self.members.are_behind();
                let floor = if accepts_older { Revision(0) } else { self.highest_revision.revision() };
                match hedging::call(&self.members, deadline, min_timeout, send(floor)).await {
                    Err(error) if error.all_are_behind && !must_be_current => {
                        self.members.record_behind();
                        hedging::call(&self.members, deadline, min_timeout, send(Revision(0))).await?
                    }
                    answer => answer?,
                }
            }
        };

        span.end(None);
        self.highest_revision.raise(revision_of(answer.metadata()));
        AnyAnswer::from_message(answer.into_inner()).map_err(undecodable)
    }

    async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        self.propose_with(command, SideEffects::Once).await
    }

    async fn watch(&self, after: Revision) -> Result<Watch, MetaError> {
        watch::open(&self.members, &self.highest_revision, after).await
    }

    async fn snapshot(&self) -> Result<SnapshotPieces, MetaError> {
        backup_stream::open(&self.members).await
    }

    async fn volumes(&self) -> Vec<NodeVolume> {
        let volume = |node: NodeStatus| Some(NodeVolume { allowance: node.volume?, address: Some(node.address) });
        self.member_statuses().await.into_iter().flatten().filter_map(volume).collect()
    }
}

#[async_trait]
impl Leases for GrpcMeta {
    async fn open_session(&self, registration: &Registration) -> Result<SessionId, MetaError> {
        // This command is safe to retry if its response is lost. The retry opens a new session for this gateway, which
        // replaces the unused session of the first attempt.
        let command = Command::OpenSession(registration.clone());
        let outcome = self.propose_with(command, SideEffects::Repeatable).await?;
        metadata::session_opened(outcome)
    }

    async fn keep_alive(&self, session: SessionId, report: &Report) -> Result<Fleet, MetaError> {
        let message = KeepAlive { session, report: report.clone() }.to_message();
        let deadline = Instant::now() + limits::META_LEADER_TIMEOUT;
        let send = |channel: NodeChannel, timeout: Duration| {
            let request = bounded(message.clone(), timeout, None);
            async move { leases_client(channel).keep_alive(request).await }
        };

        let answer = leader::call(&self.members, deadline, SideEffects::None, send).await?;
        Fleet::from_message(answer.into_inner()).map_err(undecodable)
    }

    async fn close_session(&self, session: SessionId) -> Result<(), MetaError> {
        self.propose_with(Command::EndSessions(vec![session]), SideEffects::Repeatable).await.map(drop)
    }

    async fn acquire(&self, request: AcquireRequest) -> Result<Acquired, MetaError> {
        // This command is safe to retry if its response is lost. If the first attempt has acquired the lease, the retry
        // acquires it again with a new fencing token. The first token then becomes invalid.
        let outcome = self.propose_with(Command::Acquire(request), SideEffects::Repeatable).await?;
        metadata::acquired(outcome)
    }

    async fn complete(&self, completion: Completion) -> Result<CompletionResult, MetaError> {
        metadata::complete(self, completion).await
    }

    async fn release(&self, key: &LeaseKey, token: FencingToken) -> Result<(), MetaError> {
        self.propose_with(Command::Release { key: key.clone(), token }, SideEffects::Repeatable).await.map(drop)
    }

    async fn await_release(&self, key: &LeaseKey, token: FencingToken, timeout: Duration) -> Result<bool, MetaError> {
        let until = Instant::now() + timeout;
        let send = |channel: NodeChannel, _: Duration| {
            let remaining = until.saturating_duration_since(Instant::now());
            let message = AwaitRelease { key: key.clone(), token, patience: remaining }.to_message();
            // The gRPC timeout is longer than the node's wait, so that an answer sent at the end of that wait still
            // arrives.
            let request = bounded(message, remaining + limits::META_LOCAL_TIMEOUT, None);
            async move { leases_client(channel).await_release(request).await }
        };

        let answer = hedging::wait(&self.members, until + limits::META_LOCAL_TIMEOUT, send).await?;
        Ok(answer.into_inner().released)
    }
}
