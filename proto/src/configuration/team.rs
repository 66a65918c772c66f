//! Teams, to which rules can be narrowed and by which reports group the pulls.
//!
//! Statistics record accounts, such as `job:shop/checkout` or `token:ci`. The team of an account is decided when a report
//! is read, so a new team has a past.

use std::borrow::Cow;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};

use crate::image::pattern::{Pattern, PatternError, Specificity};
use crate::image::pattern_index::PatternIndex;

/// The account of clients without a token.
pub const ANONYMOUS: &str = "anonymous";
/// The start of the account of a GitHub job, after `job:`.
pub const GITHUB_REPOSITORY: &str = "repo:";

/// Begins a pattern that selects the clients of a group's registries, as in `group:team-b`.
pub const GROUP_PREFIX: &str = "group:";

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

    /// Whether the pattern matches a client's account, or the name of one of its teams. No name that a client or a
    /// maintainer can choose matches a pattern of groups.
    pub fn selects(&self, account: &str, teams: &[&str]) -> bool {
        !self.names_groups() && (teams.iter().any(|team| self.written.matches(team)) || self.matches(account))
    }

    /// Whether the pattern is one of groups, such as `group:team-*`.
    pub fn names_groups(&self) -> bool {
        self.as_str().starts_with(GROUP_PREFIX)
    }

    /// Whether the pattern selects all clients of a group's registries. `group` is written as in a pattern: `group:team-b`.
    pub fn selects_group(&self, group: &str) -> bool {
        self.names_groups() && self.written.matches(group)
    }

    /// Whether the pattern is the very name of a client, and not that of a parent or a wildcard.
    fn lists(&self, account: &str) -> bool {
        let path = path_of(account);
        self.as_str() == path || (account.starts_with("job:") && self.lowercase.as_str() == lowercase(path))
    }

    /// Whether a team with this member may take a client out of a team with the member `other`. With wildcards, it errs
    /// towards yes.
    pub fn may_take_client_from(&self, other: &Self) -> bool {
        // A token stays in every team that lists it. A path also stands for the projects below it, which do not.
        if other.written.is_exact() && other.as_str().starts_with("token:") {
            return false;
        }

        let (own_start, other_start) = (self.start_of_clients(), other.start_of_clients());
        let may_overlap = own_start.starts_with(&other_start) || other_start.starts_with(&own_start);
        let lists_one = self.written.is_exact() && other.matches(&account_named(self.as_str()));
        lists_one || (may_overlap && self.specificity() >= other.specificity())
    }

    /// What the paths of all matching clients begin with, in lower case and if they end with a slash.
    fn start_of_clients(&self) -> String {
        let text = self.lowercase.as_str();
        text.split_once('*').map_or_else(|| format!("{text}/"), |(start, _)| start.to_owned())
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

/// Finds the patterns that may match a name, whether or not its case counts.
#[derive(Debug)]
pub(super) struct TeamPatternIndex(PatternIndex);

impl TeamPatternIndex {
    pub(super) fn new<'a>(patterns: impl Iterator<Item = &'a TeamPattern> + Clone) -> Self {
        Self(PatternIndex::new(patterns.map(|pattern| pattern.lowercase.as_str())))
    }

    /// The positions of the patterns that may match one of `names`, in ascending order.
    pub(super) fn candidates<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Vec<usize> {
        let mut found = Vec::new();
        for name in names {
            found.extend(self.0.candidates(&lowercase(name)));
        }
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// Most names are in lower case already.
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
#[derive(Debug, Clone, Default)]
pub struct Teams(Option<Arc<IndexedTeams>>);

#[derive(Debug)]
struct IndexedTeams {
    teams: Vec<Team>,
    /// The members of all teams, each with the positions of its team and within that team.
    members: OnceLock<(TeamPatternIndex, Vec<(usize, usize)>)>,
}

impl PartialEq for Teams {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for Teams {}

impl Teams {
    pub fn as_slice(&self) -> &[Team] {
        self.0.as_ref().map_or(&[], |indexed| &indexed.teams)
    }

    /// Adds or replaces the teams in `changed`, and removes those that have no members.
    #[must_use]
    pub fn with(&self, changed: &[Team]) -> Self {
        let mut all: Vec<_> = changed.iter().chain(self.as_slice()).cloned().collect();
        all.sort_by(|left, right| left.name.cmp(&right.name));
        all.dedup_by(|later, first| later.name == first.name);
        all.retain(|team| !team.members.is_empty());
        Self((!all.is_empty()).then(|| Arc::new(IndexedTeams { teams: all, members: OnceLock::new() })))
    }

    /// The one team under which reports count an account: the named team with the most specific pattern for it, else its
    /// [`default_team`].
    pub fn of<'a>(&'a self, account: &'a str) -> &'a str {
        closest(&self.matching(account), account)
    }

    /// The teams whose rules apply to an account: all that list it exactly, or else [its one team](Self::of).
    pub fn all_of<'a>(&'a self, account: &'a str) -> Vec<&'a str> {
        let matching = self.matching(account);
        let mut teams: Vec<_> =
            matching.iter().filter(|(_, pattern)| pattern.lists(account)).map(|(team, _)| *team).collect();
        teams.dedup();
        if teams.is_empty() {
            teams.push(closest(&matching, account));
        }
        teams
    }

    /// The members that match an account, each with the name of its team.
    fn matching(&self, account: &str) -> Vec<(&str, &TeamPattern)> {
        let Some(IndexedTeams { teams, members }) = self.0.as_deref() else { return Vec::new() };
        let (index, places) = members.get_or_init(|| {
            let places = teams.iter().enumerate().flat_map(|(at, team)| (0..team.members.len()).map(move |n| (at, n)));
            (TeamPatternIndex::new(teams.iter().flat_map(|team| &team.members)), places.collect())
        });

        let candidates = index.candidates([account]).into_iter().map(|position| places[position]);
        let members = candidates.map(|(team, member)| (teams[team].name.as_str(), &teams[team].members[member]));
        members.filter(|(_, pattern)| pattern.matches(account)).collect()
    }
}

fn closest<'a>(matching: &[(&'a str, &TeamPattern)], account: &'a str) -> &'a str {
    let most_specific = matching.iter().max_by_key(|(_, pattern)| pattern.specificity());
    most_specific.map_or_else(|| default_team(account), |(team, _)| team)
}

/// The account that a name refers to. A bare name is the path of a CI project.
pub(crate) fn account_named(name: &str) -> String {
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
            ("group:shop", "job:group:shop", "group:shop", false),
        ] {
            assert_eq!(pattern.parse::<TeamPattern>().unwrap().selects(account, &[team]), is_selected, "{pattern}");
        }
    }

    #[test]
    fn a_client_is_in_every_team_that_lists_it_exactly() {
        let teams = Teams::default().with(&[
            team("all", &["token:*", "acme"]),
            team("platform", &["token:ci", "Acme/Web"]),
            team("shop", &["token:ci", "acme/web", "acme/w*"]),
        ]);
        for (account, expected) in [
            ("token:ci", &["platform", "shop"][..]),
            ("job:acme/web", &["platform", "shop"]),
            ("job:acme/wiki", &["shop"]),
            ("token:other", &["all"]),
            ("job:other/app", &["other"]),
        ] {
            assert_eq!(teams.all_of(account), expected, "{account}");
        }
    }

    #[test]
    fn only_an_overlapping_pattern_that_is_as_specific_takes_a_client_from_another() {
        for (new, stored, takes) in [
            ("acme/web", "acme", true),
            ("ACME", "acme", true),
            ("acme/w*", "acme", true),
            ("**/checkout", "acme", true),
            ("token:ci", "token:*", true),
            ("acme", "acme/web", false),
            ("acme-labs", "acme", false),
            ("token:*", "token:shop-*", false),
            ("token:ci", "token:shop-*", false),
            ("token:ci", "token:ci", false),
        ] {
            let [new, stored] = [new, stored].map(|text| text.parse::<TeamPattern>().unwrap());
            assert_eq!(new.may_take_client_from(&stored), takes, "{new:?} from {stored:?}");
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
