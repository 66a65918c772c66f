//! Applies the rules of a registry's upstreams to a pull.

use std::sync::Arc;

use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::configuration::rule::RuleVerdict;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::image::namespace::Namespace;

use super::denial::Denial;

/// Returns a view of the registry with only those upstreams that may be asked for this image.
///
/// An upstream can reserve repository names with its setting `owns`. A reserved name is requested only from the
/// upstreams that reserve it. Any other name is requested only from upstreams that reserve nothing. An upstream is also
/// removed if its rules deny the image.
///
/// The second value is the denial to report if no remaining upstream has the image. It is the first denial that
/// suggests another image, or else the first denial.
pub(super) fn apply(
    view: &Arc<RegistryView>,
    repository: &RepositoryName,
    tag: Option<&Tag>,
) -> (Arc<RegistryView>, Option<Denial>) {
    if !view.has_rules {
        return (Arc::clone(view), None);
    }
    // An upstream can reserve ("own") repository names, so that other upstreams are not asked for them. Another group
    // must not be able to take over this registry's images that way. A reservation by another group's upstream
    // therefore excludes only later upstreams, and is ignored if the registry's own group has reserved the name.
    let is_owned_in_group = view.upstreams.iter().any(|one| one.other_group.is_none() && one.policy.owns(repository));
    let mut is_owned = is_owned_in_group;
    let mut denials = Vec::new();
    let mut allowed = Vec::new();
    for upstream in &view.upstreams {
        if upstream.policy.owns(repository) && !(is_owned_in_group && upstream.other_group.is_some()) {
            is_owned = true;
        } else if is_owned || !upstream.upstream.settings.owns.patterns().is_empty() {
            continue;
        }
        match upstream.policy.decide(repository, tag) {
            RuleVerdict { allowed: true, .. } => allowed.push(Arc::clone(upstream)),
            RuleVerdict { rule, .. } => denials.push(Denial::of_upstream(upstream, rule)),
        }
    }
    if denials.is_empty() {
        let is_reduced = allowed.len() < view.upstreams.len();
        let view = if is_reduced { Arc::new(view.with_upstreams(allowed)) } else { Arc::clone(view) };
        return (view, None);
    }
    let has_replacement = |denial: &Denial| denial.rule.as_ref().is_some_and(|(_, rule)| rule.instead.is_some());
    let reported = denials.iter().position(has_replacement).unwrap_or(0);
    (Arc::new(view.with_upstreams(allowed)), Some(denials.swap_remove(reported)))
}

/// Returns the first upstream that is skipped for `repository` because it is configured to serve only other
/// repositories.
pub(super) fn other_owner<'a>(view: &'a RegistryView, repository: &RepositoryName) -> Option<&'a Arc<UpstreamView>> {
    view.upstreams.iter().find(|view| view.policy.excludes(repository))
}

/// The client's `?ns=` parameter selects one upstream, but that upstream may be configured to serve only other
/// repositories. This then finds another upstream for the same remote registry. For example, a virtual registry can
/// have two upstreams for `ghcr.io`: one for private images and one for public ones.
pub(super) fn substitute(
    whole: &RegistryView,
    namespace: &Namespace,
    named: &RegistryView,
    repository: &RepositoryName,
) -> Option<Arc<RegistryView>> {
    let url = &other_owner(named, repository)?.upstream.settings.url;
    let same = whole.upstreams.iter().filter(|view| {
        let settings = &view.upstream.settings;
        let mut served = settings.stands_for.clone().into_iter().chain(settings.url.namespace());
        settings.url.is_same_address(url) || served.any(|own| own.is_same_registry(namespace))
    });
    let next = same.filter(|view| !view.policy.excludes(repository)).min_by_key(|view| view.other_group.is_some())?;
    Some(Arc::new(RegistryView::narrowed(&whole.registry, &whole.label, next)))
}

