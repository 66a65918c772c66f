//! The services that handlers use, and reads of the metadata that also work without a quorum.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use roadstead_proto::clock::Clock;
use roadstead_proto::domain::configuration::Configuration;
use roadstead_proto::domain::entry::{CachedEntry, EntryRef};
use roadstead_proto::domain::query::{Consistency, EntryPage, EntryQuery, TokenView};
use roadstead_proto::domain::registry::{GroupId, RegionId, RegistryId};
use roadstead_proto::domain::secret::Secret;
use roadstead_proto::meta::{MetaError, MetaStore};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::file_sha1::FileSha1s;
use super::image_listing::ImageListing;
use super::kept_counts::KeptCounts;
use crate::adoption::tag_lists::TagLists;
use crate::api::Adoption;
use crate::audit::daily::DailyUsage;
use crate::audit::log::AuditLog;
use crate::audit::read::AuditReader;
use crate::audit::recent::RecentPulls;
use crate::auth::Authenticator;
use crate::auth::challenge::PublicUrl;
use crate::cluster_failures::ClusterFailures;
use crate::concurrency::ConcurrencyLimits;
use crate::config::{AnonymousPull, Limits};
use crate::expiry::Expiries;
use crate::fetch::blobs::Blobs;
use crate::lease::Session;
use crate::meta::GrpcMeta;
use crate::meta::configuration_watch::Snapshots;
use crate::refused_sign_ins::RefusedSignIns;
use crate::resolve::Resolver;
use crate::seal::Keyring;
use crate::space::Scrubber;
use crate::stored_objects::StoredObjects;
use crate::story::StoryLog;
use crate::upstream::UpstreamClient;
use crate::usage::UsageLog;
use crate::warm_up::WarmUp;

/// The services that the management API uses.
pub struct Manage {
    pub(crate) meta: Arc<dyn MetaStore>,
    /// `None` if the metadata is in this process.
    pub(crate) nodes: Option<GrpcMeta>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) usage: Arc<UsageLog>,
    pub(crate) audit: Arc<AuditLog>,
    pub(crate) refused_sign_ins: Arc<RefusedSignIns>,
    pub(crate) audit_reader: Arc<AuditReader>,
    pub(crate) recent_pulls: Arc<RecentPulls>,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) failures: Arc<ClusterFailures>,
    pub(crate) stories: Arc<StoryLog>,
    /// Limits concurrent searches for stories, by the caller's group. Callers without a token count as one.
    pub(crate) story_searches: ConcurrencyLimits<Option<GroupId>>,
    /// The metadata has no conditional change of the GitLab instance, so this gateway checks the condition under a lock.
    pub(crate) gitlab_change: tokio::sync::Mutex<()>,
    pub(crate) session: Arc<Session>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) client: Arc<UpstreamClient>,
    pub(crate) resolver: Arc<Resolver>,
    /// Whether the gateway allows anonymous pulls, whatever a registry says.
    pub(crate) anonymous_pull: AnonymousPull,
    /// The registry for pulls without a prefix.
    pub(crate) mirror_registry: Option<RegistryId>,
    pub(crate) public_url: PublicUrl,
    pub(crate) limits: Limits,
    /// Refused as passwords of upstreams.
    pub(crate) own_secrets: Vec<Secret>,
    /// The region whose object store is used.
    pub(crate) region: RegionId,
    pub(crate) file_sha1s: FileSha1s,
    /// The number of changes that were made through this gateway.
    pub(crate) changes: AtomicU64,
    /// By group. `None` stands for all groups, here and below.
    pub(crate) image_listings: KeptCounts<Option<GroupId>, ImageListing>,
    /// By group, registry and number of days.
    pub(crate) adoption_reports: KeptCounts<(Option<GroupId>, Option<u64>, u32), Adoption>,
    /// What this gateway knows about the object store.
    pub(crate) objects: Arc<StoredObjects>,
    pub(crate) scrubber: Arc<Scrubber>,
    pub(crate) expiries: Expiries,
    pub(crate) warm_up: Arc<WarmUp>,
    /// Cancelled when the gateway stops.
    pub(crate) draining: CancellationToken,
    /// Limits concurrent connection tests, by the caller's group and whether it is a reader. Readers must not keep maintainers from saving an upstream.
    pub(crate) connection_tests: ConcurrencyLimits<(GroupId, bool)>,
    /// Limits concurrent counts of the stored objects, which read all of them.
    pub(crate) storage_counts: ConcurrencyLimits<GroupId>,
    /// Limits concurrent reports that read weeks of the daily usage.
    pub(crate) usage_reports: ConcurrencyLimits<GroupId>,
    /// The pulls that this gateway has not sent to the metadata yet.
    pub(crate) daily_usage: Arc<DailyUsage>,
    pub(crate) hardened_tags: TagLists,
}

impl Manage {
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
