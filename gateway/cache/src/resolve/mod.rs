//! Resolves references to manifests.
//!
//! [`sources`] makes the plan for a name. For a tag, [`tag`] then runs one loop: [`lookup`] gathers what is known about each
//! upstream of the plan, [`decision`] says what to do next, and [`tag_request`] asks an upstream. [`crate::admission`]
//! applies the rules to the result.
//!
//! Tags are cached by upstream, not by registry, because the same name may refer to different images at each upstream.
//! Changing the order of the upstreams or their rules therefore loses no copy.

mod candidates;
mod decision;
mod digest;
mod freshness;
mod lookup;
mod rejections;
mod result;
mod revalidation;
mod signatures;
mod sources;
mod tag;
mod tag_request;

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::{Candidate, Candidates, Permit};
use roadstead_base::config::Timeouts;
use roadstead_base::limits::concurrency::Requesters;
use roadstead_base::single_flight::SingleFlight;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::metadata::query::Consistency;
use roadstead_upstream::request_kind::Purpose;
use tokio_util::task::TaskTracker;

use self::digest::DigestResolver;
use self::freshness::Stored;
pub(crate) use self::freshness::is_usable;
use self::lookup::Lookup;
use self::rejections::RejectionWatch;
pub use self::result::{ResolveResult, Resolved, ServeError};
use self::revalidation::Revalidator;
pub use self::sources::{Plan, Sources};
pub use self::tag::PullForecast;
use self::tag::{Conclusion, TagResolver};
use self::tag_request::TagRequests;
use crate::fetch::error::FetchError;
use crate::fetch::manifests::{Manifest, Manifests};
use crate::metrics::CacheMetrics;

/// When the upstreams are asked for a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recheck {
    AfterTtl,
    Now,
}

/// Resolves references to manifests.
pub struct Resolver {
    pub sources: Sources,
    pub(crate) tags: TagResolver,
    pub(crate) digests: Arc<DigestResolver>,
}

impl Resolver {
    /// `sources_max` is the most names of a registry whose source is kept.
    pub fn new(
        manifests: Arc<Manifests>,
        metrics: CacheMetrics,
        timeouts: Timeouts,
        sources_max: u64,
        tasks: TaskTracker,
    ) -> Self {
        let digests = DigestResolver::new(Arc::clone(&manifests.metadata), Arc::clone(&manifests), timeouts.answer);
        let revalidator = Revalidator::new(Arc::clone(&manifests.clock), timeouts.answer, tasks.clone());
        let tags = TagResolver {
            requests: Arc::new(TagRequests::new(Arc::clone(&manifests), revalidator)),
            rejections: Arc::new(RejectionWatch::new(Arc::clone(&manifests), tasks.clone())),
            reads: SingleFlight::default(),
            manifests: Arc::clone(&manifests),
            timeouts,
            metrics,
            tasks,
        };
        Self { sources: Sources { manifests, limit: sources_max }, tags, digests: Arc::new(digests) }
    }

    pub(crate) fn manifests(&self) -> Arc<Manifests> {
        Arc::clone(&self.tags.manifests)
    }

    /// Resolves the tag of an image that `candidates` are for, or its pin. Returns the result with its candidate.
    pub async fn image_tag<'a>(&self, candidates: &'a Candidates, recheck: Recheck) -> (&'a Candidate, ResolveResult) {
        let all = candidates.all();
        let conclusion = if all[0].pin().is_some() {
            Conclusion::Pinned(0)
        } else {
            let mut lookup = Lookup::of_plan(&self.tags.manifests, candidates);
            lookup.is_forced = recheck == Recheck::Now;
            Box::pin(self.tags.run(lookup)).await
        };

        match conclusion {
            Conclusion::Resolved(position, result) => {
                (&all[position], result.map_err(|error| candidates::restricted(candidates, error)))
            }
            Conclusion::Pinned(position) => match all[position].manifest() {
                Some(pinned) => (&all[position], self.manifest(&all[position].permit, &pinned).await),
                None => (&all[position], Err(FetchError::NotFound)),
            },
        }
    }

    /// Resolves a reference at the upstreams of one candidate.
    pub async fn manifest(&self, permit: &Permit, reference: &Reference) -> ResolveResult {
        match reference {
            Reference::Tag(tag) => self.tags.resolve(&self.permit_for(permit, tag).await, tag).await,
            Reference::Digest(digest) => self.digests.resolve(permit, digest, Purpose::Pull).await,
        }
    }

    /// Fetches a manifest by digest, unless the metadata says that it is stored. Used to replace a manifest that was
    /// lost from the object store. The manifest is therefore fetched even if it is still in memory.
    pub async fn fetch_digest(&self, permit: &Permit, digest: &Digest) -> ResolveResult {
        self.digests.look_up(permit, digest, &Requesters::new(permit.requester()), Purpose::Pull).await
    }

    /// A manifest that was cached from an upstream. No upstream is asked.
    pub async fn cached_manifest(
        &self,
        permit: &Permit,
        view: &Arc<UpstreamView>,
        digest: &Digest,
    ) -> Option<Manifest> {
        self.tags.manifests.cached(permit, view, digest).await
    }

    /// Loads a manifest that is stored in this region. Does no authorisation: the caller must have checked that it may
    /// use the upstream.
    pub async fn stored_manifest(
        &self,
        view: &Arc<UpstreamView>,
        repository: &RepositoryName,
        digest: &Digest,
    ) -> Option<Manifest> {
        let manifests = &self.tags.manifests;
        let content = manifests.metadata.look_up_at(view, repository, digest, Consistency::Local).await.ok()??;
        manifests.load(view, repository, digest, &content).await
    }

    /// The value of `stale_if_error`, if only that limit keeps the stored copy of a tag from being served in an outage.
    pub async fn exceeded_stale_limit(&self, permit: &Permit, tag: &Tag) -> Option<Duration> {
        let stored = self.tags.stored(permit, tag).await;
        let position = stored.iter().position(|stored| !stored.is_nothing())?;
        (stored[position] == Stored::Expired)
            .then(|| permit.registry().upstreams[position].upstream.settings.stale_if_error)
    }

    /// Whether a digest is cached for the repository, or listed by one of its manifests. Looks only in memory.
    pub fn is_known(&self, permit: &Permit, digest: &Digest) -> bool {
        self.tags.manifests.metadata.knows(permit, digest)
    }

    /// Whether a manifest was not found because the upstream denies access to a repository that it has never served.
    pub async fn is_access_denied(&self, permit: &Permit, reference: &Reference) -> bool {
        self.tags.manifests.metadata.is_access_denied(permit, reference).await
    }

    /// Whether the first candidate's upstream denies access to a repository that has never been served. Asks for the
    /// reference as a manifest, because access is denied to a whole repository. False if the metadata is unavailable.
    pub async fn is_closed(&self, candidates: &Candidates) -> bool {
        let Candidate { permit, reference: Some(reference), .. } = &candidates.all()[0] else { return false };
        for view in &permit.registry().upstreams {
            if self.tags.manifests.metadata.has_fetched_from(view, permit.repository()).await.unwrap_or(true) {
                return false;
            }
        }

        matches!(self.manifest(permit, reference).await, Err(FetchError::NotFound))
            && self.is_access_denied(permit, reference).await
    }

    /// Predicts how a pull of a tag would be answered, without a request to any upstream.
    pub async fn forecast(&self, permit: &Permit, tag: &Tag) -> PullForecast {
        let (_, forecast) = self.tags.forecast(Lookup::of_permit(&self.tags.manifests, permit, tag)).await;
        forecast
    }
}
