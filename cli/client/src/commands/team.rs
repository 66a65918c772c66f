//! `roadstead team`: names the teams by which reports group the pulls, and to which rules can be narrowed.

use std::collections::BTreeMap;

use anyhow::ensure;
use roadstead_api::error::ApiErrorCode;
use roadstead_api::{GroupName, Rule, Teams, TeamsChange, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::text_forms::aligned;
use roadstead_proto::configuration::team::TeamPattern;
use serde_json::json;

use crate::consent::Acceptance;
use crate::error::{ClientError, Result};
use crate::find;
use crate::output::{CommandOutput, cell, joined};

pub(crate) const LONG_ABOUT: &str = "\
Manage teams, the sets of projects and tokens that reports and rules use

  roadstead team create shop 'acme/shop-*' token:shop-deploy

Reports group pulls by team, including pulls from before the team was created, and rules can be limited to a team.
A client is in every team that lists it by its exact name. Otherwise, the most specific pattern wins. Without a match,
a GitLab project belongs to its parent group, a pod to its namespace, and a token or a person is their own team.
The rules and webhooks of all its teams apply to a client, but reports count each pull for one team.";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the named teams
    List {
        /// The group, by ID or path [default: the default registry's group]
        #[arg(long)]
        group: Option<GroupName>,
    },
    /// Show the members of a team
    Show(Target),
    /// Create a team
    Create(Definition),
    /// Replace the members of a team
    Update(Definition),
    /// Add members to a team, and keep the others
    AddMember(MemberChange),
    /// Remove members from a team, and keep the others
    RemoveMember(MemberChange),
    /// Delete a team
    Delete {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        acceptance: Acceptance,
    },
}

#[derive(Debug, Clone, clap::Args)]
pub struct Target {
    /// The team's name
    name: String,
    /// The group, by ID or path [default: the default registry's group]
    #[arg(long)]
    group: Option<GroupName>,
}

#[derive(Debug, clap::Args)]
pub struct Definition {
    #[command(flatten)]
    target: Target,
    /// Patterns for all of the team's GitLab groups and projects, GitHub repositories, Kubernetes namespaces and tokens
    #[arg(value_name = "PATTERN", required = true)]
    members: Vec<String>,
    #[command(flatten)]
    acceptance: Acceptance,
}

#[derive(Debug, clap::Args)]
pub struct MemberChange {
    #[command(flatten)]
    target: Target,
    /// Patterns for GitLab groups and projects, GitHub repositories, Kubernetes namespaces or tokens
    #[arg(value_name = "PATTERN", required = true)]
    members: Vec<String>,
    #[command(flatten)]
    acceptance: Acceptance,
}

/// The members of each team, by its name.
type Members = BTreeMap<String, Vec<String>>;

pub async fn run(api: &Api, command: Command) -> Result {
    match command {
        Command::List { group } => Ok(output(load(api, group).await?.1)),
        Command::Show(target) => Ok(output(existing(api, target).await?.1)),
        Command::Create(Definition { target: Target { name, group }, members, acceptance }) => {
            let (group, teams) = load(api, group).await?;
            ensure!(
                !teams.contains_key(&name),
                "the team `{}` already exists; use `roadstead team add-member` to add members, or `roadstead team \
                 update` to replace them",
                cell(&name)
            );
            store(api, group, &TeamsChange::of_team(&name, members, Some(Vec::new())), &acceptance).await.map(output)
        }
        Command::Update(Definition { target, members, acceptance }) => {
            let name = target.name.clone();
            let (group, _) = existing(api, target).await?;
            store(api, group, &TeamsChange::of_team(&name, members, None), &acceptance).await.map(output)
        }
        Command::AddMember(MemberChange { target, members, acceptance }) => {
            edit(api, target, &acceptance, |current| Ok(with_members(current, &members))).await
        }
        Command::RemoveMember(MemberChange { target, members, acceptance }) => {
            edit(api, target, &acceptance, |current| without_members(current, &members)).await
        }
        Command::Delete { target, acceptance } => {
            let name = target.name.clone();
            let (group, _) = existing(api, target).await?;
            delete(api, group, name, &acceptance).await
        }
    }
}

