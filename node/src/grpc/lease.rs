//! The gRPC service `Leases`: session keep-alives, and waits for the release of a lease. Changes of leases are
//! proposals.

use std::sync::Arc;

use roadstead_proto::limits;
use roadstead_proto::metadata::{Leases as _, MetaError};
use roadstead_proto::pb::meta::v1 as pb;
use roadstead_proto::pb::meta::v1::leases_server::{Leases, LeasesServer};
use roadstead_proto::wire::{AwaitRelease, KeepAlive, Record};
use roadstead_rpc::status::to_status;
use roadstead_rpc::{CallKind, Guard};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::meta::malformed;
use crate::local_metadata::LocalMeta;

/// The lease service over a member's metadata. Waits end with `stop`.
pub(super) fn service(meta: Arc<LocalMeta>, guard: Guard, stop: CancellationToken) -> LeasesServer<impl Leases> {
    LeasesServer::new(LeaseService { meta, guard, stop }).max_decoding_message_size(limits::RPC_MESSAGE_MAX)
}

struct LeaseService {
    meta: Arc<LocalMeta>,
    guard: Guard,
    stop: CancellationToken,
}

#[tonic::async_trait]
impl Leases for LeaseService {
    async fn keep_alive(&self, request: Request<pb::KeepAliveRequest>) -> Result<Response<pb::Fleet>, Status> {
        self.guard.admit(&request, CallKind::Metadata)?;
        let keep_alive = KeepAlive::from_message(request.into_inner()).map_err(malformed)?;
        let fleet =
            self.meta.keep_alive(keep_alive.session, &keep_alive.report).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(fleet.to_message()))
    }

    async fn await_release(
        &self,
        request: Request<pb::AwaitReleaseRequest>,
    ) -> Result<Response<pb::AwaitReleaseResponse>, Status> {
        self.guard.admit(&request, CallKind::Metadata)?;
        let wait = AwaitRelease::from_message(request.into_inner()).map_err(malformed)?;
        let result = self.stop.run_until_cancelled(self.meta.await_release(&wait.key, wait.token, wait.patience)).await;
        let result = result.unwrap_or_else(|| Err(MetaError::Unavailable("this node is shutting down".to_owned())));
        let released = result.map_err(|error| to_status(&error))?;
        Ok(Response::new(pb::AwaitReleaseResponse { released }))
    }
}
