//! Creates the tasks of this crate from the parts of a gateway.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_base::config::Config;
use roadstead_base::telemetry::expiry_warnings::Expiries;
use roadstead_cache::cluster::clock_check::ClockCheck;
use roadstead_cache::cluster::session::Session;
use roadstead_cache::stored_objects::StoredObjects;
use roadstead_cache::warm_up::WarmUp;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::clock::Clock;
use roadstead_proto::metadata::MetaStore;
use roadstead_records::audit::AuditRetention;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::read::AuditReader;
use roadstead_records::marks::Completeness;
use roadstead_records::metrics::RegistryMetrics;
use roadstead_records::statistics::UsageLog;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::disk_tier::DiskTier;
use roadstead_upstream::authentication::credential_guard::RefusedCredentials;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::backups::Backups;
use crate::cleanup::AgeLimits;
use crate::entry_quota::EntryQuota;
use crate::facts_quota::FactsQuota;
use crate::images_in_use::{ImageChanges, ImagesInUse};
use crate::limit_watch::LimitWatch;
use crate::metrics::UpkeepMetrics;
use crate::store_space::{Scrubber, SpaceManager, StoreCheck};
use crate::unused_upstreams::UnusedUpstreams;
use crate::warm_up_schedule::WarmUpSchedule;
use crate::webhook_client::WebhookClient;
use crate::{credential_alerts, expiry_watch, migration, sweep};

/// The parts of a gateway that its upkeep uses.
pub struct Upkeep<'a> {
    pub config: &'a Config,
    pub meta: &'a Arc<dyn MetaStore>,
    pub snapshots: &'a Arc<Snapshots>,
    pub session: &'a Arc<Session>,
    pub clock: &'a Arc<dyn Clock>,
    pub clock_check: &'a Arc<ClockCheck>,
    pub expiries: &'a Expiries,
    pub store: &'a Arc<dyn BlobStore>,
    pub disk: &'a Option<Arc<DiskTier>>,
    pub objects: &'a Arc<StoredObjects>,
    pub scrubber: &'a Arc<Scrubber>,
    pub backups: &'a Arc<Backups>,
    pub warm_up: &'a Arc<WarmUp>,
    pub image_changes: &'a Arc<ImageChanges>,
    pub webhooks: &'a Arc<WebhookClient>,
    pub audit: &'a Arc<AuditLog>,
    pub audit_reader: &'a Arc<AuditReader>,
    pub audit_retention: &'a AuditRetention,
    pub usage: &'a Arc<UsageLog>,
    pub completeness: &'a Arc<Completeness>,
    pub metrics: &'a UpkeepMetrics,
    pub registry_metrics: &'a RegistryMetrics,
}

impl Upkeep<'_> {
    /// The tasks, each of which may be dropped at any time. Because they are boxed here, they are compiled with this
    /// crate, which a release build does not optimise.
    pub fn tasks(
        &self,
        store_check: StoreCheck,
        refusals: UnboundedReceiver<RefusedCredentials>,
    ) -> Vec<BoxFuture<'static, ()>> {
        let Self { meta, snapshots, clock, clock_check, audit, .. } = *self;
        vec![
            // These run once, after an upgrade.
            Box::pin(migration::derive_sources(Arc::clone(meta))),
            Box::pin(migration::migrate_records(Arc::clone(meta))),
            // These warn about credentials, limits, clocks and the object store, and write backups.
            Box::pin(credential_alerts::run(refusals, Arc::clone(audit), Arc::clone(clock))),
            Box::pin(expiry_watch::run(self.expiries.clone(), Arc::clone(snapshots), Arc::clone(clock))),
            Box::pin(self.limit_watch().run()),
            Box::pin(Arc::clone(clock_check).run()),
            Box::pin(store_check.run()),
            Box::pin(Arc::clone(self.backups).run()),
            // These delete old content.
            Box::pin(sweep::run(Arc::clone(meta), Arc::clone(clock_check))),
            Box::pin(self.unused_upstreams().run()),
            Box::pin(self.age_limits().run()),
            Box::pin(self.entry_quota().run()),
            Box::pin(self.facts_quota().run()),
            Box::pin(self.space_manager().run()),
            // These download images on a schedule, and watch those in use.
            Box::pin(self.warm_up_schedule().run()),
            Box::pin(self.images_in_use().run()),
        ]
    }

    fn limit_watch(&self) -> LimitWatch {
        LimitWatch {
            meta: Arc::clone(self.meta),
            session: Arc::clone(self.session),
            snapshots: Arc::clone(self.snapshots),
            audit: Arc::clone(&self.audit_retention.space),
            metrics: self.metrics.clone(),
            limits: self.config.limits,
        }
    }

    fn unused_upstreams(&self) -> UnusedUpstreams {
        UnusedUpstreams {
            meta: Arc::clone(self.meta),
            clock_check: Arc::clone(self.clock_check),
            audit: Arc::clone(self.audit),
            protected: self.config.space.protected_images.clone(),
        }
    }

    fn age_limits(&self) -> AgeLimits {
        AgeLimits {
            meta: Arc::clone(self.meta),
            usage: Arc::clone(self.usage),
            audit: Arc::clone(self.audit),
            clock_check: Arc::clone(self.clock_check),
            metrics: self.metrics.clone(),
            protected: self.config.space.protected_images.clone(),
        }
    }

    fn entry_quota(&self) -> EntryQuota {
        EntryQuota {
            meta: Arc::clone(self.meta),
            usage: Arc::clone(self.usage),
            clock_check: Arc::clone(self.clock_check),
            metrics: self.metrics.clone(),
            objects: Arc::clone(self.objects),
            entries_per_group: self.config.limits.entries_per_group,
        }
    }

    fn facts_quota(&self) -> FactsQuota {
        FactsQuota {
            meta: Arc::clone(self.meta),
            session: Arc::clone(self.session),
            snapshots: Arc::clone(self.snapshots),
            metrics: self.metrics.clone(),
            limit: self.config.limits.entries_per_group,
        }
    }

    fn space_manager(&self) -> SpaceManager {
        SpaceManager {
            audit: self.audit_retention.clone(),
            audit_reader: Arc::clone(self.audit_reader),
            meta: Arc::clone(self.meta),
            store: Arc::clone(self.store),
            disk: self.disk.clone(),
            objects: Arc::clone(self.objects),
            session: Arc::clone(self.session),
            snapshots: Arc::clone(self.snapshots),
            metrics: self.metrics.clone(),
            scrubber: Arc::clone(self.scrubber),
            settings: self.config.space.clone(),
            url_expiry: self.config.redirects.as_ref().map_or(Duration::ZERO, |redirects| redirects.expiry),
        }
    }

    fn warm_up_schedule(&self) -> WarmUpSchedule {
        WarmUpSchedule {
            warm_up: Arc::clone(self.warm_up),
            meta: Arc::clone(self.meta),
            session: Arc::clone(self.session),
            snapshots: Arc::clone(self.snapshots),
            metrics: self.registry_metrics.clone(),
            configuration_per_group: self.config.limits.configuration_per_group,
        }
    }

    fn images_in_use(&self) -> ImagesInUse {
        ImagesInUse {
            meta: Arc::clone(self.meta),
            completeness: Arc::clone(self.completeness),
            session: Arc::clone(self.session),
            snapshots: Arc::clone(self.snapshots),
            changes: Arc::clone(self.image_changes),
            webhooks: Arc::clone(self.webhooks),
            metrics: self.metrics.clone(),
        }
    }
}
