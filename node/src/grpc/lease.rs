//! The gRPC service `Leases`. Gateways call it to send keep-alives, and to wait until another gateway releases its
//! lease on a download. Acquiring and releasing a lease are raft proposals, and are not handled here.

use roadstead_proto::metadata::{Leases as _, MetaError};
use roadstead_proto::pb::meta::v1 as pb;
use roadstead_proto::pb::meta::v1::leases_server::Leases;
use roadstead_proto::wire::{AwaitRelease, KeepAlive, Record};
use roadstead_rpc::CallKind;
use roadstead_rpc::status::to_status;
use tonic::{Request, Response, Result};

use super::Service;
use super::meta::malformed;

#[tonic::async_trait]
impl Leases for Service {
    async fn keep_alive(&self, request: Request<pb::KeepAliveRequest>) -> Result<Response<pb::Fleet>> {
        self.guard.admit(&request, CallKind::Metadata)?;
        let keep_alive = KeepAlive::from_message(request.into_inner()).map_err(malformed)?;
        let fleet =
            self.meta.keep_alive(keep_alive.session, &keep_alive.report).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(fleet.to_message()))
    }

    async fn await_release(
        &self,
        request: Request<pb::AwaitReleaseRequest>,
    ) -> Result<Response<pb::AwaitReleaseResponse>> {
        self.guard.admit(&request, CallKind::Metadata)?;

        let wait = AwaitRelease::from_message(request.into_inner()).map_err(malformed)?;
        let release = self.meta.await_release(&wait.key, wait.token, wait.patience);
        let Some(result) = self.closing.run_until_cancelled(release).await else {
            return Err(to_status(&MetaError::Unavailable("this node is shutting down".to_owned())));
        };

        let released = result.map_err(|error| to_status(&error))?;
        Ok(Response::new(pb::AwaitReleaseResponse { released }))
    }
}
