//! Applies pins, cooldowns, checks and recalls to the manifest that a candidate has.
//!
//! [`ImageRules::decide`](roadstead_proto::policy::ImageRules::decide) makes the decision. This module supplies its
//! evidence, and fetches the manifest that it selects. A tag without a pin is resolved as it would be without rules, so
//! that its history stays current.

pub mod checks;
mod complete_images;
mod confirmation;
pub mod facts;
mod inquiry;
mod predecessor;
mod revalidation;
mod shared_history;

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_access::authorization::{Candidate, Candidates, Denial, Permit};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::telemetry::steps;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::Notice;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image::tag_history::TagHistory;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::policy::{Admitted, Basis, Decision, ImageRules, ManifestKind};
use roadstead_proto::records::facts::FactsKey;
use roadstead_proto::trace;

use self::checks::CheckRequests;
use self::complete_images::CompleteImages;
use self::confirmation::Confirmations;
use self::facts::FactsCache;
use self::inquiry::{Inquiry, Mode};
use self::predecessor::Predecessors;
use self::revalidation::Revalidations;
use self::shared_history::SharedHistories;
use crate::fetch::blobs::Blobs;
use crate::fetch::error::FetchError;
use crate::fetch::manifests::Manifests;
use crate::resolve::{ResolveResult, Resolved, Resolver, ServeError};

/// The most digests whose tag is remembered.
const RESOLVED_TAGS_IN_MEMORY: u64 = 100_000;

pub struct Admission {
    pub facts: Arc<FactsCache>,
    resolver: Arc<Resolver>,
    manifests: Arc<Manifests>,
    predecessors: Predecessors,
    shared_histories: SharedHistories,
    confirmations: Arc<Confirmations>,
    checks: CheckRequests,
    revalidations: Revalidations,
    complete_images: CompleteImages,
    /// The tag that has last resolved to a digest, for images of which only some tags are allowed. It lets a pull complete
    /// while the metadata cannot record the tag.
    resolved_tags: Cache<FactsKey, Tag>,
}

/// The manifest for a client. It cannot be built without the proof that the manifest was admitted.
#[derive(Debug)]
#[non_exhaustive]
pub struct Served {
    pub resolved: Resolved,
    /// Whether a rule selected this manifest although the tag may have a newer one.
    pub is_selected: bool,
    /// The warning of the rule that selected the manifest, if it has one.
    pub notice: Option<Notice>,
    /// The candidate that had the name before, if a cooldown keeps its image because another upstream has taken over.
    pub previous: Option<Box<Candidate>>,
}

/// What a pull would get, if its upstream confirmed whatever it is asked.
pub struct Preview<'a> {
    /// `None` if that depends on a tag that has never been pulled.
    pub decision: Option<Decision<'a>>,
    /// The candidate that a pull would try next, because it had the name before.
    pub previous: Option<Candidate>,
    /// Whether the decision assumes that the upstream confirms a digest.
    pub needs_confirmation: bool,
}

impl Served {
    fn new(resolved: Resolved, admitted: &Admitted, basis: Basis<'_>) -> Self {
        assert_eq!(admitted.digest(), resolved.manifest.digest, "another manifest was admitted");
        Self { resolved, is_selected: basis.is_selected(), notice: basis.notice().cloned(), previous: None }
    }
}

/// Whether an image was refused, or could not be admitted because of an outage. Another image may be acceptable then.
fn is_not_admitted(result: &Result<Served, ServeError>) -> bool {
    matches!(result, Err(ServeError::Refused(_) | ServeError::Fetch(FetchError::FactsUnavailable)))
}

/// Whether the candidate's tag is under a cooldown, a check or a hold at `upstream`, or has had a recalled image.
pub fn is_protected(candidate: &Candidate, upstream: UpstreamId, history: &TagHistory) -> bool {
    let (Some(tag), Some(rules)) = (candidate.tag(), candidate.rules_at(upstream)) else { return false };
    is_protected_by(rules, tag, history)
}

/// Like [`is_protected`], under the given rules.
pub fn is_protected_by(rules: &ImageRules, tag: &Tag, history: &TagHistory) -> bool {
    if tag.subject().is_some() {
        return false;
    }

    rules.cooldown(tag).is_some()
        || rules.required(Some(tag), rules.now()).next().is_some()
        || rules.open_hold().is_some()
        || history.iter().any(|seen| rules.recall(seen.digest).is_some())
}

