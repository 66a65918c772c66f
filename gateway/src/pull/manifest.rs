//! GET and HEAD of a manifest, whole or in part.

use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::header::WARNING;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method};
use roadstead_access::authorization::Permit;
use roadstead_cache::apply_pins_and_cooldowns::{PinsAndCooldowns, ServeError, Served};
use roadstead_cache::cooldown_downloads::HeldImages;
use roadstead_cache::fetch::prefetch::{Prefetcher, Scope};
use roadstead_cache::record_use_of_shared_layers::SharedContent;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::image::name::Reference;
use roadstead_records::statistics::UsageLog;

use super::error::{PullError, RequestedContent};
use super::metrics::PullMetrics;
use super::not_found_hint::{fetch_error, hint, image_name};
use super::range::{self, Selection};
use super::request_and_response_types::PullResponse;
use super::respond::{ResponseHead, not_modified, respond, unchanged};

/// Responds to requests for manifests.
pub(super) struct ManifestResponder<'a> {
    pub(super) pins_and_cooldowns: &'a PinsAndCooldowns,
    pub(super) held: &'a HeldImages,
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
        let other = permit.other_reference(reference);
        let reference = other.as_ref().unwrap_or(reference);
        let served = self.pins_and_cooldowns.manifest(permit, reference).await.map_err(|error| {
            let name = image_name(permit, reference);
            match error {
                ServeError::Fetch(error) => fetch_error(permit, RequestedContent::Manifest, name, hint(permit), error),
                ServeError::Refused(denial) => PullError::Denied { name, denial },
            }
        })?;
        self.render(permit, reference, served, method, headers)
    }

    /// Responds without waiting. `None` unless the manifest is fresh and in memory.
    pub(super) fn respond_from_memory(
        &self,
        permit: &Permit,
        reference: &Reference,
        head: &Parts,
    ) -> Option<Result<PullResponse, PullError>> {
        let other = permit.other_reference(reference);
        let reference = other.as_ref().unwrap_or(reference);
        let served = self.pins_and_cooldowns.in_memory(permit, reference)?;
        Some(self.render(permit, reference, served, &head.method, &head.headers))
    }

    fn render(
        &self,
        permit: &Permit,
        reference: &Reference,
        Served { resolved, is_selected, notice }: Served,
        method: &Method,
        headers: &HeaderMap,
    ) -> Result<PullResponse, PullError> {
        if is_selected {
            self.held.served(permit, reference, &resolved);
        }
        let repository = permit.repository().clone();
        let entry = EntryRef { upstream: resolved.upstream, repository, reference: reference.clone() };
        let digest = entry.reference.digest().copied();
        let manifest = resolved.manifest;
        let is_unchanged = not_modified(headers, &manifest.content_headers);
        if let Some(prefetcher) = self.prefetcher {
            let scope = if is_unchanged || method == Method::HEAD { Scope::StoredBlobs } else { Scope::AllBlobs };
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
        let mut response: Response = if is_unchanged {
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
            if let Some(digest) = &digest {
                self.shared.served(permit, resolved.upstream, digest, Some(&manifest.bytes));
            }
            self.metrics.sent(part.as_ref().map_or(size, |part| part.end - part.start), resolved.status.label());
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
        let warning = permit.notice(reference, notice.as_ref()).cloned();
        if let Some(value) = warning.as_ref().and_then(|warning| HeaderValue::from_str(warning.header()).ok()) {
            response.headers_mut().insert(WARNING, value);
        }
        Ok(PullResponse {
            is_image: manifest.is_image,
            warning,
            ..PullResponse::new(response, resolved.status, Some(resolved.upstream))
        })
    }
}

/// The part that a `Range` header selects. `None` means that the whole manifest is sent, which is also the response to
/// a request for several ranges (RFC 9110 §14.2).
fn part(ranges: &str, size: u64) -> Result<Option<Range<u64>>, PullError> {
    match range::select(Some(ranges), size) {
        Ok(Selection::Part(part)) => Ok(Some(part)),
        Ok(Selection::Whole | Selection::Parts(_)) => Ok(None),
        Err(range::Unsatisfiable) => Err(PullError::Range { size }),
    }
}
