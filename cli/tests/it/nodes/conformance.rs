//! Runs the conformance suites of `roadstead-state` over the network.

use std::sync::Arc;

use roadstead_state::conformance;

use super::nodes_fixture::Nodes;

#[tokio::test(start_paused = true)]
async fn a_client_of_three_nodes_passes_the_conformance_suite() {
    let client = || async {
        let nodes = Nodes::start(3).await;
        (Arc::new(nodes.client()), nodes)
    };
    conformance::run_all(client).await;
}
