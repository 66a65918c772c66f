//! Which tasks run in the background of a gateway.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_access::authentication::first_signing_key;
use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_cache::cluster::keep_alive_reports::FleetReporter;
use roadstead_cache::listing::Lister;
use roadstead_cache::metadata_cache::MetadataCache;
use roadstead_cache::upkeep::cleanup::Cleaner;
use roadstead_cache::upkeep::store_space::SpaceManager;
use roadstead_cache::upkeep::warm_up_schedule::WarmUpSchedule;
use roadstead_cache::upkeep::{credential_alerts, daily_sweep, expiry_watch};
use roadstead_proto::metadata::outcome::Changed;
use roadstead_records::audit::{AuditRetention, AuditTasks};
use roadstead_upstream::authentication::known_repositories;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::fetch_services::FetchServices;
use super::services::{Services, TaskInputs};

/// Starts all tasks. They run until `stop`.
///
/// It is inlined into the crate of the program, which the profile `release` does not optimise. That shortens the first build.
#[inline]
pub(super) fn start(
    services: &Services,
    inputs: TaskInputs,
    lister: Arc<Lister>,
    stop: &CancellationToken,
) -> TaskTracker {
    let Services { meta, keyring, clock_check, fetch, .. } = services;
    let FetchServices { session, snapshots, clock, metadata, .. } = fetch;
    let tasks = TaskTracker::new();
    // Boxed, so that tokio's task code is compiled only once for all of them.
    let spawn = |task: BoxFuture<'static, ()>| drop(tasks.spawn(task));

    // Stay in step with the metadata.
    spawn(Box::pin(Arc::clone(session).keep_alive(Arc::new(fleet_reporter(services)), stop.clone())));
    spawn(Box::pin(
        Arc::clone(snapshots).watch(update_caches(Arc::clone(snapshots), Arc::clone(metadata), lister), stop.clone()),
    ));
    spawn(Box::pin(renew_passwords(services, stop.clone())));

    // Work that is done once.
    spawn(Box::pin(first_signing_key::run(Arc::clone(meta), Arc::clone(snapshots), Arc::clone(keyring), stop.clone())));
    spawn(Box::pin(load_known_repositories(services, stop.clone())));

    // Record and report.
    recording_tasks(services, inputs.audit_tasks, stop).into_iter().for_each(spawn);
    spawn(Box::pin(credential_alerts::run(
        inputs.refusals,
        Arc::clone(&services.audit),
        Arc::clone(clock),
        stop.clone(),
    )));
    spawn(Box::pin(expiry_watch::run(
        services.expiries.clone(),
        Arc::clone(snapshots),
        Arc::clone(clock),
        stop.clone(),
    )));
    spawn(Box::pin(Arc::clone(clock_check).run(stop.clone())));
    spawn(Box::pin(Arc::clone(&services.backups).run(stop.clone())));

    // Remove and add content.
    spawn(Box::pin(daily_sweep::run(Arc::clone(meta), Arc::clone(clock_check), stop.clone())));
    spawn(Box::pin(cleaner(services).run(stop.clone())));
    spawn(Box::pin(space_manager(services, inputs.audit_retention).run(stop.clone())));
    spawn(Box::pin(warm_up_schedule(services).run(stop.clone())));
    tasks
}

/// The tasks whose work grows with the pulls. They are compiled in this crate, which is optimised.
fn recording_tasks(services: &Services, audit: AuditTasks, stop: &CancellationToken) -> [BoxFuture<'static, ()>; 5] {
    // The statistics stop after the audit log, whose writer counts the last requests.
    let counted = CancellationToken::new();
    [
        Box::pin(Arc::clone(&services.usage).run(stop.clone())),
        Box::pin(Arc::clone(&services.fetch.recorder).run(stop.clone())),
        Box::pin(Arc::clone(&services.stories).run(stop.clone())),
        Box::pin(audit.run(stop.clone(), counted.clone())),
        Box::pin(Arc::clone(&services.statistics).run(counted)),
    ]
}

/// Applies a change of the metadata to the caches in memory. `None` means that changes were missed.
fn update_caches(
    snapshots: Arc<Snapshots>,
    metadata: Arc<MetadataCache>,
    lister: Arc<Lister>,
) -> impl Fn(Option<Changed>) + Send + Sync {
    move |changed| {
        let purged = match changed {
            Some(Changed::Tag(entry, row)) => {
                lister.tag_changed(&entry, &row);
                return metadata.tag_changed(entry, *row);
            }
            Some(Changed::Evicted(entries)) => {
                return metadata.forget_evicted(&entries, |id| snapshots.current().upstream(id));
            }
            Some(Changed::Purged(entry)) => Some(entry.upstream),
            _ => None,
        };
        metadata.forget();
        lister.forget(purged);
    }
}

fn renew_passwords(services: &Services, stop: CancellationToken) -> impl Future<Output = ()> + use<> {
    let (client, snapshots) = (Arc::clone(&services.fetch.client), Arc::clone(&services.fetch.snapshots));
    async move {
        stop.run_until_cancelled(client.passwords().run(&snapshots, client.metrics())).await;
    }
}

fn load_known_repositories(services: &Services, stop: CancellationToken) -> impl Future<Output = ()> + use<> {
    let meta = Arc::clone(&services.meta);
    let client = Arc::clone(&services.fetch.client);
    let snapshot = services.fetch.snapshots.current();
    async move {
        stop.run_until_cancelled(known_repositories::load(&*meta, &snapshot, &client)).await;
    }
}

fn fleet_reporter(services: &Services) -> FleetReporter {
    let FetchServices { metadata, client, metrics, objects, dialer, .. } = services.fetch.clone();
    FleetReporter {
        metadata,
        client,
        metrics: metrics.cluster,
        load: metrics.load,
        clock: Arc::clone(&services.fetch.clock),
        draining: services.health.draining().clone(),
        objects,
        disk: services.fetch.store.disk_tier().cloned(),
        identity: dialer.identity().cloned(),
        failures: Arc::clone(&services.failures),
    }
}

fn cleaner(services: &Services) -> Cleaner {
    Cleaner {
        meta: Arc::clone(&services.meta),
        usage: Arc::clone(&services.usage),
        audit: Arc::clone(&services.audit),
        clock_check: Arc::clone(&services.clock_check),
        metrics: services.fetch.metrics.space.clone(),
        objects: Arc::clone(&services.fetch.objects),
        entries_per_group: services.config.limits.entries_per_group,
    }
}

fn space_manager(services: &Services, audit: AuditRetention) -> SpaceManager {
    let FetchServices { store, objects, session, snapshots, metrics, .. } = services.fetch.clone();
    SpaceManager {
        audit,
        meta: Arc::clone(&services.meta),
        store,
        objects,
        session,
        snapshots,
        metrics: metrics.space,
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
