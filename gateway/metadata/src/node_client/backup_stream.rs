//! Streams a snapshot of the metadata from a node. Any member can be asked, because it forwards the leader's snapshot.

use futures::stream;
use roadstead_proto::limits::BACKUP_SILENCE_MAX;
use roadstead_proto::metadata::{MetaError, SnapshotPieces};
use roadstead_rpc::pb::admin::v1::SnapshotRequest;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::status::from_status;
use tonic::Status;

use super::members::Members;

pub(super) async fn open(members: &Members) -> Result<SnapshotPieces, MetaError> {
    let mut failure = MetaError::NotLeader { leader: None };
    let leader = members.leader();
    let addresses = members.addresses().await?;
    for address in leader.into_iter().chain(addresses) {
        let mut client = AdminClient::new(members.channel(&address)?);
        match in_time(client.snapshot(SnapshotRequest { local: false })).await {
            Ok(response) => {
                return Ok(Box::pin(stream::try_unfold(response.into_inner(), |mut pieces| async move {
                    let piece = in_time(pieces.message()).await?;
                    Ok(piece.map(|piece| (piece.data, pieces)))
                })));
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, MetaError> {
    match tokio::time::timeout(BACKUP_SILENCE_MAX, call).await {
        Ok(answer) => answer.map_err(|status| from_status(&status)),
        Err(_) => Err(MetaError::Unavailable(format!("a node has sent nothing for {BACKUP_SILENCE_MAX:?}"))),
    }
}
