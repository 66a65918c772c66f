//! Plans the change of a group's rules and teams. Pins that were made by hand stay, unless `--prune` is set.

use roadstead_api::{Rule, RuleChange, RuleTrialQuery, RulesSpec, TeamsChange, v1};
use roadstead_cli_common::api::{Api, Received};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::shown;

use super::diff::ObjectDiff;
use super::file::Group;
use super::server_state::ServerState;
use super::steps::{Action, Step};
use crate::find::Named as _;

/// The most new rules of a group that are checked for mistakes, because each takes a request and a report of its own.
const CHECKED_RULES_MAX: usize = 100;

/// Makes the group's rules those of the file, if that has the key `rules`.
pub(super) fn rules_step(group: &Group, actual: &ServerState, prune: bool) -> Option<Step> {
    let declared = group.rules.as_ref()?;
    let current = actual.rules_of(&group.path);
    let manual = current.iter().filter(|rule| prune && rule.is_manual_beside(declared));
    let remove: Vec<String> = manual.map(Rule::to_string).collect();
    let managed: Vec<_> = current.iter().filter(|rule| prune || !rule.is_manual_beside(declared)).cloned().collect();

    let mut difference = ObjectDiff::new(actual.group_or("policy", &group.path));
    difference.rules("rule", &managed, declared);
    let change = RuleChange { declared: RulesSpec { rules: Some(declared.clone()) }, add: Vec::new(), remove };
    difference.step(Action::ChangeRules { group: group.path.clone(), change })
}

/// Makes the group's teams those of the file, if that has the key `teams`.
pub(super) fn teams_step(group: &Group, actual: &ServerState) -> Option<Step> {
    let mut teams = group.teams.clone()?;
    let current = actual.group(&group.path).and_then(|id| actual.teams.get(&id)).cloned().unwrap_or_default().teams;
    for name in current.keys() {
        teams.entry(name.clone()).or_default();
    }

    let mut difference = ObjectDiff::new(actual.group_or("settings", &group.path));
    for (name, members) in &teams {
        let before = current.get(name).map(|members| members.join(" ")).unwrap_or_default();
        difference.field(&format!("team {}", shown(name)), &before, Some(&members.join(" ")));
    }

    let if_teams = teams.keys().map(|name| (name.clone(), current.get(name).cloned().unwrap_or_default())).collect();
    difference.step(Action::ChangeTeams { group: group.path.clone(), change: TeamsChange { teams, if_teams } })
}

/// Warns of signs of a mistake in the rules that are new. `is_wanted` selects them, given a rule and whether it may
/// affect images in use.
pub(super) async fn doubts(
    api: &Api,
    groups: &[Group],
    before: &ServerState,
    is_wanted: impl Fn(&Rule, bool) -> bool,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for group in groups {
        let known = before.rules_of(&group.path);
        let mut new = Vec::from_iter(group.rules.iter().flatten().filter(|rule| !known.contains(rule)));
        if new.len() > CHECKED_RULES_MAX {
            let path = shown(&group.path);
            progress(format_args!(
                "Only the first {CHECKED_RULES_MAX} new rules of group {path} are checked for mistakes."
            ));
            new.truncate(CHECKED_RULES_MAX);
        }

        for rule in new {
            let query = RuleTrialQuery { rule: rule.to_string(), days: None };
            let request = v1::TRY_GROUP_RULE.id(group.path.as_str().into()).fields(&query);
            let trial = api.call("check the rule", request).await;

            // If the trial fails, only a rule whose registries do not exist yet is known to affect nothing.
            let has_registry = before.registries.iter().any(|registry| {
                before.group(&group.path) == Some(registry.group())
                    && rule.registry.as_deref().is_none_or(|only| only == registry.name())
            });
            let may_affect_pulls = match &trial {
                Ok(trial) => trial.images > 0,
                Err(_) => has_registry,
            };
            if !is_wanted(rule, may_affect_pulls) {
                continue;
            }

            let doubts = match trial.map(Received::into_value) {
                Ok(trial) if trial.rule == query.rule => trial.doubts,
                Ok(trial) => {
                    [vec![format!("This rule matches no pulls; write `{}` instead.", trial.rule)], trial.doubts]
                        .concat()
                }
                Err(error) => vec![format!("This rule could not be checked: {error}")],
            };
            let warning = |doubt: &String| format!("Warning about `{}`: {}", shown(&query.rule), shown(doubt));
            warnings.extend(doubts.iter().map(warning));
        }
    }
    warnings
}
