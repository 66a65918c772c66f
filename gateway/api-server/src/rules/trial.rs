//! Tries a proposed rule against past pulls. For an upstream's rule, the result lists the pulls that the rule would
//! have refused. For a group's rule, it lists all pulls that the rule would have matched.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use roadstead_api::{Coverage, DeniedImage, RuleTrial};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, GroupRule, GroupRules, Rule, Rules, RulesError, UpstreamPolicy};
use roadstead_proto::configuration::team::TeamPattern;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::policy::Policies;
use roadstead_proto::records::statistics::Counts;
use roadstead_proto::text::counted;
use roadstead_proto::time::Timestamp;

use super::direct_pulls::DirectPulls;
use crate::adoption::weeks::{AccountPulls, PulledImage, TeamCache, WeekOfPulls, puller_counts};
use crate::adoption::work_limit::WorkLimit;

/// The maximum number of (image, puller) rows in the result of a rule's dry run. Each row takes some 200 bytes in
/// the response.
const REFUSED_MAX: usize = 250_000;

/// Whether the rule applies to the pull of an image by an account.
type Applies<'a> = Box<dyn FnMut(&AccountPulls) -> bool + Send + Sync + 'a>;

/// Accumulates the past pulls that a proposed rule would have affected, one week at a time.
pub struct RuleTrialReport<'a> {
    configuration: &'a Configuration,
    team_names: TeamCache<'a>,
    rule: String,
    /// The group whose teams the rule names. `None` for an upstream's filter.
    group: Option<&'a Group>,
    /// The teams of the rule that have not been seen to pull.
    unseen: Vec<TeamPattern>,
    /// The upstream that the proposed rule is for. Only pulls from it are counted. `None` for a group's rule, which
    /// needs no such filter.
    upstream: Option<UpstreamId>,
    applies: Applies<'a>,
    work: WorkLimit,
    upstream_pulls: u64,
    total: Counts,
    refused: BTreeMap<(PulledImage, String), Counts>,
    /// The direct pulls that the rule would have stopped, by group, name and account. They are not in `total`.
    direct: BTreeMap<(GroupId, FullName, String), Counts>,
    is_complete: bool,
}

fn full_name(configuration: &Configuration, image: &PulledImage) -> FullName {
    match configuration.upstream(image.upstream) {
        Some(upstream) => upstream.full_name(image.group, &image.repository),
        // The host of a deleted upstream is no longer known.
        None => FullName::from_stored(image.repository.as_str()),
    }
}

/// Removes the teams of an account that has pulled in `pulled_in` from those of `group` that are `unseen`.
fn note_pull(unseen: &mut Vec<TeamPattern>, group: Option<&Group>, pulled_in: GroupId, account: &str) {
    if let Some(group) = group.filter(|group| group.id == pulled_in) {
        unseen.retain(|team| !team.selects(account, &group.teams.all_of(account)));
    }
}

/// The configuration after `rule` has been added to a group.
pub(crate) fn with_rule(
    configuration: &Configuration,
    group: GroupId,
    rule: &Rule,
) -> Result<Configuration, RulesError> {
    let mut after = configuration.clone();
    if let Some(changed) = after.groups.iter_mut().find(|other| other.id == group) {
        let mut rules = changed.rules.to_vec();
        rules.retain(|other| !other.has_subject_of(rule));
        // The new rule is put first, so that a validation error refers to it as "rule 1". The endpoint that really adds a
        // rule reports the same number.
        rules.insert(0, rule.clone());
        changed.rules = GroupRules::new(rules)?;
    }
    Ok(after)
}

impl<'a> RuleTrialReport<'a> {
    /// Starts a dry run of `rule` against past pulls, as if it were appended to the rules of `upstream`.
    pub fn new(configuration: &'a Configuration, upstream: &Upstream, rule: &Rule) -> Result<Self, RulesError> {
        let mut proposed = upstream.settings.clone();
        proposed.rules = Rules::new([proposed.rules.as_slice(), std::slice::from_ref(rule)].concat())?;
        let [current, proposed] = [&upstream.settings, &proposed].map(|settings| settings.policy());

        let applies = move |AccountPulls { image, .. }: &AccountPulls| {
            let allows = |policy: &UpstreamPolicy| policy.decide(&image.repository, image.tag.as_ref()).allowed;
            // A pull counts as an effect of the new rule only if the current rules allow it.
            allows(&current) && !allows(&proposed)
        };
        Ok(Self::empty(configuration, rule, Some(upstream.id), Box::new(applies)))
    }

