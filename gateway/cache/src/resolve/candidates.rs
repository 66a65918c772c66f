//! Decides which of the images that a name may mean exists, by trying the candidates in order. Within one candidate,
//! [`crate::fetch::fallthrough`] decides.
//!
//! A tag passes to the next candidate only if all upstreams before lack it, and none of them has ever served it. The
//! metadata records those answers, so that the upstreams are not asked on every pull. A digest names the same bytes
//! everywhere, so the candidates that are known to have it are tried first.

use std::sync::Arc;

use roadstead_access::authorization::{Candidate, Candidates};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{EntryRef, TagKey};
use roadstead_proto::cache::recheck_interval::Absence;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::query::Consistency;
use tokio_util::task::TaskTracker;

use super::digest::DigestResolver;
use super::freshness::{CachedCopies, UNCHANGED_RECORDED_EVERY, absence, shares_confirmations};
use super::result::ServeError;
use super::stale_if_error::is_outage;
use super::stale_wait::StaleWait;
use crate::fetch::error::FetchError;
use crate::metadata_cache::DigestLookup;

/// Whether upstreams that lacked a tag are asked for it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recheck {
    WhenDue,
    Now,
}

/// What the upstreams of a candidate last said about its tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastAnswers {
    /// All lacked it, and need not be asked yet.
    Absent,
    /// All lacked it, but one is due to be asked again.
    AbsentBefore,
    /// One has it, or has not been asked.
    MayExist,
}

pub struct CandidateLoop {
    pub(super) copies: Arc<CachedCopies>,
    pub(super) digests: Arc<DigestResolver>,
    /// How long a pull waits for upstreams that lacked the tag before.
    pub(super) stale_wait: Arc<StaleWait>,
    /// The tag that each name was recently recorded to lead to, with the version of the registry's routing.
    pub(super) recorded_routes: TtlCache<TagKey, (EntryRef, Revision)>,
    pub(super) tasks: TaskTracker,
}

impl CandidateLoop {
    /// Runs `attempt` for one candidate after the other. Returns the result that the client gets, with its candidate.
    pub async fn run<'a, T, F: Future<Output = Result<T, ServeError>>>(
        &self,
        candidates: &'a Candidates,
        recheck: Recheck,
        attempt: impl Fn(&'a Candidate) -> F,
    ) -> (&'a Candidate, Result<T, ServeError>) {
        let digest = candidates.request.digest();
        let order = self.attempt_order(candidates).await;

        let mut first_failure = None;
        let mut passed = Vec::new();
        let mut is_refused = false;
        for (position, &candidate) in order.iter().enumerate() {
            if is_refused && let Some(digest) = &digest {
                self.read_digest(std::slice::from_ref(candidate), digest).await;
                if !self.copies.metadata.knows(&candidate.permit, digest) {
                    continue;
                }
            }

            let next = if digest.is_none() { order.get(position + 1) } else { None };
            let answers = match next {
                Some(next) if recheck == Recheck::WhenDue || next.pin().is_some() => {
                    self.read_answers(candidate, next).await
                }
                _ => LastAnswers::MayExist,
            };

            let attempt = Box::pin(attempt(candidate));
            let patience = || self.stale_wait.patience(&candidate.permit.registry().upstreams);
            let result = match answers {
                LastAnswers::Absent => continue,
                LastAnswers::MayExist => attempt.await,
                // If the upstreams fail or are slow, their earlier "not found" still applies.
                LastAnswers::AbsentBefore => match tokio::time::timeout(patience(), attempt).await {
                    Ok(Err(ServeError::Fetch(error))) if is_outage(&error) => {
                        self.note_absence(candidate, |_| 1);
                        continue;
                    }
                    Ok(result) => result,
                    Err(_) => {
                        self.note_absence(candidate, |_| 1);
                        continue;
                    }
                },
            };

            match &result {
                // A candidate that could not be asked may have the digest, so an earlier "not found" is not the answer.
                Err(ServeError::Fetch(error)) if digest.is_some() => {
                    let was_missing = matches!(first_failure, Some((_, Err(ServeError::Fetch(FetchError::NotFound)))));
                    if first_failure.is_none() || (was_missing && is_outage(error)) {
                        first_failure = Some((candidate, result));
                    }
                }
                // The client may have got the digest from a later candidate, whose rules differ. A refusal says more than
                // an earlier failure to fetch.
                Err(ServeError::Refused(_)) if digest.is_some() => {
                    if !matches!(first_failure, Some((_, Err(ServeError::Refused(_))))) {
                        first_failure = Some((candidate, result));
                    }
                    is_refused = true;
                }
                Err(ServeError::Fetch(FetchError::NotFound))
                    if next.is_some() && self.never_served(candidate).await =>
                {
                    passed.push(candidate);
                }
                Err(ServeError::Fetch(_)) => return (candidate, result),
                _ => {
                    for passed in passed {
                        self.record_route(passed, candidate);
                    }
                    return (candidate, result);
                }
            }
        }

        first_failure.expect("the last candidate of a tag returns, and that of a digest fails")
    }

