//! Decides when to serve the cached copy of a tag if its upstream fails or no longer has the tag.

use roadstead_proto::metadata::query::Consistency;
use roadstead_upstream::error::UpstreamAnswer;
use tracing::warn;

use super::freshness::CachedCopy;
use super::result::Resolved;
use super::tag_request::{TagRequest, TagResult};
use crate::fetch::error::FetchError;
use crate::fetch::fallthrough::unless_fetched_before;

/// If an upstream fails or no longer has a tag, answers with the stale copy from that same upstream, as long as the
/// copy may be served. Asking the next upstream instead could return another image of the same name.
pub(super) async fn with_own_copy(request: TagRequest<'_>, answer: TagResult) -> TagResult {
    let TagRequest { copies, permit, state, position, .. } = request;
    let upstream @ (view, cached) = &state.upstreams[position];
    let failure = match answer {
        Ok(UpstreamAnswer::NotHere(miss)) => Ok(miss),
        Err(error) if is_outage(&error) => Err(error),
        answer => return answer,
    };

    if cached.entry().is_some()
        && let Some(copy) = copies.usable_copy(permit, state).await
        && copy.view.upstream.id == view.upstream.id
        && !(failure.is_err() && copy.yields_to_next(copies.clock.now()))
    {
        return Ok(UpstreamAnswer::Here(serve_stale(request, copy, failure.as_ref().err())));
    }

    let was_fetched = async {
        if cached.entry().is_none() {
            copies.metadata.read_tag(upstream, permit.repository(), &state.tag, Consistency::Local).await?;
        }
        Ok(cached.entry().is_some())
    };
    unless_fetched_before(&permit.registry().upstreams, position, failure?, was_fetched).await
}

/// Logs a warning and serves the stale copy of a tag. `error` is why the upstream lookup failed, or `None` if the
/// upstream no longer has the tag.
pub(super) fn serve_stale(request: TagRequest<'_>, copy: CachedCopy, error: Option<&FetchError>) -> Resolved {
    let cause = if error.is_some() { "the upstream lookup of a tag failed" } else { "a tag no longer exists upstream" };
    warn!(
        registry = %request.permit.registry().label, repository = %request.permit.repository(), tag = %request.state.tag,
        upstream = %copy.view.label, error = error.map(FetchError::detail), "{cause}; its cached copy is served"
    );
    copy.stale(&request.state.tag, error.map_or("not-found", FetchError::reason), request.copies.clock.now())
}

/// Whether an error is an outage, as opposed to a "not found" or a refusal of the image. A stale copy may then be
/// served.
pub(super) fn is_outage(error: &FetchError) -> bool {
    error.denial().is_none() && !matches!(error, FetchError::NotFound | FetchError::Withdrawn { .. })
}
