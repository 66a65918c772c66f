//! Checks that the object store belongs to this cluster and region. If two clusters or regions shared a store, each
//! would delete the other's objects as unreferenced.

use std::sync::Arc;

use roadstead_api::OTHER_OWNER;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_storage::error::StorageError;
use roadstead_storage::object::ClusterObjects;
use roadstead_storage::open::OpenError;
use tracing::{error, info};

use roadstead_cache::stored_objects::StoredObjects;

/// Why this cluster cannot be confirmed as the owner of the object store.
#[derive(Debug, thiserror::Error)]
pub enum OwnerError {
    #[error(transparent)]
    Metadata(#[from] MetaError),
    #[error("the owner of the object store is unknown: {0}")]
    Store(#[from] StorageError),
    #[error(transparent)]
    Unusable(#[from] OpenError),
    #[error("the cluster has no group yet")]
    NotFounded,
    #[error("{OTHER_OWNER} (it belongs to {owner}, and this is {this})")]
    Other { owner: String, this: String },
}

/// The name by which a store's marker refers to the cluster with this `configuration` and to `region`.
///
/// # Errors
/// If the configuration is empty.
pub fn owner_name(configuration: &Configuration, region: &RegionId) -> Result<String, OwnerError> {
    // The creation time of the first group identifies the cluster: that group is created with the cluster, is never
    // deleted, and is the same after a restore.
    let founded = configuration.groups.iter().map(|group| group.created_at.0).min();
    Ok(format!("cluster {}, region {region}", founded.ok_or(OwnerError::NotFounded)?))
}

/// Reads and writes the marker in the object store that names its owner, and decides whether the store may be written
/// to. The result is published as [`StoredObjects::has_other_owner`].
#[derive(Clone)]
pub struct BucketOwner {
    pub meta: Arc<dyn MetaStore>,
    pub store: ClusterObjects,
    pub objects: Arc<StoredObjects>,
    pub region: RegionId,
}

impl BucketOwner {
    /// Checks that the store belongs to this cluster and region, and allows writes only then. A store without an owner
    /// is claimed. If the owner cannot be read, the last decision stays in force, because an outage does not show who
    /// owns the store.
    ///
    /// # Errors
    /// If the store has another owner, if its owner cannot be determined, or if it fails its test.
    pub async fn check(&self) -> Result<(), OwnerError> {
        self.check_as(self.name().await?).await
    }

    /// [`BucketOwner::check`] for a caller that knows the name of this cluster and region.
    pub(super) async fn check_as(&self, this: String) -> Result<(), OwnerError> {
        let is_claimed = match self.store.owner().await? {
            Some(owner) if owner != this => {
                self.store.refuse_writes();
                let error = OwnerError::Other { owner, this };
                if self.objects.set_other_owner(true) {
                    error!("{error}");
                }
                return Err(error);
            }
            owner => owner.is_some(),
        };

        self.store.test().await?;
        if !is_claimed {
            self.store.set_owner(&this).await?;
        }

        self.store.allow_writes();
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
        let former = self.store.owner().await?;
        self.store.test().await?;

        self.store.set_owner(&name).await?;
        info!(former, "took the object store over");
        self.check_as(name).await
    }

    pub(super) async fn name(&self) -> Result<String, OwnerError> {
        owner_name(&self.meta.configuration(Consistency::Local).await?, &self.region)
    }
}
