//! Compares the upstreams of a registry before and after a change: which names they own, and which are asked first.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, ImagePattern, Rule};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::image::namespace::Namespace;

use crate::adoption::weeks::PulledImage;

/// A registry with its upstreams in lookup order.
#[derive(PartialEq, Eq)]
pub(super) struct Lineup<'a> {
    pub(super) registry: &'a Registry,
    pub(super) upstreams: Vec<&'a Upstream>,
}

impl<'a> Lineup<'a> {
    pub(super) fn all(configuration: &'a Configuration) -> BTreeMap<RegistryId, Self> {
        let upstreams: HashMap<UpstreamId, &Upstream> =
            configuration.upstreams.iter().map(|upstream| (upstream.id, upstream)).collect();
        let mut all: BTreeMap<RegistryId, Self> = configuration
            .registries
            .iter()
            .map(|registry| (registry.id, Self { registry, upstreams: Vec::new() }))
            .collect();

        for link in &configuration.links {
            if let Some(lineup) = all.get_mut(&link.registry) {
                lineup.upstreams.extend(upstreams.get(&link.upstream).copied());
            }
        }
        all
    }

    pub(super) fn upstream(&self, id: UpstreamId) -> Option<&'a Upstream> {
        self.upstreams.iter().copied().find(|upstream| upstream.id == id)
    }

    pub(super) fn is_shared(&self, upstream: &Upstream) -> bool {
        upstream.group != self.registry.group
    }

    fn naming(&self, upstream: &Upstream) -> UpstreamSettings {
        upstream.naming_for(self.registry.group)
    }

    /// The place of an upstream in the lookup order. One that the registry lacks comes last.
    fn position(&self, id: UpstreamId) -> usize {
        self.upstreams.iter().position(|upstream| upstream.id == id).unwrap_or(usize::MAX)
    }
}

fn owned(upstream: &Upstream) -> Vec<&str> {
    upstream.settings.owns.patterns().iter().map(ImagePattern::as_str).collect()
}

