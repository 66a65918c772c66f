//! The gRPC service that administers the raft group. Any member accepts the calls, and forwards those that need the
//! leader.

use std::pin::Pin;

use futures::{Stream, StreamExt};
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{Consistency, ImagesQuery};
use roadstead_proto::metadata::{MetaError, MetaStore as _, MetaStoreExt as _};
use roadstead_proto::wire::Record as _;
use roadstead_rpc::pb::admin::v1 as pb;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::pb::admin::v1::admin_server::Admin;
use roadstead_rpc::status::{LEADER_HEADER, was_sent};
use roadstead_rpc::{CallKind, ProcessRole};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Result, Status};

use super::Service;
use crate::membership::{MembershipError, NewMember};
use crate::raft::export;
use crate::secrets::discard_secrets;

/// The header that counts how often a call was forwarded to another member. `HOPS_MAX` prevents endless forwarding
/// while the leader keeps changing.
const HOPS_HEADER: &str = "roadstead-hops";
const HOPS_MAX: u32 = 4;

fn to_status(error: &MembershipError) -> Status {
    let text = error.to_string();
    match error {
        MembershipError::NoMember { .. } | MembershipError::NoLostGateway { .. } => Status::not_found(text),
        MembershipError::InGroup { .. }
        | MembershipError::Joining { .. }
        | MembershipError::NoGroup
        | MembershipError::NumberTaken { .. }
        | MembershipError::AddressTaken { .. }
        | MembershipError::NotFound { .. }
        | MembershipError::DataLost { .. }
        | MembershipError::JoinFailed { .. }
        | MembershipError::LastVoter { .. } => Status::failed_precondition(text),
        MembershipError::Invalid(_) => Status::invalid_argument(text),
        MembershipError::LearnerBehind { .. } | MembershipError::VoterBehind { .. } | MembershipError::Busy => {
            Status::aborted(text)
        }
        MembershipError::NoSuccessor | MembershipError::Unavailable(_) => Status::unavailable(text),
        MembershipError::NotLeader { leader } => {
            let mut status = Status::unavailable(text);
            if let Some(leader) = leader.as_ref().and_then(|leader| leader.parse().ok()) {
                status.metadata_mut().insert(LEADER_HEADER, leader);
            }
            status
        }
    }
}

impl Service {
    fn admit_admin<T>(&self, request: &Request<T>) -> Result<()> {
        self.guard.admit(request, CallKind::Administration)
    }

    /// Declares that gateways are gone for good, provided that all of them have lost contact at some time.
    async fn remove_lost_gateways(&self, gateways: &[String]) -> Result<(), MembershipError> {
        let failed = |error| match error {
            MetaError::NotLeader { leader } => MembershipError::NotLeader { leader },
            error => MembershipError::Unavailable(error.to_string()),
        };

        let lost =
            self.meta.query(&ImagesQuery::default(), Consistency::Linearizable).await.map_err(failed)?.lost_gateways;
        if let Some(gateway) = gateways.iter().find(|gateway| lost.iter().all(|lost| lost.gateway != **gateway)) {
            return Err(MembershipError::NoLostGateway { gateway: gateway.clone() });
        }

        self.meta.propose(Command::RemoveGateways(gateways.to_vec())).await.map_err(failed)?;
        tracing::info!(?gateways, "an admin has declared that these gateways are gone");
        Ok(())
    }

    /// Turns `result`, the outcome of handling the request on this member, into a response. If it is a `NotLeader`
    /// error with the leader's address, forwards the request to that leader instead, by calling `forward`.
    async fn or_forward<T, R, F: Future<Output = Result<Response<R>>>>(
        &self,
        request: Request<T>,
        result: Result<R, MembershipError>,
        forward: impl FnOnce(AdminClient<Channel>, Request<T>) -> F,
    ) -> Result<Response<R>> {
        let error = match result {
            Ok(response) => return Ok(Response::new(response)),
            Err(error) => error,
        };
        let MembershipError::NotLeader { leader: Some(leader) } = &error else {
            return Err(to_status(&error));
        };

        let (client, request) = self.prepare_forward(leader, request)?;
        forward(client, request).await
    }

    /// Prepares a call for forwarding to `leader`.
    fn prepare_forward<T>(&self, leader: &str, request: Request<T>) -> Result<(AdminClient<Channel>, Request<T>)> {
        let hops = request.metadata().get(HOPS_HEADER).and_then(|hops| hops.to_str().ok()?.parse().ok()).unwrap_or(0);
        if hops >= HOPS_MAX {
            return Err(Status::unavailable(format!(
                "the leader changed {HOPS_MAX} times during this call; try again"
            )));
        }

        let dialer = &self.node.membership().dialer;
        let channel =
            dialer.channel(leader, ProcessRole::Node).map_err(|error| Status::unavailable(error.to_string()))?;

        let mut forwarded = Request::new(request.into_inner());
        forwarded.metadata_mut().insert(HOPS_HEADER, MetadataValue::from(hops + 1));
        Ok((AdminClient::new(channel), forwarded))
    }
}

/// The error for a backup request that fails because no raft leader is reachable. The message suggests the option
/// `local`, which exports this node's possibly outdated copy of the metadata.
fn no_leader_for_backup(reason: impl std::fmt::Display) -> Status {
    let text = format!("{reason}; with `local`, this node exports its own state, which may be out of date");
    Status::unavailable(text)
}

