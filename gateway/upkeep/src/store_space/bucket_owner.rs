//! Checks that the object store belongs to this cluster and region. If two clusters or regions shared a store, each
//! would delete the other's objects as unreferenced.

use std::sync::Arc;

use roadstead_api::OTHER_OWNER;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_storage::error::StorageError;
use roadstead_storage::object::ClusterObjects;
use tracing::{error, info};

use roadstead_cache::stored_objects::StoredObjects;

/// Why this cluster cannot be confirmed as the owner of the object store.
#[derive(Debug, thiserror::Error)]
pub enum OwnerError {
    #[error(transparent)]
    Metadata(#[from] MetaError),
    #[error("the owner of the object store is unknown: {0}")]
    Store(#[from] StorageError),
    #[error("the cluster has no group yet")]
    NotFounded,
    #[error("{OTHER_OWNER} (it belongs to {owner}, and this is {this})")]
    Other { owner: String, this: String },
}

/// Reads and writes the marker in the object store that names its owner. The result is published as
/// [`StoredObjects::has_other_owner`].
#[derive(Clone)]
pub struct BucketOwner {
    pub meta: Arc<dyn MetaStore>,
    pub store: ClusterObjects,
    pub objects: Arc<StoredObjects>,
    pub region: RegionId,
}

impl BucketOwner {
    /// Checks that the store belongs to this cluster and region. A store without an owner is claimed.
    ///
    /// # Errors
    /// If the store has another owner, or if its owner cannot be determined.
    pub async fn check(&self) -> Result<(), OwnerError> {
        let this = self.name().await?;
        match self.store.owner().await? {
            Some(owner) if owner != this => {
                let error = OwnerError::Other { owner, this };
                if self.objects.set_other_owner(true) {
                    error!("{error}");
                }
                return Err(error);
            }
            Some(_) => {}
            None => self.store.set_owner(&this).await?,
        }

        if self.objects.set_other_owner(false) {
            info!("the object store belongs to this cluster now");
        }
        Ok(())
    }

    /// Makes this cluster and region the owner of the store. The objects and backups of the former owner are deleted
    /// over time.
    ///
    /// # Errors
    /// If the metadata or the store is unavailable.
    pub async fn take_over(&self) -> Result<(), OwnerError> {
        let name = self.name().await?;
        self.store.set_owner(&name).await?;
        self.check().await
    }

    async fn name(&self) -> Result<String, OwnerError> {
        let configuration = self.meta.configuration(Consistency::Local).await?;
        // The creation time of the first group identifies the cluster: that group is created with the cluster, is never
        // deleted, and is the same after a restore.
        let founded = configuration.groups.iter().map(|group| group.created_at.0).min();
        Ok(format!("cluster {}, region {}", founded.ok_or(OwnerError::NotFounded)?, self.region))
    }
}
