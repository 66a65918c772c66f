//! Gathers all that decides the pulls of one group: its own rules and decisions, and those of the company.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::configuration::decision::{DigestDecision, DigestDecisions};
use crate::configuration::hold::Hold;
use crate::configuration::registry::{Group, GroupId};
use crate::configuration::rule::{CheckName, GroupRule, GroupRules, Rule};
use crate::configuration::team::{GROUP_PREFIX, TeamPattern, Teams};
use crate::configuration::upstream::Upstream;
use crate::image::full_name::FullName;
use crate::image::namespace::{GOOGLE_HUB_MIRROR, HUB};
use crate::records::checks::RequiredPeriod;
use crate::time::Timestamp;

/// The policies of all groups under one configuration.
#[derive(Debug, Clone, Default)]
pub struct Policies(HashMap<GroupId, GroupPolicy>);

/// What decides the pulls of one group. Clones share it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupPolicy(pub(super) Arc<Policy>);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Policy {
    /// The group as a `for` clause names it: `group:team-b`.
    pub(super) label: String,
    pub(super) own: TeamRules,
    /// `None` in the company itself.
    pub(super) inherited: Option<TeamRules>,
    pub(super) has_other_groups: bool,
    pub(super) decisions: DigestDecisions,
    /// For each host of the group that the company's rules know differently: the hosts that they know it by, and for each
    /// whether it is trusted. See [`Upstream::hosts_for_company`].
    company_hosts: BTreeMap<String, BTreeSet<(String, bool)>>,
    mirrors: Arc<Mirrors>,
}

/// The addresses that are known to serve the images of other hosts, with those hosts. A group that uses such an address
/// without saying so must not escape the rules for them.
type Mirrors = BTreeMap<String, BTreeSet<String>>;

/// The rules of one group, with the teams that they name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TeamRules {
    pub(super) rules: GroupRules,
    pub(super) teams: Teams,
}

impl Policies {
    /// `uses` lists each group with the upstreams of its registries.
    pub fn new<'a>(
        groups: &[Group],
        decisions: Vec<DigestDecision>,
        holds: Vec<Hold>,
        uses: impl IntoIterator<Item = (GroupId, &'a Upstream)>,
    ) -> Self {
        let mut hosts = HashMap::<GroupId, BTreeMap<String, BTreeSet<_>>>::new();
        let mut mirrors = Mirrors::from([(GOOGLE_HUB_MIRROR.to_owned(), BTreeSet::from([HUB.to_owned()]))]);
        for (group, upstream) in uses.into_iter().filter(|_| groups.iter().any(|group| group.id != GroupId::COMPANY)) {
            if let Some((address, host)) = upstream.known_mirror() {
                mirrors.entry(address).or_default().insert(host);
            }

            let known_by = upstream.hosts_for_company(group);
            let of_host = hosts.entry(group).or_default().entry(upstream.host_for(group)).or_default();
            of_host.extend(known_by.iter().map(|host| (host.clone(), *host == known_by[0])));
        }

        let company = groups.iter().find(|group| group.id == GroupId::COMPANY).filter(|_| groups.len() > 1);
        let inherited = company.map(|group| TeamRules { rules: group.rules.inherited(), teams: group.teams.clone() });
        let decisions_of = DigestDecisions::by_group(decisions, holds);

        let mirrors = Arc::new(mirrors);
        let policy = |group: &Group| {
            let alone = Policy { has_other_groups: groups.len() > 1, ..Policy::alone(group, decisions_of(group.id)) };
            if group.id == GroupId::COMPANY {
                return (group.id, GroupPolicy(Arc::new(alone)));
            }

            let mut company_hosts = hosts.remove(&group.id).unwrap_or_default();
            company_hosts.retain(|own, known_by| known_by.iter().any(|(host, _)| host != own));
            let (inherited, mirrors) = (Some(inherited.clone().unwrap_or_default()), Arc::clone(&mirrors));
            (group.id, GroupPolicy(Arc::new(Policy { inherited, company_hosts, mirrors, ..alone })))
        };
        Self(groups.iter().map(policy).collect())
    }

    /// The policy of a group. One that does not exist has no rules.
    pub fn of(&self, group: GroupId) -> GroupPolicy {
        self.0.get(&group).cloned().unwrap_or_default()
    }
}

impl Policy {
    fn alone(group: &Group, decisions: DigestDecisions) -> Self {
        let own = TeamRules { rules: group.rules.clone(), teams: group.teams.clone() };
        Self { label: format!("{GROUP_PREFIX}{}", group.path), own, decisions, ..Self::default() }
    }

