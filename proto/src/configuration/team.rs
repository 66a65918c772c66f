//! Teams, to which rules can be narrowed and by which reports group the pulls.
//!
//! Statistics record accounts, such as `job:shop/checkout` or `token:ci`. The team of an account is decided when a report
//! is read, so a new team has a past.

use std::borrow::Cow;
use std::str::FromStr;
use std::sync::Arc;

use crate::image::pattern::{Pattern, PatternError, Specificity};

/// The account of clients without a token.
pub const ANONYMOUS: &str = "anonymous";
/// The start of the account of a GitHub job, after `job:`.
pub const GITHUB_REPOSITORY: &str = "repo:";

/// The maximum length of a team pattern, which limits a rule to some clients. It fits the path of a CI project.
const TEAM_MAX: usize = 255;

/// A pattern of teams, such as `shop` or `token:ci`, or of projects, such as `shop/web/**`.
///
/// Case counts in the names of teams and tokens. It does not in the paths of projects, because GitLab and GitHub ignore it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TeamPattern {
    written: Pattern,
    lowercase: Pattern,
}

impl TeamPattern {
    /// The pattern as written.
    pub fn as_str(&self) -> &str {
        self.written.as_str()
    }

    /// Whether the pattern matches a client's token, namespace or project, or a group that the project is in. `shop` and
    /// `shop/*` both match the account `job:shop/checkout`.
    pub fn matches(&self, account: &str) -> bool {
        let path = path_of(account);
        if !account.starts_with("job:") {
            return self.written.matches(path);
        }

        let path = lowercase(path);
        let mut parents = path.match_indices('/').map(|(slash, _)| &path[..slash]);
        parents.any(|parent| self.lowercase.matches(parent)) || self.lowercase.matches(&path)
    }

    /// Whether the pattern matches a client's account, or the name of its team.
    pub fn selects(&self, account: &str, team: &str) -> bool {
        self.written.matches(team) || self.matches(account)
    }

    /// One of `names` that the pattern would match if case did not count. `None` if it matches any of them as it is.
    pub fn meant_in_other_case<'a>(&self, names: &'a [String]) -> Option<&'a String> {
        if names.iter().any(|name| self.written.matches(name)) {
            return None;
        }
        names.iter().find(|name| self.lowercase.matches(&lowercase(name)))
    }

    pub(crate) fn specificity(&self) -> Specificity {
        self.written.specificity()
    }
}

impl FromStr for TeamPattern {
    type Err = PatternError;

    /// Refuses commas, because they separate the teams in the text form of a rule.
    fn from_str(text: &str) -> Result<Self, PatternError> {
        let written = Pattern::parse(text.trim(), TEAM_MAX, |char| char != ',' && !crate::text::is_deceptive(char))?;
        let lowercase = Pattern::parse(&lowercase(written.as_str()), usize::MAX, |_| true)?;
        Ok(Self { written, lowercase })
    }
}

/// Most names are in lower case already, and a pull compares its account with every pattern.
fn lowercase(name: &str) -> Cow<'_, str> {
    let may_change = name.bytes().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii());
    if may_change { name.chars().flat_map(char::to_lowercase).collect() } else { name.into() }
}

/// A team that the group has named.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Team {
    pub name: String,
    /// Patterns of projects, repositories, namespaces and tokens.
    pub members: Vec<TeamPattern>,
}

/// The named teams of a group, sorted by name. Clones share them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Teams(Option<Arc<[Team]>>);

impl Teams {
    pub fn as_slice(&self) -> &[Team] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Adds or replaces the teams in `changed`, and removes those that have no members.
    #[must_use]
    pub fn with(&self, changed: &[Team]) -> Self {
        let mut all: Vec<_> = changed.iter().chain(self.as_slice()).cloned().collect();
        all.sort_by(|left, right| left.name.cmp(&right.name));
        all.dedup_by(|later, first| later.name == first.name);
        all.retain(|team| !team.members.is_empty());
        Self((!all.is_empty()).then(|| all.into()))
    }

