//! Builds the error for content that no upstream could serve. It names the rule that blocked the pull, or suggests a
//! correction.

use std::sync::Arc;

use http::StatusCode;
use roadstead_access::authorization::Permit;
use roadstead_cache::fetch::error::FetchError;
use roadstead_proto::error::ErrorCode;
use roadstead_proto::image::name::Reference;
use roadstead_upstream::error::UpstreamFault;

use super::error::{PullError, RequestedContent};
use super::route::full_name;

/// The error for a pull that no upstream could serve. If a rule excluded an upstream, the error names the rule.
pub(super) fn fetch_error(
    permit: &Permit,
    content: RequestedContent,
    name: String,
    hint: Option<String>,
    error: FetchError,
) -> PullError {
    let last = permit.registry().upstreams.last().map(|view| &view.upstream.settings.name);
    // The last upstream sent a 404, but possibly from a proxy in front of it, so it counted as a failure. The client
    // still gets a 404. Referrers requests are the exception: there, a 404 would mean that Roadstead has no referrers
    // API.
    if content != RequestedContent::Referrers
        && let FetchError::Upstream { upstream, fault: UpstreamFault::Status { status, .. } } = &error
        && (*status, Some(upstream)) == (StatusCode::NOT_FOUND, last)
    {
        return PullError::UnprovenNotFound { content, name, error };
    }
    match permit.denial() {
        Some(denial) if error.code() == ErrorCode::NotFound => PullError::Denied { name, denial: Arc::clone(denial) },
        _ => PullError::Fetch { content, name, hint, error },
    }
}

pub(super) fn image_name(permit: &Permit, reference: &Reference) -> String {
    let name = full_name(permit.repository(), reference);
    match permit.replaced() {
        Some(replaced) => format!("{name} (which a rule of the registry puts in place of {})", replaced.repository),
        None => name,
    }
}

/// Suggests why an image was not found. For example, only the docker client expands `alpine` to `library/alpine`, which
/// is the name that Docker Hub uses.
pub(super) fn hint(permit: &Permit) -> Option<String> {
    let owner = permit.registry().upstreams.iter().find(|view| view.policy.owns(permit.repository()));
    if let Some(owner) = owner {
        return Some(format!(
            "upstream `{}` owns this name, so that no other upstream is asked",
            owner.upstream.settings.name
        ));
    }
    let upstreams = &permit.registry().upstreams;
    let has_hub = upstreams.iter().any(|view| view.upstream.settings.is_docker_hub());
    // An upstream without the setting `stands_for` does not say which registry it mirrors, so it may mirror Docker Hub.
    let may_have_hub =
        permit.other_owner().is_none() && upstreams.iter().any(|view| view.upstream.settings.stands_for.is_none());
    let repository = permit.repository();
    if let Some(name) = repository.as_str().strip_prefix("v2/") {
        // A repository name that begins with `v2/` suggests a mirror address that ends in `/v2`. containerd appends
        // another `/v2`, unless `override_path` is set.
        return Some(format!(
            "did you mean {name}? The registry address in the configuration of the client must not contain /v2"
        ));
    }
    if (has_hub || may_have_hub) && repository.has_one_segment() && permit.replaced().is_none() {
        return Some(format!(
            "the official images of Docker Hub are under library/: did you mean library/{repository}?"
        ));
    }
    let name = &permit.other_owner()?.upstream.settings.name;
    Some(format!("upstream `{name}` was not asked, because its setting `owns` does not include this name"))
}
