//! Checks periodically that the object store works, so that an idle gateway notices a failure too, and recovers from
//! it. Health probes and reports only read the result, because a bucket charges for every request.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::limits;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::error::{StorageError, with_causes};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::bucket_owner::{BucketOwner, OwnerError};

/// The time between two checks of a store that works. Each takes two requests, one of them a write.
const STORE_CHECK_EVERY: Duration = Duration::from_mins(1);
/// How long a start waits for the first check. It is longer than the read timeout of a bucket, so that the first pulls
/// do not have to find out that the bucket hangs.
const FIRST_STORE_CHECK_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    Owner(#[from] OwnerError),
    #[error(transparent)]
    Probe(#[from] StorageError),
    #[error("its check took more than {0:?}")]
    Timeout(Duration),
}

/// Reads the store's owner and writes a probe. The result is published as `StoredObjects::is_failing`.
pub struct StoreCheck {
    owner: BucketOwner,
    store: Arc<dyn BlobStore>,
    /// The name of this cluster and region, so that the store can still be checked while no node responds.
    name: Option<String>,
    checked_at: Instant,
    owner_confirmed_at: Option<Instant>,
    failures: LogLimit,
}

impl StoreCheck {
    pub fn new(owner: BucketOwner, store: Arc<dyn BlobStore>) -> Self {
        let failures = LogLimit::default();
        Self { owner, store, name: None, checked_at: Instant::now(), owner_confirmed_at: None, failures }
    }

    /// Checks the store before the first pull. Returns a warning for the operator if nothing can be stored.
    pub fn at_start(&mut self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async {
            match self.check(FIRST_STORE_CHECK_TIMEOUT).await.err()? {
                CheckError::Owner(error @ OwnerError::Other { .. }) => Some(error.to_string()),
                error => Some(format!(
                    "the object store is failing, so nothing is cached until it works again: {}",
                    with_causes(&error)
                )),
            }
        })
    }

    /// Repeats the check for ever, and more often while nothing can be stored.
    pub async fn run(mut self) {
        loop {
            sleep(limits::BUCKET_RETRY_PAUSE).await;
            if self.has_problem() || self.checked_at.elapsed() >= STORE_CHECK_EVERY {
                // The result has been published and logged.
                let _ = self.check(STORE_CHECK_EVERY).await;
            }
        }
    }

    fn has_problem(&self) -> bool {
        self.owner.objects.is_failing() || self.owner.objects.has_other_owner()
    }

    async fn check(&mut self, limit: Duration) -> Result<(), CheckError> {
        self.checked_at = Instant::now();
        let result = timeout(limit, self.send_requests()).await.unwrap_or(Err(CheckError::Timeout(limit)));

        // A store of another cluster is reported as such, and not as failing.
        let failure = match &result {
            Ok(()) | Err(CheckError::Owner(OwnerError::Other { .. })) => None,
            Err(error) => Some(with_causes(error)),
        };
        let has_changed = self.owner.objects.note_check(failure.is_some());
        match failure {
            Some(cause) if self.failures.allows() || has_changed => {
                warn!(cause, "the object store is failing: pulls continue, but nothing is cached until it works again");
            }
            None if has_changed => info!("the object store works again"),
            _ => {}
        }
        result
    }

    async fn send_requests(&mut self) -> Result<(), CheckError> {
        // A bucket that comes back after a failure may be another one, so its owner is read before it is written to.
        let is_confirmed = self.owner_confirmed_at.is_some_and(|at| at.elapsed() < limits::SLOW_CHECK_EVERY);
        if !is_confirmed || self.has_problem() {
            let name = match self.owner.name().await {
                Ok(name) => name,
                Err(error) => self.name.clone().ok_or(error)?,
            };
            self.name = Some(name.clone());
            self.owner.check_as(name).await?;
            self.owner_confirmed_at = Some(Instant::now());
        }

        Ok(self.store.probe().await?)
    }
}
