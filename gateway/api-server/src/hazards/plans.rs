//! The upstreams that a registry asks for a name before and after a change, as the routing of pulls decides it.
//!
//! The rules of the group are left out. They differ between teams, and have hazards of their own.

use std::sync::Arc;

use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{self, Candidates, ImageRequest};
use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_base::config::AnonymousPull;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_metadata::snapshot::{Snapshot, UpstreamView};
use roadstead_proto::cache::source::RepositorySource;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Link, LinkId, Registry, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::time::Timestamp;

use super::lineup::Lineup;

/// A name as a client sends it.
pub(super) enum WrittenName {
    /// With a host, as in a mirror request of containerd.
    AtHost(Namespace, RepositoryName),
    /// After the registry's prefix. It may begin with a host that has no port.
    Searched(RepositoryName),
    /// Without a prefix, as from Docker's `registry-mirrors`.
    ToMirror(RepositoryName),
}

impl WrittenName {
    /// Parses a full name, such as `docker.io/library/python`.
    pub(super) fn full(name: &str) -> Option<Self> {
        let (host, path) = name.split_once('/')?;
        Some(Self::AtHost(host.parse().ok()?, path.parse().ok()?))
    }

    /// The name under which a source may be recorded.
    pub(super) fn without_host(&self) -> Option<&RepositoryName> {
        match self {
            Self::AtHost(..) => None,
            Self::Searched(name) | Self::ToMirror(name) => Some(name),
        }
    }
}

/// An upstream in a plan, and the repository that it is asked for.
pub(super) struct Asked {
    pub(super) view: Arc<UpstreamView>,
    pub(super) repository: RepositoryName,
}

impl Asked {
    pub(super) fn settings(&self) -> &UpstreamSettings {
        &self.view.upstream.settings
    }

    pub(super) fn name(&self) -> &str {
        &self.settings().name
    }

    pub(super) fn is(&self, upstream: UpstreamId, repository: &RepositoryName) -> bool {
        self.view.upstream.id == upstream && self.repository == *repository
    }

    pub(super) fn has_host_of(&self, other: &Self) -> bool {
        self.view.host == other.view.host
    }

    pub(super) fn all_of(candidates: &Candidates) -> Vec<Self> {
        let mut all = Vec::new();
        for permit in candidates.all().iter().map(|candidate| &candidate.permit) {
            let asked = |view| Self { view: Arc::clone(view), repository: permit.repository().clone() };
            all.extend(permit.registry().upstreams.iter().map(asked));
        }
        all
    }
}

impl PartialEq for Asked {
    fn eq(&self, other: &Self) -> bool {
        self.is(other.view.upstream.id, &other.repository)
    }
}

/// The routing of one registry before and after a change.
pub(super) struct Plans {
    /// The registry after the change.
    pub(super) registry: Registry,
    snapshots: [Snapshot; 2],
}

impl Plans {
    pub(super) fn new(old: &Lineup<'_>, new: &Lineup<'_>, keyring: &Keyring) -> Self {
        let snapshots = [old, new].map(|lineup| Snapshot::build(configuration_of(lineup), keyring));
        Self { registry: new.registry.clone(), snapshots }
    }

    /// An upstream of the registry before and after the change.
    pub(super) fn upstream(&self, id: UpstreamId) -> [Option<&UpstreamView>; 2] {
        self.snapshots.each_ref().map(|snapshot| Some(&**snapshot.registries.get(&self.registry.id)?.upstream(id)?))
    }

    /// The upstreams that are asked for a name before and after the change, in order, given its `sources` at these
    /// times. Without a source, this is the search of a first pull.
    pub(super) fn asked(
        &self,
        name: &WrittenName,
        reference: Option<&Reference>,
        sources: [Option<&RepositorySource>; 2],
    ) -> [Vec<Asked>; 2] {
        let [before, after] = self.candidates(name, reference);
        [(before, sources[0]), (after, sources[1])].map(|(candidates, source)| match candidates {
            Some(candidates) => Asked::all_of(&candidates.planned(source.into())),
            None => Vec::new(),
        })
    }

    /// The images that a name may mean before and after the change. `None` if it is refused.
    pub(super) fn candidates(&self, name: &WrittenName, reference: Option<&Reference>) -> [Option<Candidates>; 2] {
        self.snapshots.each_ref().map(|snapshot| self.candidates_in(snapshot, name, reference))
    }

    fn candidates_in(
        &self,
        snapshot: &Snapshot,
        name: &WrittenName,
        reference: Option<&Reference>,
    ) -> Option<Candidates> {
        let access =
            authorization::registry_access(snapshot, &Principal::Anonymous, self.registry.id, AnonymousPull::On)
                .ok()?;
        let (host, repository) = match name {
            WrittenName::AtHost(host, path) => (Some(host.clone()), path.clone()),
            WrittenName::Searched(name) | WrittenName::ToMirror(name) => {
                match authorization::split_host(access.registry, name, None) {
                    Some((host, path)) => (Some(host), path),
                    None => (None, name.clone()),
                }
            }
        };

        let is_to_mirror = matches!(name, WrittenName::ToMirror(_));
        let request = ImageRequest { host, is_to_mirror, repository, reference: reference.cloned() };
        // Only rules depend on the time.
        authorization::candidates(&access, request, Timestamp(0)).ok()
    }

    /// A hazard of this registry. `change` is a sentence without its capital and its full stop.
    pub(super) fn hazard(&self, kind: HazardKind, change: &str) -> Hazard {
        Hazard { kind, message: format!("In the registry `{}`, {change}.", self.registry.name) }
    }
}

/// A configuration that has only one registry and its upstreams.
fn configuration_of(lineup: &Lineup<'_>) -> Configuration {
    let registry = lineup.registry.id;
    let links = (1..).zip(&lineup.upstreams).map(|(position, upstream)| Link {
        id: LinkId(u64::from(position)),
        registry,
        upstream: upstream.id,
        position,
    });

    Configuration {
        registries: vec![lineup.registry.clone()],
        upstreams: lineup.upstreams.iter().copied().cloned().collect(),
        links: links.collect(),
        ..Configuration::default()
    }
}
