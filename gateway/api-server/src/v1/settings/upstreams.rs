//! The handlers for upstreams, including the settings that the GitLab-compatible `/api/v4` does not have.

use std::collections::{HashMap, HashSet};

use roadstead_api::{
    AutomaticUse, FullUpstream, GroupQuery, PullLimit, UnlinkedUpstreamFields, UpstreamFailure, UpstreamPosition,
    UpstreamSpec, spec, v1,
};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::fleet::SourceFailure;
use roadstead_upstream::health::cluster_failures::FailingSources;

use crate::call::{Call, SettingsCall, find_group};
use crate::error::ApiError;
use crate::operations::{connection_test, links, upstreams};
use crate::reply::Reply;
use crate::router::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_UPSTREAMS, list),
        Route::new(v1::SHOW_UPSTREAM, show),
        Route::new(v1::UPDATE_UPSTREAM, update),
        Route::new(v1::APPROVE_UPSTREAM, approve),
        Route::new(v1::CREATE_UPSTREAM, create),
        Route::new(v1::CREATE_UNLINKED_UPSTREAM, create_unlinked),
        Route::new(v1::DELETE_UPSTREAM, upstreams::delete),
        Route::new(v1::TEST_UPSTREAM, connection_test::test_stored),
        Route::new(v1::TEST_NEW_UPSTREAM, connection_test::test_new),
        Route::new(v1::CREATE_LINK, links::share),
        Route::new(v1::MOVE_LINK, links::move_link),
        Route::new(v1::DELETE_LINK, links::delete),
    ]
}

async fn list(call: SettingsCall, query: GroupQuery) -> Result<Reply<Vec<FullUpstream>>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.listed_group(&configuration, query.group_id.as_ref())?;
    let used = group.map(|group| used_by(&configuration, group)).unwrap_or_default();
    let matches =
        |upstream: &&Upstream| group.is_none_or(|group| upstream.group == group || used.contains(&upstream.id));
    let upstreams = configuration.upstreams.iter().filter(matches);

    let failing = call.services.failures.sources();
    let limits = pull_limits(&call);
    call.page_of(upstreams, |upstream| full_upstream(&call, &configuration, &failing, &limits, upstream))
}

/// The upstreams that the registries of a group use. They may belong to other groups.
pub(crate) fn used_by(configuration: &Configuration, group: GroupId) -> HashSet<UpstreamId> {
    let registries = configuration.registries.iter().filter(|registry| registry.group == group);
    let registries: HashSet<RegistryId> = registries.map(|registry| registry.id).collect();
    configuration.links.iter().filter(|link| registries.contains(&link.registry)).map(|link| link.upstream).collect()
}

fn full_upstream(
    call: &SettingsCall,
    configuration: &Configuration,
    failing: &FailingSources,
    limits: &HashMap<UpstreamId, PullLimit>,
    upstream: &Upstream,
) -> FullUpstream {
    let automatic = upstream.settings.created_for.clone().and_then(|created_for| {
        Some(AutomaticUse { registry_id: configuration.registries_using(upstream.id).next()?.id.0, created_for })
    });
    FullUpstream {
        automatic,
        failure: failure(call, configuration, failing, upstream),
        pull_limit: limits.get(&upstream.id).cloned(),
        ..stored_upstream(call, configuration, upstream, UpstreamPosition::list(configuration, upstream.id))
    }
}

/// Converts an upstream to its API form. A caller outside the owning group sees only the settings that apply to the
/// caller's group. The upstream's account and the registries of other groups are hidden from such a caller.
pub(super) fn stored_upstream(
    call: &Call,
    configuration: &Configuration,
    upstream: &Upstream,
    positions: Vec<UpstreamPosition>,
) -> FullUpstream {
    let is_own = call.caller.can_see(upstream.group);
    let group = if is_own { upstream.group } else { call.caller.group };
    let mut shown = FullUpstream::from(&upstream.used_by(group));
    shown.registry_upstreams = positions;
    shown.common = call.shown_upstream(upstream);

    let is_visible = |position: &UpstreamPosition| {
        let registry = configuration.registry(RegistryId(position.registry_id));
        registry.is_some_and(|registry| call.caller.can_see(registry.group))
    };
    if !is_own {
        shown.registry_upstreams.retain(is_visible);
        shown.auth_as = None;
        shown.auth_file = None;
    }
    shown
}

fn reply(call: &SettingsCall, configuration: &Configuration, upstream: &Upstream) -> Result<FullUpstream, ApiError> {
    Ok(full_upstream(call, configuration, &call.services.failures.sources(), &pull_limits(call), upstream))
}

/// Returns the pull rate limit that each upstream reported most recently. A limit is left out if it was reported in
/// response to a group that the caller may not see.
pub(crate) fn pull_limits(call: &SettingsCall) -> HashMap<UpstreamId, PullLimit> {
    let snapshot = call.snapshot();
    let views = snapshot.upstreams().filter(|view| call.caller.can_see(view.pulling_group()));
    let mut budgets: Vec<_> =
        views.filter_map(|view| Some((view.upstream.id, call.services.client.rate_budget(view)?))).collect();
    budgets.sort_by_key(|(_, budget)| budget.at);

    let now = call.now();
    let monotonic = call.common.clock.monotonic();
    let limits = budgets.into_iter().map(|(upstream, budget)| {
        let limit = PullLimit {
            limit: budget.answer.limit,
            remaining: budget.answer.remaining,
            until: now.after(budget.until().since(monotonic)).into(),
            is_low: budget.is_low(monotonic),
        };
        (upstream, limit)
    });
    limits.collect()
}