/// Changes the members of one team, based on its current ones. Starts again if someone else has changed the team in
/// between. Each conflict means that another change has succeeded, so this ends.
async fn edit(
    api: &Api,
    target: Target,
    acceptance: &Acceptance,
    change: impl Fn(Vec<String>) -> Result<Vec<String>>,
) -> Result {
    let mut confirmed = None;
    loop {
        let (group, team) = existing(api, target.clone()).await?;
        let former: Vec<String> = team.into_values().flatten().collect();
        let fields = TeamsChange::of_team(&target.name, change(former.clone())?, Some(former));

        let may_ask = confirmed.is_none();
        let accepting = api.accepting(confirmed.clone().unwrap_or_else(|| acceptance.accepted()));
        match accepting.call("change the team", v1::CHANGE_TEAMS.id(group).fields(&fields)).await {
            Err(error) if error.is_refused_with(ApiErrorCode::ConcurrentChange) => {}
            Err(error) if may_ask && !error.hazards().is_empty() => {
                acceptance.confirm(Vec::new(), error.hazards())?;
                confirmed = Some(acceptance.accepted().and_shown(error.hazards()));
            }
            result => {
                let mut teams = result?.into_value().teams;
                teams.retain(|name, _| *name == target.name);
                return Ok(output(teams));
            }
        }
    }
}

fn with_members(mut members: Vec<String>, added: &[String]) -> Vec<String> {
    for member in added {
        if !members.contains(member) {
            members.push(member.clone());
        }
    }
    members
}

fn without_members(mut members: Vec<String>, removed: &[String]) -> Result<Vec<String>> {
    for member in removed {
        ensure!(members.contains(member), "the team has no member `{}`; it has {}", cell(member), joined(&members));
    }
    members.retain(|member| !removed.contains(member));
    // The API would delete a team without members.
    ensure!(!members.is_empty(), "a team needs at least one member; to delete the team, use `roadstead team delete`");
    Ok(members)
}

/// Deletes a team, and lists the webhooks and rules that still refer to it.
async fn delete(api: &Api, group: GroupName, name: String, acceptance: &Acceptance) -> Result {
    let names_team = |patterns: &[String]| {
        patterns.iter().any(|text| text.parse::<TeamPattern>().is_ok_and(|pattern| pattern.selects(&name, &[&name])))
    };
    let webhooks = api.call("list the webhooks", v1::LIST_WEBHOOKS.id(group.clone())).await?.into_value();
    let webhooks: Vec<String> =
        webhooks.into_iter().filter(|webhook| names_team(&webhook.teams)).map(|webhook| webhook.name).collect();
    let rules = api.call("list the rules", v1::LIST_GROUP_RULES.id(group.clone())).await?;
    let rules: Vec<String> = rules
        .iter()
        .filter(|rule| names_team(rule.teams.as_deref().unwrap_or_default()))
        .map(Rule::to_string)
        .collect();

    store(api, group, &TeamsChange::of_team(&name, Vec::new(), None), acceptance).await?;

    let mut text = format!("Deleted team `{}`.\n", cell(&name));
    for (noun, references) in [("webhook", &webhooks), ("rule", &rules)] {
        if !references.is_empty() {
            text += &format!(
                "\nThese {noun}s still name the team, and may no longer apply to its members. Change them with \
                 `roadstead {noun} update`:\n"
            );
            text.extend(references.iter().map(|reference| format!("  {}\n", cell(reference))));
        }
    }
    Ok(CommandOutput::new(text, json!({ "deleted": name, "webhooks": webhooks, "rules": rules })))
}

async fn load(api: &Api, group: Option<GroupName>) -> Result<(GroupName, Members)> {
    let group = find::group(api, group).await?;
    let all = api.call("list the teams", v1::LIST_TEAMS.id(group.clone())).await?;
    Ok((group, all.into_value().teams))
}

/// Loads only the given team, which must exist.
async fn existing(api: &Api, Target { name, group }: Target) -> Result<(GroupName, Members)> {
    let (group, mut teams) = load(api, group).await?;
    let advice = "; see `roadstead team list`".to_owned();
    let team =
        teams.remove_entry(&name).ok_or_else(|| ClientError::Absent { kind: "team", name: cell(&name), advice })?;
    Ok((group, [team].into()))
}

/// Applies a change, and returns all teams.
async fn store(api: &Api, group: GroupName, change: &TeamsChange, acceptance: &Acceptance) -> Result<Members> {
    Ok(acceptance.call(api, "change the team", v1::CHANGE_TEAMS.id(group).fields(change)).await?.into_value().teams)
}

fn output(teams: Members) -> CommandOutput {
    let text = if teams.is_empty() {
        "There are no named teams; create one with `roadstead team create NAME PATTERN`.\n".to_owned()
    } else {
        aligned(&["TEAM", "MEMBERS"], teams.iter().map(|(name, members)| vec![cell(name), joined(members)]))
    };
    let rows = teams.iter().map(|(name, members)| json!({ "name": name, "members": members })).collect();
    CommandOutput::new(text, json!(Teams { teams })).with_rows(rows).with_fields(["name", "members"])
}