    /// The position of the candidate that [`Self::run`] tries first, judged by what is in memory.
    pub fn first_in_memory(&self, candidates: &Candidates) -> usize {
        let all = candidates.all();
        if all.len() == 1 {
            return 0;
        }

        match candidates.request.digest() {
            Some(digest) => {
                all.iter().position(|candidate| self.copies.metadata.knows(&candidate.permit, &digest)).unwrap_or(0)
            }
            None => {
                all.windows(2).take_while(|pair| self.last_answers(&pair[0], &pair[1]) == LastAnswers::Absent).count()
            }
        }
    }

    /// The position of the candidate that answered last, according to the metadata. No upstream is asked.
    pub async fn recorded(&self, candidates: &Candidates) -> usize {
        let all = candidates.all();
        if let Some(digest) = candidates.request.digest() {
            self.read_digest(all, &digest).await;
            return self.first_in_memory(candidates);
        }

        for (position, pair) in all.windows(2).enumerate() {
            if self.read_answers(&pair[0], &pair[1]).await == LastAnswers::MayExist {
                return position;
            }
        }
        all.len() - 1
    }

    /// The candidates in the order in which they are tried. Signatures and referrers come only from the candidate that
    /// has their manifest, because the others would answer that there are none.
    async fn attempt_order<'a>(&self, candidates: &'a Candidates) -> Vec<&'a Candidate> {
        let order: Vec<_> = candidates.all().iter().collect();
        let Some(digest) = candidates.request.digest() else { return order };
        if order.len() <= 1 {
            return order;
        }

        self.read_digest(candidates.all(), &digest).await;
        let is_known = |candidate: &Candidate| self.copies.metadata.knows(&candidate.permit, &digest);
        if order[0].tag().is_some() {
            for candidate in candidates.all() {
                if !order.iter().any(|other| is_known(other)) {
                    self.digests.probe(&candidate.permit, &digest, self.stale_wait.timeout).await;
                }
            }
            if let Some(source) = order.iter().find(|candidate| is_known(candidate)) {
                return vec![source];
            }
        }

        let (mut known, others): (Vec<_>, Vec<_>) = order.into_iter().partition(|candidate| is_known(candidate));
        let mut sources = Vec::new();
        for candidate in &known {
            sources.extend(self.copies.metadata.sources(&candidate.permit, &digest, &DigestLookup::default()));
        }

        // Public registries are not asked for the content of a private image.
        let would_leak = |view: &Arc<UpstreamView>| sources.iter().any(|source| source.is_private_towards(view));
        known.extend(others.into_iter().filter(|other| !other.permit.registry().upstreams.iter().any(would_leak)));
        known
    }

    /// Asks the metadata which candidate has a digest. Another gateway may have served the client's request for the tag.
    async fn read_digest(&self, all: &[Candidate], digest: &Digest) {
        for Candidate { permit, .. } in all {
            if !all.iter().any(|candidate| self.copies.metadata.knows(&candidate.permit, digest)) {
                drop(self.copies.metadata.look_up(permit, digest).await);
            }
        }
    }

    /// While `next` is pinned, no upstream is due to be asked again, so that none can end the pin by publishing the name.
    fn last_answers(&self, candidate: &Candidate, next: &Candidate) -> LastAnswers {
        let (permit, Some(tag)) = (&candidate.permit, candidate.tag()) else { return LastAnswers::MayExist };
        let mut last = LastAnswers::Absent;
        for view in &permit.registry().upstreams {
            let answers = self.copies.metadata.tag(view, permit.repository(), tag).get(permit.registry_id());
            // Any client can make the upstream cache the tag, by naming its host. That must not end a pin either.
            let has_tag = answers.entry.is_some() && (next.pin().is_none() || answers.served.is_some());
            if has_tag || answers.absence.is_none() {
                return LastAnswers::MayExist;
            }

            let is_recent = absence(permit, view, &answers).is_some_and(|absence| {
                let age = self.copies.clock.now().age_of(absence.asked_at);
                age.is_some_and(|age| age < absence.pause(view.upstream.settings.ttl))
            });
            if !is_recent && next.pin().is_none() {
                last = LastAnswers::AbsentBefore;
            }
        }
        last
    }

    /// Whether the metadata may know more about the tag of a candidate than the `last` answers in memory.
    fn may_learn_from_metadata(&self, candidate: &Candidate, last: LastAnswers) -> bool {
        let is_shared = |tag| candidate.permit.registry().upstreams.iter().any(|view| shares_confirmations(view, tag));
        match last {
            LastAnswers::Absent => false,
            LastAnswers::AbsentBefore => candidate.tag().is_some_and(is_shared),
            LastAnswers::MayExist => true,
        }
    }

    async fn read_answers(&self, candidate: &Candidate, next: &Candidate) -> LastAnswers {
        if let Some(tag) = candidate.tag()
            && self.may_learn_from_metadata(candidate, self.last_answers(candidate, next))
        {
            self.copies.metadata.read_tags(&candidate.permit, tag).await;
        }
        self.last_answers(candidate, next)
    }

    /// Whether the last upstream of a candidate is known never to have served its tag. The lookup has already checked
    /// that for the other upstreams.
    async fn never_served(&self, candidate: &Candidate) -> bool {
        let (permit, metadata) = (&candidate.permit, &self.copies.metadata);
        let (Some(tag), Some(view)) = (candidate.tag(), permit.registry().upstreams.last()) else { return true };

        let cached = metadata.tag(view, permit.repository(), tag);
        let last = (Arc::clone(view), cached.clone());
        let is_read = metadata.read_tag(&last, permit.repository(), tag, Consistency::Local).await.is_ok();
        let answers = cached.get(permit.registry_id());
        answers.entry.is_none() && (is_read || answers.absence.is_some())
    }

    /// Records that the upstreams of `passed` lack the tag, and that `found` has answered instead.
    fn record_route(&self, passed: &Candidate, found: &Candidate) {
        let not_here = self.note_absence(passed, |times| times.saturating_add(1));
        let (registry, metadata) = (passed.permit.registry(), &self.copies.metadata);
        let (Some(tag), Some(served_tag)) = (passed.tag(), found.tag()) else { return };
        if registry.is_narrowed {
            return;
        }

        let has_tag =
            |view: &&Arc<UpstreamView>| metadata.tag(view, found.permit.repository(), served_tag).entry().is_some();
        let upstreams = &found.permit.registry().upstreams;
        let Some(view) = upstreams.iter().find(has_tag).or(upstreams.first()) else { return };
        let served = found.permit.entry(view.upstream.id, Reference::Tag(served_tag.clone()));

        // Other gateways have no use for an answer that expires in a moment, so it is recorded as rarely as a tag is.
        let key =
            TagKey { registry: registry.registry.id, repository: passed.permit.repository().clone(), tag: tag.clone() };
        let route = (served.clone(), passed.permit.routing());
        let is_shared = registry.upstreams.iter().any(|view| shares_confirmations(view, tag));
        if !is_shared && self.recorded_routes.get(&key).is_some_and(|recorded| recorded == route) {
            return;
        }
        self.recorded_routes.insert(key, route, UNCHANGED_RECORDED_EVERY);
        self.tasks.spawn(metadata.record_route(&passed.permit, tag, served, not_here));
    }

    /// Notes in memory that no upstream of a candidate has its tag now. `count` updates the number of consecutive
    /// answers "not found", which determines the pause before an upstream is asked again.
    fn note_absence(&self, candidate: &Candidate, count: fn(u32) -> u32) -> Vec<Absence> {
        let (permit, Some(tag)) = (&candidate.permit, candidate.tag()) else { return Vec::new() };
        let registry = &permit.registry().registry;

        let mut absences = Vec::new();
        for view in &permit.registry().upstreams {
            let cached = self.copies.metadata.tag(view, permit.repository(), tag);
            let previous = absence(permit, view, &cached.get(registry.id));
            let times = count(previous.map_or(0, |previous| previous.times));
            let absence = Absence { upstream: view.upstream.id, asked_at: self.copies.clock.now(), times };
            cached.set_absence(registry.id, absence, registry.routing);
            absences.push(absence);
        }
        absences
    }
}
