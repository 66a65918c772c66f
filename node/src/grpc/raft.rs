//! The raft RPCs that other members send to this one.
//!
//! Every message names the group and the receiver, and a member rejects messages that are not for it. If an address was reassigned to
//! another node, the result is an error and no loss of data.

use std::fmt::Display;
use std::io;

use openraft::async_runtime::WatchReceiver;
use roadstead_rpc::CallKind;
use roadstead_rpc::pb::raft::v1 as pb;
use roadstead_rpc::pb::raft::v1::raft_server::Raft;
use tonic::{Request, Response, Result, Status, Streaming};

use super::Service;
use super::meta::malformed;
use crate::blocking::blocking;
use crate::membership::JoinError;
use crate::raft::codec::StoredValue;
use crate::raft::group_name::{AdoptError, Misdirected};
use crate::raft::{Snapshot, wire};

impl Service {
    /// Accepts a raft message only if it comes from a node of this group and is addressed to this member.
    fn admit<T>(
        &self,
        request: Request<T>,
        envelope: impl FnOnce(&mut T) -> Option<pb::Envelope>,
    ) -> Result<(pb::Envelope, T)> {
        self.guard.admit(&request, CallKind::Raft)?;
        let mut message = request.into_inner();
        let envelope = self.node.membership().name.check(envelope(&mut message)).map_err(misdirected)?;
        Ok((envelope, message))
    }

    fn time(&self) -> u64 {
        self.meta.clock.now().0
    }
}

fn misdirected(error: impl Display) -> Status {
    Status::failed_precondition(error.to_string())
}

fn stopped(error: impl Display) -> Status {
    Status::unavailable(format!("this node has stopped: {error}"))
}

#[tonic::async_trait]
impl Raft for Service {
    async fn append(&self, request: Request<pb::AppendRequest>) -> Result<Response<pb::AppendResponse>> {
        let (envelope, message) = self.admit(request, |message| message.envelope.take())?;

        // A member with a full disk rejects new log entries. Raft may be blocked on the disk, and the leader keeps
        // resending the entries, so they would pile up in memory.
        if !message.entries.is_empty() && self.meta.disk.is_full() {
            return Err(Status::unavailable("the disk of this node is full"));
        }

        let rpc = wire::append_request_from(message).map_err(|error| {
            // This member stops if it cannot decode a log entry. If it skipped the entry, its state would diverge from
            // that of the other members.
            self.node.membership().stop_reason.set(format!(
                "cannot decode a log entry from node {} ({error}): it runs a newer version; upgrade this node",
                envelope.from
            ));
            malformed(error)
        })?;

        self.node.membership().leadership.record_contact();
        let response = self.node.group().append_entries(rpc).await.map_err(stopped)?;
        Ok(Response::new(pb::AppendResponse { time: self.time(), ..wire::append_response(response) }))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>> {
        let (_, message) = self.admit(request, |message| message.envelope.take())?;
        let rpc = wire::vote_request_from(message).map_err(malformed)?;
        let response = self.node.group().vote(rpc).await.map_err(stopped)?;
        Ok(Response::new(pb::VoteResponse { time: self.time(), ..wire::vote_response(&response) }))
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>> {
        let (_, message) = self.admit(request, |message| message.envelope.take())?;
        let rpc = wire::vote_request_from(message).map_err(malformed)?;
        let response = self.node.group().pre_vote(rpc).await.map_err(stopped)?;
        Ok(Response::new(pb::VoteResponse { time: self.time(), ..wire::vote_response(&response) }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>> {
        let (_, message) = self.admit(request, |message| message.envelope.take())?;
        let rpc = wire::transfer_request_from(message).map_err(malformed)?;
        let response = self.node.group().handle_transfer_leader(rpc).await.map_err(stopped)?;
        Ok(Response::new(wire::transfer_response(&response)))
    }

    async fn snapshot(&self, request: Request<Streaming<pb::SnapshotPiece>>) -> Result<Response<pb::SnapshotResponse>> {
        self.guard.admit(&request, CallKind::Raft)?;

        let mut pieces = request.into_inner();
        let mut first =
            pieces.message().await?.ok_or_else(|| Status::invalid_argument("the snapshot stream is empty"))?;
        self.node.membership().name.check(first.envelope.take()).map_err(misdirected)?;
        self.node.membership().leadership.record_contact();
        let vote = wire::vote(first.vote.take()).map_err(malformed)?;

        let write_error = |error: io::Error| Status::internal(format!("failed to store the snapshot: {error}"));
        let mut incoming = self.node.snapshots.receive().map_err(write_error)?;
        let mut data = first.data;
        loop {
            if !data.is_empty() {
                let write = blocking(move || {
                    incoming.write(&data)?;
                    Ok(incoming)
                });
                incoming = write.await.map_err(write_error)?;
            }
            match pieces.message().await? {
                Some(piece) => data = piece.data,
                None => break,
            }
        }

        let received = blocking(move || {
            let snapshot = incoming.finish()?;
            Ok(Snapshot { meta: snapshot.reader()?.meta()?, snapshot })
        });
        let snapshot = received.await.map_err(malformed)?;
        tracing::info!(snapshot = ?snapshot.meta.last_log_id, "received a snapshot");

        let response = self.node.group().install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        Ok(Response::new(wire::snapshot_response(&response)))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinResponse>> {
        self.guard.admit(&request, CallKind::Raft)?;
        let pb::JoinRequest { envelope, address, joins_after } = request.into_inner();

        let name = &self.node.membership().name;
        let envelope = name.check_node(envelope).map_err(|error| match error {
            Misdirected::OtherNode { local, .. } => {
                Status::failed_precondition(format!("{error}: add it under the number {local}, or correct the address"))
            }
            error => misdirected(error),
        })?;

        self.node.membership().accept(envelope.cluster, &address, joins_after).await.map_err(|error| match error {
            JoinError::Name(AdoptError::Storage(_)) => Status::internal(error.to_string()),
            JoinError::Stopped(_) => Status::unavailable(error.to_string()),
            _ => Status::failed_precondition(error.to_string()),
        })?;
        Ok(Response::new(pb::JoinResponse { version: env!("CARGO_PKG_VERSION").to_owned() }))
    }

    async fn greet(&self, request: Request<pb::GreetRequest>) -> Result<Response<pb::GreetResponse>> {
        let (envelope, message) = self.admit(request, |message| message.envelope.take())?;

        let metrics = self.node.group().server_metrics().borrow_watched().clone();
        let committed = &metrics.committed_membership_config;
        let effective = metrics.membership_config.membership();
        let is_member =
            [effective, committed.membership()].iter().any(|membership| membership.get_node(&envelope.from).is_some());

        let (found, refusal) = match self.node.greeter.handle_address(envelope.from, &message.address).await {
            Ok(found) => (found, String::new()),
            Err(error) => (false, error.to_string()),
        };

        Ok(Response::new(pb::GreetResponse {
            is_member,
            membership: committed.log_id().as_ref().map(StoredValue::to_message),
            found,
            refusal,
        }))
    }
}
