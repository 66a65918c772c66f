//! Computes the list of what needs attention, which the overview, `roadstead status` and `roadstead doctor` print.
//!
//! Open overview pages poll this endpoint, and people need it most in an outage. Most sources therefore use only what
//! the gateway has in memory. Those that read the metadata run concurrently and have a time limit, and the response
//! names any that could not be read.
//!
//! The errors in the list are also exported as [a metric](metric). An error must therefore come from [`urgent_items`] or
//! from the state of the cluster, neither of which reads the metadata.

mod checks;
mod cluster;
mod expiries;
mod holds;
mod item;
mod limits;
pub(crate) mod metric;
mod old_defaults;
mod pulls;
mod recalls;
mod secrets;
mod settings;
mod tags;
mod teams;
mod upstreams;
mod webhooks;

use std::time::Duration;

use roadstead_api::{Attention, AttentionItem, AttentionQuery, v1};
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::time::Timestamp;
use tracing::debug;

use self::item::Scope;
use self::pulls::Pulls;
use crate::call::{AllServicesCall, Call, FromCall as _, SettingsCall};
use crate::error::ApiError;
use crate::router::Route;
use crate::services::Services;
use crate::v1::access::expiries::visible_expiries;
use crate::v1::diagnosis::cluster::ClusterReader;

/// How long a source may take before it is reported as unchecked.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(3);
/// The most queries that one source sends to the metadata at the same time.
const QUERIES_AT_ONCE: usize = 16;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_ATTENTION, show)]
}

/// The result of one or more sources.
#[derive(Default)]
struct Findings {
    items: Vec<AttentionItem>,
    /// What could not be checked, in words that can follow "Could not check".
    unchecked: Vec<String>,
    /// What this gateway can never check. It is named too, but does not make the status incomplete, because the status
    /// could then never be healthy.
    out_of_scope: Option<String>,
}

async fn show(call: AllServicesCall, query: AttentionQuery) -> Result<Attention, ApiError> {
    let services = &call.services;
    let snapshot = call.snapshot();
    let mut scope = Scope::new(Some(&call.caller), &snapshot, call.now());
    let held = read(&call, Role::Reader, "held repositories", holds::widen(&call, &mut scope)).await;
    let registry = match query.registry_id {
        Some(id) => {
            let registry = snapshot.registries.get(&RegistryId(id)).ok_or(ApiError::NotFound)?;
            call.authorise(registry.registry.group)?;
            Some(RegistryId(id))
        }
        None => None,
    };

    // Each source requires the same role as the endpoint that shows its data.
    let reader = ClusterReader::of(services);
    let servers = async {
        let nodes = reader.nodes().await;
        let lost = reader.lost_gateways(&nodes).await;
        let mut found = cluster::findings(&reader.without_usage(nodes), scope.now);
        found.items.extend(lost.iter().map(|lost| cluster::lost_gateway(lost, scope.now)));
        Ok(found)
    };
    let readings = &services.diagnosis.limit_readings;
    services.diagnosis.pull_health.catch_up().await;
    let pulls = Pulls::read(&services.diagnosis, &scope);
    let since_restart = async { Ok(pulls.since_restart(&services.diagnosis, &scope).await) };
    let (servers, checks, tags, webhooks, limits, restart, old_defaults) = tokio::join!(
        read(&call, Role::Admin, "the cluster", servers),
        read(&call, Role::Reader, "workers", checks::read(&call, &scope)),
        read(&call, Role::Reader, "tags", tags::read(&call, &scope, &services.reports.tag_statuses)),
        read(&call, Role::Maintainer, "webhooks", webhooks::read(&call, &scope)),
        read(&call, Role::Maintainer, "limits", limits::read(&call, &scope, readings)),
        read(&call, Role::Reader, "earlier pulls", since_restart),
        old_defaults::items(&call, &scope, registry),
    );

    let mut items = urgent_items(services, &scope, &pulls, registry);
    items.extend(upstreams::low_pull_limits(&SettingsCall::from_call(Call::clone(&call), services), &scope, registry));
    items.extend(upstreams::unapproved_hosts(&scope, registry));
    items.extend(upstreams::failed_warm_ups(&scope, registry));
    items.extend(old_defaults);
    items.extend(recalls::items(&scope));
    items.extend(holds::items(&scope));
    items.extend(settings::items(services, &scope, registry));
    items.extend(teams::items(&call.common.snapshots.configuration(), &scope));

    Ok(Attention {
        pulls: pulls.report(),
        ..attention(items, [servers, checks, held, tags, webhooks, limits, restart], scope.now)
    })
}

/// The items of all sources that can find an error, except for the state of the cluster. `registry` narrows the
/// upstreams.
fn urgent_items(
    services: &Services,
    scope: &Scope<'_>,
    pulls: &Pulls,
    registry: Option<RegistryId>,
) -> Vec<AttentionItem> {
    let mut items = Vec::from_iter(pulls.item());
    if services.diagnosis.session.is_unavailable() {
        items.push(cluster::metadata_unavailable());
        items.extend(cluster::gateway_cut_off(services.common.snapshots.contact()));
    }

    items.extend(upstreams::failures(&services.diagnosis.failures.sources(), scope, registry));
    items.extend(expiries::items(scope, visible_expiries(&services.access, scope.snapshot, scope.caller)));
    if scope.is_admin {
        items.extend(cluster::slow_storage(&services.diagnosis.objects, &services.diagnosis.session.gateway().0));
        items.extend(secrets::items(scope, &services.access.outdated_secrets.uses()));
    }
    items
}

/// Combines `items` with the findings of the other sources.
fn attention(mut items: Vec<AttentionItem>, sources: impl IntoIterator<Item = Findings>, now: Timestamp) -> Attention {
    let mut unchecked = Vec::new();
    let mut is_complete = true;
    for findings in sources {
        is_complete &= findings.unchecked.is_empty();
        items.extend(findings.items);
        unchecked.extend(findings.unchecked);
        unchecked.extend(findings.out_of_scope);
    }

    let items = item::sorted_and_collapsed(items);
    Attention { items, is_complete, unchecked, checked_at: now.into(), ..Attention::default() }
}

/// Reads a source if the caller has `role`. If it fails or takes too long, `name` is reported as unchecked.
async fn read(
    call: &Call,
    role: Role,
    name: &'static str,
    source: impl Future<Output = Result<Findings, ApiError>>,
) -> Findings {
    if call.caller.role < role {
        return Findings::default();
    }

    match tokio::time::timeout(SOURCE_TIMEOUT, source).await {
        Ok(Ok(findings)) => return findings,
        Ok(Err(error)) => debug!(source = name, ?error, "could not check whether anything needs attention"),
        Err(_) => debug!(source = name, "timed out while checking whether anything needs attention"),
    }
    Findings { unchecked: vec![name.to_owned()], ..Findings::default() }
}

impl From<Vec<AttentionItem>> for Findings {
    fn from(items: Vec<AttentionItem>) -> Self {
        Self { items, ..Self::default() }
    }
}