/// Whether an upstream is asked for every name without a host.
fn is_searched(upstream: &Upstream) -> bool {
    !upstream.settings.host_only && owned(upstream).is_empty()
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

/// The ways in which another upstream could answer for a name that works today.
pub(super) fn changed_sources(old: &Lineup<'_>, new: &Lineup<'_>) -> Vec<Hazard> {
    let mut changes = Vec::new();
    for upstream in &new.upstreams {
        if old.upstream(upstream.id).is_none_or(|former| !is_searched(former) && is_searched(upstream)) {
            changes.extend(by_joining(old, upstream));
        }
        changes.extend(by_overtaking(old, new, upstream));
    }
    for former in &old.upstreams {
        changes.extend(by_leaving(new, former));
    }

    let hazard = |change: String| Hazard {
        kind: HazardKind::SourceChanged,
        message: format!("In the registry `{}`, {change}.", new.registry.name),
    };
    changes.into_iter().map(hazard).collect()
}

/// The changes that take the source away from images that clients have pulled through the registry.
pub(super) fn moved_images(old: &Lineup<'_>, new: &Lineup<'_>, pulled: &[&PulledImage]) -> Vec<Hazard> {
    let mut hazards = Vec::new();
    let mut add = |kind, is_affected: &dyn Fn(&PulledImage) -> bool, effect: String| {
        if let Some(example) = pulled.iter().find(|image| is_affected(image)) {
            let (registry, example) = (&new.registry.name, &example.repository);
            let message = format!("In the registry `{registry}`, images in use, such as {example}, {effect}.");
            hazards.push(Hazard { kind, message });
        }
    };

    for former in &old.upstreams {
        let name = &former.settings.name;
        if let Some(kept) = new.upstream(former.id) {
            let is_unblocked = |image: &PulledImage| {
                let mut lifted = lifted_denials(former, kept);
                new.position(kept.id) < new.position(image.upstream)
                    && lifted.any(|filter| filter.image.matches_name(image.repository.as_str()))
            };
            add(HazardKind::SourceChanged, &is_unblocked, format!("would be looked up at `{name}` first"));

            if let Some(host) = lost_host(old, new, former) {
                let effect = format!("could no longer be pulled from {host}, because no upstream would stand for it");
                add(HazardKind::PullsRefused, &|image| image.upstream == former.id, effect);
            }
            continue;
        }

        // A mirror may take the place of its origin. Owned names and private upstreams have hazards of their own.
        let has_successor = new.upstreams.iter().any(|other| new.naming(other).host() == old.naming(former).host());
        if has_successor || !owned(former).is_empty() || by_leaving(new, former).is_some() {
            continue;
        }

        let is_from_former = |image: &PulledImage| image.upstream == former.id;
        if is_searched(former) && new.upstreams.iter().any(|other| is_searched(other)) {
            add(
                HazardKind::SourceChanged,
                &is_from_former,
                format!("would fail, or come from an upstream other than `{name}`"),
            );
        } else {
            add(HazardKind::PullsRefused, &is_from_former, format!("would fail without `{name}`"));
        }
    }

    // Names that an upstream no longer serves pass to the upstreams after it. Owned names have a hazard of their own.
    for (former, kept) in changed_filters(old, new).into_iter().filter(|(former, _)| is_searched(former)) {
        let (before, after) = (former.settings.policy(), kept.settings.policy());
        let later = new.upstreams.iter().copied().skip(new.position(kept.id) + 1);
        for other in later.filter(|other| is_searched(other) && new.naming(other).host() != old.naming(former).host()) {
            let next = other.settings.policy();
            let is_passed_on = |image: &PulledImage| {
                let (repository, tag) = (&image.repository, image.tag.as_ref());
                image.upstream == former.id
                    && before.allows(repository, tag)
                    && !after.allows(repository, tag)
                    && next.allows(repository, tag)
            };
            let effect = format!("would be looked up at `{}` instead of `{}`", other.settings.name, kept.settings.name);
            add(HazardKind::SourceChanged, &is_passed_on, effect);
        }
    }

    for owner in new_owners(old, new) {
        let (host, policy) = (new.naming(owner).host(), owner.settings.policy());
        let is_taken = |image: &PulledImage| {
            let source = old.upstream(image.upstream).filter(|source| !source.settings.needs_host());
            source.is_some_and(|source| old.naming(source).host() != host) && policy.owns(&image.repository)
        };
        let effect = format!("would be looked up only at `{}` if their name has no host", owner.settings.name);
        add(HazardKind::SourceChanged, &is_taken, effect);
    }

    if old.registry.official_images && !new.registry.official_images {
        let is_official = |image: &PulledImage| image.repository.as_str().starts_with("library/");
        add(HazardKind::PullsRefused, &is_official, "could no longer be pulled by their short names".to_owned());
    }
    hazards
}

/// The group's upstreams that join the registry, and own names.
pub(super) fn new_owners<'a>(old: &Lineup<'_>, new: &Lineup<'a>) -> Vec<&'a Upstream> {
    let joining = new.upstreams.iter().copied().filter(|upstream| old.upstream(upstream.id).is_none());
    joining.filter(|upstream| !new.is_shared(upstream) && !owned(upstream).is_empty()).collect()
}

/// A host that `former` stands for, and that no upstream does after the change. The address of a private upstream does
/// not count, because a change of that has its own hazard.
pub(super) fn lost_host(old: &Lineup<'_>, new: &Lineup<'_>, former: &Upstream) -> Option<Namespace> {
    let naming = old.naming(former);
    let private_address = naming.url.namespace().filter(|host| !host.is_public());
    let is_served = |host: &Namespace| new.upstreams.iter().any(|upstream| new.naming(upstream).serves(host));
    naming.namespaces().find(|host| Some(host) != private_address.as_ref() && !is_served(host))
}

/// The `deny` filters that an upstream loses.
pub(super) fn lifted_denials<'a>(old: &'a Upstream, new: &'a Upstream) -> impl Iterator<Item = &'a Rule> {
    let denials = |upstream: &'a Upstream| {
        upstream.settings.rules.as_slice().iter().filter(|filter| filter.effect == Effect::Deny)
    };
    denials(old).filter(move |former| denials(new).all(|kept| (&kept.image, &kept.tag) != (&former.image, &former.tag)))
}

