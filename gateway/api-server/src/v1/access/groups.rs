//! The handlers that list, create, show and delete groups.

use std::collections::HashSet;
use std::future::ready;

use roadstead_api::{self as api, GroupDeletion, GroupName, GroupSpec, Teams, TeamsChange, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::decision::DecisionKind;
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::team::Team;
use roadstead_proto::configuration::team::TeamPattern;
use roadstead_proto::limits::TEAM_PATTERNS_MAX;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::text::counted;

use crate::call::{Call, ChangeOptions, find_group};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::rules::team_case;
use crate::v1::settings::upstreams::used_by;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_TEAMS, list_teams),
        Route::new(v1::CHANGE_TEAMS, change_teams),
        Route::new(v1::LIST_GROUPS, list),
        Route::new(v1::CREATE_GROUP, create),
        Route::new(v1::SHOW_GROUP, show),
        Route::new(v1::PREVIEW_GROUP_DELETION, preview_deletion),
        Route::new(v1::DELETE_GROUP, delete),
    ]
}

async fn list(call: Call) -> Result<Reply<Vec<api::Group>>, ApiError> {
    let configuration = call.configuration().await?;
    call.page_of(visible(&call, &configuration), api::Group::from)
}

/// The groups that the caller may know of: its own, and those whose upstreams it uses.
pub(crate) fn visible<'a>(call: &Call, configuration: &'a Configuration) -> Vec<&'a Group> {
    let used = used_by(configuration, call.caller.group);
    let upstreams = configuration.upstreams.iter().filter(|upstream| used.contains(&upstream.id));
    let sharing: HashSet<GroupId> = upstreams.map(|upstream| upstream.group).collect();
    let is_visible = |group: &&Group| {
        call.caller.role.audits_all_groups() || call.caller.group == group.id || sharing.contains(&group.id)
    };
    configuration.groups.iter().filter(is_visible).collect()
}

async fn create(call: Call, fields: GroupSpec) -> Result<api::Group, ApiError> {
    let (id, configuration) = call.save(Command::CreateGroup(fields.parsed_path()?)).await?;
    Ok(api::Group::from(find_group(&configuration, &GroupName::Id(id))?))
}

async fn show(call: Call, group_name: GroupName) -> Result<api::Group, ApiError> {
    let group = call.load_group(&group_name).await?;
    Ok(api::Group::from(&group))
}

async fn preview_deletion(call: Call, group_name: GroupName) -> Result<GroupDeletion, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?;
    let after = call.configuration_after(&Command::DeleteGroup(group.id)).await?;

    let decided = |kind: DecisionKind| {
        let own = configuration.decisions.iter().filter(|decision| decision.only_group() == Some(group.id));
        own.filter(|decision| decision.kind == kind && decision.cause.is_none() && !decision.is_marker()).count()
    };
    let counts = [
        (group.teams.as_slice().len(), "team"),
        (group.webhooks.len(), "webhook"),
        (group.rules.to_vec().len(), "rule"),
        (decided(DecisionKind::Recalled), "recall"),
        (decided(DecisionKind::Released), "release"),
    ];
    let present = counts.into_iter().filter(|(count, _)| *count > 0);
    let lost = present.map(|(count, noun)| counted(count as u64, noun)).collect();
    Ok(GroupDeletion { is_possible: after.group(group.id).is_none(), lost })
}

async fn delete(call: Call, group_name: GroupName) -> Result<(), ApiError> {
    let group = call.load_group(&group_name).await?;
    call.execute(Command::DeleteGroup(group.id)).await
}

async fn list_teams(call: Call, group_name: GroupName) -> Result<Teams, ApiError> {
    let group = call.load_group(&group_name).await?;
    Ok(Teams::from(&group))
}

fn parse_team(name: String, members: &[String]) -> Result<Team, ApiError> {
    let is_pattern = name.parse::<TeamPattern>().is_ok_and(|pattern| pattern.as_str() == name);
    if !is_pattern || name.contains(['*', ':']) {
        return Err(ApiError::field("teams", "must not have names that contain `*`, `:` or `,`"));
    }

    let members = members.iter().map(|text| text.parse()).collect::<Result<_, _>>();
    Ok(Team {
        members: members
            .map_err(|error| ApiError::field("teams", format_args!("`{name}` has a pattern that {error}")))?,
        name,
    })
}

async fn change_teams(call: Call, group_name: GroupName, change: TeamsChange) -> Result<Teams, ApiError> {
    let configuration =
        call.edit(|configuration| ready(teams_command(&call, &configuration, &group_name, &change))).await?;
    Ok(Teams::from(&call.group(&configuration, &group_name)?))
}

fn teams_command(
    call: &Call,
    configuration: &Configuration,
    group_name: &GroupName,
    change: &TeamsChange,
) -> Result<(Command, ChangeOptions), ApiError> {
    let group = call.group(configuration, group_name)?;
    let current = Teams::from(&group).teams;
    for (name, expected) in &change.if_teams {
        if current.get(name).map(Vec::as_slice).unwrap_or_default() != expected.as_slice() {
            return Err(ApiError::Changed);
        }
    }

    let teams: Vec<_> =
        change.teams.iter().map(|(name, members)| parse_team(name.clone(), members)).collect::<Result<_, _>>()?;
    let patterns: usize = group.teams.with(&teams).as_slice().iter().map(|team| team.members.len()).sum();
    if patterns > TEAM_PATTERNS_MAX {
        return Err(ApiError::field("teams", format_args!("may have at most {TEAM_PATTERNS_MAX} patterns in total")));
    }

    let stored: HashSet<_> = group.teams.as_slice().iter().flat_map(|team| &team.members).collect();
    let new_members = teams.iter().flat_map(|team| &team.members).filter(|member| !stored.contains(member));
    team_case::check_members(configuration, &group, new_members)?;
    if !call.is_in_transaction() {
        team_case::check_new_teams(configuration, &group, &teams)?;
    }

    Ok((Command::ChangeTeams { group: group.id, teams }, ChangeOptions::default()))
}