impl Admission {
    /// `patience` is how long a pull waits for an answer that it can do without.
    pub fn new(resolver: Arc<Resolver>, blobs: Arc<Blobs>, meta: Arc<dyn MetaStore>, patience: Duration) -> Self {
        let manifests = resolver.manifests();
        let Manifests { metadata, clock, .. } = &*manifests;
        Self {
            facts: Arc::new(FactsCache::new(Arc::clone(&meta))),
            predecessors: Predecessors::new(Arc::clone(&meta), Arc::clone(metadata), Arc::clone(clock)),
            shared_histories: SharedHistories::new(Arc::clone(&manifests)),
            confirmations: Arc::new(Confirmations::new(Arc::clone(&manifests), Arc::clone(&meta), patience)),
            checks: CheckRequests::new(meta, Arc::clone(clock), patience),
            revalidations: Revalidations::new(Arc::clone(&resolver), Arc::clone(clock), patience),
            complete_images: CompleteImages::new(Arc::clone(&resolver), blobs, patience),
            resolved_tags: Cache::new(RESOLVED_TAGS_IN_MEMORY),
            resolver,
            manifests,
        }
    }

    /// Answers a manifest request from memory. `None` if that needs I/O, or if a rule refuses the manifest.
    pub fn in_memory(&self, candidates: &Candidates, candidate: &Candidate) -> Option<Served> {
        let decide = |upstream, digest, history: Option<&TagHistory>| {
            if candidate.rules_at(upstream).is_none() {
                return inquiry::without_rules(digest);
            }

            let inquiry = Inquiry::new(self, candidates, candidate, upstream, history.cloned(), Mode::Pull)?;
            match inquiry.decide() {
                Decision::Serve(admitted, basis) if !inquiry.must_wait(basis) => {
                    inquiry.note_served(admitted.digest(), basis);
                    Some((admitted, basis))
                }
                _ => None,
            }
        };

        let permit = &candidate.permit;
        let mut decided = None;
        let resolved = match (candidate.reference.as_ref()?, candidate.pin()) {
            (Reference::Tag(tag), None) => self.resolver.tags.in_memory(permit, tag, |upstream, entry| {
                decided = decide(upstream, entry.digest, Some(&entry.history));
                Some(decided.as_ref()?.0.digest())
            })?,
            (Reference::Tag(_), Some(pin)) => self.resolver.digests.in_memory(permit, &pin.digest)?,
            (Reference::Digest(digest), _) => self.resolver.digests.in_memory(permit, digest)?,
        };

        let (admitted, basis) = decided.or_else(|| decide(resolved.upstream, resolved.manifest.digest, None))?;
        if candidate.tag().is_some() && candidate.denial_at(resolved.upstream).is_some() {
            return None;
        }
        if self.complete_images.may_fall_back(permit, &resolved) {
            return None;
        }
        Some(Served::new(resolved, &admitted, basis))
    }

    /// Applies the rules to `lookup`, the result of resolving [`Candidate::manifest`].
    ///
    /// # Errors
    /// [`ServeError::Refused`] if no digest is acceptable. [`ServeError::Fetch`] if the manifest cannot be fetched, or if
    /// the facts that decide about it cannot be read.
    pub async fn select(
        &self,
        candidates: &Candidates,
        candidate: &Candidate,
        lookup: ResolveResult,
    ) -> Result<Served, ServeError> {
        let current = match lookup {
            Ok(current) => current,
            Err(error) => Box::pin(self.recover(candidate, error)).await?,
        };
        if let Some(denial) = candidate.denial_at(current.upstream) {
            return Err(denial.into());
        }

        // The futures are boxed, so that those of the callers stay small.
        let upstream = current.upstream;
        let result = Box::pin(self.admit(candidates, candidate, current)).await;
        if is_not_admitted(&result)
            && let Some(served) = Box::pin(self.admit_at_other_host(candidates, candidate, upstream)).await
        {
            return Ok(served);
        }

        let served = result?;
        let permit = &served.previous.as_deref().unwrap_or(candidate).permit;
        if !self.complete_images.may_fall_back(permit, &served.resolved) {
            return Ok(served);
        }
        Ok(Box::pin(self.admit_complete_image(candidates, candidate, &served)).await.unwrap_or(served))
    }

    /// Notes that a worker downloads a manifest. A program that is given an index and pulls one of its images
    /// is a scanner, so its result must not count for the others.
    ///
    /// # Errors
    /// If the metadata is unavailable. The worker must then not get the manifest.
    pub async fn note_pull_of_worker(
        &self,
        worker: &AuthenticatedPrincipal,
        candidates: &Candidates,
        candidate: &Candidate,
        Resolved { manifest, upstream, .. }: &Resolved,
    ) -> Result<(), FetchError> {
        let Some(check) = &candidates.worker_check else { return Ok(()) };
        let (permit, digest) = (&candidate.permit, manifest.digest);
        let may_run = manifest.traits.kind == ManifestKind::MayRun;
        let Some(view) = permit.registry().upstream(*upstream).filter(|_| may_run) else { return Ok(()) };

        let image = facts::query(&candidates.registry, view, permit.repository(), vec![digest]);
        let indexes = self.manifests.metadata.indexes(view, permit.repository(), digest);
        let noted = self.checks.note_pulled_platform(check, worker.is_shared_worker(), image, indexes).await;
        noted.map_err(|_| FetchError::FactsUnavailable)
    }

