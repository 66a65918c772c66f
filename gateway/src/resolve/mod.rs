//! Resolves references to manifests.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `mod.rs` | the entry point; how many background requests for tags run at once |
//! | `tag` | whether a tag is served from the cache, fresh or stale, or an upstream is asked first; the forecast of `explain` |
//! | `cached_copy` | which copy of a tag counts, whether it is fresh or stale, and how long it is served after the upstream deleted the tag |
//! | `upstream_lookup` | the lookup of a tag at all upstreams: when a stale copy is served instead |
//! | `tag_request` | how one upstream is asked for a tag: not at all, by HEAD or by GET |
//! | `refresh_ahead` | when a tag in use is refreshed in the background, before its validity ends |
//! | `higher_upstreams` | when upstreams that did not have a tag are asked again, while a lower one serves it |
//! | `digest` | manifests by digest: never stale |
//! | `result` | what a resolution returns, and which lookups may share a result |
//!
//! The age at which a tag is stale or expired, and how long an upstream without the tag is left alone, are computed in
//! `proto::domain::entry`. The defaults (`TAG_VALIDITY_DEFAULT`, `STALE_IF_ERROR_DEFAULT`) are in `proto::domain::limits`.
//! The wait of a request that holds a stale copy is in `crate::config`. [`crate::upstream::rate_limit`] extends the validity
//! when an upstream's rate budget is low.

mod cached_copy;
mod digest;
mod higher_upstreams;
mod refresh_ahead;
mod result;
mod tag;
mod tag_request;
mod upstream_lookup;

use std::sync::Arc;

use roadstead_proto::domain::digest::Digest;
use roadstead_proto::domain::image::{Reference, Tag};
use roadstead_proto::domain::limits;

use crate::cache::Cache;
use crate::concurrency::{ConcurrencyLimits, Requesters};
use crate::fetch::FetchContext;
use crate::fetch::manifests::{Manifest, Manifests};
use crate::meta::snapshot::UpstreamView;
use crate::policy::{ManifestTarget, Permit};
use crate::remembered::Remembered;
use crate::single_flight::SingleFlight;
use cached_copy::CachedCopies;
use digest::DigestResolver;
use higher_upstreams::HigherUpstreams;
use refresh_ahead::RefreshAhead;
use result::ResolveResult;
pub use result::Resolved;
pub use tag::PullForecast;
use tag::TagResolver;
use upstream_lookup::UpstreamLookups;

/// Maximum number of tags whose last refresh ahead is recorded: about as many as are pulled in a tenth of a day.
const REFRESHES_IN_MEMORY: u64 = 10_000;
/// Concurrent requests to upstreams that no client waits for. Each is small, but thousands become due together when a
/// fleet starts after a night.
const BACKGROUND_REQUESTS_MAX: usize = 8;

/// Resolves references to manifests.
pub struct Resolver {
    tags: TagResolver,
    digests: Arc<DigestResolver>,
}

impl Resolver {
    pub fn new(context: &FetchContext) -> Self {
        let manifests = Arc::new(Manifests::new(context));
        let FetchContext { client, metadata, session, clock, timeouts, metrics, tasks, .. } = context.clone();
        let timeout = timeouts.answer;
        let digests = DigestResolver::new(Arc::clone(&metadata), Arc::clone(&manifests), timeout);
        let slow_lookups = Remembered::new(limits::NEGATIVE_ANSWERS_MAX, Arc::clone(&clock));
        let copies = Arc::new(CachedCopies { client: Arc::clone(&client), metadata, manifests, clock });
        let lookups =
            Arc::new(UpstreamLookups { copies: Arc::clone(&copies), timeout, running: SingleFlight::default() });
        let slots = ConcurrencyLimits::new(BACKGROUND_REQUESTS_MAX, BACKGROUND_REQUESTS_MAX);
        let refresh_ahead = Arc::new(RefreshAhead {
            client,
            lookups: Arc::clone(&lookups),
            session,
            metrics: metrics.clone(),
            tasks: tasks.clone(),
            slots: slots.clone(),
            refreshed: Cache::new(REFRESHES_IN_MEMORY),
        });
        let higher_upstreams =
            Arc::new(HigherUpstreams { copies: Arc::clone(&copies), timeout, tasks: tasks.clone(), slots });
        let tags = TagResolver {
            metrics,
            copies,
            lookups,
            refresh_ahead,
            higher_upstreams,
            running_reads: SingleFlight::default(),
            stale_timeout: timeouts.stale,
            slow_lookups,
            tasks,
        };
        Self { tags, digests: Arc::new(digests) }
    }

    /// Answers from memory only: a fresh tag or a digest. Nearly every pull takes this path, so it never waits. A tag
    /// that expires soon is refreshed in the background.
    pub fn in_memory(&self, permit: &Permit, reference: &Reference) -> Option<Resolved> {
        match reference {
            Reference::Tag(tag) => self.tags.in_memory(permit, tag),
            Reference::Digest(digest) => self.digests.in_memory(permit, digest),
        }
    }

    /// Resolves a reference, with requests to the upstreams if necessary.
    pub async fn manifest(&self, permit: &Permit, reference: &Reference) -> ResolveResult {
        match reference {
            Reference::Tag(tag) => {
                if let Some(subject) = tag.subject().filter(|_| !tag.is_referrers()) {
                    self.cache_subject(permit, &subject).await;
                }
                self.tags.resolve(permit, tag).await
            }
            Reference::Digest(digest) => self.digests.resolve(permit, digest).await,
        }
    }

    /// Caches the manifest whose signatures a client asks for, if it exists. An admission check asks before the image is pulled, and
    /// the answer that there is no signature is stored only with a manifest.
    pub async fn cache_subject(&self, permit: &Permit, subject: &Digest) {
        drop(self.digests.resolve(permit, subject).await);
    }

    /// What the policy decides on before a resolved manifest is served.
    pub fn target<'a>(&self, reference: &'a Reference, resolved: &'a Resolved) -> ManifestTarget<'a> {
        let cached_for = self.tags.copies.clock.now().since(resolved.manifest.created_at);
        ManifestTarget { reference, digest: &resolved.manifest.digest, upstream: resolved.upstream, cached_for }
    }

    /// Asks the upstreams for a tag, whatever is cached. If they do not confirm it, the result is a stale copy or an error.
    pub async fn checked_tag(&self, permit: &Permit, tag: &Tag) -> ResolveResult {
        self.tags.check(permit, tag).await
    }

    /// Fetches a manifest that is no longer stored, although it may still be in memory.
    pub async fn fetch_digest(&self, permit: &Permit, digest: &Digest) -> ResolveResult {
        self.digests.look_up(permit, digest, &Requesters::new(permit.requester())).await
    }

    /// A manifest that was cached from an upstream. No upstream is asked.
    pub async fn cached_manifest(
        &self,
        permit: &Permit,
        view: &Arc<UpstreamView>,
        digest: &Digest,
    ) -> Option<Manifest> {
        self.tags.copies.manifests.cached(permit, view, digest).await
    }

    /// Predicts a pull of a tag.
    pub async fn forecast(&self, permit: &Permit, tag: &Tag) -> PullForecast {
        self.tags.forecast(permit, tag).await
    }
}
