//! The services that handlers use, and reads of the metadata that also work without a quorum.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use roadstead_access::authentication::Authenticator;
use roadstead_access::authentication::challenge::PublicUrl;
use roadstead_api::Adoption;
use roadstead_base::config::{AnonymousPull, Limits};
use roadstead_base::limits::buffer_memory::BufferBudget;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::metadata::GrpcMeta;
use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::expiry::Expiries;
use roadstead_cache::cluster::leases::Session;
use roadstead_cache::fetch::blobs::Blobs;
use roadstead_cache::resolve::Resolver;
use roadstead_cache::steering::Steering;
use roadstead_cache::stored_objects::StoredObjects;
use roadstead_cache::upkeep::backups::Backups;
use roadstead_cache::upkeep::store_space::Scrubber;
use roadstead_cache::warm_up::WarmUp;
use roadstead_proto::cache::entry::{CachedEntry, EntryRef};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegionId, RegistryId};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::metadata::query::{Consistency, EntryPage, EntryQuery, TokenView};
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_records::audit::log::AuditLog;
use roadstead_records::audit::read::AuditReader;
use roadstead_records::audit::refused_sign_ins::RefusedSignIns;
use roadstead_records::statistics::{RecentPulls, Statistics, UsageLog};
use roadstead_records::story::StoryLog;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::cluster_failures::ClusterFailures;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::adoption::tag_lists::TagLists;
use crate::image_listing::ImageListing;
use crate::report_cache::ReportCache;

/// All services of the management API. A handler gets only the common ones and those of its subject.
pub struct Services {
    pub common: Arc<Common>,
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

/// For the handlers of registries, upstreams and their cache entries.
pub struct SettingsServices {
    pub client: Arc<UpstreamClient>,
    pub resolver: Arc<Resolver>,
    pub keyring: Arc<Keyring>,
    /// Refused as passwords of upstreams.
    pub own_secrets: Vec<Secret>,
    /// Limits concurrent connection tests, by the caller's group and whether it is a reader. Readers must not keep maintainers from saving an upstream.
    pub connection_tests: ConcurrencyLimits<(GroupId, bool)>,
    pub failures: Arc<ClusterFailures>,
    /// The registry for pulls without a prefix.
    pub mirror_registry: Option<RegistryId>,
}

/// For the handlers of tokens, keys and identity providers.
pub struct AccessServices {
    pub keyring: Arc<Keyring>,
    pub expiries: Expiries,
    /// The metadata has no conditional change of the GitLab instance, so this gateway checks the condition under a lock.
    pub gitlab_change: tokio::sync::Mutex<()>,
}

/// For the handlers that sum up what is cached and what was pulled.
pub struct ReportServices {
    pub statistics: Arc<Statistics>,
    pub audit_reader: Arc<AuditReader>,
    pub stories: Arc<StoryLog>,
    /// What this gateway knows about the object store.
    pub objects: Arc<StoredObjects>,
    pub client: Arc<UpstreamClient>,
    pub hardened_tags: TagLists,
    /// By group. `None` stands for all groups.
    pub image_listings: ReportCache<Option<GroupId>, ImageListing>,
    /// By group, registry and number of days.
    pub adoption_reports: ReportCache<(Option<GroupId>, Option<u64>, u32), Adoption>,
    /// Limits concurrent counts of the stored objects, which read all of them.
    pub storage_counts: ConcurrencyLimits<GroupId>,
    /// Limits concurrent reports that read weeks of statistics.
    pub usage_reports: ConcurrencyLimits<GroupId>,
}

/// For the handlers that show what the gateway does, and why a pull went as it did.
pub struct DiagnosisServices {
    pub stories: Arc<StoryLog>,
    /// Limits concurrent searches for stories, by the caller's group. Callers without a token count as one.
    pub story_searches: ConcurrencyLimits<Option<GroupId>>,
    pub recent_pulls: Arc<RecentPulls>,
    pub audit_reader: Arc<AuditReader>,
    pub blobs: Arc<Blobs>,
    /// What this gateway knows about the object store.
    pub objects: Arc<StoredObjects>,
    pub resolver: Arc<Resolver>,
    pub steering: Arc<Steering>,
    pub client: Arc<UpstreamClient>,
    pub failures: Arc<ClusterFailures>,
    pub backups: Arc<Backups>,
    pub session: Arc<Session>,
    /// `None` if the metadata is in this process.
    pub nodes: Option<GrpcMeta>,
}

/// For the handlers that start long work on the cache.
pub struct MaintenanceServices {
    pub scrubber: Arc<Scrubber>,
    pub warm_up: Arc<WarmUp>,
    pub warm_up_turns: ConcurrencyLimits<GroupId>,
}

/// What every call may use: the metadata, the audit log and the settings of this gateway.
pub struct Common {
    pub meta: Arc<dyn MetaStore>,
    pub snapshots: Arc<Snapshots>,
    pub audit: Arc<AuditLog>,
    pub clock: Arc<dyn Clock>,
    pub limits: Limits,
    /// The region whose object store is used.
    pub region: RegionId,
    /// Whether the gateway allows anonymous pulls, whatever a registry says.
    pub anonymous_pull: AnonymousPull,
    /// The number of changes that were made through this gateway.
    pub changes: AtomicU64,
    /// A group makes one change at a time. Each makes all gateways load the configuration, and its audit record has the
    /// difference between the configurations before and after it.
    pub change_turns: ConcurrencyLimits<GroupId>,
    /// Cancelled when the gateway stops.
    pub draining: CancellationToken,
}

impl Common {
    /// The current configuration. Without a quorum it is read locally, and may be out of date.
    pub(super) async fn configuration(&self) -> Result<Configuration, MetaError> {
        match self.meta.configuration(Consistency::Linearizable).await {
            Err(error @ (MetaError::Unavailable(_) | MetaError::NotLeader { .. })) => {
                debug!(%error, "the configuration is read without a quorum");
                self.meta.configuration(Consistency::Local).await
            }
            answer => answer,
        }
    }

    /// Cache entries of an upstream, read in the same way.
    pub(super) async fn entries(&self, query: &EntryQuery) -> Result<EntryPage, MetaError> {
        match self.meta.entries(query, Consistency::Linearizable).await {
            Err(MetaError::Unavailable(_) | MetaError::NotLeader { .. }) => {
                self.meta.entries(query, Consistency::Local).await
            }
            answer => answer,
        }
    }

    /// One cache entry, read in the same way.
    pub(super) async fn entry(&self, entry: &EntryRef) -> Result<Option<CachedEntry>, MetaError> {
        match self.meta.entry(entry, Consistency::Linearizable).await {
            Err(MetaError::Unavailable(_) | MetaError::NotLeader { .. }) => {
                self.meta.entry(entry, Consistency::Local).await
            }
            answer => answer,
        }
    }

    /// The tokens of a group, or all tokens, read in the same way.
    pub(super) async fn tokens(&self, group: Option<GroupId>) -> Result<Vec<TokenView>, MetaError> {
        match self.meta.tokens(group, Consistency::Linearizable).await {
            Err(MetaError::Unavailable(_) | MetaError::NotLeader { .. }) => {
                self.meta.tokens(group, Consistency::Local).await
            }
            answer => answer,
        }
    }

    /// The configuration after a change. Waits until the snapshot of this gateway includes the change.
    pub(super) async fn after_a_change(&self) -> Result<Configuration, MetaError> {
        let configuration = self.configuration().await?;
        self.snapshots.wait_for(configuration.revision).await;
        Ok(configuration)
    }
}
