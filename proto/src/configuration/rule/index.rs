//! Finds the rules for an image and a client, at a cost that does not grow with the number of other rules.

use std::collections::BTreeMap;

use super::group_rules::GroupRule;
use super::patterns::ImagePattern;
use crate::configuration::team::{TeamPattern, TeamPatternIndex};
use crate::image::pattern::PatternInput;
use crate::image::pattern_index::PatternIndex;

/// The patterns of teams that select a client, as positions in one [`RuleIndex`].
#[derive(Debug, Clone, Default)]
pub(crate) struct SelectedTeams(Vec<usize>);

/// Refers to rules by their positions in the order of precedence.
#[derive(Debug)]
pub(super) struct RuleIndex {
    images: Vec<RulesOfPattern>,
    image_index: PatternIndex,
    teams: Vec<TeamPattern>,
    team_index: TeamPatternIndex,
}

#[derive(Debug)]
struct RulesOfPattern {
    image: ImagePattern,
    for_everyone: Vec<usize>,
    /// By the position of a pattern in [`RuleIndex::teams`].
    for_teams: BTreeMap<usize, Vec<usize>>,
}

impl RuleIndex {
    pub(super) fn new(rules: &[GroupRule]) -> Self {
        let mut images = BTreeMap::new();
        let mut teams = Vec::new();
        let mut team_positions = BTreeMap::new();
        for (position, GroupRule { rule, .. }) in rules.iter().enumerate() {
            let of_pattern = images.entry(rule.image.as_str()).or_insert_with(|| RulesOfPattern {
                image: rule.image.clone(),
                for_everyone: Vec::new(),
                for_teams: BTreeMap::new(),
            });
            if rule.teams.is_empty() {
                of_pattern.for_everyone.push(position);
            }
            for pattern in &rule.teams {
                let team = *team_positions.entry(pattern.as_str()).or_insert_with(|| {
                    teams.push(pattern.clone());
                    teams.len() - 1
                });
                of_pattern.for_teams.entry(team).or_default().push(position);
            }
        }

        Self {
            image_index: PatternIndex::new(images.keys().copied()),
            images: images.into_values().collect(),
            team_index: TeamPatternIndex::new(teams.iter()),
            teams,
        }
    }

    pub(super) fn names_teams(&self) -> bool {
        !self.teams.is_empty()
    }

    /// The patterns that select a client with this account and these teams in a registry of `group`.
    pub(super) fn select(&self, account: &str, teams: &[&str], group: &str) -> SelectedTeams {
        let mut found = self.team_index.candidates([account, group].into_iter().chain(teams.iter().copied()));
        found.retain(|&at| self.teams[at].selects(account, teams) || self.teams[at].selects_group(group));
        SelectedTeams(found)
    }

    /// The rules for a full name, in ascending order. Of those that name teams, all are included if `teams` is `None`.
    pub(super) fn matching(&self, name: &str, teams: Option<&SelectedTeams>) -> Vec<usize> {
        let input = PatternInput::new(name);
        let candidates = self.image_index.candidates(name).map(|position| &self.images[position]);

        let mut found = Vec::new();
        for RulesOfPattern { for_everyone, for_teams, .. } in candidates.filter(|of| of.image.matches_input(&input)) {
            found.extend(for_everyone);
            match teams {
                Some(SelectedTeams(teams)) => found.extend(teams.iter().filter_map(|at| for_teams.get(at)).flatten()),
                None => found.extend(for_teams.values().flatten()),
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }
}
