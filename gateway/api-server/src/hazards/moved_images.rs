//! Finds the images in use for which a registry would ask other upstreams after a change.
//!
//! The records do not say how clients have written an image's name, so the plans for all its names are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::namespace::Namespace;

use super::plans::{Asked, Plans, WrittenName};
use crate::adoption::weeks::PulledImage;
use crate::adoption::work_limit::WorkLimit;
use crate::sources::Sources;

pub(super) const NOT_ALL_EXAMINED: &str =
    "not all images in use could be examined, so some of them may come from other upstreams";

/// `forgotten` are the names whose sources are forgotten after the change.
pub(super) async fn hazards(
    plans: &Plans,
    pulled: &[&PulledImage],
    sources: &Sources,
    forgotten: &BTreeSet<&RepositoryName>,
) -> Vec<Hazard> {
    // The kind and the first image of each effect.
    let mut examples = BTreeMap::new();
    let mut work = WorkLimit::default();
    let mut hazards = Vec::new();
    for image in pulled {
        let Some(effects) = work.run(|| effects(plans, image, sources, forgotten)).await else {
            hazards.push(plans.hazard(HazardKind::SourceChanged, NOT_ALL_EXAMINED));
            break;
        };
        for (kind, effect) in effects {
            examples.entry(effect).or_insert((kind, &image.repository));
        }
    }

    for (effect, (kind, example)) in examples {
        hazards.push(plans.hazard(kind, &format!("images in use, such as {example}, {effect}")));
    }
    hazards
}

/// What happens to the pulls of one image: at most one effect of each kind.
fn effects(
    plans: &Plans,
    image: &PulledImage,
    sources: &Sources,
    forgotten: &BTreeSet<&RepositoryName>,
) -> Vec<(HazardKind, String)> {
    let [Some(former), kept] = plans.upstream(image.upstream) else { return Vec::new() };
    let reference = image.tag.clone().map(Reference::Tag);

    let mut effects: Vec<(HazardKind, String)> = Vec::new();
    for name in names(image, former, kept) {
        let without_host = name.without_host();
        let source = without_host.and_then(|name| sources.get(name));
        let is_forgotten = without_host.is_some_and(|name| forgotten.contains(name));
        let source_after = if is_forgotten { None } else { source };

        let [before, after] = plans.asked(&name, reference.as_ref(), [source, source_after]);
        let Some(position) = before.iter().position(|asked| asked.is(image.upstream, &image.repository)) else {
            continue;
        };

        // Asking the same upstream for another repository, such as `python` for `library/python`, finds nothing either.
        let is_futile =
            |asked: &Asked| asked.view.upstream.id == image.upstream && asked.repository != image.repository;
        let effect = if after.iter().all(is_futile) {
            failure(&name, image, former, kept).map(|effect| (HazardKind::PullsRefused, effect))
        } else {
            diversion(&name, &before[..position], &before[position], &after)
                .map(|effect| (HazardKind::SourceChanged, effect))
        };
        if let Some((kind, effect)) = effect
            && effects.iter().all(|(known, _)| *known != kind)
        {
            effects.push((kind, effect));
        }
    }

    // Names with a host are examined first. They fail, while the others go on to another upstream.
    if let [(HazardKind::PullsRefused, failure), _] = &mut effects[..]
        && kept.is_none()
    {
        failure.push_str(" when pulled with their host");
    }
    effects
}

/// The names that clients may use for an image of the upstream `former`, which is `kept` after the change.
fn names(image: &PulledImage, former: &UpstreamView, kept: Option<&UpstreamView>) -> Vec<WrittenName> {
    let repository = &image.repository;
    let naming = former.upstream.naming_for(image.group);
    let address = naming.url.namespace();

    let mut hosts = vec![naming.host()];
    // Clients name the address of a mirror only if it is a well-known registry.
    let is_used = |host: &Namespace| host.is_public() || Some(host) != address.as_ref();
    hosts.extend(naming.namespaces().filter(is_used).map(|host| host.to_string()));
    hosts.dedup();
    // A new address has its own hazard.
    let has_moved = kept.is_some_and(|kept| kept.upstream.settings.url != naming.url);
    if has_moved && naming.stands_for.is_none() && Namespace::host(&naming.name).is_err() {
        hosts.clear();
    }

    let mut names = Vec::new();
    for host in hosts {
        let full = format!("{host}/{repository}");
        names.extend(WrittenName::full(&full));
        names.extend(without_port(&full).map(WrittenName::Searched));
    }

    let short = repository.as_str().strip_prefix("library/").and_then(|short| short.parse().ok());
    names.push(WrittenName::Searched(repository.clone()));
    names.extend(short.filter(RepositoryName::has_one_segment).map(WrittenName::Searched));
    names.push(WrittenName::ToMirror(repository.clone()));
    names
}

/// A name has no port, so it reaches an upstream with one only while that is the only upstream of the host. Clients
/// rarely name an IP address.
fn without_port(full: &str) -> Option<RepositoryName> {
    let (host, path) = full.split_once('/')?;
    let (host, _port) = host.rsplit_once(':')?;
    if host.parse::<IpAddr>().is_ok() {
        return None;
    }
    format!("{host}/{path}").parse().ok()
}

