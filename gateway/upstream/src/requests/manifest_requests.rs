//! Requests for manifests of an upstream.

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, ETAG};
use http::{HeaderMap, HeaderValue, StatusCode};
use roadstead_base::headers::content_headers::DOCKER_CONTENT_DIGEST;
use roadstead_base::oci::manifest;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::{Algorithm, Digest};
use roadstead_proto::image::media_type::{MANIFEST_ACCEPT, MediaType};
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::limits;

pub use super::send::KnownMiss;
use super::send::UpstreamRequest;
use crate::client::UpstreamClient;
use crate::error::{Result, UpstreamAnswer, UpstreamDenial, UpstreamFault, UpstreamMiss};
use crate::protocol::deadline::Deadline;
use crate::protocol::headers::header;
use crate::protocol::response_body::read_verifiable_body;
use crate::request_kind::{Purpose, RequestKind};

/// Longest upstream `ETag` that is recorded.
const UPSTREAM_ETAG_MAX: usize = 256;

/// A manifest as the upstream sent it.
#[derive(Debug, Clone)]
pub struct FetchedManifest {
    /// The body of the manifest, exactly as it was received.
    pub bytes: Bytes,
    /// The digest that the gateway has computed from the received bytes.
    pub digest: Digest,
    /// The media type from the upstream's `Content-Type` header, or else from the manifest's own content. It may be
    /// unknown.
    pub media_type: MediaType,
    /// The upstream's `ETag`.
    pub etag: Option<String>,
}

/// The result of a HEAD request for a manifest.
#[derive(Debug, Clone)]
pub struct ManifestHead {
    /// The digest, if the upstream sends one.
    pub digest: Option<Digest>,
    /// The upstream's `ETag`.
    pub etag: Option<String>,
}

/// What the gateway already knows about the manifest that it sends a HEAD request for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Known {
    /// Whether the pull can be answered from the cache if the request fails. The request is then a revalidation: it
    /// gets a second attempt beside it if it is overdue, and gives way at a rate limit.
    pub has_fallback: bool,
    pub miss: Option<KnownMiss>,
}

/// Fetches a manifest, reads it to its end and hashes it. If the body breaks off, the manifest is requested once more,
/// as containerd would do.
pub async fn get(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    reference: &Reference,
    purpose: Purpose,
    deadline: &Deadline,
) -> Result<UpstreamAnswer<FetchedManifest>> {
    let request = build_request(RequestKind::ManifestGet, purpose, repository, reference, deadline);
    match get_once(client, view, &request, reference, deadline).await {
        Err(fault) if fault.is_broken_connection() && request.has_found_content() => {
            get_once(client, view, &request, reference, deadline).await
        }
        answer => answer,
    }
}

async fn get_once(
    client: &UpstreamClient,
    view: &UpstreamView,
    request: &UpstreamRequest<'_>,
    reference: &Reference,
    deadline: &Deadline,
) -> Result<UpstreamAnswer<FetchedManifest>> {
    let response = match request.send(client, view).await? {
        UpstreamAnswer::Here(response) => response,
        UpstreamAnswer::NotHere(not_here) => return Ok(UpstreamAnswer::NotHere(not_here)),
    };
    if response.status != StatusCode::OK {
        return Err(UpstreamFault::of_status(response.status, None));
    }

    let stated_digest: Option<Digest> =
        header(&response.headers, &DOCKER_CONTENT_DIGEST).and_then(|text| text.parse().ok());
    let etag = etag(&response.headers);
    let content_type = header(&response.headers, &CONTENT_TYPE).and_then(|text| text.parse().ok());

    let known_digest = reference.digest().or(stated_digest.as_ref());
    let is_complete = |bytes: &[u8]| known_digest.is_some_and(|known| Digest::of(known.algorithm(), bytes) == *known);
    let read = read_verifiable_body(response, client.buffer(view), limits::MANIFEST_MAX_BYTES, "manifest", is_complete);
    let bytes = tokio::time::timeout(deadline.remaining(), read).await.unwrap_or_else(|_| Err(deadline.over()));
    let bytes = bytes.inspect_err(|fault| {
        if request.is_failure(fault) {
            client.health.record_error(view, fault);
        }
    })?;
    client.metrics.received(view.upstream.id, bytes.len() as u64);
    if manifest::is_signed_schema_1(&bytes) {
        return Err(UpstreamFault::Denied(Box::new(signed_schema_1())));
    }

    let damaged = |cause: String| {
        let fault = UpstreamFault::Damaged(cause);
        client.record_damage(view, request.hash(view), &deadline.initiator(), &fault);
        fault
    };
    // The body is checked against the upstream's `Docker-Content-Digest`. Clients cannot do that themselves, because
    // they see only the digest that the gateway computes.
    if let Some(stated_digest) = stated_digest
        && Digest::of(stated_digest.algorithm(), &bytes) != stated_digest
    {
        return Err(damaged("the manifest does not match its Docker-Content-Digest header".to_owned()));
    }

    // The digest is computed with the algorithm that the request or the registry used. Revalidation compares it with
    // the registry's digest, so the algorithms must match.
    let algorithm = known_digest.map_or(Algorithm::Sha256, Digest::algorithm);
    let digest = Digest::of(algorithm, &bytes);
    if let Some(expected) = reference.digest()
        && digest != *expected
    {
        return Err(damaged(format!("the manifest has digest {digest}, expected {expected}")));
    }

    // A body that is not a manifest is never accepted. In a request by digest, the digest has matched, so it names a
    // blob and the result is "not found". In a request by tag, the body may be a sign-in page with status 200, which is
    // an error.
    if !manifest::is_document(&bytes) {
        return if reference.digest().is_some() {
            Ok(UpstreamAnswer::NotHere(UpstreamMiss::NOT_FOUND))
        } else {
            Err(UpstreamFault::bad_answer("the response for a tag is not a manifest"))
        };
    }

    // GitLab answers a request for the referrers fallback tag `sha256-<digest>` with the image of that digest, and not
    // with a list of its referrers. This is treated as "not found".
    if reference.tag().and_then(Tag::subject) == Some(digest) {
        return Ok(UpstreamAnswer::NotHere(UpstreamMiss::NOT_FOUND));
    }

    let media_type: MediaType = content_type.unwrap_or_else(|| manifest::media_type(&bytes));
    Ok(UpstreamAnswer::Here(FetchedManifest { bytes, digest, media_type, etag }))
}