/// Describes the pulls that change although `new` is asked last. `None` if it is asked only for names that fail today.
fn by_joining(old: &Lineup<'_>, new: &Upstream) -> Option<String> {
    let (name, naming) = (&new.settings.name, old.naming(new));
    let host = naming.host();
    let (hubs, others): (Vec<&Upstream>, Vec<&Upstream>) = old
        .upstreams
        .iter()
        .copied()
        .filter(|upstream| upstream.id != new.id)
        .partition(|upstream| old.naming(upstream).is_docker_hub());
    let searched = others.iter().find(|upstream| is_searched(upstream));

    // The names of another group's upstream were not chosen by the group that now gets them.
    if old.is_shared(new) && !owned(new).is_empty() && (!hubs.is_empty() || searched.is_some()) {
        return Some(format!("the names {} would be looked up at `{name}`", owned(new).join(", ")));
    }

    // A name has no port, so it reaches an upstream with one only while that is the only upstream of the host. Clients
    // rarely name an IP address.
    let without_port = host.split(':').next().unwrap_or_default();
    let mut other_hosts = others.iter().map(|upstream| old.naming(upstream).host());
    if without_port.parse::<IpAddr>().is_err()
        && let Some(other) = other_hosts.find(|other| *other != host && other.starts_with(&format!("{without_port}:")))
    {
        return Some(format!("names that begin with {without_port} would no longer come from {other}"));
    }

    // For a name with a host, a group's own upstreams are asked before shared ones.
    let mut shared = hubs.iter().chain(&others).filter(|upstream| old.is_shared(upstream));
    if !old.is_shared(new)
        && let Some(shared) = shared.find(|upstream| old.naming(upstream).host() == host)
    {
        let shared = &shared.settings.name;
        return Some(format!("images of {host} would be looked up at `{name}` before the shared upstream `{shared}`"));
    }

    if naming.is_docker_hub() {
        let other = &searched.filter(|_| hubs.is_empty())?.settings.name;
        return Some(format!("Docker mirrors would get their images only from `{name}`, and no longer from `{other}`"));
    }
    if !is_searched(new) {
        return None;
    }

    let advice = "set `host_only` or `owns` on that upstream to limit this";
    if naming.namespaces().any(|host| host.is_public()) {
        return Some(format!(
            "names without a host would be looked up at `{name}`, where anyone can register them; {advice}"
        ));
    }
    let has_official_images = old.registry.official_images && hubs.iter().any(|hub| !hub.settings.needs_host());
    has_official_images.then(|| {
        format!(
            "single-word names, such as python, would be looked up at `{name}` before Docker Hub's official \
                 images; {advice}"
        )
    })
}

/// Describes the first upstream that `upstream` gets ahead of, among those that are asked for the same names.
fn by_overtaking(old: &Lineup<'_>, new: &Lineup<'_>, upstream: &Upstream) -> Option<String> {
    // The names that a shared upstream owns are withheld only from the upstreams after it.
    let takes_any_name = |any: &Upstream| is_searched(any) || (new.is_shared(any) && !owned(any).is_empty());
    let former = old.upstream(upstream.id);
    let has_new_host = former.is_some_and(|former| old.naming(former).host() != new.naming(upstream).host());

    let is_overtaken = |other: &&Upstream| {
        let was_ahead = old.position(other.id) < old.position(upstream.id);
        let has_same_host = new.naming(other).host() == new.naming(upstream).host();
        let have_same_owned_names = owned(other) == owned(upstream);
        let joins_search = former.is_some_and(|former| !takes_any_name(former)) && old.upstream(other.id).is_some();

        (takes_any_name(upstream) && takes_any_name(other) && (was_ahead || joins_search))
            || (has_same_host && have_same_owned_names && (was_ahead || has_new_host))
    };
    let mut later = new.upstreams.iter().copied().skip(new.position(upstream.id) + 1);
    let other = later.find(is_overtaken)?;

    Some(format!(
        "`{}` would be tried before `{}`, and could serve different images under the same names",
        upstream.settings.name, other.settings.name
    ))
}

