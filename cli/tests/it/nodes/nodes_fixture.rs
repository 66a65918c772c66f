//! Running nodes and their clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use roadstead_metadata::GrpcMeta;
use roadstead_node::testing::cluster::{Cluster, address};
use roadstead_node::{Compaction, grpc};
use roadstead_proto::clock::SystemClock;
use roadstead_rpc::Dialer;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::network::{Network, NetworkConnector};
use roadstead_testkit::TIMEOUT;

/// A running group with all members in this process.
pub(crate) struct Nodes {
    pub(crate) cluster: Cluster,
    pub(crate) network: Arc<Network>,
    serving: BTreeMap<u64, (CancellationToken, JoinHandle<()>)>,
    _directory: TempDir,
}

impl Nodes {
    pub(crate) async fn start(size: u64) -> Self {
        let directory = TempDir::new().unwrap();
        let cluster = Cluster::start_with(directory.path(), size, Compaction::default(), Arc::new(SystemClock)).await;
        let mut nodes = Self { cluster, network: Arc::default(), serving: BTreeMap::new(), _directory: directory };
        for id in 1..=size {
            nodes.serve(id).await;
        }
        nodes.cluster.leader_of(&nodes.ids()).await;
        nodes
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        self.serving.keys().copied().collect()
    }

    async fn serve(&mut self, id: u64) {
        let incoming = self.network.listen(&address(id));
        let node = Arc::clone(self.cluster.node(id));
        let stop = CancellationToken::new();
        let served = grpc::serve_through(node, incoming, None, stop.clone());
        self.serving.insert(id, (stop, tokio::spawn(async { served.await.unwrap() })));
    }

    /// A client that is configured with all members.
    pub(crate) fn client(&self) -> GrpcMeta {
        self.client_of(self.ids().into_iter().map(address).collect())
    }

    /// A client that is configured with these names.
    pub(crate) fn client_of(&self, names: Vec<String>) -> GrpcMeta {
        GrpcMeta::new(names, Dialer::through(Arc::new(NetworkConnector(Arc::clone(&self.network)))))
    }

    /// Stops a member gracefully.
    pub(crate) async fn stop(&mut self, id: u64) {
        let (stop, served) = self.serving.remove(&id).unwrap();
        stop.cancel();
        tokio::time::timeout(TIMEOUT, served).await.expect("its calls end").unwrap();
        self.cluster.stop(id).await;
    }

    /// Restarts a member.
    pub(crate) async fn restart(&mut self, id: u64) {
        self.cluster.start_member(id).await;
        self.serve(id).await;
    }
}