    /// In an outage, finds an earlier image of the tag that the rules admit, if `served` is not stored completely.
    async fn admit_complete_image(
        &self,
        candidates: &Candidates,
        candidate: &Candidate,
        served: &Served,
    ) -> Option<Served> {
        let (candidate, mode) = match served.previous.as_deref() {
            Some(previous) => (previous, Mode::Predecessor),
            None => (candidate, Mode::Pull),
        };
        let tag = candidate.tag().filter(|tag| tag.subject().is_none())?;

        let better = self.complete_images.better_than(&candidate.permit, tag, &served.resolved).await;
        if better.is_empty() {
            return None;
        }

        let status = self.complete_images.outage(&candidate.permit, &served.resolved).await?;
        for digest in better {
            let mut inquiry =
                self.inquire(candidates, candidate, Resolved { status, ..served.resolved.clone() }, mode).ok()?;
            inquiry.consider_only(digest);
            if let Ok(complete) = inquiry.serve().await {
                return Some(Served { is_selected: served.is_selected, previous: served.previous.clone(), ..complete });
            }
        }
        None
    }

    /// Whether `upstream` cannot deliver the rest of `image`, even if it answers for its tag. Pulls are then served as in
    /// an outage.
    pub async fn cannot_download(&self, permit: &Permit, upstream: UpstreamId, image: &Digest) -> bool {
        let Some(view) = permit.registry().upstream(upstream) else { return false };
        let Some(image) = self.manifests.cached(permit, view, image).await else { return false };
        self.manifests.client.is_rate_budget_used_up(view)
            || !self.complete_images.failed_parts(permit, view, &image).await.is_empty()
    }

    /// The image that a pull would get in an outage in place of `served`, which a [preview](Self::preview) has selected.
    pub async fn preview_outage(
        &self,
        candidates: &Candidates,
        candidate: &Candidate,
        upstream: UpstreamId,
        history: TagHistory,
        served: Digest,
        is_predecessor: bool,
    ) -> Option<Digest> {
        let (permit, tag) = (&candidate.permit, candidate.tag().filter(|tag| tag.subject().is_none())?);
        let manifest = self.manifests.cached(permit, permit.registry().upstream(upstream)?, &served).await?;
        let current = Resolved { manifest, upstream, status: CacheStatus::Hit, age: None, history: Some(history) };

        for digest in self.complete_images.better_than(permit, tag, &current).await {
            let mode = Mode::Preview { is_predecessor };
            let mut inquiry = self.inquire(candidates, candidate, current.clone(), mode).ok()?;
            inquiry.consider_only(digest);
            if let Ok(Decision::Serve(admitted, _)) = inquiry.conclude().await {
                return Some(admitted.digest());
            }
        }
        None
    }

    /// Tries a digest that is refused under its name at the upstream `refused` under the other names that are known to have
    /// it. The client may have got the digest from a tag there.
    async fn admit_at_other_host(
        &self,
        candidates: &Candidates,
        candidate: &Candidate,
        refused: UpstreamId,
    ) -> Option<Served> {
        let (permit, metadata) = (&candidate.permit, &self.manifests.metadata);
        let reference = candidate.reference.as_ref()?;
        let digest = reference.digest()?;
        let host = &permit.registry().upstream(refused)?.host;

        for view in permit.registry().upstreams.iter().filter(|view| view.host != *host) {
            let there = permit.at(view);
            if !metadata.knows(&there, digest) {
                metadata.look_up(&there, digest).await.ok()?;
            }
            if metadata.knows(&there, digest)
                && let Ok(current) = self.resolver.manifest(&there, reference).await
                && let Ok(served) = self.admit(candidates, candidate, current).await
            {
                return Some(served);
            }
        }
        None
    }

    /// Finds a better answer than the error of a failed lookup.
    async fn recover(&self, candidate: &Candidate, error: FetchError) -> Result<Resolved, ServeError> {
        // Report a recall even if the upstream is down or has deleted the digest.
        if let Some(recall) = candidate.requested_recall() {
            return Err(recall.into());
        }
        if let (FetchError::NotFound, Some(pin)) = (&error, candidate.pin()) {
            return Err(Denial::of_pin(pin.rule).into());
        }

        self.last_usable_answer(candidate, &error).await.ok_or_else(|| error.into())
    }