/// A one-word name (`word`, such as `alpine`) can fall back to Docker's official image (`full`, such as
/// `library/alpine`). This selects the upstream for that fallback, and checks its rules for both names. `hub` is the
/// host that serves official images.
///
/// Returns the allowed upstreams and any denial, as [`apply`] does. Returns `None` if no upstream serves `hub`, or if
/// another upstream has reserved either name for itself.
pub(super) fn official(
    whole: &Arc<RegistryView>,
    hub: Option<&Namespace>,
    [word, full]: [&RepositoryName; 2],
    tag: Option<&Tag>,
) -> Option<(Arc<RegistryView>, Option<Denial>)> {
    let named = whole.for_host(hub)?;
    let named = hub.and_then(|hub| substitute(whole, hub, named, full)).unwrap_or_else(|| Arc::clone(named));
    let hub = named.upstreams.first().filter(|hub| !hub.upstream.settings.needs_host())?;
    let mut others = whole.for_host(None)?.upstreams.iter().filter(|view| view.upstream.id != hub.upstream.id);
    if others.any(|view| view.policy.owns(word) || view.policy.owns(full)) {
        return None;
    }
    // A rule that denies `alpine` must also deny the fallback to `library/alpine`. The rules of a Docker Hub upstream
    // match both spellings anyway. For any other upstream, the short name has to be checked separately.
    Some(match hub.policy.decide(word, tag) {
        RuleVerdict { allowed: false, rule: rule @ Some(_) } if !hub.upstream.settings.is_docker_hub() => {
            (Arc::new(named.with_upstreams(Vec::new())), Some(Denial::of_upstream(hub, rule)))
        }
        _ => apply(&named, full, tag),
    })
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::registry::{GroupId, Registry, RegistryId, UpstreamId};
    use roadstead_proto::configuration::rule::OwnedImages;
    use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
    use roadstead_proto::epoch::{Epoch, Revision};
    use roadstead_proto::time::Timestamp;

    use super::*;
    use roadstead_metadata::snapshot::UpstreamCredentials;

    /// The upstreams that are asked for `team/app` by a registry of group 1. Each is given by its group and whether it owns the name.
    fn asked(upstreams: &[(u64, bool)]) -> Vec<u64> {
        let view = |(id, (group, owns)): (u64, &(u64, bool))| {
            let owns = OwnedImages::parse(if *owns { &["team/**"] } else { &[] as &[&str] }).unwrap();
            let settings =
                UpstreamSettings { owns, ..UpstreamSettings::new("a", "https://a.example".parse().unwrap()) };
            let group = GroupId(*group);
            let epoch = Epoch(1);
            let now = Timestamp(0);
            let upstream = Upstream { id: UpstreamId(id), group, settings, epoch, created_at: now, updated_at: now };
            let other_group = (group != GroupId(1)).then_some(GroupId(1));
            Arc::new(UpstreamView {
                other_group,
                ..UpstreamView::new(upstream, Arc::default(), UpstreamCredentials::Anonymous)
            })
        };
        let registry = Registry::new(RegistryId(1), GroupId(1), "default".into(), Revision(1), Timestamp(0));
        let registry = Arc::new(RegistryView::new(registry, Arc::default(), (1..).zip(upstreams).map(view).collect()));
        let (allowed, denial) = apply(&registry, &"team/app".parse().unwrap(), None);
        assert_eq!(denial, None);
        allowed.upstreams.iter().map(|view| view.upstream.id.0).collect()
    }

    #[test]
    fn an_upstream_of_another_group_takes_no_names_from_those_before_it_or_from_an_owner() {
        assert_eq!(asked(&[(1, false), (1, true), (1, false)]), [2]);
        assert_eq!(asked(&[(1, false), (2, true), (1, false)]), [1, 2]);
        assert_eq!(asked(&[(2, true), (1, false), (1, true)]), [3]);
        assert_eq!(asked(&[(1, false), (2, false)]), [1, 2]);
    }
}
