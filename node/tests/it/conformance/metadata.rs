//! Runs the conformance suites of `roadstead-proto` over the metadata of a member.

use std::sync::Arc;
use std::time::Duration;

use roadstead_node::{Components, Config, LocalMeta, Node};
use roadstead_state::conformance;
use tempfile::TempDir;

async fn member() -> (Arc<LocalMeta>, (Node, TempDir)) {
    let directory = TempDir::new().expect("a temporary directory");
    let mut config = Config::alone(directory.path());
    // The only member is its own quorum, so this limit would only measure how busy the machine is.
    config.timing.quorum_timeout = Duration::from_mins(2);
    let node = Node::start(config, Components::default()).await.expect("the member starts");
    node.ready().await.expect("the member is ready");
    (node.meta(), (node, directory))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_passes_the_conformance_suites() {
    conformance::run_all(member).await;
}
