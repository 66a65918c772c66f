//! Runs the conformance suites of `roadstead-proto` over the metadata of a member.

use std::sync::Arc;

use roadstead_node::{Components, Config, LocalMeta, Node};
use roadstead_state::conformance;
use tempfile::TempDir;

async fn member() -> (Arc<LocalMeta>, (Node, TempDir)) {
    let directory = TempDir::new().expect("a temporary directory");
    let config = Config::alone(directory.path());
    let node = Node::start(config, Components::default()).await.expect("the member starts");
    node.ready().await.expect("the member is ready");
    (node.meta(), (node, directory))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_passes_the_conformance_suites() {
    conformance::run_all(member).await;
}
