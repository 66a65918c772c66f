//! Outgoing RPCs: openraft's network over gRPC.
//!
//! Each call looks up its target's *current* address, so that a member may move while others replicate to it. It names
//! the group and the member that it is for. Every call has a deadline. Calls to one member never wait for another
//! member: openraft runs them on separate tasks, over separate connections.
//!
//! A group of one sends no RPCs and uses the same code.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use futures::future::{Either, select};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::metrics::RaftServerMetrics;
use openraft::network::{RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use prost::Message as _;
use roadstead_proto::limits::{NODE_CALL_TIMEOUT, RPC_MESSAGE_MAX};
use roadstead_proto::time::Timestamp;
use roadstead_rpc::pb::raft::v1 as pb;
use roadstead_rpc::pb::raft::v1::raft_client::RaftClient;
use roadstead_rpc::{Dialer, ProcessRole};
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::codec::StoredValue;
use super::group_name::GroupName;
use super::slow_members::SlowMembers;
use super::snapshot::SnapshotFile;
use super::{Snapshot, Types, Vote, wire};
use crate::blocking::blocking;
use crate::clock_skew::ClockSkew;

/// The assumed throughput of a slow link between members. The timeout of an `AppendEntries` call is extended by the
/// time that its payload takes at this rate.
const APPEND_BYTES_PER_SECOND: usize = 128 << 10;

/// Size of the pieces in which a snapshot is sent.
const SNAPSHOT_PIECE: usize = 256 << 10;

/// A snapshot transfer without progress for this long is aborted and restarted.
const SNAPSHOT_STALL: Duration = Duration::from_secs(10);

/// Watches the membership that this member knows.
pub(crate) type MembershipWatch = openraft::alias::WatchReceiverOf<Types, RaftServerMetrics<Types>>;

/// Creates the connections to the other members.
#[derive(Clone)]
pub(crate) struct Peers {
    node_id: u64,
    name: Arc<GroupName>,
    dialer: Dialer,
    /// Records the clock times that the other members send with their responses.
    skew: Arc<ClockSkew>,
    /// The current membership, in which addresses are looked up. Set once raft has started.
    membership: Arc<OnceLock<MembershipWatch>>,
    /// The members whose last call failed. A log message is written only when a member enters or leaves this set.
    unreachable: Arc<Mutex<BTreeSet<u64>>>,
    slow: Arc<SlowMembers>,
}

impl Peers {
    pub(crate) fn new(
        node_id: u64,
        name: Arc<GroupName>,
        dialer: Dialer,
        slow: Arc<SlowMembers>,
        skew: Arc<ClockSkew>,
    ) -> Self {
        Self { node_id, name, dialer, skew, membership: Arc::default(), unreachable: Arc::default(), slow }
    }

    /// Sets the membership in which addresses are looked up from now on.
    pub(crate) fn watch_membership(&self, membership: MembershipWatch) {
        let _ = self.membership.set(membership);
    }

    fn address(&self, target: u64) -> Option<String> {
        let watch = self.membership.get()?;
        let metrics = watch.borrow_watched();
        metrics.membership_config.membership().get_node(&target).map(|node| node.addr.clone())
    }

    fn log_reachability(&self, target: u64, address: &str, error: Option<&str>) {
        let mut unreachable = self.unreachable.lock();
        if let Some(error) = error {
            let was_reachable = unreachable.insert(target);
            if was_reachable {
                tracing::warn!(node = target, address, error, "node is unreachable");
            }
        } else if unreachable.remove(&target) {
            tracing::info!(node = target, address, "node is reachable again");
        }
    }
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        Peer { peers: self.clone(), target, initial_address: node.addr.clone() }
    }
}

/// The connection to one member.
pub(crate) struct Peer {
    peers: Peers,
    target: u64,
    /// The member's address when this connection was made.
    initial_address: String,
}

type CallResult<T> = Result<Response<T>, Status>;

impl Peer {
    fn address(&self) -> String {
        self.peers.address(self.target).unwrap_or_else(|| self.initial_address.clone())
    }

