//! Adds the first key that signs tokens. One gateway of a cluster has to do that once.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_base::secrets::encryption::{Keyring, Purpose};
use roadstead_base::secrets::jwt_algorithms;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{MetaError, MetaStore};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

/// First pause after the metadata was unavailable; doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum AddKeyError {
    /// The key could not be generated or encrypted.
    #[error("the signing key could not be created: {0}")]
    Make(String),
    #[error(transparent)]
    Meta(#[from] MetaError),
}

/// Adds a key that signs new tokens from now on. If another gateway adds one concurrently, that one is used.
pub async fn add_signing_key(
    meta: &dyn MetaStore,
    snapshots: &Snapshots,
    keyring: &Keyring,
) -> Result<(), AddKeyError> {
    let key = jwt_algorithms::make().map_err(|error| AddKeyError::Make(error.to_string()))?;
    let sealed = keyring.seal(Purpose::SigningKey, &key.private);
    let sealed = sealed.map_err(|error| AddKeyError::Make(error.to_string()))?;
    let newest = snapshots.current().signing.newest();
    match meta.propose(Command::AddSigningKey { sealed, public: key.public, newest }).await {
        Ok(_) => {
            info!("a signing key for tokens was added");
            Ok(())
        }
        Err(MetaError::Refused(Refusal::Changed)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Tries to add a key until there is one, or until `stop`.
pub async fn run(meta: Arc<dyn MetaStore>, snapshots: Arc<Snapshots>, keyring: Arc<Keyring>, stop: CancellationToken) {
    let work = async {
        let mut pause = RETRY_MIN;
        while snapshots.current().signing.current().is_none() {
            match add_signing_key(&*meta, &snapshots, &keyring).await {
                // The new key arrives with the next configuration snapshot, even if another gateway added it.
                Ok(()) => {}
                Err(AddKeyError::Meta(error)) => {
                    debug!(%error, "the signing key could not be stored: this is tried again")
                }
                Err(error) => {
                    warn!(%error, "the signing key could not be created: no tokens are issued until this succeeds")
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    };
    stop.run_until_cancelled(work).await;
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use roadstead_proto::clock::ManualClock;
    use roadstead_proto::time::Timestamp;
    use roadstead_state::memory::InMemoryMeta;

    use super::*;

    #[tokio::test]
    async fn the_first_request_for_a_token_waits_for_the_key() {
        let clock = Arc::new(ManualClock::at(Timestamp(1)));
        let meta = Arc::new(InMemoryMeta::new(Arc::clone(&clock) as Arc<_>));
        let keyring = Arc::new(Keyring::from_hex(&"ab".repeat(32)).unwrap());
        let snapshots = Snapshots::load(Arc::clone(&meta) as Arc<_>, Arc::clone(&keyring), clock).await.unwrap();
        let snapshots = Arc::new(snapshots);
        let stop = CancellationToken::new();
        let mut waiting = Box::pin(snapshots.wait_for_signing_key());
        tokio::spawn(Arc::clone(&snapshots).watch(|_| (), stop.clone()));
        assert!(waiting.as_mut().now_or_never().is_none(), "there is no signing key yet");
        add_signing_key(&*meta, &snapshots, &keyring).await.unwrap();
        waiting.await;
        assert!(snapshots.current().signing.current().is_some());
        stop.cancel();
    }
}
