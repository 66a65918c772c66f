//! Finds the names that an upstream begins to own while a cooldown applies to them.
//!
//! A company pushes to the names that it owns, and its jobs expect to pull what they have just pushed. Under a rule such
//! as `cooldown **`, they would get the previous build without any error.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::registry::{Group, GroupId, RegistryId};
use roadstead_proto::configuration::rule::GroupRule;
use roadstead_proto::configuration::team::GROUP_PREFIX;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::Tag;
use roadstead_proto::policy::{ClientRules, GroupPolicy};
use roadstead_proto::time::Timestamp;

use super::lineup::Lineup;

/// A pattern of owned names, split like a full name.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct OwnedNames {
    group: GroupId,
    host: String,
    path: String,
}

impl OwnedNames {
    pub(super) fn all(lineups: &BTreeMap<RegistryId, Lineup<'_>>) -> HashSet<Self> {
        lineups.values().flat_map(Self::of).collect()
    }

    fn of(lineup: &Lineup<'_>) -> Vec<Self> {
        let group = lineup.registry.group;
        let mut all = Vec::new();
        for upstream in &lineup.upstreams {
            let naming = upstream.naming_for(group);
            let hosts = Vec::from_iter(naming.namespaces());
            for pattern in upstream.settings.owns.patterns() {
                let without_host = pattern.at(&hosts);
                let path = without_host.as_ref().unwrap_or(pattern).as_str().to_owned();
                all.push(Self { group, host: naming.host(), path });
            }
        }
        all
    }

    /// Names that the pattern matches, and that no rule is likely to single out.
    fn examples(&self) -> impl Iterator<Item = FullName> {
        ["x", "x/x"].into_iter().filter_map(|any| {
            let repository = self.path.replace("**", any).replace('*', "x").parse().ok()?;
            Some(FullName::new(&self.host, &repository))
        })
    }

    /// The cooldown that delays these names.
    fn cooldown(&self, rules: &ClientRules) -> Option<GroupRule> {
        let tag: Tag = "latest".parse().ok()?;
        self.examples().find_map(|name| {
            let of_image = rules.of_image(&name);
            of_image.cooldown(&tag).filter(|entry| entry.rule.delay > Some(Duration::ZERO)).cloned()
        })
    }
}

/// `known` are the names that were owned before the change. `group` is that of the registry, and `policy` returns the
/// group's.
pub(super) fn in_cooldown(
    known: &HashSet<OwnedNames>,
    new: &Lineup<'_>,
    group: &Group,
    policy: impl FnOnce() -> GroupPolicy,
    now: Timestamp,
) -> Vec<Hazard> {
    let mut added = OwnedNames::of(new);
    added.retain(|names| !known.contains(names));
    if added.is_empty() {
        return Vec::new();
    }

    let (policy, registry) = (policy(), &new.registry.name);
    let of_clients = [policy.for_client(registry, Default::default, now), policy.for_any_team(registry, now)];

    let mut hazards = Vec::new();
    for names in added {
        let Some(rule) = of_clients.iter().find_map(|rules| names.cooldown(rules)) else { continue };
        let pattern = format!("{}/{}", names.host, names.path);
        let remedy = if rule.is_inherited {
            let exception = format!("cooldown {pattern} 0s for {GROUP_PREFIX}{}", group.path);
            format!("an admin can add the rule `{exception}` to the group `{DEFAULT_GROUP}`")
        } else {
            format!("first add the rule `cooldown {pattern} 0s`")
        };
        let message = format!(
            "The {rule} applies to {pattern}, so after a push, clients would keep getting the previous image. To exempt \
             these names, {remedy}."
        );
        hazards.push(Hazard { kind: HazardKind::SourceChanged, message });
    }
    hazards
}
