//! Opens the object tier on a store that a test supplies.

use std::sync::Arc;

use object_store::ObjectStore;
use object_store::multipart::MultipartStore;

use super::format_marker::check_marker;
use super::handle::ObjectStoreState;
use super::{BackendError, ObjectTier, ObjectTierOptions};
use crate::checksums::ChecksumKeys;

impl ObjectTier {
    /// Opens any `ObjectStore`. Pass `uploads` if the store keeps the parts of abandoned multipart uploads until they
    /// are aborted.
    pub async fn open(
        store: Arc<dyn ObjectStore>,
        uploads: Option<Arc<dyn MultipartStore>>,
        keys: &ChecksumKeys,
        options: ObjectTierOptions,
    ) -> Result<Self, BackendError> {
        let tier = Self { inner: Arc::new(ObjectStoreState::new(store, uploads, None, None, keys.clone(), options)) };
        check_marker(&tier.inner.store).await?;
        Ok(tier)
    }
}