/// Sends a HEAD request for a manifest.
pub async fn head(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    reference: &Reference,
    deadline: &Deadline,
) -> Result<UpstreamAnswer<ManifestHead>> {
    head_again(client, view, repository, reference, Known::default(), deadline).await
}

/// Sends a HEAD request for a manifest that the upstream has been asked for before.
pub async fn head_again(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    reference: &Reference,
    known: Known,
    deadline: &Deadline,
) -> Result<UpstreamAnswer<ManifestHead>> {
    let kind = if known.has_fallback { RequestKind::Revalidation } else { RequestKind::ManifestHead };
    let mut request = build_request(kind, Purpose::Pull, repository, reference, deadline);
    request.known_miss = known.miss;
    match request.send(client, view).await {
        Ok(UpstreamAnswer::Here(response)) => {
            let digest = header(&response.headers, &DOCKER_CONTENT_DIGEST).and_then(|text| text.parse().ok());
            Ok(UpstreamAnswer::Here(ManifestHead { digest, etag: etag(&response.headers) }))
        }
        Ok(UpstreamAnswer::NotHere(not_here)) => Ok(UpstreamAnswer::NotHere(not_here)),
        Err(fault) if request.needs_get(&fault) => Ok(UpstreamAnswer::Here(ManifestHead { digest: None, etag: None })),
        Err(fault) => Err(fault),
    }
}

fn build_request<'a>(
    kind: RequestKind,
    purpose: Purpose,
    repository: &'a RepositoryName,
    reference: &Reference,
    deadline: &'a Deadline,
) -> UpstreamRequest<'a> {
    let mut request = UpstreamRequest::new(kind, repository, format!("manifests/{reference}"), deadline);
    request.headers.insert(ACCEPT, HeaderValue::from_static(MANIFEST_ACCEPT));
    let is_signature = reference.tag().is_some_and(|tag| tag.subject().is_some());
    request.purpose = if is_signature && purpose == Purpose::Pull { Purpose::Optional } else { purpose };
    request
}

fn etag(headers: &HeaderMap) -> Option<String> {
    header(headers, &ETAG).filter(|etag| etag.len() <= UPSTREAM_ETAG_MAX).map(str::to_owned)
}

/// The refusal of a signed schema 1 manifest. Its digest covers only the payload without the signatures, so it cannot
/// be verified by hashing the received bytes.
fn signed_schema_1() -> UpstreamDenial {
    UpstreamDenial {
        status: StatusCode::UNSUPPORTED_MEDIA_TYPE,
        code: "UNSUPPORTED".to_owned(),
        message:
            "the upstream has a signed schema 1 manifest, a format that Roadstead does not serve: push the image again \
                  with a current client"
                .to_owned(),
    }
}
