//! The gRPC service `Meta`: reads, proposals and watches for gateways.

use std::pin::Pin;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::Proposal;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore as _};
use roadstead_proto::pb::meta::v1 as pb;
use roadstead_proto::pb::meta::v1::meta_server::Meta;
use roadstead_proto::wire::{ReadRequest, Record};
use roadstead_rpc::CallKind;
use roadstead_rpc::revision::{behind, behind_because, put_revision, revision_of};
use roadstead_rpc::spans::{served, trace_of};
use roadstead_rpc::status::to_status;
use tonic::{Request, Response, Result, Status};

use super::Service;

/// How long a read waits for this raft member to catch up with the highest log index that the client has seen. After
/// that, the client is told to try another member. A healthy follower catches up in one round trip and one disk write.
const READ_CATCH_UP: Duration = Duration::from_millis(200);

pub(super) fn malformed(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

fn with_revision<T>(revision: Revision, message: T) -> Response<T> {
    let mut response = Response::new(message);
    put_revision(response.metadata_mut(), revision);
    response
}

#[tonic::async_trait]
impl Meta for Service {
    /// The response metadata has the revision (raft log index) of the state that was read.
    async fn read(&self, request: Request<pb::ReadRequest>) -> Result<Response<pb::QueryResponse>> {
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

    async fn propose(&self, request: Request<pb::Proposal>) -> Result<Response<pb::Outcome>> {
        self.guard.admit(&request, CallKind::Metadata)?;

        served(trace_of(request.metadata()), "roadstead.meta.v1.Meta/Propose", async {
            let proposal = Proposal::from_message(request.into_inner()).map_err(malformed)?;
            let outcome = match self.meta.propose(proposal.command).await {
                Ok(outcome) => Ok(outcome),
                Err(MetaError::Refused(refusal)) => Err(refusal),
                Err(error) => return Err(to_status(&error)),
            };

            // The response includes a raft log index, which the client sends with later reads so that they see this
            // write. The member's current applied index is used, because it already covers the write.
            Ok(with_revision(self.meta.applied(), outcome.to_message()))
        })
        .await
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<pb::WatchEvent>> + Send>>;

    /// Streams metadata changes to a gateway. A slow gateway does not delay writes, because its stream is fed from a
    /// shared buffer of recent changes. If it falls behind that buffer, it gets [`MetaError::Compacted`].
    async fn watch(&self, request: Request<pb::WatchRequest>) -> Result<Response<Self::WatchStream>> {
        self.guard.admit(&request, CallKind::Metadata)?;

        // A member that receives no new commits refuses to stream changes. Otherwise the gateway would conclude from
        // the stream that nothing has changed, and would trust stale data.
        if !self.node.membership().leadership.is_current() {
            // The error says "behind" and not `Unavailable`. On `Unavailable`, a gateway would consider this member
            // unreachable, and would stop using it for reads too.
            return Err(behind_because(
                "this node is not receiving changes: it cannot reach a quorum, or its disk is full or has stalled",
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
        let events = events.take_until(self.closing.clone().cancelled_owned()).chain(end);
        Ok(Response::new(Box::pin(events)))
    }
}
