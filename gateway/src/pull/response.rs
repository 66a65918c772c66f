//! The response that a pull's handler returns.

use std::sync::Arc;

use axum::response::Response;
use roadstead_access::authorization::{AppliedReplacement, Candidate, Candidates, RuleRefusal};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::Notice;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_records::audit::record::AuditedPull;

use super::route::with_reference;

/// The cache status of a response without content from the cache or an upstream.
pub(super) const NO_CONTENT: &str = "none";

/// A response, together with the details that the audit log and the metrics record about it.
pub(super) struct PullResponse {
    pub(super) response: Response,
    pub(super) cache: &'static str,
    /// The upstream that the content came from.
    pub(super) upstream: Option<UpstreamId>,
    pub(super) is_image: bool,
    /// Why the pull failed.
    pub(super) cause: Option<String>,
    /// The host that a mirror request has named, if no upstream stands for it.
    pub(super) unknown_host: Option<Box<str>>,
    pub(super) refusal: Option<Box<RuleRefusal>>,
    /// The text of the response's `Warning` header.
    pub(super) warning: Option<Notice>,
    /// For a redirect to the object store, the number of bytes that the client will read there. Otherwise 0.
    pub(super) redirected_bytes: u64,
    pub(super) other_image: Option<OtherImage>,
}

impl PullResponse {
    pub(super) fn new(response: Response, status: CacheStatus, upstream: Option<UpstreamId>) -> Self {
        Self { cache: status.label(), upstream, ..Self::without_content(response) }
    }

    pub(super) fn without_content(response: Response) -> Self {
        Self {
            response,
            cache: NO_CONTENT,
            upstream: None,
            is_image: false,
            cause: None,
            unknown_host: None,
            refusal: None,
            warning: None,
            redirected_bytes: 0,
            other_image: None,
        }
    }
}

/// The image that was served in place of the requested one: a rule's replacement, or the official image
/// `library/<name>`.
pub(super) struct OtherImage {
    repository: RepositoryName,
    reference: Option<Reference>,
    pub(super) replaced: Option<Arc<AppliedReplacement>>,
    /// The full name, if the pull has failed.
    pub(super) name: Option<FullName>,
}

impl OtherImage {
    /// Describes `candidate`, unless it is the name as the client wrote it.
    pub(super) fn of(candidates: &Candidates, candidate: &Candidate) -> Option<Self> {
        let repository = candidate.permit.repository();
        if candidate.replaced.is_none() && *repository == candidates.request.repository {
            return None;
        }

        Some(Self {
            repository: repository.clone(),
            reference: candidate.reference.clone(),
            replaced: candidate.replaced.clone(),
            name: None,
        })
    }

    /// Rewrites the audit record to name the served image. If a rule replaced the image, the record also keeps the
    /// requested name.
    pub(super) fn rename(self, pull: &mut AuditedPull) {
        pull.requested =
            self.replaced.map(|replaced_by| with_reference(&replaced_by.original, Some(&pull.reference)).into());
        pull.repository = self.repository;
        pull.name = self.name;
        if let Some(reference) = self.reference {
            pull.reference = reference;
        }
    }
}
