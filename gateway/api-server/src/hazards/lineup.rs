//! Compares the upstreams of a registry before and after a change: which names they own, and which they deny.

use std::collections::{BTreeMap, HashMap};

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, ImagePattern, Rule};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};

/// A registry with its upstreams in lookup order.
#[derive(PartialEq, Eq)]
pub(super) struct Lineup<'a> {
    pub(super) registry: &'a Registry,
    pub(super) upstreams: Vec<&'a Upstream>,
    by_id: HashMap<UpstreamId, &'a Upstream>,
}

impl<'a> Lineup<'a> {
    pub(super) fn new(registry: &'a Registry, upstreams: impl IntoIterator<Item = &'a Upstream>) -> Self {
        let upstreams = Vec::from_iter(upstreams);
        Self { registry, by_id: upstreams.iter().map(|upstream| (upstream.id, *upstream)).collect(), upstreams }
    }

    pub(super) fn all(configuration: &'a Configuration) -> BTreeMap<RegistryId, Self> {
        let lineup = |registry: &'a Registry| {
            let links = configuration.links_of(registry.id);
            (registry.id, Self::new(registry, links.filter_map(|link| configuration.upstream(link.upstream))))
        };
        configuration.registries.iter().map(lineup).collect()
    }

    pub(super) fn upstream(&self, id: UpstreamId) -> Option<&'a Upstream> {
        self.by_id.get(&id).copied()
    }

    pub(super) fn is_shared(&self, upstream: &Upstream) -> bool {
        upstream.group != self.registry.group
    }

    /// The registries whose plans may differ after a change, each before and after.
    pub(super) fn rerouted(before: &'a Configuration, after: &'a Configuration) -> Vec<(Self, Self)> {
        let mut old_lineups = Self::all(before);
        let pairs = Self::all(after).into_iter().filter_map(|(id, new)| Some((old_lineups.remove(&id)?, new)));
        pairs.filter(|(old, new)| old.is_rerouted_in(new)).collect()
    }

    /// Whether plans may differ in `new`. They cannot if only settings change that no plan depends on.
    pub(super) fn is_rerouted_in(&self, new: &Self) -> bool {
        let is_same = |(old, new): (&&Upstream, &&Upstream)| {
            let (before, after) = (&old.settings, &new.settings);
            let with_new_settings = UpstreamSettings {
                description: after.description.clone(),
                ttl: after.ttl,
                stale_if_error: after.stale_if_error,
                on_not_found: after.on_not_found,
                ..before.clone()
            };
            old.id == new.id && with_new_settings == *after
        };

        self.registry.official_images != new.registry.official_images
            || self.upstreams.len() != new.upstreams.len()
            || !self.upstreams.iter().zip(&new.upstreams).all(is_same)
    }
}

fn owned(upstream: &Upstream) -> Vec<&str> {
    upstream.settings.owns.patterns().iter().map(ImagePattern::as_str).collect()
}

pub(super) fn lost_ownership(old: &Lineup<'_>, new: &Lineup<'_>) -> Vec<Hazard> {
    let mut hazards = Vec::new();
    for former in &old.upstreams {
        let kept = new.upstream(former.id).map(owned).unwrap_or_default();
        let mut lost = owned(former);
        lost.retain(|pattern| !kept.iter().any(|wider| covers(wider, pattern)));

        if !lost.is_empty() {
            let message = format!(
                "Other upstreams, including public ones, could then serve the names {}, which `{}` currently owns.",
                lost.join(", "),
                former.settings.name
            );
            hazards.push(Hazard { kind: HazardKind::OwnershipLost, message });
        }
    }
    hazards
}

/// Whether `wider` is sure to match all names that `pattern` matches.
fn covers(wider: &str, pattern: &str) -> bool {
    wider == pattern || wider.strip_suffix("**").is_some_and(|start| !start.contains('*') && pattern.starts_with(start))
}

/// The upstreams that stay, but whose filters or owned names change: each before and after.
pub(super) fn changed_filters<'a>(old: &Lineup<'a>, new: &Lineup<'a>) -> Vec<(&'a Upstream, &'a Upstream)> {
    let pairs = old.upstreams.iter().filter_map(|former| Some((*former, new.upstream(former.id)?)));
    pairs
        .filter(|(former, upstream)| {
            former.settings.rules != upstream.settings.rules || former.settings.owns != upstream.settings.owns
        })
        .collect()
}

/// The `deny` filters that an upstream loses.
pub(super) fn lifted_denials<'a>(old: &'a Upstream, new: &'a Upstream) -> impl Iterator<Item = &'a Rule> {
    let denials = |upstream: &'a Upstream| {
        upstream.settings.rules.as_slice().iter().filter(|filter| filter.effect == Effect::Deny)
    };
    denials(old).filter(move |former| denials(new).all(|kept| (&kept.image, &kept.tag) != (&former.image, &former.tag)))
}

#[cfg(test)]
mod tests {
    use super::super::sample::{Sample, assert_one_with};
    use super::*;

    #[test]
    fn owned_names_are_lost_unless_a_pattern_still_covers_them() {
        for (before, after, expected) in [
            ("1 a.example team/**, 2 docker.io", "2 docker.io, 1 a.example team/**", None),
            ("1 a.example team/**, 2 docker.io", "2 docker.io", Some("the names team/**, which `a.example`")),
            ("1 a.example team/a* b/**", "1 a.example team/**", Some("the names b/**, which")),
            ("1 a.example team/a/**", "1 a.example team/**", None),
        ] {
            let (old, new) = (Sample::new(before), Sample::new(after));

            assert_one_with(&lost_ownership(&old.lineup(), &new.lineup()), expected, after);
        }
    }
}
