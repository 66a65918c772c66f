//! The checks of handlers that concern several objects. In a transaction, they look at its result instead of the state
//! before a step. Two upstreams can then swap their names, and a host can change together with the rules that name it.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_api::error::ApiErrorCode;
use roadstead_api::spec::{FieldError, WHOLE_OBJECT};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::{RegistryBaseUrl, Upstream, UpstreamSettings, UpstreamUrl};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_state::draft::{Subject, Violation};
use tokio::time::{Instant, timeout_at};
use url::Host;

use super::{Change, Drafted};
use crate::call::{AllServicesCall, Call, FromCall as _, SettingsCall};
use crate::error::ApiError;
use crate::operations::upstreams::{check_host_in_rules, permitted};
use crate::rules::team_case;
use crate::v1::settings::upstreams::{check_name, check_new};

/// How long the host names of all new addresses may take to resolve. As in a single request, a name that has not resolved
/// in time is accepted: the gateway checks the address again whenever it connects.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(10);
const CONCURRENT_LOOKUPS: usize = 16;

pub(super) async fn check(call: &AllServicesCall, drafted: &Drafted) -> Result<(), ApiError> {
    check_teams(drafted)?;
    let addresses = check_upstreams(call, drafted)?;
    check_addresses(&SettingsCall::from_call(Call::clone(call), &call.services), addresses).await
}

fn in_step(step: usize) -> impl Fn(ApiError) -> ApiError {
    move |error| ApiError::InStep(step, Box::new(error))
}

fn check_teams(Drafted { before, after, changes, .. }: &Drafted) -> Result<(), ApiError> {
    for Change { step, staged, .. } in changes {
        let Command::ChangeTeams { group, teams } = &staged.command else { continue };
        let [former, group] = [before, after].map(|all| all.groups.iter().find(|other| other.id == *group));
        let Some(group) = group else { continue };

        let with_former_teams =
            Group { teams: former.map(|former| former.teams.clone()).unwrap_or_default(), ..group.clone() };
        team_case::check_new_teams(after, &with_former_teams, teams).map_err(in_step(*step))?;
    }
    Ok(())
}

/// Returns the new addresses, each with its step.
fn check_upstreams(call: &Call, drafted: &Drafted) -> Result<Vec<(usize, UpstreamUrl)>, ApiError> {
    let Drafted { before, after, changes, .. } = drafted;
    let rivals = LazyCell::new(|| Rivals::new(after));

    let mut addresses = Vec::new();
    let mut origins = HashSet::new();
    for change in changes {
        let Some(upstream) = change.upstream().and_then(|id| after.upstream(id)) else { continue };
        let (settings, former) = (&upstream.settings, before.upstream(upstream.id));

        let checked = match former {
            None => check_new(&rivals.of(upstream), settings),
            Some(former) if former.settings.name != settings.name => check_name(&rivals.of(upstream), &settings.name),
            Some(_) => Ok(()),
        };
        checked.map_err(in_step(change.step))?;
        if let Some(former) = former {
            check_host_in_rules(call, after, former, settings).map_err(in_step(change.step))?;
        }

        let is_new_address = former.is_none_or(|former| !former.settings.url.is_same_address(&settings.url));
        if is_new_address && origins.insert(settings.url.base()) {
            addresses.push((change.step, settings.url.clone()));
        }
    }
    Ok(addresses)
}

async fn check_addresses(call: &SettingsCall, addresses: Vec<(usize, UpstreamUrl)>) -> Result<(), ApiError> {
    let deadline = Instant::now() + LOOKUP_TIME_MAX;
    let checks = stream::iter(addresses).map(|(step, url)| async move {
        let needs_lookup = matches!(url.api("").host(), Some(Host::Domain(_)));
        let checked = if !needs_lookup {
            permitted(call, &url).await
        } else if Instant::now() < deadline {
            timeout_at(deadline, permitted(call, &url)).await.unwrap_or(Ok(()))
        } else {
            Ok(())
        };
        checked.map_err(in_step(step))
    });
    checks.buffered(CONCURRENT_LOOKUPS).try_collect().await
}

