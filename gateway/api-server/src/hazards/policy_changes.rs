//! Finds the groups whose policy a change affects. A change of the company's rules can affect all of them.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::fmt;

use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, Registry};
use roadstead_proto::configuration::rule::{Effect, GroupRule, Rule};
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::policy::{ClientRules, GroupPolicy};
use roadstead_proto::time::Timestamp;

use crate::rules::group_names;

/// The policy of one group before and after a change that can have a hazard there.
pub(super) struct PolicyChange<'a> {
    /// The group after the change.
    pub(super) group: &'a Group,
    pub(super) policies: [GroupPolicy; 2],
    /// Whether the group's own rules or teams change, and not only what it inherits.
    pub(super) is_own: bool,
    has_new_teams: bool,
    of_all_clients: [ClientRules; 2],
}

/// The groups in which a hazard arises. It is shown as a sentence to append to the hazard's message, which is empty if
/// the hazard concerns only the group that is being changed.
#[derive(Default)]
pub(super) struct AffectedGroups<'a>(BTreeMap<&'a str, bool>);

impl<'a> PolicyChange<'a> {
    /// `renamed` has each renamed registry before and after the change.
    pub(super) fn all(
        before: &Configuration,
        after: &'a Configuration,
        renamed: &[[&Registry; 2]],
        now: Timestamp,
    ) -> Vec<Self> {
        let before = with_new_registry_names(before, renamed);
        let old_groups: HashMap<_, _> = before.groups.iter().map(|group| (group.id, group)).collect();
        let pairs: Vec<_> = after.groups.iter().filter_map(|new| Some((*old_groups.get(&new.id)?, new))).collect();
        let is_changed = |old: &Group, new: &Group| old.rules != new.rules || old.teams != new.teams;
        if !pairs.iter().any(|(old, new)| is_changed(old, new)) {
            return Vec::new();
        }

        // Of the clients of other groups, only anonymous ones can be in the company's teams.
        let regroups_anonymous = pairs
            .iter()
            .any(|(old, new)| new.id == GroupId::COMPANY && old.teams.all_of(ANONYMOUS) != new.teams.all_of(ANONYMOUS));
        let all_policies = [before.policies(), after.policies()];

        let mut changes = Vec::new();
        for (old, group) in pairs {
            let policies = all_policies.each_ref().map(|policies| policies.of(group.id));
            let change = Self {
                group,
                is_own: is_changed(old, group),
                has_new_teams: old.teams != group.teams || regroups_anonymous,
                of_all_clients: policies.each_ref().map(|policy| policy.for_all_clients(now)),
                policies,
            };
            if change.is_between(change.policies[0].rules(), change.policies[1].rules()) {
                changes.push(change);
            }
        }
        changes
    }

    /// Whether the change concerns any rule for this full name.
    pub(super) fn may_affect(&self, name: &FullName) -> bool {
        let [before, after] = self.of_all_clients.each_ref().map(|rules| rules.of_image(name));
        self.is_between(before.matching(), after.matching())
    }

    pub(super) fn depends_on_team(&self, name: &FullName) -> bool {
        self.of_all_clients.iter().any(|rules| rules.of_image(name).depends_on_team())
    }

    /// Whether a client can fare differently under the rules `after` than under `before`.
    fn is_between<'r>(
        &self,
        before: impl Iterator<Item = &'r GroupRule>,
        after: impl Iterator<Item = &'r GroupRule>,
    ) -> bool {
        let (before, after) = (restrictions(before), restrictions(after));
        before != after || (self.has_new_teams && after.iter().any(|(rule, _)| !rule.teams.is_empty()))
    }
}

/// The rules that can refuse a pull or hold a digest back, and the exceptions to them, each with whether it is inherited.
fn restrictions<'a>(rules: impl Iterator<Item = &'a GroupRule>) -> Vec<(&'a Rule, bool)> {
    rules.filter(|entry| entry.rule.effect != Effect::Warn).map(|entry| (&entry.rule, entry.is_inherited)).collect()
}

/// A rule follows its registry to a new name, and would otherwise look like a new rule.
fn with_new_registry_names<'a>(before: &'a Configuration, renamed: &[[&Registry; 2]]) -> Cow<'a, Configuration> {
    let mut before = Cow::Borrowed(before);
    for [old, new] in renamed {
        let Some(group) = before.to_mut().groups.iter_mut().find(|group| group.id == old.group) else { continue };
        group.rules = group.rules.filtered(|rule| {
            if rule.registry.as_ref() == Some(&old.name) {
                rule.registry = Some(new.name.clone());
            }
            true
        });
    }
    before
}

impl<'a> AffectedGroups<'a> {
    pub(super) fn add(&mut self, change: &PolicyChange<'a>) {
        self.0.insert(&change.group.path, change.is_own);
    }
}

impl fmt::Display for AffectedGroups<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.len() <= 1 && self.0.values().all(|is_own| *is_own) {
            return Ok(());
        }
        write!(f, " This affects {}.", group_names(&Vec::from_iter(self.0.keys().copied())))
    }
}