type SnapshotPieces = Pin<Box<dyn Stream<Item = Result<pb::SnapshotPiece>> + Send>>;

#[tonic::async_trait]
impl Admin for Service {
    async fn init(&self, request: Request<pb::InitRequest>) -> Result<Response<pb::InitResponse>> {
        self.admit_admin(&request)?;
        let cluster = self.node.membership().init().await.map_err(|error| to_status(&error))?;
        Ok(Response::new(pb::InitResponse { cluster }))
    }

    async fn add_node(&self, request: Request<pb::AddNodeRequest>) -> Result<Response<pb::AddNodeResponse>> {
        self.admit_admin(&request)?;
        let pb::AddNodeRequest { node, address, voter } = request.get_ref().clone();
        let new = NewMember { node, address, voter };
        let result = self.node.membership().add(&new).await.map(|()| pb::AddNodeResponse {});
        self.or_forward(request, result, |mut client, request| async move { client.add_node(request).await }).await
    }

    async fn remove_node(&self, request: Request<pb::RemoveNodeRequest>) -> Result<Response<pb::RemoveNodeResponse>> {
        self.admit_admin(&request)?;
        let result = self.node.membership().remove(request.get_ref().node).await.map(|()| pb::RemoveNodeResponse {});
        self.or_forward(request, result, |mut client, request| async move { client.remove_node(request).await }).await
    }

    async fn remove_gateways(
        &self,
        request: Request<pb::RemoveGatewaysRequest>,
    ) -> Result<Response<pb::RemoveGatewaysResponse>> {
        self.admit_admin(&request)?;
        let result = self.remove_lost_gateways(&request.get_ref().gateways).await;
        let result = result.map(|()| pb::RemoveGatewaysResponse {});
        self.or_forward(request, result, |mut client, request| async move { client.remove_gateways(request).await })
            .await
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>> {
        self.admit_admin(&request)?;
        let to = Some(request.get_ref().to).filter(|to| *to != 0);
        let result = self.node.membership().transfer(to).await.map(|leader| pb::TransferLeaderResponse { leader });
        self.or_forward(request, result, |mut client, request| async move { client.transfer_leader(request).await })
            .await
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> Result<Response<pb::StatusResponse>> {
        // Unlike the other admin calls, this one is open to gateways. It is read-only, and they need it to show the
        // cluster status in the management API.
        self.guard.admit(&request, CallKind::Status)?;
        let status =
            if request.get_ref().local { self.node.own_status().await } else { self.node.group_status().await };
        Ok(Response::new(status))
    }

    async fn discard_secrets(
        &self,
        request: Request<pb::DiscardSecretsRequest>,
    ) -> Result<Response<pb::DiscardSecretsResponse>> {
        self.admit_admin(&request)?;
        let stored = match self.meta.configuration(Consistency::Linearizable).await {
            Ok(stored) => stored,
            Err(MetaError::NotLeader { leader: Some(leader) }) => {
                let (client, request) = self.prepare_forward(&leader, request)?;
                return client.max_decoding_message_size(limits::RPC_MESSAGE_MAX).discard_secrets(request).await;
            }
            Err(error) => return Err(Status::unavailable(error.to_string())),
        };

        if !request.get_ref().dry_run {
            discard_secrets(&*self.meta, &stored).await.map_err(|error| Status::unavailable(error.to_string()))?;
            tracing::warn!("an administrator has discarded the stored secrets");
        }
        Ok(Response::new(pb::DiscardSecretsResponse { configuration: Some(stored.to_message()) }))
    }

    type SnapshotStream = SnapshotPieces;

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<SnapshotPieces>> {
        self.guard.admit(&request, CallKind::Snapshot)?;

        if !request.get_ref().local {
            match self.meta.configuration(Consistency::Linearizable).await {
                Ok(_) => {}
                Err(MetaError::NotLeader { leader: Some(leader) }) => {
                    let (mut client, request) = self.prepare_forward(&leader, request)?;
                    return match client.snapshot(request).await {
                        Ok(pieces) => Ok(Response::new(Box::pin(pieces.into_inner()))),
                        // The backup request could not be forwarded, because the leader is unreachable. That may last
                        // until a new leader is elected, so the error suggests exporting this node's own copy.
                        Err(status) if !was_sent(&status) => {
                            Err(no_leader_for_backup(format_args!("the leader at {leader} cannot be reached")))
                        }
                        Err(status) => Err(status),
                    };
                }
                Err(error) => return Err(no_leader_for_backup(error)),
            }
        }

        let view = self.meta.state.read().map_err(|error| Status::unavailable(error.to_string()))?;
        let pieces = export::pieces(view).map(|piece| match piece {
            Ok(data) => Ok(pb::SnapshotPiece { data }),
            Err(error) => Err(Status::data_loss(format!("failed to read the metadata: {error}"))),
        });

        // If the server stops during the export, the stream ends with an error. Otherwise a truncated snapshot would
        // look complete to the client.
        let closing = self.closing.clone();
        let is_cut =
            async move { closing.is_cancelled().then(|| Err(Status::unavailable("the node is shutting down"))) };
        let end = futures::stream::once(is_cut).filter_map(std::future::ready);
        let pieces = pieces.take_until(self.closing.clone().cancelled_owned()).chain(end);
        Ok(Response::new(Box::pin(pieces)))
    }
}