    fn envelope(&self) -> pb::Envelope {
        self.peers.name.envelope(self.target)
    }

    fn record_time(&self, time: u64) {
        self.peers.skew.record(format!("node {}", self.target), Timestamp(time));
    }

    fn client(&self, address: &str) -> Result<RaftClient<Channel>, Unreachable<Types>> {
        let channel =
            self.peers.dialer.channel(address, ProcessRole::Node).map_err(|error| Unreachable::new(&error))?;
        Ok(raft_client(channel))
    }

    async fn call<T, F: Future<Output = CallResult<T>>>(
        &self,
        action: RPCTypes,
        timeout: Duration,
        call: impl FnOnce(RaftClient<Channel>) -> F,
    ) -> Result<T, RPCError<Types>> {
        let address = self.address();
        let response = tokio::time::timeout(timeout, call(self.client(&address)?)).await;
        match response {
            Ok(Ok(response)) => {
                self.peers.log_reachability(self.target, &address, None);
                Ok(response.into_inner())
            }
            Ok(Err(status)) => {
                let error = roadstead_rpc::status::from_status(&status).to_string();
                self.peers.log_reachability(self.target, &address, Some(&error));
                Err(Unreachable::from_string(error).into())
            }
            // A timed-out heartbeat is not logged, because the remote member may merely be slow. An unreachable member
            // causes a connection error, which the arm above logs.
            Err(_) => {
                let is_heartbeat = action == RPCTypes::AppendEntries && timeout < NODE_CALL_TIMEOUT;
                if !is_heartbeat {
                    let error = format!("no response within {timeout:?}");
                    self.peers.log_reachability(self.target, &address, Some(&error));
                }
                Err(Timeout { action, id: self.peers.node_id, target: self.target, timeout }.into())
            }
        }
    }

    /// Sends a small RPC, such as a heartbeat or a vote, and waits at most `limit` for the response. An RPC that times
    /// out is not cancelled, but continues in the background. So a slow connection attempt can still complete, and a
    /// late response shows that the member is slow and not unreachable.
    async fn timed_call<T: Send + 'static, F: Future<Output = CallResult<T>> + Send + 'static>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl FnOnce(RaftClient<Channel>) -> F,
    ) -> Result<T, RPCError<Types>> {
        let slow = Arc::clone(&self.peers.slow);
        let target = self.target;
        let sent_at = Instant::now();

        let spawn = |client| {
            let call = tokio::time::timeout(NODE_CALL_TIMEOUT.max(limit), call(client));
            let task = tokio::spawn(async move {
                let response = call.await.map_err(|_| Status::unavailable("no response"))??;
                slow.record(target, sent_at.elapsed(), limit);
                Ok(response)
            });
            async { task.await.unwrap_or_else(|_| Err(Status::unavailable("the call was aborted"))) }
        };

        self.call(action, limit, spawn).await
    }
}

/// A client with Roadstead's message size limit.
pub(crate) fn raft_client(channel: Channel) -> RaftClient<Channel> {
    RaftClient::new(channel).max_decoding_message_size(RPC_MESSAGE_MAX)
}

