//! Runs the conformance suites of `roadstead-proto` over the network.

use std::sync::Arc;

use roadstead_base::metadata::GrpcMeta;
use roadstead_state::conformance;

use super::world::Nodes;

async fn client_of(size: u64) -> (Arc<GrpcMeta>, Nodes) {
    let nodes = Nodes::start(size).await;
    (Arc::new(nodes.client()), nodes)
}

#[tokio::test(start_paused = true)]
async fn a_client_of_one_node_passes_the_conformance_suite() {
    conformance::run_all(|| client_of(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_of_three_nodes_passes_the_conformance_suite() {
    conformance::run_all(|| client_of(3)).await;
}
