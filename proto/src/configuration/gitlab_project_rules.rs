//! Rules that give the CI jobs of GitLab projects a group and a role. The most specific rule applies.

use super::registry::GroupId;
use super::token::Role;
use crate::image::pattern::Pattern;

/// The maximum number of rules that map GitLab projects to a group and role. Each is evaluated when a CI job signs in.
pub(crate) const PROJECT_RULES_MAX: usize = 1000;

/// Maps projects of the GitLab instance to a group and role.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ProjectRule {
    /// Project paths, such as `platform/**`.
    pub project: Pattern,
    /// The group of the projects' jobs.
    pub group: GroupId,
    /// The role of the jobs in the group.
    pub role: Role,
}

/// The rules that map GitLab projects to a group and role, at most [`PROJECT_RULES_MAX`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ProjectRules(Vec<ProjectRule>);

impl ProjectRules {
    /// Checks the number of rules.
    ///
    /// # Errors
    /// If there are too many.
    pub fn new(rules: Vec<ProjectRule>) -> Result<Self, ProjectRulesError> {
        if rules.len() > PROJECT_RULES_MAX { Err(ProjectRulesError) } else { Ok(Self(rules)) }
    }

    /// The rules, in the given order.
    pub fn as_slice(&self) -> &[ProjectRule] {
        &self.0
    }

    /// The rule for a project: the narrowest one that matches, or the first of equally narrow ones.
    pub fn of(&self, project: &str) -> Option<&ProjectRule> {
        let matching = self.0.iter().rev().filter(|rule| rule.project.matches(project));
        matching.max_by_key(|rule| rule.project.specificity())
    }
}

/// There are more than [`PROJECT_RULES_MAX`] rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must have at most {} entries", PROJECT_RULES_MAX)]
pub struct ProjectRulesError;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_narrowest_rule_applies_to_a_project() {
        let rule = |project: &str, group| ProjectRule {
            project: project.parse().unwrap(),
            group: GroupId(group),
            role: Role::Reader,
        };
        let rules = ["platform/**", "platform/*", "platform/ci", "platform/ci"];
        let rules = ProjectRules::new((1..).zip(rules).map(|(group, text)| rule(text, group)).collect()).unwrap();

        for (project, group) in [
            ("platform/ci", Some(3)),
            ("platform/web", Some(2)),
            ("platform/a/b", Some(1)),
            ("platform", None),
            ("other/ci", None),
        ] {
            assert_eq!(rules.of(project).map(|rule| rule.group.0), group, "{project}");
        }

        let many = vec![rule("a", 1); PROJECT_RULES_MAX + 1];
        assert_eq!(ProjectRules::new(many), Err(ProjectRulesError));
    }
}
