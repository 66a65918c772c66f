//! Creates and deletes groups, the tenants that own virtual registries, upstreams and tokens.

use roadstead_proto::configuration::identity_provider::SignInRule;
use roadstead_proto::configuration::registry::{Group, GroupId, GroupPath, GroupRef, Registry};
use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::configuration::team::{Team, Teams};
use roadstead_proto::configuration::token::Token;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;

use super::size_limit;
use crate::table::{CHECK_STATES, CLEANUP_POLICIES, GITLAB, GROUPS, OUTBOXES, PINS};
use crate::{ApplyError, Context};

/// The upper bound for automatically assigned group ids. A group can have a higher id only if a client has created it
/// with an explicit GitLab group id.
const COUNTED_ID_MAX: u64 = u32::MAX as u64;

pub(super) fn find(context: &Context<'_>, group: &GroupRef) -> Result<Option<GroupId>, ApplyError> {
    Ok(match group {
        GroupRef::Id(id) => GROUPS.contains(context.rows, *id)?.then_some(*id),
        GroupRef::Path(path) => {
            let groups: Vec<Group> = context.all()?;
            groups.into_iter().find(|group| group.path == path.as_str()).map(|group| group.id)
        }
    })
}

/// Builds the row of a new group (tenant), without storing it.
///
/// A group that is given by its GitLab id gets that id, and uses it as its path too, because the real path is unknown
/// here. A group that is given by its path gets the next unused id. Ids that GitLab groups already occupy are skipped.
pub(super) fn new(context: &mut Context<'_>, group: &GroupRef) -> Result<Group, ApplyError> {
    let (id, path) = match group {
        GroupRef::Id(id) => (*id, id.to_string()),
        GroupRef::Path(path) => {
            let mut free = GroupId(context.counters.last_group + 1);
            while GROUPS.contains(context.rows, free)? {
                free.0 += 1;
            }
            context.counters.last_group = free.0;
            (free, path.as_str().to_owned())
        }
    };

    Ok(Group {
        id,
        path,
        rules: GroupRules::default(),
        teams: Teams::default(),
        webhooks: Vec::new(),
        created_at: context.counters.now,
    })
}

pub(crate) fn create(context: &mut Context<'_>, path: &GroupPath) -> Result<Outcome, ApplyError> {
    let reference = GroupRef::Path(path.clone());
    if find(context, &reference)?.is_some() {
        return Err(Refusal::PathTaken.into());
    }

    let group = new(context, &reference)?;
    size_limit::check(context, None, None, &group)?;
    context.store_change(&group)?;
    Ok(Outcome::GroupCreated(group.id))
}

pub(crate) fn change_teams(context: &mut Context<'_>, id: GroupId, teams: &[Team]) -> Result<Outcome, ApplyError> {
    let before = context.group(id)?;
    let group = Group { teams: before.teams.with(teams), ..before.clone() };
    size_limit::check(context, Some(id), Some(&before), &group)?;
    GROUPS.put(context.rows, id, &group)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

pub(crate) fn delete(context: &mut Context<'_>, id: GroupId) -> Result<Outcome, ApplyError> {
    context.group(id)?;
    check_unused(context, id)?;

    GROUPS.delete(context.rows, id)?;
    CLEANUP_POLICIES.delete(context.rows, id)?;
    PINS.delete_all(context.rows, (id,))?;
    CHECK_STATES.delete_all(context.rows, (id,))?;
    OUTBOXES.delete_all(context.rows, (id,))?;
    super::decisions::remove_if(context, |decision| decision.only_group() == Some(id))?;
    super::holds::remove_of_group(context, id)?;

    // The counter is advanced so that the id of the deleted group is never assigned again. A new group with that id
    // could read the old group's audit records and usage statistics.
    if id.0 <= COUNTED_ID_MAX {
        context.counters.last_group = context.counters.last_group.max(id.0);
    }

    context.configuration_changed();
    Ok(Outcome::Done)
}

fn check_unused(context: &Context<'_>, id: GroupId) -> Result<(), ApplyError> {
    let groups: Vec<Group> = context.all()?;
    let registries: Vec<Registry> = context.all()?;
    let upstreams: Vec<Upstream> = context.all()?;
    let tokens: Vec<Token> = context.all()?;
    let sign_in_rules: Vec<SignInRule> = context.all()?;
    let gitlab = GITLAB.get(context.rows, ())?;
    let mut project_rules = gitlab.iter().flat_map(|gitlab| gitlab.rules.as_slice());

    let refusal = if groups.first().is_some_and(|first| first.id == id) {
        Refusal::FirstGroup
    } else if registries.iter().any(|registry| registry.group == id) {
        Refusal::HasRegistries
    } else if upstreams.iter().any(|upstream| upstream.group == id) {
        Refusal::HasUpstreams
    } else if tokens.iter().any(|token| token.group == id) {
        Refusal::HasTokens
    } else if sign_in_rules.iter().any(|rule| rule.settings.group == id) || project_rules.any(|rule| rule.group == id) {
        Refusal::HasJobRules
    } else {
        return Ok(());
    };
    Err(refusal.into())
}
