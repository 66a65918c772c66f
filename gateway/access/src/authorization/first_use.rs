//! Lets routing judge a name whose host has no upstream yet, so that the rules apply before any connection is made.
//!
//! The host gets a *provisional* upstream, which stays within routing: no permit that leaves it names one.

use std::sync::Arc;

use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::configuration::registry::{Registry, UpstreamId};
use roadstead_proto::configuration::upstream::AutomaticHost;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::namespace::Namespace;

use super::candidate::Candidate;
use super::denial::Denial;

/// An image that the rules allow, at a host for which the registry may create an upstream.
#[derive(Debug, Clone)]
pub struct FirstUse {
    pub registry: Arc<Registry>,
    pub host: AutomaticHost,
    pub repository: RepositoryName,
    /// What the host has to serve: the requested or pinned manifest. `None` stands for the tag list.
    pub reference: Option<Reference>,
    /// If the image replaces the requested one: the refusal of the pull, in case the host gets no upstream.
    pub if_unavailable: Option<Arc<Denial>>,
}

/// Like [`RegistryView::for_host`], for any spelling of the host, and with a provisional upstream where one may be created.
pub(super) fn for_host(
    registry: &RegistryView,
    host: &Namespace,
    path: &RepositoryName,
) -> Option<(Arc<RegistryView>, RepositoryName)> {
    let existing =
        registry.for_host(host.as_str(), path).or_else(|| registry.for_host(host.normalised().as_str(), path));
    let existing = existing.map(|(view, repository)| (Arc::clone(view), repository));

    // Upstreams with `owns` leave the other names of their host to an automatic upstream.
    let is_left = |(view, repository): &(Arc<RegistryView>, RepositoryName)| {
        view.has_rules && repository == path && view.upstreams.iter().all(|upstream| upstream.policy.excludes(path))
    };
    if registry.registry.auto_upstreams
        && existing.as_ref().is_none_or(is_left)
        && let Ok(host) = registry.registry.automatic_host(host)
    {
        let upstream = UpstreamView::provisional(registry.registry.group, &host);
        return Some((registry.narrowed(vec![Arc::new(upstream)]), path.clone()));
    }
    existing
}

pub(super) fn is_provisional(upstream: &UpstreamView) -> bool {
    upstream.upstream.id == UpstreamId(0) && upstream.upstream.settings.is_automatic()
}

/// The host of a candidate whose upstream is provisional.
pub(super) fn new_host(candidate: &Candidate) -> Option<AutomaticHost> {
    let upstream = candidate.permit.registry().upstreams.first().filter(|upstream| is_provisional(upstream))?;
    AutomaticHost::new(&upstream.host.parse().ok()?).ok()
}