    /// The team of an account: the named team with the most specific pattern for it, else its [`default_team`].
    pub fn of<'a>(&'a self, account: &'a str) -> &'a str {
        let patterns = self.as_slice().iter().flat_map(|team| team.members.iter().map(move |pattern| (team, pattern)));
        let matching = patterns.filter(|(_, pattern)| pattern.matches(account));
        match matching.max_by_key(|(_, pattern)| pattern.specificity()) {
            Some((team, _)) => &team.name,
            None => default_team(account),
        }
    }
}

/// The account that a name refers to. A bare name is the path of a CI project.
pub(super) fn account_named(name: &str) -> String {
    if name.contains(':') || name == ANONYMOUS { name.to_owned() } else { format!("job:{name}") }
}

/// What a pattern can name a client by: a project's path, a repository, a namespace, or else the account itself.
fn path_of(account: &str) -> &str {
    let Some(job) = account.strip_prefix("job:") else {
        return if account.starts_with(ANONYMOUS) { ANONYMOUS } else { account };
    };
    let inner = job.strip_prefix("system:serviceaccount:").or(job.strip_prefix(GITHUB_REPOSITORY));
    inner.and_then(|inner| inner.split(':').next()).unwrap_or(job)
}

/// The team of an account that no named team has. A GitLab project belongs to its parent group, and a pod to its
/// namespace. A GitHub repository and any other account is its own team.
fn default_team(account: &str) -> &str {
    let path = path_of(account);
    let is_project = account.strip_prefix("job:") == Some(path);
    if is_project && let Some((parent, _)) = path.rsplit_once('/') { parent } else { path }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn team(name: &str, members: &[&str]) -> Team {
        Team { name: name.to_owned(), members: members.iter().map(|member| member.parse().unwrap()).collect() }
    }

    #[test]
    fn without_named_teams_a_client_belongs_to_its_nearest_owner() {
        for (account, expected) in [
            ("job:shop/checkout", "shop"),
            ("job:acme/shop/cart", "acme/shop"),
            ("job:repo:acme/web", "acme/web"),
            ("job:repo:acme/web:ref:refs/heads/main", "acme/web"),
            ("job:system:serviceaccount:builds:runner", "builds"),
            ("job:nightly", "nightly"),
            ("token:shop/ci", "token:shop/ci"),
            ("anonymous", "anonymous"),
            ("anonymous:10.0.0.1", "anonymous"),
        ] {
            assert_eq!(Teams::default().of(account), expected);
        }
    }

    #[test]
    fn case_counts_only_for_tokens_and_named_teams() {
        for (pattern, account, team, is_selected) in [
            ("Shop", "job:shop/checkout", "shop", true),
            ("acme/*", "job:repo:Acme/Web:ref:refs/heads/main", "Acme/Web", true),
            ("token:CI", "token:ci", "token:ci", false),
            ("Shop", "token:ci", "shop", false),
        ] {
            assert_eq!(pattern.parse::<TeamPattern>().unwrap().selects(account, team), is_selected, "{pattern}");
        }
    }

    #[test]
    fn the_most_specific_pattern_decides_between_named_teams() {
        let named = [team("shop", &["acme/shop-*", "token:shop", "builds"]), team("platform", &["acme"])];
        let teams = Teams::default().with(&named);
        for (account, expected) in [
            ("job:repo:acme/shop-web", "shop"),
            ("job:acme/shop-tools/lint", "shop"),
            ("job:repo:acme/dns", "platform"),
            ("job:system:serviceaccount:builds:runner", "shop"),
            ("token:shop", "shop"),
            ("token:acme/dns", "token:acme/dns"),
            ("job:other/app", "other"),
        ] {
            assert_eq!(teams.of(account), expected, "{account}");
        }
        assert_eq!(teams.with(&[team("shop", &[])]).of("job:repo:acme/shop-web"), "platform");
    }
}
