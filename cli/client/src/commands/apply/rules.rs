//! Plans the change of a group's rules and teams. Pins that were made by hand stay, unless `--prune` is set.

use roadstead_api::{Rule, RuleChange, RuleTrialQuery, RulesSpec, TeamsChange, v1};
use roadstead_cli_common::api::{Api, Received};
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::rule as domain;

use super::diff::ObjectDiff;
use super::file::Group;
use super::server_state::ServerState;
use super::steps::{Action, Step};
use crate::find::Named as _;

/// The changes of a group's rules before and after the steps that change its upstreams, teams and sign-in rules.
#[derive(Default)]
pub(super) struct RuleSteps {
    pub(super) first: Option<Step>,
    pub(super) last: Option<Step>,
}

/// The steps `between` run under rules that allow only what both the old and the new rules allow.
pub(super) fn steps(group: &Group, actual: &ServerState, prune: bool, between: &[Step]) -> RuleSteps {
    let Some(declared) = &group.rules else { return RuleSteps::default() };
    let current = actual.rules_of(&group.path);
    let manual = current.iter().filter(|rule| prune && rule.is_manual_beside(declared));
    let remove: Vec<String> = manual.map(Rule::to_string).collect();
    let managed: Vec<_> = current.iter().filter(|rule| prune || !rule.is_manual_beside(declared)).cloned().collect();

    let step = |before: &[Rule], after: &[Rule], remove| {
        let mut difference = ObjectDiff::new(actual.group_or("policy", &group.path));
        difference.rules("rule", before, after);
        let change = RuleChange { declared: RulesSpec { rules: Some(after.to_vec()) }, add: Vec::new(), remove };
        difference.step(Action::ChangeRules { group: group.path.clone(), change })
    };

    let interim = strictest(&managed, declared);
    let restricts = interim.len() != managed.len() || interim.iter().any(|rule| !managed.contains(rule));
    // The old and new rules together may exceed the limit of a group.
    if !between.is_empty() && restricts && Rule::parse_for_group(&interim).is_ok() {
        return RuleSteps { first: step(&managed, &interim, Vec::new()), last: step(&interim, declared, remove) };
    }
    RuleSteps { first: None, last: step(&managed, declared, remove) }
}

/// The rules of both lists, except for those that would lift a restriction of the other list.
pub(super) fn strictest(old: &[Rule], new: &[Rule]) -> Vec<Rule> {
    let [old_rules, new_rules]: [Vec<domain::Rule>; 2] =
        [old, new].map(|rules| rules.iter().filter_map(|rule| rule.to_domain().ok()).collect());

    let mut rules = new.to_vec();
    rules.retain(|rule| !rule.to_domain().is_ok_and(|rule| lifts_restriction(&rule, &old_rules)));
    for rule in &old_rules {
        if !lifts_restriction(rule, &new_rules) && Rule::displaced(&rules, rule).is_none() {
            rules.push(Rule::from(rule));
        }
    }
    rules
}

/// Whether adding `rule` to `rules` may let a client pull an image that they withhold.
fn lifts_restriction(rule: &domain::Rule, rules: &[domain::Rule]) -> bool {
    let is_already_lifted = |restriction| rules.iter().any(|other| covers(other, rule) && relaxes(other, restriction));
    rules.iter().any(|restriction| relaxes(rule, restriction) && !is_already_lifted(restriction))
}

/// Whether `wide` is sure to have the effect of `narrow` on all of its images.
fn covers(wide: &domain::Rule, narrow: &domain::Rule) -> bool {
    let start = wide.image.literal_start();
    let has_images = wide.image == narrow.image
        || (wide.image.as_str().strip_prefix(start) == Some("**") && narrow.image.literal_start().starts_with(start));

    let narrowed = domain::Rule {
        image: narrow.image.clone(),
        tag: wide.tag.as_ref().or(narrow.tag.as_ref()).cloned(),
        teams: if wide.teams.is_empty() { narrow.teams.clone() } else { wide.teams.clone() },
        registry: wide.registry.as_ref().or(narrow.registry.as_ref()).cloned(),
        reason: narrow.reason.clone(),
        ..wide.clone()
    };
    has_images && narrowed == *narrow
}

/// Whether `rule` may take precedence over a stricter rule, `other`.
fn relaxes(rule: &domain::Rule, other: &domain::Rule) -> bool {
    use domain::Effect::{Allow, Cooldown, Deny, Replace, Require};

    let requires_nothing = |rule: &domain::Rule| rule.check.as_ref().is_some_and(domain::CheckName::is_nothing);
    let is_weaker = match (rule.effect, other.effect) {
        (Allow, Deny | Replace) | (Replace, Deny) => true,
        (Cooldown, Cooldown) => rule.delay < other.delay || (other.strict && !rule.strict),
        (Require, Require) => requires_nothing(rule) && !requires_nothing(other),
        _ => false,
    };

    let [start, other_start] = [rule, other].map(|rule| rule.image.literal_start());
    let may_overlap = start.starts_with(other_start) || other_start.starts_with(start);
    is_weaker && may_overlap && rule.image.specificity() >= other.image.specificity()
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
        for rule in group.rules.iter().flatten().filter(|rule| !known.contains(rule)) {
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
