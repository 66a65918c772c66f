//! Refuses a pattern that misses a named team or a token only because of its case. It would silently select nobody.

use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::Group;
use roadstead_proto::configuration::team::{ANONYMOUS, TeamPattern};

use crate::error::ApiError;

/// Checks patterns that select teams and clients, as those of rules and webhooks do.
pub(crate) fn check_selection<'a>(
    configuration: &Configuration,
    group: &Group,
    patterns: impl IntoIterator<Item = &'a TeamPattern>,
) -> Result<(), ApiError> {
    let mut names = clients(configuration, group);
    names.extend(group.teams.as_slice().iter().map(|team| team.name.clone()));
    check(&names, patterns)
}

/// Checks patterns that select only clients, as the members of a team do.
pub(crate) fn check_members<'a>(
    configuration: &Configuration,
    group: &Group,
    patterns: impl IntoIterator<Item = &'a TeamPattern>,
) -> Result<(), ApiError> {
    check(&clients(configuration, group), patterns)
}

fn clients(configuration: &Configuration, group: &Group) -> Vec<String> {
    let tokens = configuration.tokens.iter().filter(|token| token.group == group.id);
    tokens.map(|token| format!("token:{}", token.name)).chain([ANONYMOUS.to_owned()]).collect()
}

fn check<'a>(names: &[String], patterns: impl IntoIterator<Item = &'a TeamPattern>) -> Result<(), ApiError> {
    for pattern in patterns {
        if let Some(meant) = pattern.meant_in_other_case(names) {
            let written = pattern.as_str();
            let reason = format!("`{written}` differs from `{meant}` in case, so it would not match; correct its case");
            return Err(ApiError::field("teams", reason));
        }
    }
    Ok(())
}