/// An index of the upstreams that one upstream may conflict with.
struct Rivals<'a> {
    by_name: HashMap<(GroupId, &'a str), Vec<&'a Upstream>>,
    by_source: HashMap<(GroupId, (RegistryBaseUrl, Option<&'a str>)), ByHost<'a>>,
}

type ByHost<'a> = HashMap<String, Vec<&'a Upstream>>;

impl<'a> Rivals<'a> {
    fn new(configuration: &'a Configuration) -> Self {
        let mut rivals = Self { by_name: HashMap::new(), by_source: HashMap::new() };
        for upstream @ Upstream { group, settings, .. } in configuration.configured_upstreams() {
            rivals.by_name.entry((*group, &settings.name)).or_default().push(upstream);
            let of_source = rivals.by_source.entry((*group, settings.source_key())).or_default();
            of_source.entry(settings.host()).or_default().push(upstream);
        }
        rivals
    }

    /// The other upstreams of the group that have the same name, or may have the same source under another host.
    fn of(&self, Upstream { id, group, settings, .. }: &'a Upstream) -> Vec<&'a UpstreamSettings> {
        let host = settings.host();
        let at_other_hosts =
            self.by_source[&(*group, settings.source_key())].iter().filter(|(other, _)| **other != host);
        let all = self.by_name[&(*group, settings.name.as_str())].iter().chain(at_other_hosts.flat_map(|(_, all)| all));
        all.filter(|other| other.id != *id).map(|other| &other.settings).collect()
    }
}

impl Change {
    /// The upstream that this change creates or updates.
    fn upstream(&self) -> Option<UpstreamId> {
        match (&self.staged.command, &self.outcome) {
            (Command::UpdateUpstream { id, .. }, _) | (_, Outcome::UnlinkedUpstreamCreated(id)) => Some(*id),
            _ => None,
        }
    }

    fn is_about(&self, subject: Subject) -> bool {
        match (subject, &self.staged.command, &self.outcome) {
            (Subject::Upstream(id), ..) => self.upstream() == Some(id),
            (Subject::Registry(id), Command::UpdateRegistry(update), _) => update.id == id && update.warm_up.is_none(),
            (Subject::Registry(id), Command::ReplaceLinks { registry, .. }, _)
            | (Subject::Registry(id), _, Outcome::RegistryCreated { registry, .. }) => *registry == id,
            _ => false,
        }
    }
}

/// The error for a result that the state machine refuses. It names objects instead of their IDs, because a new one has
/// none yet.
pub(super) fn explained(call: &Call, drafted: &Drafted, Violation { refusal, subject }: Violation) -> ApiError {
    let after = &drafted.after;
    let mut reason = refusal.to_string();
    match refusal {
        Refusal::OpensSharedUpstream(id) if let Some(upstream) = after.upstream(id) => {
            reason = reason.replace(&format!("upstream {id}"), &format!("upstream `{}`", upstream.settings.name));
        }
        Refusal::PrefixInUse(id)
            if let Some(other) = after.registry(id).filter(|other| call.caller.can_see(other.group)) =>
        {
            reason = format!("is in use by the registry `{}`", other.name);
        }
        _ => {}
    }

    // A registry can exceed its limit because one of its upstreams has changed, without any step for the registry.
    if let (Refusal::TooManyUpstreams(_), Subject::Registry(id)) = (refusal, subject) {
        let registry = match after.registry(id).filter(|registry| call.caller.can_see(registry.group)) {
            Some(registry) => format!("the registry `{}`", registry.name),
            None => "another group's registry".to_owned(),
        };
        return ApiError::Refused(
            ApiErrorCode::LimitReached,
            FieldError::new(WHOLE_OBJECT, format_args!("{registry} {reason}")),
        );
    }

    let is_of_prefix = matches!(refusal, Refusal::PrefixInUse(_) | Refusal::PrefixReserved);
    let sets_prefix =
        |change: &Change| matches!(&change.staged.command, Command::UpdateRegistry(update) if update.prefix.is_some());
    let cause =
        drafted.changes.iter().rfind(|change| change.is_about(subject) && (!is_of_prefix || sets_prefix(change)));
    let error = ApiError::refusal(refusal, reason);
    match cause {
        Some(change) => in_step(change.step)(error),
        None => error,
    }
}
