//! Whether the object store belongs to this cluster and region. Others would delete its objects, and it theirs.

use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_storage::blob::{BlobStore, OWNER};
use roadstead_storage::error::StorageError;

/// Why nothing may be stored or deleted.
#[derive(Debug, thiserror::Error)]
pub enum OwnerError {
    #[error(transparent)]
    Metadata(#[from] MetaError),
    #[error("the owner of the object store is unknown: {0}")]
    Store(#[from] StorageError),
    #[error("the cluster has no group yet")]
    NotFounded,
    #[error(
        "the object store belongs to {owner}, and this is {this}: nothing is stored or deleted there; give each its own bucket or prefix, or delete the \
         object `{OWNER}` if the other one no longer exists"
    )]
    Other { owner: String, this: String },
}

/// Notes that the store belongs to this cluster and region, unless it belongs to another one.
///
/// # Errors
/// If it does, or if that is unknown.
pub(super) async fn check(meta: &dyn MetaStore, store: &dyn BlobStore, region: &RegionId) -> Result<(), OwnerError> {
    let configuration = meta.configuration(Consistency::Local).await?;
    // The first group is created with the cluster, and is never deleted.
    let founded = configuration.groups.iter().map(|group| group.created_at.0).min();
    let founded = founded.ok_or(OwnerError::NotFounded)?;
    let this = format!("cluster {founded}, region {region}");
    let owner = store.claim(&this).await?;
    if owner == this { Ok(()) } else { Err(OwnerError::Other { owner, this }) }
}
