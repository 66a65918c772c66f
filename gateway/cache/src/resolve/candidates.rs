//! Tries the candidates of a request for a digest, a signature or a list of tags. Within one candidate,
//! [`crate::fetch::fallthrough`] decides. For the tag of an image, [`decision`](super::decision) covers all candidates.
//!
//! A digest names the same bytes everywhere, so the candidates that are known to have it are tried first.

use std::sync::Arc;

use roadstead_access::authorization::{Candidate, Candidates, Restriction};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;

use super::Resolver;
use super::lookup::Lookup;
use super::result::ServeError;
use crate::fetch::error::FetchError;
use crate::fetch::fallthrough::is_kept_from;
use crate::metadata_cache::DigestLookup;

impl Resolver {
    /// Runs `attempt` for one candidate after the other. Returns the result that the client gets, with its candidate.
    pub async fn first_with_content<'a, T, F: Future<Output = Result<T, ServeError>>>(
        &self,
        candidates: &'a Candidates,
        attempt: impl Fn(&'a Candidate) -> F,
    ) -> (&'a Candidate, Result<T, ServeError>) {
        let digest = candidates.request.digest();
        let mut failure: Option<(&Candidate, ServeError)> = None;
        for candidate in self.attempt_order(candidates).await {
            // After a refusal, only a candidate that the client may have got the digest from is tried. Its rules may differ.
            if let (Some((_, ServeError::Refused(_))), Some(digest)) = (&failure, &digest) {
                self.read_digest(std::slice::from_ref(candidate), digest).await;
                if !self.is_known(&candidate.permit, digest) {
                    continue;
                }
            }

            let error = match Box::pin(attempt(candidate)).await {
                Err(error @ ServeError::Fetch(FetchError::NotFound)) => error,
                Err(error @ (ServeError::Fetch(_) | ServeError::Refused(_))) if digest.is_some() => error,
                result => return (candidate, result),
            };
            if digest.is_none() || failure.as_ref().is_none_or(|(_, earlier)| weight(&error) > weight(earlier)) {
                failure = Some((candidate, error));
            }
        }

        let (candidate, error) = failure.expect("a request has at least one candidate");
        let error = if let ServeError::Fetch(error) = error { restricted(candidates, error).into() } else { error };
        (candidate, Err(error))
    }

    /// The position of the candidate that can be served from memory, if any can.
    pub fn first_in_memory(&self, candidates: &Candidates) -> usize {
        let position = match (candidates.all(), candidates.request.digest()) {
            ([_], _) => None,
            (all, Some(digest)) => all.iter().position(|candidate| self.is_known(&candidate.permit, &digest)),
            (_, None) => self.tags.fresh_candidate(candidates),
        };
        position.unwrap_or(0)
    }

    /// The position of the candidate that is expected to answer, according to the metadata. No upstream is asked.
    pub async fn expected(&self, candidates: &Candidates) -> usize {
        if let Some(digest) = candidates.request.digest() {
            self.read_digest(candidates.all(), &digest).await;
            return self.first_in_memory(candidates);
        }

        let (position, _) = self.tags.forecast(Lookup::of_plan(&self.tags.manifests, candidates)).await;
        position
    }

    /// The candidates in the order in which they are tried. Signatures and referrers come only from the candidate that
    /// has their manifest, because the others would answer that there are none.
    async fn attempt_order<'a>(&self, candidates: &'a Candidates) -> Vec<&'a Candidate> {
        let order: Vec<_> = candidates.all().iter().collect();
        let Some(digest) = candidates.request.digest().filter(|_| order.len() > 1) else { return order };

        self.read_digest(candidates.all(), &digest).await;
        let is_known = |candidate: &Candidate| self.is_known(&candidate.permit, &digest);
        if order[0].tag().is_some() {
            for candidate in candidates.all() {
                if !order.iter().any(|other| is_known(other)) {
                    self.digests.probe(&candidate.permit, &digest, self.tags.timeouts.stale).await;
                }
            }
            if let Some(supplier) = order.iter().find(|candidate| is_known(candidate)) {
                return vec![supplier];
            }
        }

        let (mut known, others): (Vec<_>, Vec<_>) = order.into_iter().partition(|candidate| is_known(candidate));
        let would_leak = |view: &Arc<UpstreamView>| {
            known.iter().any(|Candidate { permit, .. }| {
                let suppliers = self.tags.manifests.metadata.suppliers(permit, &digest, &DigestLookup::default());
                suppliers.iter().any(|supplier| is_kept_from(supplier, permit.repository(), view))
            })
        };
        let others: Vec<_> =
            others.into_iter().filter(|other| !other.permit.registry().upstreams.iter().any(would_leak)).collect();
        known.extend(others);
        known
    }

    /// Asks the metadata which candidate has a digest. Another gateway may have served the client's request for the tag.
    async fn read_digest(&self, all: &[Candidate], digest: &Digest) {
        for Candidate { permit, .. } in all {
            if !all.iter().any(|candidate| self.is_known(&candidate.permit, digest)) {
                drop(self.tags.manifests.metadata.look_up(permit, digest).await);
            }
        }
    }
}

/// How much an error says about a digest. A candidate that could not be asked may have it, and a refusal says the most.
fn weight(error: &ServeError) -> u8 {
    match error {
        ServeError::Refused(_) => 2,
        ServeError::Fetch(error) => error.is_outage().into(),
        ServeError::Range { .. } => 0,
    }
}

/// Replaces "not found" if the plan has left out an upstream that may have the image.
pub(super) fn restricted(candidates: &Candidates, error: FetchError) -> FetchError {
    match (&error, &candidates.restriction) {
        (FetchError::NotFound, Some(Restriction::Unreadable)) => FetchError::SourceUnreadable,
        (FetchError::NotFound, Some(Restriction::SourceGone(_))) if candidates.denial.is_none() => {
            FetchError::SourceGone {
                name: candidates.request.repository.clone(),
                registry: candidates.registry.registry.id,
            }
        }
        _ => error,
    }
}