/// Describes how the names of a private upstream pass to another one, if it is no longer asked for them.
fn by_leaving(new: &Lineup<'_>, former: &Upstream) -> Option<String> {
    // Most accounts at Docker Hub only raise the rate limit.
    let is_private = former.settings.has_account() && !new.naming(former).is_docker_hub();
    let is_still_asked = new.upstream(former.id).is_some_and(|upstream| !upstream.settings.needs_host());
    if !is_private || !is_searched(former) || is_still_asked {
        return None;
    }

    let other = new.upstreams.iter().find(|upstream| is_searched(upstream))?;
    Some(format!(
        "`{}` could serve different images under the names that currently come from `{}`",
        other.settings.name, former.settings.name
    ))
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::registry::GroupId;
    use roadstead_proto::configuration::rule::{OwnedImages, Rules};
    use roadstead_proto::epoch::{Epoch, Revision};
    use roadstead_proto::time::Timestamp;

    use super::*;

    /// Parses `ID HOST`, optionally followed by `host-only`, `shared` or a pattern that the upstream owns.
    fn upstream(text: &str) -> Upstream {
        let words: Vec<&str> = text.split(' ').collect();
        let patterns: Vec<&str> = words.iter().copied().filter(|word| word.contains('*')).collect();
        let settings = UpstreamSettings {
            host_only: words.contains(&"host-only"),
            owns: OwnedImages::parse(&patterns).unwrap(),
            ..UpstreamSettings::new(words[1], format!("https://{}", words[1]).parse().unwrap())
        };
        Upstream {
            id: UpstreamId(words[0].parse().unwrap()),
            group: GroupId(if words.contains(&"shared") { 2 } else { 1 }),
            settings,
            epoch: Epoch(1),
            created_at: Timestamp(0),
            updated_at: Timestamp(0),
        }
    }

    #[test]
    fn taking_the_source_from_an_image_in_use_is_a_hazard() {
        let registry = Registry::new(RegistryId(1), GroupId(1), "all".into(), Revision(1), Timestamp(0));
        let pulled = PulledImage {
            group: GroupId(1),
            upstream: UpstreamId(2),
            repository: "corp/app".parse().unwrap(),
            tag: None,
        };
        let (hub, corp, mirror) = (upstream("1 docker.io"), upstream("2 a.example"), upstream("3 a.example"));
        let mut filtered_hub = hub.clone();
        filtered_hub.settings.rules = Rules::new(vec!["deny corp/**".parse().unwrap()]).unwrap();

        let old = Lineup { registry: &registry, upstreams: vec![&filtered_hub, &corp] };
        for (upstreams, expected) in [
            (vec![&filtered_hub], Some(HazardKind::SourceChanged)),
            (vec![&hub, &corp], Some(HazardKind::SourceChanged)),
            (vec![], Some(HazardKind::PullsRefused)),
            (vec![&corp], None),
            (vec![&filtered_hub, &mirror], None),
            (vec![&filtered_hub, &corp, &upstream("4 b.example **")], Some(HazardKind::SourceChanged)),
            (vec![&filtered_hub, &corp, &upstream("4 b.example other/**")], None),
            (vec![&filtered_hub, &corp, &upstream("4 a.example corp/**")], None),
        ] {
            let hazards = moved_images(&old, &Lineup { registry: &registry, upstreams }, &[&pulled]);
            assert_eq!(hazards.first().map(|hazard| hazard.kind), expected, "{hazards:?}");
        }
    }

    #[test]
    fn only_a_change_that_can_move_a_name_to_another_upstream_is_a_hazard() {
        let mut registry = Registry::new(RegistryId(1), GroupId(1), "all".into(), Revision(1), Timestamp(0));
        registry.official_images = true;

        for (before, after, expected) in [
            ("1 docker.io", "1 docker.io, 2 a.example", Some("single-word names")),
            ("1 docker.io", "1 docker.io, 2 a.example host-only", None),
            ("1 docker.io", "2 a.example team/**, 1 docker.io", None),
            ("1 docker.io", "1 docker.io, 2 a.example shared team/**", Some("the names team/** would be")),
            ("1 b.example", "1 b.example, 2 a.example", None),
            ("1 a.example:5050", "1 a.example:5050, 2 a.example host-only", Some("no longer come from a.example:5050")),
            ("1 docker.io shared", "1 docker.io shared, 2 docker.io", Some("before the shared upstream")),
            ("1 quay.io host-only", "1 quay.io", Some("where anyone can register them")),
            ("1 a.example", "1 a.example, 2 docker.io", Some("and no longer from `a.example`")),
            ("1 a.example, 2 docker.io", "2 docker.io, 1 a.example", Some("`docker.io` would be tried before")),
            ("1 a.example team/**, 2 docker.io", "2 docker.io, 1 a.example team/**", None),
            ("1 a.example team/**, 2 docker.io", "2 docker.io", Some("the names team/**, which `a.example`")),
            ("1 a.example team/a* b/**", "1 a.example team/**", Some("the names b/**, which")),
            ("1 a.example team/a/**", "1 a.example team/**", None),
        ] {
            let [old, new] = [before, after].map(|list| list.split(", ").map(upstream).collect::<Vec<_>>());
            let [old, new] = [&old, &new].map(|all| Lineup { registry: &registry, upstreams: all.iter().collect() });
            let hazards = [lost_ownership(&old, &new), changed_sources(&old, &new)].concat();

            assert_eq!(hazards.len(), usize::from(expected.is_some()), "{before} to {after}: {hazards:?}");
            assert!(hazards.iter().all(|hazard| hazard.message.contains(expected.unwrap())), "{hazards:?}");
        }
    }
}
