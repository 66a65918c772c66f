//! The services that every API handler has, and reads of the metadata that work while its raft group has no quorum.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use roadstead_base::config::{AnonymousPull, Limits};
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::cache::object::{StorageQuery, StoreUsage};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegionId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::query::{ConfigurationQuery, Consistency};
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _, Query};
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::marks::Completeness;
use roadstead_records::statistics::Statistics;
use roadstead_upstream::UpstreamClient;
use tokio_util::sync::CancellationToken;
use tracing::debug;

/// What every call may use: the metadata, the audit log and the settings of this gateway.
pub struct CommonServices {
    pub meta: Arc<dyn MetaStore>,
    pub snapshots: Arc<Snapshots>,
    pub audit: Arc<AuditLog>,
    /// The pulls that this gateway has served. They are flushed before the images in use are read.
    pub statistics: Arc<Statistics>,
    /// Tells what the records of the past lack.
    pub completeness: Arc<Completeness>,
    /// With the keyring, this lets the examination of a change look up the replacements that its rules name.
    pub client: Arc<UpstreamClient>,
    pub keyring: Arc<Keyring>,
    pub clock: Arc<dyn Clock>,
    pub limits: Limits,
    /// The region whose object store is used.
    pub region: RegionId,
    /// Whether the gateway allows anonymous pulls from all registries, regardless of each registry's own setting.
    pub anonymous_pull: AnonymousPull,
    /// The number of configuration changes that were made through this gateway. Cached reports use it to detect that
    /// they are outdated.
    pub changes: AtomicU64,
    /// Allows each group only one configuration change at a time. This limits the load, because every change makes all
    /// gateways reload the configuration. It also keeps concurrent changes out of each other's audit records, which are
    /// built by comparing the configuration before and after.
    pub change_turns: ConcurrencyLimits<GroupId>,
    /// Cancelled when the gateway stops.
    pub draining: CancellationToken,
}

impl CommonServices {
    /// Runs a linearizable read. Without a quorum it reads from any node instead, whose answer may be out of date.
    pub(crate) async fn newest_available<Q: Query>(&self, query: &Q) -> Result<Q::Answer, MetaError> {
        match self.meta.query(query, Consistency::Linearizable).await {
            Err(error @ (MetaError::Unavailable(_) | MetaError::NotLeader { .. })) => {
                debug!(%error, "reading the metadata without a quorum");
                self.meta.query(query, Consistency::Local).await
            }
            answer => answer,
        }
    }

    /// Reads the current configuration. If the metadata nodes have no quorum, the result may be out of date.
    pub(crate) async fn configuration(&self) -> Result<Configuration, MetaError> {
        self.newest_available(&ConfigurationQuery).await
    }

    /// The space that this region's object store takes.
    pub(crate) async fn store_usage(&self) -> Result<StoreUsage, MetaError> {
        Ok(self.meta.query(&usage_query(self.region.clone()), Consistency::Local).await?.usage)
    }

    /// Reads the configuration after a change, and waits until this gateway uses that configuration for pulls.
    pub(crate) async fn after_a_change(&self) -> Result<Configuration, MetaError> {
        let configuration = self.configuration().await?;
        self.snapshots.wait_for(configuration.revision).await;
        Ok(configuration)
    }
}

/// Builds a query for the used space of a region's object store. The query would also list the objects that were marked
/// for deletion after the revision `after`. That list is not needed, so `after` is set beyond any real revision.
pub(crate) fn usage_query(region: RegionId) -> StorageQuery {
    StorageQuery { region, after: Revision(u64::MAX - 1) }
}
