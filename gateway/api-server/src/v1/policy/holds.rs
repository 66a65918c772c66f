//! The handlers that list and end the holds of repositories.

use std::collections::HashSet;
use std::future::ready;

use roadstead_api::{AcceptRepository, DecisionEffects, GroupName, HoldsQuery, RepositoryHold, v1};
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::hold::Hold;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStoreExt as _};
use roadstead_proto::records::facts::InUseQuery;
use roadstead_proto::text::short_id;

use super::decisions::needs_admin;
use crate::call::{Call, ChangeOptions, ReportCall};
use crate::confirmation::unconfirmed_gateways;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;

/// An upstream from which a registry gets the images with some full name.
pub(super) struct Source<'a> {
    pub registry: &'a RegistryView,
    pub view: &'a UpstreamView,
    pub repository: RepositoryName,
}

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_HOLDS, list), Route::new(v1::ACCEPT_REPOSITORY, accept)]
}

async fn list(call: Call, group_name: GroupName, query: HoldsQuery) -> Result<Reply<Vec<RepositoryHold>>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?.id;

    let mut holds: Vec<_> = open_holds(&call, &configuration, group).collect();
    if let Some(name) = &query.repository {
        holds.retain(|hold| hold.name.as_str() == name);
    } else {
        let visibility = HoldVisibility::read(&call, group, &holds).await?;
        holds.retain(|hold| visibility.includes(hold, group));
    }
    call.page_of(holds, |hold| shown(&configuration, hold))
}

async fn accept(
    call: ReportCall,
    group_name: GroupName,
    request: AcceptRepository,
) -> Result<DecisionEffects, ApiError> {
    let configuration =
        call.edit(|configuration| ready(acceptance(&call, &configuration, &group_name, &request))).await?;
    let unconfirmed_gateways = unconfirmed_gateways(&call, configuration.revision).await;
    Ok(DecisionEffects { unconfirmed_gateways, ..DecisionEffects::default() })
}

/// The command ends whichever holds the repository has, so it must be applied only to this `configuration`.
fn acceptance(
    call: &Call,
    configuration: &Configuration,
    group_name: &GroupName,
    request: &AcceptRepository,
) -> Result<(Command, ChangeOptions), ApiError> {
    let group = call.group(configuration, group_name)?.id;
    let name = holds_to_end(call, configuration, group, request)?[0].name.clone();
    Ok((Command::AcceptRepository { group, name, all_groups: request.all_groups }, ChangeOptions::default()))
}

/// Tells a hold from a later one, and from itself after another recall. A digest that is recalled again has a new time.
fn version(configuration: &Configuration, hold: &Hold) -> String {
    let recalls = configuration.decisions.iter().filter(|decision| {
        decision.group == hold.group && decision.name.is_none() && hold.recalls.contains(&decision.digest)
    });
    let mut parts = vec![hold.since.0.to_string(), hold.only_group().map_or(0, |group| group.0).to_string()];
    parts.extend(recalls.map(|recall| format!("{}@{}", recall.digest, recall.at.0)));
    short_id(&Digest::sha256(parts.join(" ").as_bytes()).to_string()).to_string()
}

/// The holds that `request` would end, of which there is at least one. Fails unless the caller may end them all.
pub(super) fn holds_to_end<'a>(
    call: &Call,
    configuration: &'a Configuration,
    group: GroupId,
    request: &AcceptRepository,
) -> Result<Vec<&'a Hold>, ApiError> {
    if request.all_groups && !call.is_admin() {
        return Err(ApiError::Forbidden);
    }

    let mut holds: Vec<_> =
        open_holds(call, configuration, group).filter(|hold| hold.name.as_str() == request.repository).collect();
    if holds.is_empty() {
        return Err(ApiError::field("repository", "is not held"));
    }

    // A group can end its own hold while the company's goes on.
    let may_end_those_of_company = group == GroupId::COMPANY && !needs_admin(call, configuration, Some(group));
    holds.retain(|hold| hold.group != Some(GroupId::COMPANY) || may_end_those_of_company);
    if holds.is_empty() {
        let reason = "is held by the group `default`, which binds all groups, so only an admin can accept it, with \
                      --group default";
        return Err(ApiError::field("repository", reason));
    }

    let is_reviewed =
        |versions: &Vec<String>| holds.iter().all(|hold| versions.contains(&version(configuration, hold)));
    if !request.if_versions.as_ref().is_none_or(is_reviewed) {
        let reason = "the repository is still held, because its recalls have changed since the review; review it again";
        return Err(ApiError::outdated(reason));
    }
    if !request.all_groups && holds.iter().any(|hold| hold.group.is_none()) {
        let reason = "is held in all groups, so only an admin can accept it, with --all-groups";
        return Err(ApiError::field("repository", reason));
    }
    Ok(holds)
}

