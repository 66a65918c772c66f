//! GET and HEAD of a manifest, whole or in part.

use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, Method};
use roadstead_access::authorization::{self, ManifestPermit, Permit};
use roadstead_base::metrics::PullMetrics;
use roadstead_cache::fetch::prefetch::{Prefetcher, trigger};
use roadstead_cache::resolve::{Resolved, Resolver};
use roadstead_cache::shared_layers::SharedContent;
use roadstead_proto::image::name::Reference;
use roadstead_records::statistics::UsageLog;

use super::error::{PullError, RequestedContent};
use super::not_found_hint::{fetch_error, hint, image_name};
use super::range::{self, Selection};
use super::request::PullResponse;
use super::respond::{ResponseHead, not_modified, respond, unchanged};

/// Responds to requests for manifests.
pub(super) struct ManifestResponder<'a> {
    pub(super) resolver: &'a Resolver,
    pub(super) prefetcher: Option<&'a Arc<Prefetcher>>,
    pub(super) shared: &'a SharedContent,
    pub(super) usage: &'a UsageLog,
    pub(super) metrics: &'a PullMetrics,
}

impl ManifestResponder<'_> {
    pub(super) async fn respond(
        &self,
        permit: &Permit,
        reference: &Reference,
        method: &Method,
        headers: &HeaderMap,
    ) -> Result<PullResponse, PullError> {
        let resolved = self.resolver.manifest(permit, reference).await.map_err(|error| {
            fetch_error(permit, RequestedContent::Manifest, image_name(permit, reference), hint(permit), error)
        })?;
        self.serve(permit, reference, resolved, method, headers)
    }

    /// The response for a manifest that is already loaded.
    pub(super) fn serve(
        &self,
        permit: &Permit,
        reference: &Reference,
        resolved: Resolved,
        method: &Method,
        headers: &HeaderMap,
    ) -> Result<PullResponse, PullError> {
        let permit = authorization::decide_on_manifest(permit, self.resolver.target(reference, &resolved))
            .map_err(|denial| PullError::Denied { name: image_name(permit, reference), denial })?;
        self.render(permit, resolved, method, headers)
    }

    fn render(
        &self,
        manifest_permit: ManifestPermit<'_>,
        resolved: Resolved,
        method: &Method,
        headers: &HeaderMap,
    ) -> Result<PullResponse, PullError> {
        let permit = manifest_permit.permit();
        let entry = manifest_permit.into_entry();
        let digest = entry.reference.digest().copied();
        let manifest = resolved.manifest;
        let head = ResponseHead {
            content_headers: manifest.content_headers,
            media_type: None,
            status: resolved.status,
            size: None,
            range: None,
            immutable: digest.is_some(),
            age: resolved.age,
        };
        let response: Response = if not_modified(headers, &head.content_headers) {
            self.usage.record_revalidation(permit.group(), entry);
            unchanged(&head)
        } else if method == Method::HEAD {
            self.usage.record_revalidation(permit.group(), entry);
            respond(&head, Body::empty())
        } else {
            let size = manifest.bytes.len() as u64;
            let part = match range::requested(headers, head.content_headers.etag()) {
                None => None,
                Some(ranges) => part(ranges, size)?,
            };
            self.usage.record_download(permit.group(), entry);
            if let Some(prefetcher) = self.prefetcher {
                trigger::manifest_served(prefetcher, permit, resolved.upstream, &manifest.bytes, &manifest.first_serve);
            }
            if let Some(digest) = &digest {
                self.shared.served(permit, resolved.upstream, digest, Some(&manifest.bytes));
            }
            self.metrics.sent(part.as_ref().map_or(size, |part| part.end - part.start), resolved.status.label());
            match part {
                None => respond(&head, manifest.bytes.into()),
                Some(part) => {
                    let index = |offset| usize::try_from(offset).expect("the part is in memory");
                    // A slice would keep all bytes in memory, and count only with its own length.
                    let body = manifest.bytes[index(part.start)..index(part.end)].to_vec().into();
                    respond(&ResponseHead { size: Some(size), range: Some(part), ..head }, body)
                }
            }
        };
        Ok(PullResponse {
            is_image: manifest.is_image,
            ..PullResponse::new(response, resolved.status, Some(resolved.upstream))
        })
    }
}

/// The part that a `Range` header selects. `None` for the whole manifest, which also answers several ranges (RFC 9110 §14.2).
fn part(ranges: &str, size: u64) -> Result<Option<Range<u64>>, PullError> {
    match range::select(Some(ranges), size) {
        Ok(Selection::Part(part)) => Ok(Some(part)),
        Ok(Selection::Whole | Selection::Parts(_)) => Ok(None),
        Err(range::Unsatisfiable) => Err(PullError::Range { size }),
    }
}
