//! GET and HEAD of a manifest, whole or in part.

use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use http::header::WARNING;
use http::request::Parts;
use http::{HeaderValue, Method};
use roadstead_access::authorization::{Candidate, Candidates};
use roadstead_cache::admission::Served;
use roadstead_cache::fetch::error::FetchError;
use roadstead_cache::fetch::prefetch::{PrefetchScope, Prefetcher};
use roadstead_cache::pulls::Pulls;
use roadstead_cache::resolve::ServeError;
use roadstead_cache::shared_content::SharedContent;
use roadstead_cache::warm_up::NewerImages;
use roadstead_records::statistics::UsageLog;

use super::metrics::PullMetrics;
use super::range::{self, Selection};
use super::respond::{ResponseHead, not_modified, respond, unchanged};
use super::response::{OtherImage, PullResponse};

/// Responds to requests for manifests.
pub(crate) struct ManifestResponder {
    pub(crate) newer_images: NewerImages,
    /// `None` if prefetching is off.
    pub(crate) prefetcher: Option<Arc<Prefetcher>>,
    pub(crate) pulls: Arc<Pulls>,
    pub(crate) shared: Arc<SharedContent>,
    pub(crate) usage: Arc<UsageLog>,
    pub(crate) metrics: PullMetrics,
}

impl ManifestResponder {
    pub(super) fn respond(
        &self,
        candidates: &Candidates,
        candidate: &Candidate,
        served: Served,
        Parts { method, headers, .. }: &Parts,
    ) -> Result<PullResponse, ServeError> {
        self.newer_images.served(served.previous.as_deref().unwrap_or(candidate), &served);

        let Served { resolved, notice, previous, .. } = served;
        let candidate = previous.as_deref().unwrap_or(candidate);
        let permit = &candidate.permit;
        let reference = candidate.reference.as_ref().ok_or(FetchError::NotFound)?;

        let entry = permit.entry(resolved.upstream, reference.clone());
        let digest = entry.reference.digest().copied();
        let is_unchanged = not_modified(headers, &resolved.manifest.content_headers);
        let is_revalidation = is_unchanged || method == Method::HEAD;
        let counts_as_use = candidates.worker_check.is_none();
        let mut needs_layers = !is_revalidation;
        if counts_as_use {
            self.pulls.manifest_resolved(permit, &resolved);
            needs_layers = needs_layers && self.pulls.manifest_downloaded(permit, reference, &resolved);
        }

        let manifest = resolved.manifest;
        if let Some(prefetcher) = &self.prefetcher {
            let scope = if needs_layers { PrefetchScope::AllBlobs } else { PrefetchScope::StoredBlobs };
            prefetcher.manifest_served(permit, resolved.upstream, &manifest, scope);
        }

        let head = ResponseHead {
            content_headers: manifest.content_headers,
            media_type: None,
            status: resolved.status,
            size: None,
            range: None,
            immutable: digest.is_some(),
            age: resolved.age,
        };
        let mut response = if is_revalidation {
            if counts_as_use {
                self.usage.record_revalidation(permit.group(), entry);
            }
            if is_unchanged { unchanged(&head) } else { respond(&head, Body::empty()) }
        } else {
            let size = manifest.bytes.len() as u64;
            let part = match range::requested(headers, head.content_headers.etag()) {
                None => None,
                Some(ranges) => selected_part(ranges, size)?,
            };

            if counts_as_use {
                self.usage.record_download(permit.group(), entry);
            }
            if let Some(digest) = &digest {
                self.shared.served(permit, resolved.upstream, digest, Some(&manifest.bytes));
            }

            let sent_bytes = part.as_ref().map_or(size, |part| part.end - part.start);
            self.metrics.sent(sent_bytes, resolved.status.label());

            match part {
                None => respond(&head, manifest.bytes.into()),
                Some(part) => {
                    let index = |offset| usize::try_from(offset).expect("the part is in memory");
                    // The range is copied. A `Bytes::slice` would keep the whole manifest in memory, while only the
                    // length of the slice counts against the memory limit.
                    let body = manifest.bytes[index(part.start)..index(part.end)].to_vec().into();
                    respond(&ResponseHead { size: Some(size), range: Some(part), ..head }, body)
                }
            }
        };

        let warning = candidate.notice(resolved.upstream, notice.as_ref()).cloned();
        if let Some(warning) = &warning
            && let Ok(value) = HeaderValue::from_bytes(warning.header().as_bytes())
        {
            response.headers_mut().insert(WARNING, value);
        }

        Ok(PullResponse {
            is_image: manifest.is_image,
            warning,
            other_image: OtherImage::of(candidates, candidate),
            ..PullResponse::new(response, resolved.status, Some(resolved.upstream))
        })
    }
}

/// The part that a `Range` header selects. `None` means that the whole manifest is sent, which is also the response to
/// a request for several ranges (RFC 9110 §14.2).
fn selected_part(ranges: &str, size: u64) -> Result<Option<Range<u64>>, ServeError> {
    match range::select(Some(ranges), size) {
        Ok(Selection::Part(part)) => Ok(Some(part)),
        Ok(Selection::Whole | Selection::Parts(_)) => Ok(None),
        Err(range::Unsatisfiable) => Err(ServeError::Range { size }),
    }
}