    /// Returns what is cached of a protected tag's history if the tag now points to a manifest that cannot be served, and
    /// for a day after it was deleted. So a publisher cannot break the tag, or force its users to an image that has not
    /// been admitted.
    async fn last_usable_answer(&self, candidate: &Candidate, error: &FetchError) -> Option<Resolved> {
        let (permit, tag) = (&candidate.permit, candidate.tag()?);
        let mut entries = permit
            .registry()
            .upstreams
            .iter()
            .filter_map(|view| Some((view, self.manifests.metadata.tag(view, permit.repository(), tag).entry()?)));
        let is_deleted =
            matches!(error, FetchError::NotFound | FetchError::Withdrawn { .. } | FetchError::Deleted { .. });
        let (view, entry) = if is_deleted {
            entries.next().filter(|(_, entry)| entry.is_in_grace(self.manifests.clock.now()))?
        } else {
            let source = error.source_of_unusable_manifest()?;
            entries.find(|(view, _)| view.upstream.settings.name == source)?
        };
        if !is_protected(candidate, view.upstream.id, &entry.history) {
            return None;
        }

        for seen in entry.history.iter() {
            if let Some(manifest) = self.manifests.cached(permit, view, &seen.digest).await {
                let (ttl, _) = view.upstream.settings.lifetime(tag);
                let by = self.manifests.clock.now().since(entry.checked_at).saturating_sub(ttl);
                let reason = if is_deleted { CacheStatus::NOT_FOUND } else { error.reason() };
                let status = CacheStatus::Stale { reason, by };
                let history = Some(entry.history.clone());
                return Some(Resolved { manifest, upstream: view.upstream.id, status, age: None, history });
            }
        }
        None
    }

    async fn admit(
        &self,
        candidates: &Candidates,
        candidate: &Candidate,
        current: Resolved,
    ) -> Result<Served, ServeError> {
        let mut inquiry = self.inquire(candidates, candidate, current, Mode::Pull)?;
        let mut result = inquiry.serve().await;

        // The publisher may have corrected a tag that is refused.
        if let Err(ServeError::Refused(_)) = &result
            && let Some(corrected) = inquiry.revalidate().await
        {
            if let Some(denial) = candidate.denial_at(corrected.upstream) {
                return Err(denial.into());
            }
            inquiry = self.inquire(candidates, candidate, corrected, Mode::Pull)?;
            result = inquiry.serve().await;
        }

        let result = self.checks.request(&mut inquiry, result).await;
        if is_not_admitted(&result)
            && let Some(previous) = inquiry.previous_candidate().await
        {
            return match self.keep_previous(candidates, previous).await {
                Err(ServeError::Refused(_) | ServeError::Fetch(FetchError::NotFound)) => result,
                kept => kept,
            };
        }
        result
    }

    /// Serves the image that a name had before another upstream took it over.
    async fn keep_previous(&self, candidates: &Candidates, previous: Candidate) -> Result<Served, ServeError> {
        trace::step(|| steps::taken_over(&previous.tagged_name()));
        let reference = previous.manifest().ok_or(FetchError::NotFound)?;
        let current = match self.resolver.manifest(&previous.permit, &reference).await {
            Ok(current) => current,
            Err(error) => Box::pin(self.last_usable_answer(&previous, &error)).await.ok_or(error)?,
        };

        let served = self.inquire(candidates, &previous, current, Mode::Predecessor)?.serve().await?;
        Ok(Served { previous: Some(Box::new(previous)), ..served })
    }

    fn inquire<'a>(
        &'a self,
        candidates: &'a Candidates,
        candidate: &'a Candidate,
        current: Resolved,
        mode: Mode,
    ) -> Result<Inquiry<'a>, FetchError> {
        let inquiry = Inquiry::new(self, candidates, candidate, current.upstream, current.history.clone(), mode);
        Ok(inquiry.ok_or(FetchError::NotFound)?.with_current(current))
    }

    /// Decides as a pull from `upstream` would, but asks no upstream and requests no check. `history` is that of the
    /// candidate's tag. `is_predecessor` says that the candidate is the `previous` of another preview.
    ///
    /// # Errors
    /// If the facts that decide about the image cannot be read.
    pub async fn preview<'a>(
        &'a self,
        candidates: &'a Candidates,
        candidate: &'a Candidate,
        upstream: UpstreamId,
        history: TagHistory,
        is_predecessor: bool,
    ) -> Result<Preview<'a>, FetchError> {
        let inquiry =
            Inquiry::new(self, candidates, candidate, upstream, Some(history), Mode::Preview { is_predecessor });
        let mut inquiry = inquiry.ok_or(FetchError::NotFound)?;

        let decision = match inquiry.conclude().await {
            Err(FetchError::NotFound) => None,
            decision => Some(decision?),
        };
        let is_refused = matches!(decision, Some(Decision::Refuse(_)));
        let previous = if is_refused { inquiry.previous_candidate().await } else { None };
        Ok(Preview { decision, previous, needs_confirmation: inquiry.has_assumed_confirmation() })
    }
}