    /// Starts a dry run of a rule of `group` against past pulls. `policies` are those after it has been added. If `rule`
    /// has a future start date, all rules are evaluated as of that date.
    pub fn of_group(
        configuration: &'a Configuration,
        policies: &'a Policies,
        group: &'a Group,
        rule: &'a Rule,
        now: Timestamp,
    ) -> Self {
        let at = rule.from.map_or(now, |from| from.max(now));

        let mut rules_by_client = HashMap::new();
        let applies = move |AccountPulls { image, registry, account, .. }: &AccountPulls| {
            let client_rules = rules_by_client.entry((image.group, *registry, account.clone())).or_insert_with(|| {
                let registry = configuration.registry(*registry).map_or("", |registry| &registry.name);
                policies.of(image.group).for_client(registry, || account.clone().into(), at)
            });
            let rules = client_rules.of_image(&full_name(configuration, image));
            let tag = image.tag.as_ref();

            let is_tried = |entry: &GroupRule| entry.rule == *rule && entry.is_inherited == (image.group != group.id);
            match rule.effect {
                Effect::Deny | Effect::Replace => rules.denying_or_replacing(tag).is_some_and(is_tried),
                _ if rules.denying_or_replacing(tag).is_some() => false,
                Effect::Pin => tag.and_then(|tag| rules.pin(tag)).is_some_and(|pin| is_tried(pin.rule)),
                Effect::Require => rules.required(tag, at).any(|(entry, _)| is_tried(entry)),
                effect => rules.deciding(effect, tag, at).any(is_tried),
            }
        };
        Self { group: Some(group), ..Self::empty(configuration, rule, None, Box::new(applies)) }
    }

    fn empty(
        configuration: &'a Configuration,
        rule: &Rule,
        upstream: Option<UpstreamId>,
        applies: Applies<'a>,
    ) -> Self {
        Self {
            configuration,
            team_names: TeamCache::new(configuration),
            rule: rule.to_string(),
            group: None,
            unseen: rule.teams.iter().filter(|pattern| !pattern.names_groups()).cloned().collect(),
            upstream,
            applies,
            work: WorkLimit::default(),
            upstream_pulls: 0,
            total: Counts::default(),
            refused: BTreeMap::new(),
            direct: BTreeMap::new(),
            is_complete: true,
        }
    }

    /// Adds a week, or notes that it could not be read. An urgent rule must not depend on the statistics.
    pub async fn add(&mut self, week: Option<WeekOfPulls>) {
        let Some(week) = week else {
            self.is_complete = false;
            return;
        };
        self.is_complete &= week.is_complete;

        for pulls in week.pulls {
            if self.upstream.is_some_and(|upstream| upstream != pulls.image.upstream) {
                continue;
            }

            let examine = || {
                note_pull(&mut self.unseen, self.group, pulls.image.group, &pulls.account);
                (self.applies)(&pulls)
            };
            let Some(applies) = self.work.run(examine).await else {
                self.is_complete = false;
                return;
            };

            let AccountPulls { image, account, counts, .. } = pulls;
            self.upstream_pulls = self.upstream_pulls.saturating_add(counts.pulls);
            if !applies {
                continue;
            }

            self.total.add(counts);
            let key = (image, account);
            if self.refused.len() < REFUSED_MAX || self.refused.contains_key(&key) {
                self.refused.entry(key).or_default().add(counts);
            } else {
                self.is_complete = false;
            }
        }
    }

    /// Adds direct pulls to the trial of a group's `rule`. `policies` are those after it has been added. Whatever the
    /// effect of a rule is, it can only stop such a pull.
    pub(crate) async fn add_direct(
        &mut self,
        (all, is_complete): (Vec<DirectPulls>, bool),
        snapshot: &Snapshot,
        policies: &Policies,
        rule: &Rule,
        now: Timestamp,
    ) {
        self.is_complete &= is_complete;
        let at = rule.from.map_or(now, |from| from.max(now));

        for pulls in all {
            let examine = || {
                note_pull(&mut self.unseen, self.group, pulls.group, &pulls.account);
                pulls.stopping_rule(snapshot, policies, at)
            };
            let Some(stopping) = self.work.run(examine).await else {
                self.is_complete = false;
                return;
            };

            self.upstream_pulls = self.upstream_pulls.saturating_add(pulls.counts.pulls);
            let is_inherited = self.group.is_some_and(|group| group.id != pulls.group);
            if stopping.is_some_and(|entry| entry.rule == *rule && entry.is_inherited == is_inherited) {
                let key = (pulls.group, pulls.name(), pulls.account);
                self.direct.entry(key).or_default().add(pulls.counts);
            }
        }
    }

    /// The images that the rule matches, each with the accounts that have pulled it.
    pub fn matched(&self) -> BTreeMap<&PulledImage, Vec<&str>> {
        let mut matched = BTreeMap::<_, Vec<_>>::new();
        for (image, account) in self.refused.keys() {
            matched.entry(image).or_default().push(account.as_str());
        }
        matched
    }

    /// Keeps only the pulls of those images and accounts that `is_affected` selects.
    pub fn retain(&mut self, is_affected: impl Fn(&PulledImage, &str) -> bool) {
        self.refused.retain(|(image, account), _| is_affected(image, account));

        self.total = Counts::default();
        for counts in self.refused.values() {
            self.total.add(*counts);
        }
    }

