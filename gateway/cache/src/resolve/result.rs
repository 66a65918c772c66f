//! The result of resolving a reference to a manifest, and the key by which concurrent requests share a lookup.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::{Denial, Permit};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::single_flight::{Abandoned, FlightRole};
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::epoch::{Epoch, Revision};
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::tag_history::TagHistory;

use crate::fetch::error::FetchError;
use crate::fetch::manifests::Manifest;
use crate::metadata_cache::CacheGeneration;

/// A manifest and how it was obtained.
#[derive(Debug, Clone)]
pub struct Resolved {
    pub manifest: Manifest,
    /// The upstream that the manifest is cached from.
    pub upstream: UpstreamId,
    /// How the manifest was obtained, for `Cache-Status`.
    pub status: CacheStatus,
    /// Time since the upstream last confirmed that the tag names this manifest. `None` if the upstream did so for this
    /// request, and for digests, whose content cannot change.
    pub age: Option<Duration>,
    /// The digests that the tag has pointed to at the upstream, newest first. `None` if the reference is a digest.
    pub history: Option<TagHistory>,
}

impl Resolved {
    pub(super) fn of_digest(manifest: Manifest, upstream: UpstreamId, status: CacheStatus) -> Self {
        Self { manifest, upstream, status, age: None, history: None }
    }
}

/// Why a client gets no content.
#[derive(Debug, Clone)]
pub enum ServeError {
    Fetch(FetchError),
    /// A rule denies or holds the image, or pins its tag to a digest that does not exist.
    Refused(Arc<Denial>),
    /// The requested range lies outside the content, which has this size.
    Range {
        size: u64,
    },
}

impl From<FetchError> for ServeError {
    fn from(error: FetchError) -> Self {
        Self::Fetch(error)
    }
}

impl From<Denial> for ServeError {
    fn from(denial: Denial) -> Self {
        Self::Refused(Arc::new(denial))
    }
}

pub type ResolveResult = Result<Resolved, FetchError>;

/// Concurrent manifest lookups with the same key share one result. The key changes when the upstreams are reordered,
/// when an upstream's URL or credentials change, and when the cache is cleared.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct LookupKey {
    /// The registry that is pulled from. `None` if the client named a host.
    registry: Option<RegistryId>,
    routing: Revision,
    upstreams: Vec<(UpstreamId, Epoch)>,
    repository: RepositoryName,
    reference: Reference,
    generation: CacheGeneration,
}

impl LookupKey {
    pub(super) fn new(permit: &Permit, reference: Reference, generation: CacheGeneration) -> Self {
        let registry = permit.registry();
        Self {
            registry: (!registry.is_narrowed).then_some(registry.registry.id),
            routing: registry.registry.routing,
            upstreams: registry.upstreams.iter().map(|view| (view.upstream.id, view.upstream.epoch)).collect(),
            repository: permit.repository().clone(),
            reference,
            generation,
        }
    }
}

/// Unwraps the result of a lookup that concurrent requests share. For a request that only joined the lookup, the cache
/// status `Miss` becomes `Collapsed`.
pub(super) fn joined_result(result: Result<(ResolveResult, FlightRole), Abandoned>) -> ResolveResult {
    let (outcome, role) = result.map_err(|_| FetchError::Abandoned)?;
    let mut resolved = outcome?;
    if role == FlightRole::Joined && resolved.status == CacheStatus::Miss {
        resolved.status = CacheStatus::Collapsed;
    }
    Ok(resolved)
}