    /// The names under which the company's rules judge an image, each with whether it is trusted.
    pub(super) fn company_names(&self, name: &FullName) -> Vec<(FullName, bool)> {
        let at = |host: &str, path: &str| FullName::from_stored([host, path].concat());

        let mut names = Vec::new();
        for (known_by, path) in hosts_of(name, &self.company_hosts) {
            names.extend(known_by.iter().map(|(host, is_trusted)| (at(host, path), *is_trusted)));
        }
        if names.is_empty() {
            names.push((name.clone(), true));
        }

        let mirrored = names.iter().flat_map(|(name, _)| hosts_of(name, &self.mirrors));
        let mirrored: Vec<_> = mirrored.flat_map(|(hosts, path)| hosts.iter().map(|host| at(host, path))).collect();
        for name in mirrored {
            if names.iter().all(|(known, _)| *known != name) {
                names.push((name, false));
            }
        }
        names
    }
}

/// The entries for the hosts with which a full name begins, each with the rest of the name. A host may have a path.
fn hosts_of<'a, T>(name: &'a str, by_host: &'a BTreeMap<String, T>) -> impl Iterator<Item = (&'a T, &'a str)> {
    name.match_indices('/').filter_map(|(slash, _)| Some((by_host.get(&name[..slash])?, &name[slash..])))
}

impl GroupPolicy {
    /// The policy of a group that inherits nothing, and for which all of `decisions` count as its own.
    pub fn alone(group: &Group, decisions: DigestDecisions) -> Self {
        Self(Arc::new(Policy::alone(group, decisions)))
    }

    /// The group's own rules and pins.
    pub fn own_rules(&self) -> &GroupRules {
        &self.0.own.rules
    }

    /// The rules and pins of the company that are not kept local. `None` in the company itself.
    pub fn inherited_rules(&self) -> Option<&GroupRules> {
        self.0.inherited.as_ref().map(|inherited| &inherited.rules)
    }

    /// The decisions and holds that apply in the group, including the company's.
    pub fn decisions(&self) -> &DigestDecisions {
        &self.0.decisions
    }

    /// The full names under which rules and decisions apply to an image: its own, and those that the company knows it by.
    pub fn names_of(&self, name: &FullName) -> BTreeSet<FullName> {
        self.0.company_names(name).into_iter().map(|(name, _)| name).chain([name.clone()]).collect()
    }

    fn lists(&self) -> impl Iterator<Item = &GroupRules> {
        self.inherited_rules().into_iter().chain([self.own_rules()])
    }

    /// Whether the group or the company has any rule or pin.
    pub fn has_rules(&self) -> bool {
        self.lists().any(|rules| !rules.is_empty())
    }

    /// The rules that may apply to a client of the group, the company's first. Pins are left out.
    pub fn rules(&self) -> impl Iterator<Item = &GroupRule> {
        self.lists().flat_map(GroupRules::by_precedence).filter(|entry| !self.is_for_other_groups(&entry.rule))
    }

    /// Whether any rule is a cooldown, whatever its dates are.
    pub fn has_cooldown(&self) -> bool {
        self.rules().any(|entry| entry.rule.delay.is_some())
    }

    /// The checks that a rule requires now or from a later date.
    pub fn required_checks(&self, now: Timestamp) -> BTreeSet<&CheckName> {
        let lasting = self.rules().filter(|entry| !entry.rule.has_ended(now));
        lasting.filter_map(|entry| entry.check.as_ref()).filter(|check| !check.is_nothing()).collect()
    }

    /// Whether a rule applies only to some of the group's clients.
    pub fn is_for_some(&self, rule: &Rule) -> bool {
        !rule.teams.is_empty() && !rule.teams.iter().any(|pattern| pattern.selects_group(&self.0.label))
    }

    /// Whether a rule names only groups, and this one is not among them.
    pub fn is_for_other_groups(&self, rule: &Rule) -> bool {
        self.is_for_some(rule) && rule.teams.iter().all(TeamPattern::names_groups)
    }

    /// Whether a period of an inherited check covers an image of the group, under any name that the company knows it by.
    pub fn is_covered_by(&self, period: &RequiredPeriod, name: &FullName) -> bool {
        let is_for_group =
            period.groups.is_empty() || period.groups.iter().any(|pattern| pattern.selects_group(&self.0.label));
        is_for_group && self.0.company_names(name).iter().any(|(name, _)| period.image.matches_name(name))
    }

    /// Whether requests by digest for a full name may be denied to some client, in some registry, at some time.
    pub fn may_deny(&self, name: &FullName) -> bool {
        self.has_rules() && self.for_all_clients(Timestamp(0)).of_image(name).may_deny()
    }
}
