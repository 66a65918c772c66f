//! Applies the rules of a registry's upstreams to a pull.

use std::sync::Arc;

use roadstead_metadata::snapshot::RegistryView;
use roadstead_proto::configuration::rule::FilterDecision;
use roadstead_proto::image::name::{RepositoryName, Tag};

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
    // therefore excludes only later upstreams and public registries, which must not learn the name. It is ignored if the
    // registry's own group has reserved the name.
    let owners: Vec<_> =
        view.open_to(repository).map(|upstream| (upstream, upstream.policy.owns(repository))).collect();
    let is_owned_in_group = owners.iter().any(|(upstream, owns)| *owns && upstream.other_group.is_none());

    let has_owner = owners.iter().any(|(_, owns)| *owns);

    let mut is_owned = is_owned_in_group;
    let mut denials = Vec::new();
    let mut allowed = Vec::new();
    for (upstream, owns) in owners {
        let settings = &upstream.upstream.settings;
        if owns && !(is_owned_in_group && upstream.other_group.is_some()) {
            is_owned = true;
        } else if is_owned || !settings.owns.patterns().is_empty() || (has_owner && upstream.is_public) {
            continue;
        }
        match upstream.policy.decide(repository, tag) {
            FilterDecision { allowed: true, .. } => allowed.push(Arc::clone(upstream)),
            FilterDecision { rule, .. } => denials.push(Denial::of_upstream(upstream, rule)),
        }
    }

    let reported = denials.iter().position(Denial::has_suggestion).unwrap_or(0);
    (view.reduced(allowed), denials.into_iter().nth(reported))
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::registry::{GroupId, Registry, RegistryId, UpstreamId};
    use roadstead_proto::configuration::rule::OwnedImages;
    use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
    use roadstead_proto::epoch::{Epoch, Revision};
    use roadstead_proto::time::Timestamp;

    use super::*;
    use roadstead_metadata::snapshot::{UpstreamCredentials, UpstreamView};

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
        let registry = Arc::new(RegistryView::new(
            registry,
            Arc::default(),
            (1..).zip(upstreams).map(view).collect(),
            Default::default(),
        ));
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