/// Returns the upstream's current failure, if any. Failures are recorded separately for each group. This considers only
/// the groups that use the upstream and that the caller may see.
pub(crate) fn failure(
    call: &Call,
    configuration: &Configuration,
    failing: &FailingSources,
    upstream: &Upstream,
) -> Option<UpstreamFailure> {
    let uses_it = |group| group == upstream.group || used_by(configuration, group).contains(&upstream.id);
    let failure = failing.of(upstream, |group| call.caller.can_see(group) && uses_it(group))?;

    let cause = failure.explain(call.is_admin()).to_owned();
    let SourceFailure { gateway, age, refuses_credentials, renewal_failed, .. } = failure;
    Some(UpstreamFailure { at: call.now().before(age).into(), gateway, cause, refuses_credentials, renewal_failed })
}

async fn show(call: SettingsCall, id: u64) -> Result<FullUpstream, ApiError> {
    let configuration = call.configuration().await?;
    let id = UpstreamId(id);
    match configuration.upstream(id) {
        Some(upstream) if used_by(&configuration, call.caller.group).contains(&id) => {
            reply(&call, &configuration, upstream)
        }
        _ => reply(&call, &configuration, &call.upstream(&configuration, id.0)?),
    }
}

/// Updates an upstream. Its address and its rules change atomically, so that a new address is never used with the old
/// rules.
async fn update(call: SettingsCall, id: u64, fields: UpstreamSpec) -> Result<FullUpstream, ApiError> {
    if !call.is_in_transaction() {
        let configuration = call.configuration().await?;
        let Upstream { group, settings, .. } = call.upstream(&configuration, id)?;
        let new_name = fields.common.name.as_deref().map(spec::name).transpose()?;
        let name = new_name.as_ref().map_or(settings.name.as_str(), |name| name.as_str());
        // An automatic upstream becomes one that files refer to by its name.
        if name != settings.name || settings.is_automatic() {
            check_name(&of_group(&configuration, group), name)?;
        }
    }

    let (upstream, configuration) = upstreams::update(&call, id, fields).await?;
    reply(&call, &configuration, &upstream)
}

async fn approve(call: SettingsCall, id: u64) -> Result<FullUpstream, ApiError> {
    let (upstream, configuration) = upstreams::approve(&call, id).await?;
    reply(&call, &configuration, &upstream)
}

/// Creates the upstream and its rules in one step, so that it never serves an image before the rules apply.
async fn create(call: SettingsCall, id: u64, fields: UpstreamSpec) -> Result<FullUpstream, ApiError> {
    let registry = call.load_registry(id).await?;
    let settings = upstreams::new_settings(&call, fields.with_defaults(call.caller.role)).await?;
    let configuration = call.configuration().await?;
    check_new(&of_group(&configuration, registry.group), &settings)?;

    let (upstream, configuration) = upstreams::create(&call, registry.id, settings).await?;
    reply(&call, &configuration, &upstream)
}

async fn create_unlinked(call: SettingsCall, fields: UnlinkedUpstreamFields) -> Result<FullUpstream, ApiError> {
    let group = find_group(&*call.configuration().await?, &fields.group_id)?.id;
    call.authorise(group)?;
    let settings = upstreams::new_settings(&call, fields.settings.with_defaults(call.caller.role)).await?;
    if !call.is_in_transaction() {
        let configuration = call.configuration().await?;
        check_new(&of_group(&configuration, group), &settings)?;
    }

    let (id, configuration) = call.save(Command::CreateUnlinkedUpstream { group, settings }).await?;
    reply(&call, &configuration, &call.upstream(&configuration, id)?)
}

fn of_group(configuration: &Configuration, group: GroupId) -> Vec<&UpstreamSettings> {
    configuration.configured_upstreams().filter(|other| other.group == group).map(|other| &other.settings).collect()
}

/// Checks the host and the name of a new upstream against `others` of its group, unless one of them is a duplicate.
/// The state machine refuses a duplicate, and clients respond to that refusal by reusing the existing upstream.
pub(crate) fn check_new(others: &[&UpstreamSettings], settings: &UpstreamSettings) -> Result<(), ApiError> {
    let of_source: Vec<_> = others.iter().filter(|other| other.has_source_of(settings)).collect();
    if of_source.iter().any(|other| other.is_duplicate_of(settings)) {
        return Ok(());
    }

    // Rules match full names, so they would miss the same images under another host.
    if let Some(other) = of_source.iter().find(|other| other.host() != settings.host()) {
        let (name, host) = (&other.name, other.host());
        let problem = format!("must be {host}, as for upstream `{name}`, so that the same rules apply to both");
        return Err(ApiError::field("stands_for", problem));
    }
    check_name(others, &settings.name)
}

/// Refuses a name that an upstream of the group already has, because commands and files refer to upstreams by name. The
/// state machine cannot enforce this, since GitLab's API allows duplicate names. Surrounding spaces are refused
/// too, because they would make two names look the same.
pub(crate) fn check_name(others: &[&UpstreamSettings], name: &str) -> Result<(), ApiError> {
    if name.trim() != name {
        return Err(ApiError::field("name", "must not begin or end with a space"));
    }
    if others.iter().any(|other| other.name == name) {
        return Err(ApiError::field(
            "name",
            "is already used by another upstream; choose another name, or update that upstream",
        ));
    }
    Ok(())
}
