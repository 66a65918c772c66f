//! Defines `Permit`, the proof that a client may pull one repository from some upstreams.

use std::sync::Arc;

use roadstead_base::limits::concurrency::{ClientKey, RequestSlots, Requester};
use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::{Reference, RepositoryName};

/// Why an upstream is on the [plan](super::Candidates::planned) for a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It is asked in its turn. After a miss the next upstream is asked, and after a fault only if `on_error` says so.
    InOrder,
    /// It has never served the name, but may take it over. Whatever else it answers, the next upstream is asked.
    Challenger,
    /// It is asked for digests and layers, but only for those tags that the registry has served from it.
    Former,
}

/// Permission to pull one repository through one virtual registry.
#[derive(Debug, Clone)]
pub struct Permit {
    pub(super) registry: Arc<RegistryView>,
    /// The standing of each upstream. `None` if all are [`Standing::InOrder`].
    pub(super) standings: Option<Arc<[Standing]>>,
    repository: RepositoryName,
    client: ClientKey,
    /// The concurrency slots (like semaphore permits) of the client's request. They are not released while this value
    /// exists.
    held: Option<RequestSlots>,
}

impl Permit {
    pub(super) fn new(registry: Arc<RegistryView>, repository: RepositoryName) -> Self {
        Self { registry, standings: None, repository, client: ClientKey::Background, held: None }
    }

    /// The registry, with the allowed upstreams in lookup order.
    pub fn registry(&self) -> &RegistryView {
        &self.registry
    }

    pub fn registry_id(&self) -> RegistryId {
        self.registry.registry.id
    }

    pub fn group(&self) -> GroupId {
        self.registry.registry.group
    }

    /// The revision at which the registry's upstream order or rules last changed.
    pub fn routing(&self) -> Revision {
        self.registry.registry.routing
    }

    pub fn repository(&self) -> &RepositoryName {
        &self.repository
    }

    /// The cache entry of a tag or digest of the repository at an upstream.
    pub fn entry(&self, upstream: UpstreamId, reference: Reference) -> EntryRef {
        EntryRef { upstream, repository: self.repository.clone(), reference }
    }

    /// Whether an upstream may be used.
    pub fn allows(&self, upstream: UpstreamId) -> bool {
        self.registry.upstream(upstream).is_some()
    }

    pub fn standing(&self, upstream: UpstreamId) -> Standing {
        let Some(standings) = &self.standings else { return Standing::InOrder };
        let position = self.registry.upstreams.iter().position(|view| view.upstream.id == upstream);
        position.map_or(Standing::InOrder, |position| standings[position])
    }

    /// Returns a copy that allows only `upstream`.
    #[must_use]
    pub fn at(&self, upstream: &Arc<UpstreamView>) -> Self {
        self.among(vec![Arc::clone(upstream)])
    }

    /// Returns a copy that allows only `upstreams`.
    #[must_use]
    pub fn among(&self, upstreams: Vec<Arc<UpstreamView>>) -> Self {
        Self { registry: self.registry.narrowed(upstreams), standings: None, ..self.clone() }
    }

    /// Attributes the work for this pull to a client, so that queues can serve clients fairly. Without this call, it
    /// counts as background work. `held` are the concurrency slots that the client's request holds.
    #[must_use]
    pub fn for_client(self, client: ClientKey, held: Option<RequestSlots>) -> Self {
        Self { client, held, ..self }
    }

    pub fn client(&self) -> &ClientKey {
        &self.client
    }

    pub fn requester(&self) -> Requester {
        let registry = Some(self.registry_id());
        Requester { group: self.group(), client: self.client.clone(), registry, slots: self.held.clone() }
    }
}
