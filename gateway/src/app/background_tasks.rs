//! Which tasks run in the background of a gateway.

use std::sync::Arc;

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
use roadstead_records::audit::{AuditRetention, AuditTasks};
use roadstead_records::marks::Reporter;
use roadstead_upkeep::images_in_use::ImageChanges;
use roadstead_upkeep::tasks::Upkeep;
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
    let Services { meta, keyring, fetch, .. } = services;
    let FetchServices { session, snapshots, metadata, client, .. } = fetch;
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

    // Tasks that write the audit log and the statistics.
    for task in recording_tasks(services, inputs.audit_tasks, inputs.reporter, stop) {
        spawn(task);
    }

    // Tasks that no request waits for.
    spawn(until(stop, export_attention(api, fetch.metrics.attention.clone())));
    for task in upkeep(services, &image_changes, &inputs.audit_retention).tasks(inputs.store_check, inputs.refusals) {
        spawn(until(stop, task));
    }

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

fn upkeep<'a>(
    services: &'a Services,
    image_changes: &'a Arc<ImageChanges>,
    audit_retention: &'a AuditRetention,
) -> Upkeep<'a> {
    let Services { config, fetch, meta, clock_check, expiries, scrubber, backups, warm_up, webhooks, .. } = services;
    let Services { audit, audit_reader, usage, completeness, .. } = services;
    let FetchServices { snapshots, session, clock, store, disk, objects, metrics, .. } = fetch;
    Upkeep {
        config,
        meta,
        snapshots,
        session,
        clock,
        clock_check,
        expiries,
        store,
        disk,
        objects,
        scrubber,
        backups,
        warm_up,
        image_changes,
        webhooks,
        audit,
        audit_reader,
        audit_retention,
        usage,
        completeness,
        metrics: &metrics.upkeep,
        registry_metrics: &metrics.registries,
    }
}
