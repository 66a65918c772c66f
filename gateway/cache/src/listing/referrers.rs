//! Referrers of a manifest: signatures, attestations, bills of materials. The list covers all upstreams of the
//! registry, since referrers may be kept apart from the image.
//!
//! The referrers list of an upstream is cached under a tag (`Tag::referrers`), like cosign's signature tags. So the
//! list is fetched, stored and served stale by the same code as any tag. Only the answer "there is no signature" has a
//! table of its own: as a tag entry, it would claim the name for that upstream, and later upstreams would not be asked.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_access::authorization::Permit;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::limits;
use roadstead_proto::offload::offload;
use roadstead_upstream::error::UpstreamAnswer;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::list_requests::{self, LastReferrers};
use roadstead_upstream::requests::referrers_index;
use tracing::warn;

use super::Lister;
use crate::fetch::error::{FetchError, upstream_fault};
use crate::metadata_cache::RequestKey;

#[derive(Debug, Clone)]
pub struct ReferrersList {
    /// An image index.
    pub index: Bytes,
    /// How the list was obtained.
    pub status: CacheStatus,
    /// An upstream failed, so the list may be incomplete. It must not be cached.
    pub partial: bool,
}

impl Lister {
    /// The referrers of `subject`, of one artifact type or of all. The list may be empty.
    ///
    /// # Errors
    /// If no upstream answered, or if the upstream that delivered the subject did not answer.
    pub async fn referrers(
        &self,
        permit: &Permit,
        subject: &Digest,
        artifact_type: Option<&str>,
    ) -> Result<ReferrersList, FetchError> {
        self.resolver.cache_subject(permit, subject).await;
        let (views, is_source_known) = self.subject_first(permit, subject).await;
        let requests = views.iter().map(|view| self.referrers_at_upstream(permit, view, subject));
        let answers = futures::future::join_all(requests).await;

        let mut parts = Vec::new();
        let mut status = CacheStatus::Hit;
        let mut failed = None;
        let mut has_answer = false;
        for (position, (view, answer)) in views.iter().zip(answers).enumerate() {
            let is_source = is_source_known && position == 0;
            match answer {
                Ok((part, part_status)) => {
                    has_answer = true;
                    status = status.or(part_status);
                    parts.extend(part);
                }
                // Fail if the upstream that has the image did not answer. It is the most likely one to have referrers,
                // so the list could wrongly be empty.
                Err(error) if is_source => return Err(error),
                Err(error) => {
                    warn!(upstream = %view.label, repository = %permit.repository(), %subject, error = error.detail(),
                          "an upstream could not list the referrers of a manifest; the list includes only those from \
                           the other upstreams");
                    failed.get_or_insert(error);
                }
            }
        }

        let partial = failed.is_some();
        if !has_answer && let Some(error) = failed {
            return Err(error);
        }
        if let ([whole], None) = (&parts[..], artifact_type) {
            return Ok(ReferrersList { index: whole.clone(), status, partial });
        }

        // Merging the lists can parse megabytes of JSON, so it runs on a blocking thread, and only a few merges run at
        // once.
        let _slot = self.unions.take(&permit.requester().key()).await;
        let artifact_type = artifact_type.map(str::to_owned);
        let union = offload(move || referrers_index::union(&parts, artifact_type.as_deref())).await;
        // The merge does not fail on bad JSON, because each list was parsed when it was fetched.
        let index = union.ok().and_then(Result::ok).ok_or(FetchError::Abandoned)?;
        Ok(ReferrersList { index, status, partial })
    }

    /// The upstreams of the registry, reordered: an upstream that has the manifest `subject` comes first. Also returns
    /// whether any upstream is known to have that manifest.
    async fn subject_first(&self, permit: &Permit, subject: &Digest) -> (Vec<Arc<UpstreamView>>, bool) {
        let repository = permit.repository();
        let looked_up = self.metadata.look_up(permit, subject).await.unwrap_or_default();
        let rank = |view: &Arc<UpstreamView>| {
            // The in-memory cache is checked too, because a recently fetched manifest may not be in the metadata yet.
            let was_fetched =
                looked_up.access(view).is_some() || self.metadata.cached(view, repository, subject).is_some();
            (!was_fetched, !was_fetched && self.metadata.descriptor(view, repository, subject).is_none())
        };

        let mut upstreams = permit.registry().upstreams.clone();
        upstreams.sort_by_cached_key(rank);
        let is_source_known = upstreams.first().is_some_and(|view| rank(view) != (true, true));
        (upstreams, is_source_known)
    }

    /// The referrers list of one upstream; `None` if it has none. The list is cached under a tag, so that it is stored
    /// with its image.
    async fn referrers_at_upstream(
        &self,
        permit: &Permit,
        view: &Arc<UpstreamView>,
        subject: &Digest,
    ) -> Result<(Option<Bytes>, CacheStatus), FetchError> {
        let Some(tag) = Tag::referrers(subject).map(Reference::Tag) else {
            // Referrers are cached under a tag that contains the digest. This digest is too long for a tag, so the
            // upstream is asked every time.
            let deadline = Deadline::of_one(permit.requester(), limits::LIST_TIMEOUT);
            let last = LastReferrers::Unknown;
            let answer =
                list_requests::referrers(&self.client, view, permit.repository(), subject, last, &deadline).await;
            return match answer.map_err(|fault| upstream_fault(view, fault))? {
                UpstreamAnswer::Here(list) => Ok((Some(list.bytes), CacheStatus::Miss)),
                UpstreamAnswer::NotHere(_) => Ok((None, CacheStatus::Miss)),
            };
        };

        let key = RequestKey::of_tag(permit.entry(view.upstream.id, tag.clone()));
        let has_just_missed = || matches!(self.metadata.failures.get(view, &key), Some(Ok(_)));
        let was_known = has_just_missed();
        match self.resolver.manifest(&permit.at(view), &tag).await {
            Ok(list) => Ok((Some(list.manifest.bytes), list.status)),
            Err(FetchError::NotFound) if was_known => Ok((None, CacheStatus::Hit)),
            Err(FetchError::NotFound) if has_just_missed() => Ok((None, CacheStatus::Miss)),
            Err(FetchError::NotFound) => Ok((None, CacheStatus::Stale { reason: "unavailable", by: Duration::ZERO })),
            Err(error) => Err(error),
        }
    }
}
