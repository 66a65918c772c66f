//! Finds patterns that miss a named team, a token or a group only because of their case. They would silently select nobody.
//!
//! A change is refused if it adds such a pattern, or a team that a stored pattern misses. Any other miss needs attention.
//! A token is never refused, because that could leave runners without one.

use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::team::{ANONYMOUS, GROUP_PREFIX, Team, TeamPattern};

use crate::error::ApiError;

/// The names that a pattern may be meant for.
struct Names {
    all: Vec<String>,
    /// Only these can be missed by a pattern in lower case. Both are the rule, so that most comparisons are saved.
    with_capitals: Vec<String>,
}

impl Names {
    /// What the members of a team can select.
    fn of_clients(configuration: &Configuration, group: &Group) -> Self {
        let tokens = configuration.tokens.iter().filter(|token| token.group == group.id);
        Self::new(tokens.map(|token| format!("token:{}", token.name)).chain([ANONYMOUS.to_owned()]).collect())
    }

    /// What rules and webhooks can select.
    fn of_teams_and_clients(configuration: &Configuration, group: &Group) -> Self {
        let mut all = Self::of_clients(configuration, group).all;
        all.extend(group.teams.as_slice().iter().map(|team| team.name.clone()));
        Self::new(all)
    }

    /// What the company's rules can select besides.
    fn of_groups(configuration: &Configuration) -> Self {
        Self::new(configuration.groups.iter().map(|group| format!("{GROUP_PREFIX}{}", group.path)).collect())
    }

    fn new(all: Vec<String>) -> Self {
        Self { with_capitals: all.iter().filter(|name| has_capitals(name)).cloned().collect(), all }
    }

    /// Says which name `pattern` misses, if any.
    fn miss(&self, pattern: &TeamPattern) -> Option<String> {
        if !has_capitals(pattern.as_str()) {
            pattern.meant_in_other_case(&self.with_capitals)?;
        }
        let meant = pattern.meant_in_other_case(&self.all)?;
        Some(format!("`{}` differs from `{meant}` in case", pattern.as_str()))
    }

    fn check<'a>(&self, patterns: impl IntoIterator<Item = &'a TeamPattern>) -> Result<(), ApiError> {
        match patterns.into_iter().find_map(|pattern| self.miss(pattern)) {
            Some(miss) => Err(ApiError::field("teams", format!("{miss}, so it would not match; correct its case"))),
            None => Ok(()),
        }
    }
}

fn has_capitals(text: &str) -> bool {
    text.to_lowercase() != text
}

/// A stored pattern that misses a name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Miss {
    /// What has the pattern, such as ``the webhook `chat` ``.
    pub(crate) owner: String,
    /// The pattern and the name, as a clause.
    pub(crate) difference: String,
}

/// Checks patterns that select teams and clients, as those of rules and webhooks do.
pub(crate) fn check_selection<'a>(
    configuration: &Configuration,
    group: &Group,
    patterns: impl IntoIterator<Item = &'a TeamPattern>,
) -> Result<(), ApiError> {
    Names::of_teams_and_clients(configuration, group).check(patterns)
}

/// Like [`check_selection`], for the patterns of rules. Those of the company can also select groups, whose names only
/// an admin may learn.
pub(crate) fn check_rules<'a>(
    configuration: &Configuration,
    group: &Group,
    patterns: impl IntoIterator<Item = &'a TeamPattern>,
    is_admin: bool,
) -> Result<(), ApiError> {
    let patterns = Vec::from_iter(patterns);
    if let Some(pattern) = patterns.iter().find(|pattern| pattern.names_groups() && group.id != GroupId::COMPANY) {
        let reason = format!(
            "can have `{}` only in the group `{DEFAULT_GROUP}`, because the rules of any other group apply only to its \
             own registries; name teams instead, or leave out `for`",
            pattern.as_str()
        );
        return Err(ApiError::field("teams", reason));
    }

    if is_admin && group.id == GroupId::COMPANY {
        let of_groups = patterns.iter().filter(|pattern| pattern.as_str().to_lowercase().starts_with(GROUP_PREFIX));
        Names::of_groups(configuration).check(of_groups.copied())?;
    }
    check_selection(configuration, group, patterns)
}

/// Checks patterns that select only clients, as the members of a team do.
pub(crate) fn check_members<'a>(
    configuration: &Configuration,
    group: &Group,
    patterns: impl IntoIterator<Item = &'a TeamPattern>,
) -> Result<(), ApiError> {
    Names::of_clients(configuration, group).check(patterns)
}

/// Checks that the stored rules and webhooks miss none of the teams that a change adds.
pub(crate) fn check_new_teams(configuration: &Configuration, group: &Group, changed: &[Team]) -> Result<(), ApiError> {
    let before = Names::of_teams_and_clients(configuration, group);
    // Deleted teams stay among the names. Otherwise, a team that a rule names could never be renamed.
    let kept = changed.iter().filter(|team| !team.members.is_empty());
    let after = Names::new(before.all.iter().cloned().chain(kept.map(|team| team.name.clone())).collect());

    let known = missed_selections(&before, group);
    match missed_selections(&after, group).into_iter().find(|miss| !known.contains(miss)) {
        Some(Miss { owner, difference }) => Err(ApiError::field(
            "teams",
            format!("would be missed by {owner}, because {difference}; correct one of the two"),
        )),
        None => Ok(()),
    }
}

/// The misses of all rules, webhooks and teams of a group.
pub(crate) fn stored_misses(configuration: &Configuration, group: &Group) -> Vec<Miss> {
    let mut misses = missed_selections(&Names::of_teams_and_clients(configuration, group), group);

    if group.id == GroupId::COMPANY {
        let groups = Names::of_groups(configuration);
        for entry in group.rules.by_precedence() {
            let of_groups = entry.rule.teams.iter().filter(|pattern| pattern.names_groups());
            for difference in of_groups.filter_map(|pattern| groups.miss(pattern)) {
                misses.push(Miss { owner: format!("the {entry}"), difference });
            }
        }
    }

    let clients = Names::of_clients(configuration, group);
    for team in group.teams.as_slice() {
        for difference in team.members.iter().filter_map(|pattern| clients.miss(pattern)) {
            misses.push(Miss { owner: format!("the team `{}`", team.name), difference });
        }
    }
    misses
}

fn missed_selections(names: &Names, group: &Group) -> Vec<Miss> {
    let mut misses = Vec::new();
    for entry in group.rules.by_precedence() {
        for difference in entry.rule.teams.iter().filter_map(|pattern| names.miss(pattern)) {
            misses.push(Miss { owner: format!("the rule `{}`", entry.rule), difference });
        }
    }
    for webhook in &group.webhooks {
        for difference in webhook.teams.iter().filter_map(|pattern| names.miss(pattern)) {
            misses.push(Miss { owner: format!("the webhook `{}`", webhook.name), difference });
        }
    }
    misses
}
