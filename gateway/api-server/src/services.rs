//! The services that API handlers use, and helpers that read the metadata even while its raft group has no quorum.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use roadstead_access::authentication::Authenticator;
use roadstead_access::authentication::challenge::PublicUrl;
use roadstead_access::authentication::outdated_secrets::OutdatedSecrets;
use roadstead_api::Adoption;
use roadstead_base::config::{AnonymousPull, Limits};
use roadstead_base::limits::buffer_memory::BufferBudget;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::expiry_warnings::Expiries;
use roadstead_cache::admission::Admission;
use roadstead_cache::cluster::session::Session;
use roadstead_cache::resolve::Resolver;
use roadstead_cache::stored_objects::StoredObjects;
use roadstead_cache::warm_up::WarmUp;
use roadstead_metadata::GrpcMeta;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::cache::object::{StorageQuery, StoreUsage};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegionId, RegistryId};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::read::AuditReader;
use roadstead_records::audit::refused_sign_ins::RefusedSignIns;
use roadstead_records::statistics::{Statistics, UsageLog};
use roadstead_records::story::StoryLog;
use roadstead_upkeep::backups::Backups;
use roadstead_upkeep::store_space::Scrubber;
use roadstead_upkeep::webhook_client::WebhookClient;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::cluster_failures::ClusterFailures;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::adoption::tag_lists::TagLists;
use crate::image_listing::ImageListing;
use crate::limit_readings::LimitReadings;
use crate::node_certificates::NodeCertificates;
use crate::report_cache::ReportCache;
use crate::tag_statuses::TagStatuses;

/// All services of the management API. A handler gets only `common` and the services for its own family of endpoints.
pub struct Services {
    pub common: Arc<CommonServices>,
    pub router: RouterServices,
    pub settings: Arc<SettingsServices>,
    pub access: Arc<AccessServices>,
    pub reports: Arc<ReportServices>,
    pub diagnosis: Arc<DiagnosisServices>,
    pub maintenance: Arc<MaintenanceServices>,
}

/// What the router needs to verify a caller and to read a request.
pub struct RouterServices {
    pub authenticator: Arc<Authenticator>,
    pub usage: Arc<UsageLog>,
    pub refused_sign_ins: Arc<RefusedSignIns>,
    pub public_url: PublicUrl,
    /// Memory for the bodies of requests.
    pub buffers: Arc<BufferBudget>,
}

/// The services for the handlers that manage registries, upstreams and their cache entries.
pub struct SettingsServices {
    pub client: Arc<UpstreamClient>,
    pub resolver: Arc<Resolver>,
    pub keyring: Arc<Keyring>,
    /// This server's own secrets. They are refused as upstream passwords, so that they are never sent to an upstream.
    pub own_secrets: Vec<Secret>,
    /// Limits concurrent connection tests of upstreams. The key is the caller's group and whether the caller has the
    /// reader role. Readers are counted separately, so that their tests cannot block a maintainer who is saving an
    /// upstream.
    pub connection_tests: ConcurrencyLimits<(GroupId, bool)>,
    pub failures: Arc<ClusterFailures>,
    /// The virtual registry that serves pulls whose path has no registry prefix.
    pub mirror_registry: Option<RegistryId>,
    pub webhooks: Arc<WebhookClient>,
}

/// The services for the handlers that manage tokens, keys and identity providers.
pub struct AccessServices {
    pub keyring: Arc<Keyring>,
    pub expiries: Expiries,
    pub outdated_secrets: Arc<OutdatedSecrets>,
}

