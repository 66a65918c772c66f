//! The services that API handlers use, grouped by family of endpoints.

pub(crate) mod common;

use std::sync::Arc;

use roadstead_access::authentication::Authenticator;
use roadstead_access::authentication::challenge::PublicUrl;
use roadstead_access::authentication::outdated_secrets::OutdatedSecrets;
use roadstead_api::Adoption;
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
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::secret::Secret;
use roadstead_records::audit::read::AuditReader;
use roadstead_records::audit::refused_sign_ins::RefusedSignIns;
use roadstead_records::pull_health::PullHealth;
use roadstead_records::statistics::{Statistics, UsageLog};
use roadstead_records::story::StoryLog;
use roadstead_upkeep::backups::Backups;
use roadstead_upkeep::store_space::Scrubber;
use roadstead_upkeep::webhook_client::WebhookClient;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::cluster_failures::ClusterFailures;

pub use self::common::CommonServices;
pub(crate) use self::common::usage_query;
use crate::adoption::tag_lists::TagLists;
use crate::bookmarks::Bookmarks;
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
    pub entry_bookmarks: Bookmarks,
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
    pub resolver: Arc<Resolver>,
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
    pub pull_health: Arc<PullHealth>,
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
