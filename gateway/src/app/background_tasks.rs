//! Which tasks run in the background of a gateway.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use roadstead_access::authentication::first_signing_key;
use roadstead_api_server::{export_attention, services as api};
use roadstead_cache::admission::facts::FactsCache;
use roadstead_cache::cluster::keep_alive_reports::FleetReporter;
use roadstead_cache::listing::Lister;
use roadstead_cache::metadata_cache::MetadataCache;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::metadata::outcome::Changed;
use roadstead_records::audit::{AuditRetention, AuditSpace, AuditTasks};
use roadstead_records::marks::Reporter;
use roadstead_upkeep::cleanup::AgeLimits;
use roadstead_upkeep::entry_quota::EntryQuota;
use roadstead_upkeep::facts_quota::FactsQuota;
use roadstead_upkeep::images_in_use::{ImageChanges, ImagesInUse};
use roadstead_upkeep::limit_watch::LimitWatch;
use roadstead_upkeep::store_space::SpaceManager;
use roadstead_upkeep::unused_upstreams::UnusedUpstreams;
use roadstead_upkeep::warm_up_schedule::WarmUpSchedule;
use roadstead_upkeep::{credential_alerts, expiry_watch, migration, sweep};
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::authentication::known_repositories;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::fetch_services::FetchServices;
use super::services::{Services, TaskInputs};

/// Starts all background tasks of the gateway. They run until `stop` is cancelled.
pub(super) fn start(
    services: &Services,
    api: Arc<api::Services>,
    inputs: TaskInputs,
    lister: Arc<Lister>,
    stop: &CancellationToken,
) -> TaskTracker {
    let Services { meta, keyring, clock_check, fetch, .. } = services;
    let FetchServices { session, snapshots, clock, metadata, client, .. } = fetch;
    let tasks = TaskTracker::new();
    // Boxed, so that tokio's task code is compiled only once for all of them.
    let spawn = |task: BoxFuture<'static, ()>| {
        tasks.spawn(task);
    };

    // Tasks that keep the gateway registered with the cluster, follow changes of the metadata, and renew the passwords
    // of upstreams.
    spawn(Box::pin(Arc::clone(session).keep_alive(Arc::new(fleet_reporter(services)), stop.clone())));
    let facts = Arc::clone(&services.warm_up.admission.facts);
    let image_changes = Arc::new(ImageChanges::default());
    let update_caches =
        update_caches(Arc::clone(snapshots), Arc::clone(metadata), facts, lister, Arc::clone(&image_changes));
    spawn(until(stop, Arc::clone(snapshots).watch(update_caches)));
    spawn(until(stop, renew_passwords(Arc::clone(client), Arc::clone(snapshots))));

    // One-off tasks at start-up.
    spawn(until(stop, first_signing_key::run(Arc::clone(meta), Arc::clone(snapshots), Arc::clone(keyring))));
    spawn(until(stop, known_repositories::load(Arc::clone(meta), snapshots.current(), Arc::clone(client))));
    spawn(until(stop, Arc::clone(&services.pull_health).load()));
    spawn(until(stop, migration::derive_sources(Arc::clone(meta))));
    spawn(until(stop, migration::migrate_records(Arc::clone(meta))));

    // Tasks that write the audit log, statistics and backups, and that warn about credentials, limits, clocks and
    // the object store.
    for task in recording_tasks(services, inputs.audit_tasks, inputs.reporter, stop) {
        spawn(task);
    }
    spawn(until(stop, credential_alerts::run(inputs.refusals, Arc::clone(&services.audit), Arc::clone(clock))));
    spawn(until(stop, expiry_watch::run(services.expiries.clone(), Arc::clone(snapshots), Arc::clone(clock))));
    spawn(until(stop, limit_watch(services, Arc::clone(&inputs.audit_retention.space)).run()));
    spawn(until(stop, Arc::clone(clock_check).run()));
    spawn(until(stop, export_attention(api, fetch.metrics.attention.clone())));
    spawn(until(stop, inputs.store_check.run()));
    spawn(until(stop, Arc::clone(&services.backups).run()));

    // Tasks that delete old cache content, download images on a schedule, and watch those in use.
    spawn(until(stop, sweep::run(Arc::clone(meta), Arc::clone(clock_check))));
    spawn(until(stop, unused_upstreams(services).run()));
    spawn(until(stop, age_limits(services).run()));
    spawn(until(stop, entry_quota(services).run()));
    spawn(until(stop, facts_quota(services).run()));
    spawn(until(stop, space_manager(services, inputs.audit_retention).run()));
    spawn(until(stop, warm_up_schedule(services).run()));
    spawn(until(stop, images_in_use(services, image_changes).run()));

    tasks
}

/// Creates the background tasks that write the audit log, the statistics and other records of requests.
fn recording_tasks(
    services: &Services,
    audit: AuditTasks,
    reporter: Reporter,
    stop: &CancellationToken,
) -> [BoxFuture<'static, ()>; 4] {
    [
        Box::pin(Arc::clone(&services.usage).run(stop.clone())),
        Box::pin(Arc::clone(&services.fetch.recorder).run(stop.clone())),
        Box::pin(Arc::clone(&services.stories).run(stop.clone())),
        Box::pin(reporter.run(audit, stop.clone())),
    ]
}