    /// `coverage` is that of the statistics for these `days`.
    pub fn finish(mut self, days: u32, coverage: Coverage) -> RuleTrial {
        let images: HashSet<_> = self.refused.keys().map(|(image, _)| (&image.repository, &image.tag)).collect();
        let direct_images: HashSet<_> = self.direct.keys().map(|(_, name, _)| name).collect();

        let refused = self.refused.iter().map(|((image, account), counts)| DeniedImage {
            group_id: image.group.0,
            image: full_name(self.configuration, image).into(),
            tag: image.tag.as_ref().map(ToString::to_string),
            by: puller_counts(self.team_names.of(image.group, account), account, *counts),
        });
        let mut refused: Vec<DeniedImage> = refused.collect();
        for ((group, name, account), counts) in &self.direct {
            self.total.add(*counts);
            let by = puller_counts(self.team_names.of(*group, account), account, *counts);
            refused.push(DeniedImage { group_id: group.0, image: name.to_string(), tag: Some("*".to_owned()), by });
        }
        refused.sort_by_key(|denied| Reverse(denied.by.pulls));

        let pullers = refused.iter().map(|denied| (denied.group_id, &denied.by.who)).collect::<HashSet<_>>().len();
        let teams = refused.iter().map(|denied| (denied.group_id, &denied.by.team)).collect::<HashSet<_>>().len();

        let mut notes = Vec::new();
        if !self.direct.is_empty() {
            let pulls = counted(self.direct.values().map(|counts| counts.pulls).sum::<u64>(), "direct pull");
            notes.push(format!(
                "This includes {pulls} from the origin, which the rule would have refused for every tag."
            ));
        }
        notes.extend(coverage.gap_sentences());

        let unseen: &[TeamPattern] = if self.is_complete { &self.unseen } else { &[] };
        RuleTrial {
            rule: self.rule.clone(),
            doubts: unseen
                .iter()
                .map(|team| format!("No team `{}` has pulled in the last {days} days.", team.as_str()))
                .collect(),
            notes,
            hazards: Vec::new(),
            days: days.into(),
            upstream_pulls: self.upstream_pulls,
            pulls: self.total.pulls,
            pullers: pullers as u64,
            teams: teams as u64,
            images: (images.len() + direct_images.len()) as u64,
            last_pulled_at: (!self.total.is_zero()).then(|| self.total.last_pulled_at.unwrap_or_default().into()),
            refused,
            has_other_groups: false,
            is_complete: self.is_complete,
            coverage,
        }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::registry::RegistryId;
    use roadstead_proto::configuration::upstream::UpstreamSettings;
    use roadstead_proto::day::Day;
    use roadstead_proto::epoch::Epoch;

    use super::*;

    fn week() -> WeekOfPulls {
        let pulls = [
            (1, "library/python", "3.13", 1),
            (1, "library/python", "3.11", 2),
            (1, "library/python", "", 4),
            (1, "library/ruby", "3", 8),
            (2, "library/python", "3.13", 16),
        ];
        let pulls = pulls.map(|(upstream, repository, tag, pulls)| AccountPulls {
            image: PulledImage {
                group: GroupId(1),
                upstream: UpstreamId(upstream),
                repository: repository.parse().unwrap(),
                tag: tag.parse().ok(),
            },
            registry: RegistryId(1),
            account: "token:ci".to_owned(),
            counts: Counts { pulls, ..Counts::default() },
        });
        WeekOfPulls { from: Day(1), to: Day(7), pulls: pulls.into(), account_totals: Vec::new(), is_complete: true }
    }

    #[tokio::test]
    async fn a_trial_decides_as_a_pull_does() {
        for (current, added, expected) in [
            (&[][..], "deny python", 1 + 2 + 4),
            (&[], "deny docker.io/library/python:3.11", 2),
            (&[], "deny node", 0),
            (&[], "allow python", 8),
            (&["deny python:3.11"], "deny python", 1 + 4),
            (&["allow **", "allow python:3.13"], "deny python", 2),
        ] {
            let mut settings = UpstreamSettings::new("hub", "https://docker.io".parse().unwrap());
            settings.rules = Rules::new(current.iter().map(|rule: &&str| rule.parse().unwrap()).collect()).unwrap();
            let now = Timestamp(0);
            let upstream = Upstream {
                id: UpstreamId(1),
                group: GroupId(1),
                settings,
                epoch: Epoch(1),
                created_at: now,
                updated_at: now,
            };
            let configuration = Configuration::default();

            let mut report = RuleTrialReport::new(&configuration, &upstream, &added.parse().unwrap()).unwrap();
            report.add(Some(week())).await;
            let trial = report.finish(7, Coverage::default());

            assert_eq!((trial.pulls, trial.upstream_pulls), (expected, 15), "{current:?} {added}");
        }
    }
}
