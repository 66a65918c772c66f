//! The handlers that read and change the filters of an upstream, and the rules and pins of a group.

use std::collections::HashSet;

use roadstead_api::{FilterList, GroupName, Rule, RuleChange, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::{self as domain, Effect, GroupRules};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::time::Timestamp;

use crate::audited_changes::rule_changes;
use crate::call::{CHANGE_TRIES_MAX, Call, ChangeOptions, check_unchanged};
use crate::error::ApiError;
use crate::operations::upstreams::amend;
use crate::router::Route;
use crate::rules::team_case;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_FILTERS, show),
        Route::new(v1::REPLACE_FILTERS, replace),
        Route::new(v1::LIST_GROUP_RULES, list),
        Route::new(v1::CHANGE_GROUP_RULES, change),
    ]
}

async fn show(call: Call, id: u64) -> Result<Vec<Rule>, ApiError> {
    let upstream = call.load_upstream(id).await?;
    Ok(Rule::list(&upstream.settings.rules))
}

async fn replace(
    call: Call,
    id: u64,
    FilterList { filters, if_updated_at }: FilterList,
) -> Result<Vec<Rule>, ApiError> {
    let upstream = call.load_upstream(id).await?;
    let filters = Rule::parse(&filters)?;
    let attempt = Command::UpdateUpstream { id: upstream.id, settings: upstream.settings.clone(), if_updated_at: None };
    call.refuse_if_changed(&attempt, if_updated_at.as_ref(), Some(upstream.updated_at)).await?;

    let with_filters = |upstream: &Upstream| {
        // After a conflict with a concurrent change, `amend` calls this closure again with the newer upstream. The
        // client's `if_updated_at` must then be checked again. A failure is not written to the audit log, because the
        // conflict is already there.
        check_unchanged(if_updated_at.as_ref(), Some(upstream.updated_at))?;
        let mut settings = upstream.settings.clone();
        settings.rules = filters.clone();
        Ok(settings)
    };
    let (upstream, _) = amend(&call, upstream, with_filters).await?;
    Ok(Rule::list(&upstream.settings.rules))
}

async fn list(call: Call, group_name: GroupName) -> Result<Vec<Rule>, ApiError> {
    let group = call.load_group(&group_name).await?;
    Ok(Rule::of_group(&group.rules))
}

/// Changes the rules of a group. Retries if another client has changed them at the same time.
async fn change(call: Call, group_name: GroupName, change: RuleChange) -> Result<Vec<Rule>, ApiError> {
    for _ in 0..CHANGE_TRIES_MAX {
        let configuration = call.configuration().await?;
        let group = call.group(&configuration, &group_name)?;
        let before = group.rules.to_vec();
        let rules = apply_change(before.clone(), &change, call.now())?;
        let after = rules.to_vec();
        after.iter().try_for_each(|rule| check_registry(&configuration, group.id, rule))?;

        let options = ChangeOptions { rules: rule_changes(&before, &after), ..Default::default() };
        let [before, after] = [before, after].map(HashSet::<_>::from_iter);
        let new_teams = after.difference(&before).flat_map(|rule| &rule.teams);
        team_case::check_rules(&configuration, &group, new_teams, call.is_admin())?;

        let command = Command::ChangeRules {
            group: group.id,
            rules: rules.filtered(|rule| rule.effect != Effect::Pin || !before.contains(rule)),
            unpinned: group.rules.filtered(|rule| rule.effect == Effect::Pin && !after.contains(rule)),
            if_rules: group.rules.filtered(|rule| rule.effect != Effect::Pin),
        };

        match call.change_with(command, options).await {
            Ok(_) => return Ok(Rule::of_group(&rules)),
            Err(ApiError::Changed) => {}
            Err(error) => return Err(error),
        }
    }
    Err(ApiError::Changed)
}

pub(crate) fn check_registry(all: &Configuration, group: GroupId, rule: &domain::Rule) -> Result<(), ApiError> {
    match &rule.registry {
        Some(name) if !all.registries.iter().any(|registry| registry.group == group && registry.name == *name) => {
            Err(ApiError::field(
                "registry",
                format_args!("`{name}` is not one of the registries that these rules apply to"),
            ))
        }
        _ => Ok(()),
    }
}

/// Returns the rules with `change` applied. Pins that have ended are dropped.
fn apply_change(mut rules: Vec<domain::Rule>, change: &RuleChange, now: Timestamp) -> Result<GroupRules, ApiError> {
    let is_manual = |rule: &domain::Rule| rule.effect == Effect::Pin;
    let parse = |field, rules| Rule::parse_for_group(rules).map_err(|error| ApiError::field(field, error));

    // A rule that is removed and added in one change is edited, and keeps its place in the list.
    let mut position = usize::MAX;
    for text in &change.remove {
        let normal = text.parse::<domain::Rule>().map(|rule| rule.to_string());
        let normal = normal.map_err(|error| ApiError::field("base", format_args!("the rule to remove {error}")))?;
        let absent = || ApiError::field("base", format_args!("there is no rule `{normal}`"));
        position = rules.iter().position(|rule| [text, &normal].contains(&&rule.to_string())).ok_or_else(absent)?;
        rules.remove(position);
    }

    rules.retain(|rule| !(is_manual(rule) && rule.has_ended(now)));
    if let Some(declared) = &change.declared.rules {
        let declared = parse("rules", declared)?.to_vec();
        rules.retain(|rule| is_manual(rule) && !declared.iter().any(|other| other.has_subject_of(rule)));
        rules.splice(..0, declared);
    }

    for rule in parse("add", &change.add)?.to_vec() {
        if rule.has_ended(now) {
            return Err(ApiError::field("until", "must be in the future"));
        }
        rules.retain(|other| !other.has_subject_of(&rule));
        rules.insert(position.min(rules.len()), rule);
        position = usize::MAX;
    }

    GroupRules::new(rules).map_err(ApiError::from)
}