/// Applies a change of the metadata to the caches in memory. `None` means that changes were missed.
fn update_caches(
    snapshots: Arc<Snapshots>,
    metadata: Arc<MetadataCache>,
    facts: Arc<FactsCache>,
    lister: Arc<Lister>,
    image_changes: Arc<ImageChanges>,
) -> impl Fn(Option<Changed>) + Send + Sync {
    move |changed| {
        image_changes.observe(&snapshots.current(), changed.as_ref());

        let purged = match changed {
            Some(Changed::Image { .. }) => return,
            Some(Changed::Source(key, source)) => return metadata.sources.changed(key, source),
            Some(Changed::Tag(entry, row)) => {
                lister.tag_changed(&entry, &row);
                metadata.tag_changed(entry, *row);
                return;
            }
            Some(Changed::Evicted(entries)) => {
                metadata.forget_evicted(&entries, |id| snapshots.current().upstream(id));
                return;
            }
            Some(Changed::Passes(change)) => {
                lister.passes_changed(&change.key);
                facts.passes_changed(change);
                return;
            }
            Some(Changed::Purged(entry)) => Some(entry.upstream),
            Some(Changed::Configuration) | None => {
                facts.forget();
                metadata.sources.forget();
                None
            }
        };

        metadata.forget();
        lister.forget(purged);
    }
}

async fn renew_passwords(client: Arc<UpstreamClient>, snapshots: Arc<Snapshots>) {
    client.passwords().run(&snapshots, client.metrics()).await;
}

fn fleet_reporter(services: &Services) -> FleetReporter {
    let FetchServices { metadata, client, metrics, objects, dialer, .. } = services.fetch.clone();
    FleetReporter {
        metadata,
        client,
        metrics: metrics.cache,
        requests: metrics.requests,
        clock: Arc::clone(&services.fetch.clock),
        draining: services.health.draining().clone(),
        objects,
        disk: services.fetch.disk.clone(),
        identity: dialer.identity().cloned(),
        failures: Arc::clone(&services.failures),
        outdated_secrets: Arc::clone(&services.outdated_secrets),
        snapshots: Arc::clone(&services.fetch.snapshots),
        statistics: Arc::clone(&services.statistics),
        reported: 0.into(),
    }
}

fn until(stop: &CancellationToken, task: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, ()> {
    Box::pin(stop.clone().run_until_cancelled_owned(task).map(drop))
}

fn unused_upstreams(services: &Services) -> UnusedUpstreams {
    UnusedUpstreams {
        meta: Arc::clone(&services.meta),
        clock_check: Arc::clone(&services.clock_check),
        audit: Arc::clone(&services.audit),
        protected: services.config.space.protected_images.clone(),
    }
}

fn age_limits(services: &Services) -> AgeLimits {
    AgeLimits {
        meta: Arc::clone(&services.meta),
        usage: Arc::clone(&services.usage),
        audit: Arc::clone(&services.audit),
        clock_check: Arc::clone(&services.clock_check),
        metrics: services.fetch.metrics.upkeep.clone(),
        protected: services.config.space.protected_images.clone(),
    }
}

fn entry_quota(services: &Services) -> EntryQuota {
    EntryQuota {
        meta: Arc::clone(&services.meta),
        usage: Arc::clone(&services.usage),
        clock_check: Arc::clone(&services.clock_check),
        metrics: services.fetch.metrics.upkeep.clone(),
        objects: Arc::clone(&services.fetch.objects),
        entries_per_group: services.config.limits.entries_per_group,
    }
}

fn facts_quota(services: &Services) -> FactsQuota {
    let FetchServices { session, snapshots, metrics, .. } = services.fetch.clone();
    let limit = services.config.limits.entries_per_group;
    FactsQuota { meta: Arc::clone(&services.meta), session, snapshots, metrics: metrics.upkeep, limit }
}

fn limit_watch(services: &Services, audit: Arc<AuditSpace>) -> LimitWatch {
    let FetchServices { session, snapshots, metrics, .. } = services.fetch.clone();
    let limits = services.config.limits;
    LimitWatch { meta: Arc::clone(&services.meta), session, snapshots, audit, metrics: metrics.upkeep, limits }
}

fn space_manager(services: &Services, audit: AuditRetention) -> SpaceManager {
    let FetchServices { store, objects, session, snapshots, metrics, .. } = services.fetch.clone();
    SpaceManager {
        audit,
        audit_reader: Arc::clone(&services.audit_reader),
        meta: Arc::clone(&services.meta),
        store,
        disk: services.fetch.disk.clone(),
        objects,
        session,
        snapshots,
        metrics: metrics.upkeep,
        scrubber: Arc::clone(&services.scrubber),
        settings: services.config.space.clone(),
        url_expiry: services.config.redirects.as_ref().map_or(Duration::ZERO, |redirects| redirects.expiry),
    }
}

fn warm_up_schedule(services: &Services) -> WarmUpSchedule {
    let FetchServices { session, snapshots, metrics, .. } = services.fetch.clone();
    WarmUpSchedule {
        warm_up: Arc::clone(&services.warm_up),
        meta: Arc::clone(&services.meta),
        session,
        snapshots,
        metrics: metrics.registries,
        configuration_per_group: services.config.limits.configuration_per_group,
    }
}

fn images_in_use(services: &Services, changes: Arc<ImageChanges>) -> ImagesInUse {
    let FetchServices { session, snapshots, metrics, .. } = services.fetch.clone();
    let (meta, webhooks) = (Arc::clone(&services.meta), Arc::clone(&services.webhooks));
    let completeness = Arc::clone(&services.completeness);
    ImagesInUse { meta, completeness, session, snapshots, changes, webhooks, metrics: metrics.upkeep }
}