/// Says why no upstream is asked for a name any more. `None` if filters are the reason, which have their own hazard.
fn failure(
    name: &WrittenName,
    image: &PulledImage,
    former: &UpstreamView,
    kept: Option<&UpstreamView>,
) -> Option<String> {
    let Some(kept) = kept else { return Some(format!("would fail without `{}`", former.upstream.settings.name)) };
    if !kept.policy.allows(&image.repository, image.tag.as_ref()) {
        return None;
    }

    Some(match name {
        WrittenName::AtHost(host, _) => {
            format!("could no longer be pulled from {host}, because no upstream would stand for it")
        }
        WrittenName::Searched(name) if name.has_one_segment() => {
            "could no longer be pulled by their short names".to_owned()
        }
        WrittenName::Searched(name) | WrittenName::ToMirror(name) => {
            format!("could no longer be pulled by names such as {name}")
        }
    })
}

/// Names the upstream that would be asked instead of `source`, or newly before it. `ahead` are the upstreams that are
/// asked before `source` today.
fn diversion(name: &WrittenName, ahead: &[Asked], source: &Asked, after: &[Asked]) -> Option<String> {
    let how = match name {
        WrittenName::Searched(name) if name.has_one_segment() => " when pulled by single-word names",
        WrittenName::ToMirror(_) => " when pulled through a Docker mirror",
        _ => "",
    };
    let is_new = |asked: &&Asked| !ahead.contains(asked);

    // A mirror may take the place of its origin.
    let successor =
        || after.iter().position(|asked| asked.has_host_of(source) && asked.repository == source.repository);
    let Some(position) = after.iter().position(|asked| asked == source).or_else(successor) else {
        let other = after.iter().find(is_new).or(after.first())?;
        return Some(format!("would be looked up at `{}` instead of `{}`{how}", other.name(), source.name()));
    };

    let other = after[..position].iter().find(is_new)?.name();
    Some(format!(
        "would be looked up at `{other}` before `{}`{how}, and `{other}` could serve different images under the same \
         names",
        source.name()
    ))
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::registry::{GroupId, UpstreamId};

    use super::super::sample::{assert_one_with, plans};
    use super::*;

    /// The hazards of a kind for an image in use that came from upstream 1, and that has no source.
    async fn found(kind: HazardKind, repository: &str, before: &str, after: &str) -> Vec<Hazard> {
        let (repository, tag) = (repository.parse().unwrap(), "1".parse().ok());
        let image = PulledImage { group: GroupId(1), upstream: UpstreamId(1), repository, tag };

        let mut all = hazards(&plans(before, after), &[&image], &Sources::default(), &BTreeSet::new()).await;
        all.retain(|hazard| hazard.kind == kind);
        all
    }

    #[tokio::test]
    async fn another_upstream_that_is_asked_first_or_instead_is_a_hazard() {
        let filtered = "2 docker.io !corp/**, 1 a.example";
        for (repository, before, after, expected) in [
            ("corp/app", "1 a.example, 2 quay.io", "2 quay.io, 1 a.example", Some("at `quay.io` before `a.example`")),
            ("corp/app", "1 a.example, 2 quay.io", "2 quay.io", Some("at `quay.io` instead of `a.example`")),
            ("corp/app", filtered, "2 docker.io, 1 a.example", Some("at `docker.io` before")),
            ("corp/app", filtered, "1 a.example", None),
            ("corp/app", filtered, "2 docker.io !corp/**, 3 a.example", None),
            ("corp/app", "1 a.example", "1 a.example, 2 b.example **", Some("at `b.example` instead")),
            ("corp/app", "1 a.example", "1 a.example, 2 b.example other/**", None),
            ("corp/app", "1 a.example", "1 a.example, 2 a.example corp/**", None),
            ("corp/app", "1 a.example", "1 a.example, 2 b.example", None),
            ("corp/app", "1 a.example", "1 a.example, 2 docker.io", Some("through a Docker mirror")),
            ("corp/app", "1 a.example:5050", "1 a.example:5050, 2 a.example host-only", Some("at `a.example` instead")),
            ("corp/app", "1 docker.io shared", "1 docker.io shared, 2 docker.io", Some("at `docker.io` before")),
            ("library/python", "1 docker.io", "1 docker.io, 2 a.example", Some("by single-word names")),
            ("library/python", "1 docker.io", "2 a.example team/**, 1 docker.io", None),
        ] {
            assert_one_with(&found(HazardKind::SourceChanged, repository, before, after).await, expected, after);
        }
    }

    #[tokio::test]
    async fn a_name_that_no_upstream_is_asked_for_is_a_hazard() {
        for (before, after, expected) in [
            ("1 a.example", "", Some("would fail without `a.example`")),
            ("1 a.example", "1 a.example host-only", Some("by names such as corp/app")),
            ("1 a.example", "2 a.example", None),
            ("1 a.example, 2 quay.io", "1 a.example", None),
        ] {
            assert_one_with(&found(HazardKind::PullsRefused, "corp/app", before, after).await, expected, after);
        }
    }
}