/// The services for the handlers that report what is cached and what was pulled.
pub struct ReportServices {
    pub session: Arc<Session>,
    /// The client for the metadata nodes. `None` if the metadata store runs in this process.
    pub nodes: Option<GrpcMeta>,
    pub statistics: Arc<Statistics>,
    pub audit_reader: Arc<AuditReader>,
    pub stories: Arc<StoryLog>,
    /// This gateway's bookkeeping for the object store: how full it is, and which objects are being read.
    pub objects: Arc<StoredObjects>,
    pub client: Arc<UpstreamClient>,
    pub hardened_tags: TagLists,
    /// The cached lists of images, by group. `None` stands for all groups.
    pub image_listings: ReportCache<Option<GroupId>, ImageListing>,
    /// The cached reports on the adoption of hardened images, by group, registry and number of days.
    pub adoption_reports: ReportCache<(Option<GroupId>, Option<u64>, u32), Adoption>,
    /// The cached statuses of the tags in use, by group.
    pub tag_statuses: ReportCache<GroupId, TagStatuses>,
    /// Limits concurrent storage reports, each of which reads the records of all stored objects.
    pub storage_counts: ConcurrencyLimits<GroupId>,
    /// Limits concurrent reports that read weeks of statistics.
    pub usage_reports: ConcurrencyLimits<GroupId>,
}

/// The services for the handlers that show the state of the cluster and explain pulls.
pub struct DiagnosisServices {
    pub stories: Arc<StoryLog>,
    /// Limits concurrent searches for stories (the records of failed or slow pulls), by the caller's group. All
    /// anonymous callers share the key `None`.
    pub story_searches: ConcurrencyLimits<Option<GroupId>>,
    pub audit_reader: Arc<AuditReader>,
    /// This gateway's bookkeeping for the object store: how full it is, and which objects are being read.
    pub objects: Arc<StoredObjects>,
    pub resolver: Arc<Resolver>,
    pub admission: Arc<Admission>,
    pub client: Arc<UpstreamClient>,
    pub failures: Arc<ClusterFailures>,
    pub backups: Arc<Backups>,
    pub session: Arc<Session>,
    /// The client for the metadata nodes. `None` if the metadata store runs in this process.
    pub nodes: Option<GrpcMeta>,
    pub node_certificates: NodeCertificates,
    pub limit_readings: LimitReadings,
}

/// The services for the handlers that start long-running work on the cache, such as garbage collection.
pub struct MaintenanceServices {
    pub scrubber: Arc<Scrubber>,
    pub backups: Arc<Backups>,
    pub warm_up: Arc<WarmUp>,
    pub warm_up_turns: ConcurrencyLimits<GroupId>,
}

/// What every call may use: the metadata, the audit log and the settings of this gateway.
pub struct CommonServices {
    pub meta: Arc<dyn MetaStore>,
    pub snapshots: Arc<Snapshots>,
    pub audit: Arc<AuditLog>,
    /// The pulls that this gateway has served. They are flushed before the images in use are read.
    pub statistics: Arc<Statistics>,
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
    /// Reads the current configuration. If the metadata nodes have no quorum, the result may be out of date.
    pub(super) async fn configuration(&self) -> Result<Configuration, MetaError> {
        newest_available(|consistency| self.meta.configuration(consistency)).await
    }

    /// The space that this region's object store takes.
    pub(super) async fn store_usage(&self) -> Result<StoreUsage, MetaError> {
        Ok(self.meta.storage(&usage_query(self.region.clone()), Consistency::Local).await?.usage)
    }

    /// Reads the configuration after a change, and waits until this gateway uses that configuration for pulls.
    pub(super) async fn after_a_change(&self) -> Result<Configuration, MetaError> {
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

/// Runs a linearizable read. Without a quorum it reads from any node instead, whose answer may be out of date.
pub(crate) async fn newest_available<T, F>(read: impl Fn(Consistency) -> F) -> Result<T, MetaError>
where
    F: Future<Output = Result<T, MetaError>>,
{
    match read(Consistency::Linearizable).await {
        Err(error @ (MetaError::Unavailable(_) | MetaError::NotLeader { .. })) => {
            debug!(%error, "reading the metadata without a quorum");
            read(Consistency::Local).await
        }
        answer => answer,
    }
}
