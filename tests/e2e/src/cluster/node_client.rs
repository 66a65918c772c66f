//! Calls the nodes as an administrator and as a gateway.

use roadstead_metadata::GrpcMeta;
use roadstead_proto::configuration::secret::Secret;
use roadstead_rpc::pb::admin::v1 as admin;
use roadstead_rpc::{Dialer, Identity, IdentityPem, ProcessRole};
use roadstead_testkit::cluster::Authority;

#[derive(Debug, Clone)]
pub(crate) struct NodeClient {
    admin: Dialer,
    gateway: Dialer,
}

impl NodeClient {
    pub(crate) fn new(authority: &Authority) -> Self {
        let dialer = |role| {
            let [authority, certificate, key] = authority.pems(role);
            Dialer::new(Some(Identity::new(&IdentityPem { authority, certificate, key: Secret::new(key) }).unwrap()))
        };
        Self { admin: dialer("admin"), gateway: dialer("gateway") }
    }

    /// The status of a node, including the leader that it knows; `None` if it does not answer.
    pub(crate) async fn status(&self, address: &str) -> Option<admin::StatusResponse> {
        let channel = self.admin.channel(address, ProcessRole::Node).unwrap();
        let mut client = admin::admin_client::AdminClient::new(channel);
        let request = client.status(admin::StatusRequest { local: true });
        let response = tokio::time::timeout(std::time::Duration::from_secs(5), request).await;
        response.ok()?.ok().map(tonic::Response::into_inner)
    }

    /// A node's own rows, in the format of a snapshot file. The request is not forwarded to the leader.
    pub(crate) async fn local_snapshot(&self, address: &str) -> Vec<u8> {
        let channel = self.admin.channel(address, ProcessRole::Node).unwrap();
        let mut client = admin::admin_client::AdminClient::new(channel);
        let mut pieces = client.snapshot(admin::SnapshotRequest { local: true }).await.unwrap().into_inner();

        let mut snapshot = Vec::new();
        while let Some(piece) = pieces.message().await.unwrap() {
            snapshot.extend(piece.data);
        }
        snapshot
    }

    /// A metadata client, like that of an additional gateway.
    pub(crate) fn meta(&self, nodes: Vec<String>) -> GrpcMeta {
        GrpcMeta::new(nodes, self.gateway.clone())
    }
}
