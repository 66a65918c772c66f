//! Has the nodes convert the data of an earlier release. They do so once, in batches.

use std::sync::Arc;

use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaStore, MetaStoreExt as _};
use roadstead_proto::records::pulls::MigrationQuery;
use tokio::time::sleep;
use tracing::debug;

/// Returns when the sources of all names have been derived. The nodes answer for single names in the meantime.
pub async fn derive_sources(meta: Arc<dyn MetaStore>) {
    repeat_until_complete(&*meta, Command::DeriveSources).await;
}

/// Converts the records of who pulled, and the findings. Never returns, because the backup of an earlier release can be
/// restored under a running gateway.
pub async fn migrate_records(meta: Arc<dyn MetaStore>) {
    loop {
        match meta.query(&MigrationQuery, Consistency::Local).await {
            Ok(true) => {}
            Ok(false) => repeat_until_complete(&*meta, Command::MigrateRecords).await,
            Err(_) => {
                sleep(limits::FAST_CHECK_EVERY).await;
                continue;
            }
        }
        sleep(limits::CHECK_EVERY).await;
    }
}

async fn repeat_until_complete(meta: &dyn MetaStore, command: Command) {
    loop {
        match meta.propose(command.clone()).await {
            Ok(Outcome::SourcesDerived { is_complete: false } | Outcome::RecordsMigrated { is_complete: false }) => {}
            Ok(_) => return,
            Err(error) => {
                debug!(%error, ?command, "the data of an earlier release could not be converted; retrying later");
                sleep(limits::FAST_CHECK_EVERY).await;
            }
        }
    }
}
