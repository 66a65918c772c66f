//! Referrers of a manifest: signatures, attestations, bills of materials. The list comes from the upstream that has
//! supplied the manifest.
//!
//! The referrers list of an upstream is cached under a tag (`Tag::referrers`), like cosign's signature tags. So the
//! list is fetched, stored and served stale by the same code as any tag. Only the answer "there is no signature" has a
//! table of its own: as a tag entry, it would claim the name for that upstream, and later upstreams would not be asked.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_access::authorization::{Permit, Standing};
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

use super::Lister;
use crate::fetch::error::{FetchError, upstream_fault};
use crate::metadata_cache::RequestKey;

#[derive(Debug, Clone)]
pub struct ReferrersList {
    /// An image index.
    pub index: Bytes,
    /// How the list was obtained.
    pub status: CacheStatus,
}

impl Lister {
    /// The referrers of `subject`, of one artifact type or of all. The list may be empty.
    ///
    /// # Errors
    /// If the upstream did not answer, because an empty list would make the image look unsigned.
    pub async fn referrers(
        &self,
        permit: &Permit,
        subject: &Digest,
        artifact_type: Option<&str>,
    ) -> Result<ReferrersList, FetchError> {
        let permit = self.resolver.permit_for_signatures(permit, subject).await;

        // Several upstreams are left only if all of them have supplied the manifest, or none has.
        let mut list = None;
        let mut status = CacheStatus::Hit;
        for view in
            permit.registry().upstreams.iter().filter(|view| permit.standing(view.upstream.id) == Standing::InOrder)
        {
            let (found, found_status) = self.referrers_at_upstream(&permit, view, subject).await?;
            status = status.or(found_status);
            if found.is_some() {
                list = found;
                break;
            }
        }
        if let (Some(index), None) = (&list, artifact_type) {
            return Ok(ReferrersList { index: index.clone(), status });
        }

        // Filtering can parse megabytes of JSON, so it runs on a blocking thread, and for only a few lists at once.
        let _slot = self.filters.take(&permit.requester().key()).await;
        let artifact_type = artifact_type.map(str::to_owned);
        let filtered = offload(move || referrers_index::union(list.as_slice(), artifact_type.as_deref())).await;
        // It does not fail on bad JSON, because the list was parsed when it was fetched.
        let index = filtered.ok().and_then(Result::ok).ok_or(FetchError::Abandoned)?;
        Ok(ReferrersList { index, status })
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
        let has_just_missed = || self.metadata.failures.get(view, &key).is_some();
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
