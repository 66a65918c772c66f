//! Checks that a member is reached at an address, and that it still has its log.

use std::time::Duration;

use roadstead_rpc::pb::admin::v1::StatusRequest;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::pb::raft::v1 as pb;
use roadstead_rpc::{Dialer, ProcessRole};
use tokio::time::timeout;

use super::error::MembershipError;
use crate::raft::group_name::{GroupName, Misdirected};
use crate::raft::network::raft_client;

/// Checks that the raft member `node` is reachable at `address`. The process there has to respond within `time_limit`,
/// and must have that node id and the same group name.
pub(crate) async fn verify_address(
    dialer: &Dialer,
    name: &GroupName,
    node: u64,
    address: &str,
    time_limit: Duration,
) -> Result<(), MembershipError> {
    let not_found = |reason| MembershipError::NotFound { node, address: address.to_owned(), reason };
    let channel = dialer.channel(address, ProcessRole::Node).map_err(|error| not_found(error.to_string()))?;

    // The request leaves out the sender's address, because the receiver would verify that address by calling back. If
    // both members had moved, they would then call each other without end.
    let request = pb::GreetRequest { envelope: Some(name.envelope(node)), address: String::new() };
    match timeout(time_limit, async { raft_client(channel).greet(request).await }).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(status)) if status.message() == Misdirected::NoGroup.to_string() => {
            Err(MembershipError::DataLost { node })
        }
        Ok(Err(status)) => Err(not_found(remote_error(&status))),
        Err(_) => Err(not_found(format!("no response within {time_limit:?}"))),
    }
}

/// Checks that the log of the member `node` still reaches the index `acknowledged`. The leader never sends an
/// acknowledged entry again, so a member that has lost one would look caught up, and stay behind for ever.
pub(crate) async fn verify_log(
    dialer: &Dialer,
    node: u64,
    address: &str,
    acknowledged: Option<u64>,
    time_limit: Duration,
) -> Result<(), MembershipError> {
    let not_found = |reason| MembershipError::NotFound { node, address: address.to_owned(), reason };
    let channel = dialer.channel(address, ProcessRole::Node).map_err(|error| not_found(error.to_string()))?;

    let mut client = AdminClient::new(channel);
    let status = match timeout(time_limit, client.status(StatusRequest { local: true })).await {
        Ok(Ok(status)) => status.into_inner(),
        Ok(Err(status)) => return Err(not_found(remote_error(&status))),
        Err(_) => return Err(not_found(format!("no response within {time_limit:?}"))),
    };

    let last_log = status.nodes.first().and_then(|own| own.last_log);
    if last_log < acknowledged { Err(MembershipError::DataLost { node }) } else { Ok(()) }
}

/// The text to show for a failed gRPC call to another node.
pub(crate) fn remote_error(status: &tonic::Status) -> String {
    match status.code() {
        tonic::Code::FailedPrecondition | tonic::Code::PermissionDenied => status.message().to_owned(),
        _ => roadstead_rpc::status::from_status(status).to_string(),
    }
}
