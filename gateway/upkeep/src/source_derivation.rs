//! Has the nodes derive the sources of names from the data of an earlier release. They do so once, in batches, and answer
//! for single names in the meantime.

use std::sync::Arc;

use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use tokio::time::sleep;
use tracing::debug;

/// Returns when all sources have been derived.
pub async fn run(meta: Arc<dyn MetaStore>) {
    loop {
        match meta.propose(Command::DeriveSources).await {
            Ok(Outcome::SourcesDerived { is_complete: false }) => {}
            Ok(_) => return,
            Err(error) => {
                debug!(%error, "the sources of names could not be derived; retrying later");
                sleep(limits::FAST_CHECK_EVERY).await;
            }
        }
    }
}