/// The holds that cover a group. An admin also gets those that its command would end in other groups.
fn open_holds<'a>(
    call: &Call,
    configuration: &'a Configuration,
    group: GroupId,
) -> impl Iterator<Item = &'a Hold> + use<'a> {
    let is_admin = call.is_admin();
    let open = configuration.holds.iter().filter(|hold| hold.is_open());
    open.filter(move |hold| hold.covers(group) || (is_admin && hold.group.is_none_or(|author| author == group)))
}

/// Decides whether a caller may learn the name of a hold. The company also holds repositories that are private to itself or
/// to other groups, so a group sees only its own holds, and the open ones of the repositories that it has in use.
pub(crate) struct HoldVisibility {
    is_admin: bool,
    in_use: HashSet<(GroupId, FullName)>,
}

impl HoldVisibility {
    /// Knows of no repository in use yet.
    pub(crate) fn new(is_admin: bool) -> Self {
        Self { is_admin, in_use: HashSet::new() }
    }

    /// Prepares to decide about `holds` in `group`.
    pub(crate) async fn read(call: &Call, group: GroupId, holds: &[&Hold]) -> Result<Self, MetaError> {
        let mut visibility = Self::new(call.is_admin());
        for hold in holds {
            if hold.is_open()
                && hold.covers(group)
                && !visibility.includes(hold, group)
                && is_in_use(call, group, &hold.name).await?
            {
                visibility.in_use.insert((group, hold.name.clone()));
            }
        }
        Ok(visibility)
    }

    pub(crate) fn includes(&self, hold: &Hold, group: GroupId) -> bool {
        self.is_admin
            || hold.only_in.or(hold.group) == Some(group)
            || (hold.is_open() && hold.covers(group) && self.in_use.contains(&(group, hold.name.clone())))
    }
}

async fn is_in_use(call: &Call, group: GroupId, name: &FullName) -> Result<bool, MetaError> {
    let mut query = InUseQuery { group, name: Some(name.clone()), now: call.now(), with_platforms: true, after: None };
    loop {
        let page = call.common.meta.query(&query, Consistency::Local).await?;
        if !page.images.is_empty() || page.next.is_none() {
            return Ok(!page.images.is_empty());
        }
        query.after = page.next;
    }
}

pub(super) fn shown(configuration: &Configuration, hold: &Hold) -> RepositoryHold {
    let mut of_scope =
        configuration.decisions.iter().filter(|decision| decision.group == hold.group && decision.name.is_none());
    let earliest = of_scope.find(|recall| hold.recalls.first() == Some(&recall.digest));

    RepositoryHold {
        name: hold.name.to_string(),
        group_id: hold.group.map(|group| group.0),
        recalls: hold.recalls.iter().map(ToString::to_string).collect(),
        reason: earliest.and_then(|recall| recall.reason.as_ref()).map(ToString::to_string),
        since: hold.since.into(),
        version: version(configuration, hold),
    }
}

/// The sources of `name` in the registries of the `wanted` groups, ordered by registry.
pub(super) fn sources<'a>(
    snapshot: &'a Snapshot,
    name: &FullName,
    wanted: impl Fn(GroupId) -> bool,
) -> Vec<Source<'a>> {
    let mut sources = Vec::new();
    for registry in snapshot.registries.values().filter(|view| wanted(view.registry.group)) {
        for view in &registry.upstreams {
            let path = name.strip_prefix(&*view.host).and_then(|rest| rest.strip_prefix('/'));
            if let Some(repository) = path.and_then(|path| path.parse().ok()) {
                sources.push(Source { registry, view, repository });
            }
        }
    }
    sources.sort_by_key(|source| source.registry.registry.id);
    sources
}