/// An invalid response means that the remote member is faulty or incompatible, so an immediate retry does not help.
fn decoded<T>(response: io::Result<T>) -> Result<T, RPCError<Types>> {
    response.map_err(|error| RPCError::Network(NetworkError::new(&error)))
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let request = wire::append_request(self.envelope(), &rpc);
        let timeout = NODE_CALL_TIMEOUT + Duration::from_secs((request.encoded_len() / APPEND_BYTES_PER_SECOND) as u64);
        let call = |mut client: RaftClient<Channel>| async move { client.append(request).await };

        let is_heartbeat = rpc.entries.is_empty();
        let response = if is_heartbeat {
            self.timed_call(RPCTypes::AppendEntries, option.hard_ttl(), call).await?
        } else {
            self.call(RPCTypes::AppendEntries, timeout, call).await?
        };

        self.record_time(response.time);
        decoded(wire::append_response_from(response))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = wire::vote_request(self.envelope(), &rpc);
        let call = |mut client: RaftClient<Channel>| async move { client.vote(request).await };
        let response = self.timed_call(RPCTypes::Vote, option.hard_ttl(), call).await?;
        self.record_time(response.time);
        decoded(wire::vote_response_from(response))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = wire::vote_request(self.envelope(), &rpc);
        let call = |mut client: RaftClient<Channel>| async move { client.pre_vote(request).await };
        let response = self.timed_call(RPCTypes::Vote, option.hard_ttl(), call).await?;
        self.record_time(response.time);
        decoded(wire::vote_response_from(response))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let message = wire::transfer_request(self.envelope(), &request);
        let call = |mut client: RaftClient<Channel>| async move { client.transfer_leader(message).await };
        let response = self.call(RPCTypes::TransferLeader, option.hard_ttl(), call).await?;
        decoded(wire::transfer_response_from(response, &request))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let progress = Arc::new(TransferProgress::default());
        let first =
            pb::SnapshotPiece { envelope: Some(self.envelope()), vote: Some(vote.to_message()), data: Bytes::new() };
        let pieces = pieces(first, snapshot.snapshot, Arc::clone(&progress));

        let call = |mut client: RaftClient<Channel>| async move { client.snapshot(pieces).await };
        let transfer = pin!(self.call(RPCTypes::InstallSnapshot, option.hard_ttl(), call));
        let cancel = pin!(cancel);
        let stall = pin!(progress.stall());
        let interruption = select(cancel, stall);

        match select(transfer, interruption).await {
            Either::Left((response, _)) => Ok(decoded(wire::snapshot_response_from(response?))?),
            Either::Right((Either::Left((closed, _)), _)) => Err(closed.into()),
            Either::Right((Either::Right(((), _)), _)) => {
                let message = format!("the snapshot transfer stalled: no data was sent for {SNAPSHOT_STALL:?}");
                Err(Unreachable::from_string(message).into())
            }
        }
    }
}

/// Number of pieces of a snapshot that were sent.
#[derive(Debug, Default)]
struct TransferProgress(AtomicU64);

impl TransferProgress {
    /// The value that means that the whole snapshot was sent. It disables stall detection, because the receiver may
    /// take long to verify and install the snapshot.
    const COMPLETE: u64 = u64::MAX;

    /// Returns once no data was sent for [`SNAPSHOT_STALL`].
    async fn stall(&self) {
        let mut last = None;
        loop {
            let sent = self.0.load(Ordering::Relaxed);
            if sent == Self::COMPLETE {
                std::future::pending::<()>().await;
            }
            if last.replace(sent) == Some(sent) {
                return;
            }
            sleep(SNAPSHOT_STALL).await;
        }
    }
}

/// Splits a snapshot file into pieces for sending. After a read error the stream just ends. The receiver detects that,
/// because the checksum record at the end of the file is missing.
fn pieces(
    first: pb::SnapshotPiece,
    file: SnapshotFile,
    progress: Arc<TransferProgress>,
) -> impl Stream<Item = pb::SnapshotPiece> + Send + 'static {
    futures::stream::unfold((Some(first), Some(file)), move |(first, file)| {
        let progress = Arc::clone(&progress);
        async move {
            if let Some(first) = first {
                return Some((first, (None, file)));
            }

            let mut file = file?;
            let read = blocking(move || {
                let mut data = vec![0; SNAPSHOT_PIECE];
                let length = file.read(&mut data)?;
                data.truncate(length);
                Ok((data, file))
            });

            match read.await {
                Ok((data, file)) if !data.is_empty() => {
                    progress.0.fetch_add(1, Ordering::Relaxed);
                    let piece = pb::SnapshotPiece { envelope: None, vote: None, data: data.into() };
                    Some((piece, (None, Some(file))))
                }
                Ok(_) => {
                    progress.0.store(TransferProgress::COMPLETE, Ordering::Relaxed);
                    None
                }
                Err(error) => {
                    tracing::error!(%error, "failed to read the snapshot");
                    None
                }
            }
        }
    })
}
