//! Tests the storage settings against the bucket: for `--check-storage`, and before the first start.
//!
//! A server with metadata starts even if its bucket fails, because it cannot tell wrong settings from an outage. So a
//! rollout has to run this check before it replaces a server that works.

use anyhow::{Context as _, Result, bail};
use roadstead_cli_common::exit;
use roadstead_storage::cloud::capabilities::{Capabilities, CapabilityAnswer};
use roadstead_storage::config::{Backend, Cloud};
use roadstead_storage::open::{open_backups, test_bucket};

use crate::settings::StorageSettings;

/// Runs `--check-storage`. It leaves the data directory alone, so it works beside a running server.
pub(crate) fn run(storage: StorageSettings) -> Result<()> {
    let Some(bucket) = &storage.bucket else {
        return Ok(exit::print(&"No bucket is configured, so there is nothing to test.\n")?);
    };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let report = runtime.context("cannot set up the process")?.block_on(report(bucket, &storage))?;
    Ok(exit::print(&report)?)
}

async fn report(bucket: &Cloud, storage: &StorageSettings) -> Result<String> {
    let store = open_backups(&Backend::Cloud(Box::new(bucket.clone())))?;
    let owner = store.owner().await.context(format!("{bucket} cannot be used"))?;
    let capabilities = test(bucket, storage).await?;

    let owner = owner.as_deref().unwrap_or("none yet");
    Ok(format!("{bucket} works.\nOwner: {owner}\nCapabilities: {capabilities}\n"))
}

/// Fails unless `bucket` supports everything that the `storage` settings need.
pub(super) async fn test(bucket: &Cloud, storage: &StorageSettings) -> Result<Capabilities> {
    let capabilities = test_bucket(bucket).await?;
    if storage.redirects.is_some() && capabilities.signed_urls == CapabilityAnswer::Unknown {
        bail!("the object store kept failing when a signed URL was tested for [storage.redirect]; try again");
    }
    if storage.redirects.is_some() && capabilities.signed_urls == CapabilityAnswer::No {
        bail!(
            "[storage.redirect] is enabled, but the object store rejected a signed URL; set mode = \"never\", or use \
             credentials that can sign URLs"
        );
    }
    Ok(capabilities)
}
