//! The gRPC service `Meta`: reads, proposals and watches for gateways.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use roadstead_proto::epoch::Revision;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Proposal;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore as _};
use roadstead_proto::pb::meta::v1 as pb;
use roadstead_proto::pb::meta::v1::meta_server::{Meta, MetaServer};
use roadstead_proto::wire::{DecodeError, ReadRequest, Record};
use roadstead_rpc::revision::{behind, behind_because, put_revision, revision_of};
use roadstead_rpc::spans::{served, trace_of};
use roadstead_rpc::status::to_status;
use roadstead_rpc::{CallKind, Guard};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::Node;
use crate::local_metadata::LocalMeta;

/// How long a member that is behind the client's last seen revision tries to catch up before it refers the client to
/// another member. A member that follows a leader needs one round trip and one write to its disk.
const READ_CATCH_UP: Duration = Duration::from_millis(200);

/// The metadata service over a member. Watches end with `stop`.
pub(super) fn service(node: Arc<Node>, guard: Guard, stop: CancellationToken) -> MetaServer<impl Meta> {
    let meta = node.meta();
    MetaServer::new(MetaService { node, meta, guard, stop }).max_decoding_message_size(limits::RPC_MESSAGE_MAX)
}

struct MetaService {
    node: Arc<Node>,
    meta: Arc<LocalMeta>,
    guard: Guard,
    stop: CancellationToken,
}

pub(super) fn malformed(error: DecodeError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn with_revision<T>(revision: Revision, message: T) -> Response<T> {
    let mut response = Response::new(message);
    put_revision(response.metadata_mut(), revision);
    response
}

#[tonic::async_trait]
impl Meta for MetaService {
    /// The response carries the revision that it shows.
    async fn read(&self, request: Request<pb::ReadRequest>) -> Result<Response<pb::QueryResponse>, Status> {
        self.guard.admit(&request, CallKind::Metadata)?;
        served(trace_of(request.metadata()), "roadstead.meta.v1.Meta/Read", async {
            let seen = revision_of(request.metadata());
            let ReadRequest { query, consistency } =
                ReadRequest::from_message(request.into_inner()).map_err(malformed)?;
            if consistency == Consistency::Local && !self.meta.wait_applied(seen, READ_CATCH_UP).await {
                return Err(behind(self.meta.applied(), seen));
            }
            let read = self.meta.read_at(query, consistency).await;
            let (response, revision) = read.map_err(|error| to_status(&error))?;
            Ok(with_revision(revision, response.to_message()))
        })
        .await
    }

    async fn propose(&self, request: Request<pb::Proposal>) -> Result<Response<pb::Outcome>, Status> {
        self.guard.admit(&request, CallKind::Metadata)?;
        served(trace_of(request.metadata()), "roadstead.meta.v1.Meta/Propose", async {
            let proposal = Proposal::from_message(request.into_inner()).map_err(malformed)?;
            let outcome = match self.meta.propose(proposal.command).await {
                Ok(outcome) => Ok(outcome),
                Err(MetaError::Refused(refusal)) => Err(refusal),
                Err(error) => return Err(to_status(&error)),
            };
            // At least the revision of the proposal, because it is applied here.
            Ok(with_revision(self.meta.applied(), outcome.to_message()))
        })
        .await
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<pb::WatchEvent, Status>> + Send>>;

    /// A slow watcher delays nothing: its events stay in the hub's window, and a watcher that falls behind the window
    /// gets [`MetaError::Compacted`].
    async fn watch(&self, request: Request<pb::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        self.guard.admit(&request, CallKind::Metadata)?;
        // A watch begins with this member's current revision. A member that receives no changes must not send it: the watcher would
        // conclude that nothing has changed since, and would reconnect here after a timeout.
        if !self.node.membership().leadership.is_current() {
            // As `Unavailable`, the gateway would take this member for unreachable, and stop reading from it.
            return Err(behind_because(
                "this node receives no changes: it has no contact with a quorum, or its disk is full",
            ));
        }
        let watch = self.meta.watch(Revision(request.into_inner().after)).await.map_err(|error| to_status(&error))?;
        let events = stream::unfold(Some(watch), async |watch| {
            let mut watch = watch?;
            match watch.next().await {
                Ok(event) => Some((Ok(event.to_message()), Some(watch))),
                Err(error) => Some((Err(to_status(&error)), None)),
            }
        });
        let stopped = MetaError::Unavailable("this node is shutting down".to_owned());
        let end = stream::once(async move { Err(to_status(&stopped)) });
        let events = events.take_until(self.stop.clone().cancelled_owned()).chain(end);
        Ok(Response::new(Box::pin(events)))
    }
}
