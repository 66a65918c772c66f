//! Manifests by digest: content-addressed, so what is cached is served and never revalidated.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_access::authorization::Permit;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::limits::concurrency::{ConcurrencyLimits, Requesters};
use roadstead_base::single_flight::SingleFlight;
use roadstead_base::telemetry::steps;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{ContentKind, EntryRef};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::trace;
use roadstead_upstream::error::UpstreamAnswer;
use roadstead_upstream::health::account::Circuit;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::request_kind::Purpose;
use tracing::warn;

use super::result::{LookupKey, ResolveResult, Resolved, joined_result};
use crate::fetch::error::FetchError;
use crate::fetch::fallthrough::{Wanted, ask_in_order};
use crate::fetch::manifests::Manifests;
use crate::fetch::record::Supersedes;
use crate::metadata_cache::{AccessibleContent, DigestLookup, MetadataCache, RequestKey};

pub(crate) struct DigestResolver {
    metadata: Arc<MetadataCache>,
    manifests: Arc<Manifests>,
    /// How long one upstream may take to answer.
    timeout: Duration,
    running: SingleFlight<LookupKey, ResolveResult>,
    /// Lookups with different upstream lists can want the same manifest, as a pull and a background download do. They
    /// take turns, so that the second finds it in memory.
    turns: ConcurrencyLimits<EntryRef>,
}

impl DigestResolver {
    pub(super) fn new(metadata: Arc<MetadataCache>, manifests: Arc<Manifests>, timeout: Duration) -> Self {
        Self {
            metadata,
            manifests,
            timeout,
            running: SingleFlight::default(),
            turns: ConcurrencyLimits::new(usize::MAX, 1),
        }
    }

    pub(crate) fn in_memory(&self, permit: &Permit, digest: &Digest) -> Option<Resolved> {
        permit.registry().upstreams.iter().find_map(|view| {
            let content = self.metadata.cached(view, permit.repository(), digest)?;
            let manifest = self.manifests.in_memory(digest, &content)?;
            Some(Resolved::of_digest(manifest, view.upstream.id, CacheStatus::Hit))
        })
    }

    pub(super) async fn resolve(self: &Arc<Self>, permit: &Permit, digest: &Digest, purpose: Purpose) -> ResolveResult {
        for view in &permit.registry().upstreams {
            if let Some(content) = self.metadata.cached(view, permit.repository(), digest)
                && let Some(resolved) = self.load_cached(permit, view, digest, &content).await
            {
                return Ok(resolved);
            }
        }

        let key = LookupKey::new(permit, Reference::Digest(*digest), self.metadata.last_purge());
        let digests = Arc::clone(self);
        let requester = permit.requester();
        let permit = permit.clone();
        let digest = *digest;
        let look_up = move |requesters| async move { digests.look_up(&permit, &digest, &requesters, purpose).await };
        joined_result(self.running.run_for(requester, key, look_up).await)
    }

    /// Caches a manifest on the gateway's own initiative, if it exists. After `wait`, the lookup continues in the
    /// background.
    pub(super) async fn probe(self: &Arc<Self>, permit: &Permit, digest: &Digest, wait: Duration) {
        drop(tokio::time::timeout(wait, self.resolve(permit, digest, Purpose::Probe)).await);
    }

    async fn load_cached(
        &self,
        permit: &Permit,
        view: &UpstreamView,
        digest: &Digest,
        content: &AccessibleContent,
    ) -> Option<Resolved> {
        let manifest = self.manifests.load(view, permit.repository(), digest, content).await?;
        Some(Resolved::of_digest(manifest, view.upstream.id, CacheStatus::Hit))
    }

    /// Gets a manifest from the store, another region or an upstream. Unlike `resolve`, this always reads the metadata
    /// first.
    pub(super) fn look_up<'a>(
        &'a self,
        permit: &'a Permit,
        digest: &'a Digest,
        requesters: &'a Requesters,
        purpose: Purpose,
    ) -> BoxFuture<'a, ResolveResult> {
        Box::pin(async move {
            let repository = permit.repository();
            let lookup = match self.metadata.look_up(permit, digest).await {
                Ok(lookup) => lookup,
                Err(error) => {
                    warn!(%error, %repository, %digest, "cannot look up a manifest in the metadata; the upstreams are asked");
                    DigestLookup::default()
                }
            };

            for (view, content) in &lookup.known {
                if let Some(resolved) = self.load_cached(permit, view, digest, content).await {
                    return Ok(resolved);
                }
            }
            for (view, _) in &lookup.elsewhere.with_access {
                if let Some(manifest) = self.manifests.copy(permit, view, digest).await {
                    return Ok(Resolved::of_digest(manifest, view.upstream.id, CacheStatus::Copied));
                }
            }

            trace::step(steps::not_cached);
            let candidates = self.metadata.likely_first(permit, digest, &lookup);
            let suppliers = self.metadata.suppliers(permit, digest, &lookup);
            let wanted = Wanted::Digest { circuit: Circuit::Manifests, suppliers: &suppliers };
            ask_in_order(&self.manifests.client, permit, wanted, &candidates, |_, view| {
                self.ask_upstream(permit, view, digest, requesters, purpose)
            })
            .await
        })
    }

    async fn ask_upstream(
        &self,
        permit: &Permit,
        view: &Arc<UpstreamView>,
        digest: &Digest,
        requesters: &Requesters,
        purpose: Purpose,
    ) -> Result<UpstreamAnswer<Resolved>, FetchError> {
        let metadata = &self.metadata;
        let reference = Reference::Digest(*digest);
        let is_named = metadata.descriptor(view, permit.repository(), digest).is_some();
        let entry = permit.entry(view.upstream.id, reference.clone());
        let key = RequestKey { entry, kind: ContentKind::Manifest, is_named };
        if let Some(miss) = metadata.failures.get(view, &key) {
            return Ok(UpstreamAnswer::NotHere(miss));
        }

        let deadline = Deadline::of(requesters, self.timeout);
        let patience = self.manifests.takeover.min(deadline.remaining() / 2);
        let _turn = tokio::time::timeout(patience, self.turns.take(&key.entry)).await;
        if let Some(content) = metadata.cached(view, permit.repository(), digest)
            && let Some(resolved) = self.load_cached(permit, view, digest, &content).await
        {
            return Ok(UpstreamAnswer::Here(Resolved { status: CacheStatus::Collapsed, ..resolved }));
        }

        let mut request = self.manifests.request(permit, view, reference, &deadline).await?;
        request.purpose = purpose;
        let answer = request.get(|_| None, Supersedes::Nothing).await;
        metadata.note_download(view, permit.repository(), *digest, answer.as_ref().err());

        let answer = answer?;
        if let UpstreamAnswer::NotHere(miss) = &answer {
            metadata.failures.insert(view, key, miss.clone());
        }
        Ok(answer.map(|manifest| Resolved::of_digest(manifest, view.upstream.id, CacheStatus::Miss)))
    }
}
