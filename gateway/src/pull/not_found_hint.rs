//! Builds the error for content that no upstream could serve. It names the rule that blocked the pull, or suggests a
//! correction.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::StatusCode;
use roadstead_access::authorization::{Candidate, Candidates, Restriction, written_name};
use roadstead_cache::fetch::error::FetchError;
use roadstead_cache::resolve::ServeError;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::error::ErrorCode;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::records::story::{Cause, Step, StepKind};
use roadstead_proto::text::{list, shell_word};
use roadstead_upstream::error::UpstreamFault;

use super::error::{Hint, PullError, RequestedContent};
use super::route::{Operation, Pull};

/// The error for a pull whose last candidate has failed. If a rule excluded an upstream, the error names the rule.
pub(super) fn pull_error(
    snapshot: &Snapshot,
    pull: &Pull,
    candidates: &Candidates,
    candidate: &Candidate,
    error: ServeError,
) -> PullError {
    let content = match pull.operation {
        Operation::Manifest(_) => RequestedContent::Manifest,
        Operation::Blob(_) => RequestedContent::Blob,
        Operation::Tags(_) => RequestedContent::Tags,
        Operation::Referrers { .. } => RequestedContent::Referrers,
    };
    let name = match &candidate.replaced {
        Some(replaced) => {
            format!("{} (which replaces {} because of a rule)", candidate.tagged_name(), replaced.original)
        }
        None => pull.name(candidate.permit.repository()),
    };
    let error = match error {
        ServeError::Fetch(error) => error,
        ServeError::Refused(denial) => return PullError::Denied { name, denial },
        ServeError::Range { size } => return PullError::Range { size },
    };

    let last = candidate.permit.registry().upstreams.last().map(|view| &view.upstream.settings.name);
    // The last upstream sent a 404, but possibly from a proxy in front of it, so it counted as a failure. The client
    // still gets a 404. Referrers requests are the exception: there, a 404 would mean that Roadstead has no referrers
    // API.
    if content != RequestedContent::Referrers
        && let FetchError::Upstream { upstream, fault: UpstreamFault::Status { status, .. } } = &error
        && *status == StatusCode::NOT_FOUND
        && last == Some(upstream)
    {
        return PullError::UnprovenNotFound { content, name, error };
    }

    let has_hint =
        matches!(content, RequestedContent::Manifest | RequestedContent::Tags) && candidate.replaced.is_none();
    // Clients that look for an image's signatures carry on after a 404, but fail the whole pull after a 403.
    if let Some(denial) = &candidates.denial
        && error.code() == ErrorCode::NotFound
        && !is_signature(candidate)
    {
        return PullError::Denied { name, denial: Arc::clone(denial) };
    }

    let mut hints = Vec::new();
    if let FetchError::Deleted { upstream, digest } = &error {
        hints.push(stored_image(&name, upstream, digest));
        hints.extend(source_hint(snapshot, candidates));
    } else if has_hint {
        if let Some(correction) = correction(snapshot, candidates, candidate) {
            hints.push(correction);
        } else {
            hints.extend(missing_host(candidates, candidate));
            hints.extend(search_hint(candidates, candidate));
        }
        hints.extend(may_be_private(candidate).then_some(Hint::MayBePrivate));
    }
    PullError::Fetch { content, name, hints: hints.into(), stale_limit: None, error }
}

/// Names the commands that serve the stored image of a deleted tag again.
fn stored_image(name: &str, upstream: &str, digest: &Digest) -> Hint {
    Hint::Correction(format!(
        "its image is still stored: serve it again with `roadstead image pin {name} {digest} --reason deleted`, or, if the \
         upstream has lost everything, run `roadstead upstream update {} --on-not-found stale`",
        shell_word(upstream)
    ))
}

/// Says that the name's source has kept other upstreams from being asked. Its host may be internal, so it is not named.
fn source_hint(snapshot: &Snapshot, candidates: &Candidates) -> Option<Hint> {
    let Some(Restriction::Source(host)) = &candidates.restriction else { return None };
    let mut asked = candidates.all().iter().flat_map(|candidate| &candidate.permit.registry().upstreams);
    let source = asked.find(|view| view.host == *host)?;
    Some(Hint::Correction(format!(
        "this repository comes from upstream `{}`, so not all upstreams were searched; check the tag there, or, only if \
         you have moved the repository to another upstream, run `roadstead image forget-source {} --registry {}`",
        source.upstream.settings.name,
        candidates.request.repository,
        snapshot.registry_argument(candidates.registry.registry.id)
    )))
}

/// Registries answer for a private image as they do for one that does not exist. Only Docker Hub's official images are
/// known to be public.
fn may_be_private(candidate: &Candidate) -> bool {
    let repository = candidate.permit.repository();
    !repository.has_one_segment() && !repository.as_str().starts_with("library/") && !is_signature(candidate)
}

fn is_signature(candidate: &Candidate) -> bool {
    candidate.tag().is_some_and(|tag| tag.subject().is_some())
}

/// Names an owner of the name or a mistake in the client's configuration, either of which makes other hints pointless.
fn correction(snapshot: &Snapshot, candidates: &Candidates, candidate: &Candidate) -> Option<Hint> {
    let repository = candidate.permit.repository();
    if let Some(owner) = candidate.permit.registry().upstreams.iter().find(|view| view.policy.owns(repository)) {
        return Some(Hint::Correction(format!(
            "upstream `{}` owns this name, so no other upstream was tried",
            owner.upstream.settings.name
        )));
    }

    let request = &candidates.request;
    if let Some(hint) = source_hint(snapshot, candidates) {
        return Some(hint);
    }

    if let Some((first, rest)) = repository.as_str().split_once('/') {
        // containerd appends `/v2` to the address of a mirror, unless `override_path` is set.
        if first == "v2" {
            return Some(Hint::Correction(format!(
                "did you mean {rest}? The registry address in the client's configuration must not contain /v2"
            )));
        }

        if request.is_to_mirror
            && let Some(host) = &request.host
            && let Some(id) = snapshot.prefixes.get(first)
            && let Some(view) = snapshot.registries.get(id)
            && view.registry.group == candidate.permit.group()
        {
            return Some(Hint::Correction(format!(
                "if `{first}` is meant as a prefix, give the mirror the path /v2/{first}/{host}"
            )));
        }
    }
    None
}

/// Suggests Docker Hub's official image, or names an upstream that the search has skipped.
fn search_hint(candidates: &Candidates, candidate: &Candidate) -> Option<Hint> {
    let repository = candidate.permit.repository();
    let request = &candidates.request;
    let considered = match &request.host {
        Some(host) => candidates.registry.for_host(host.as_str(), repository)?.0,
        None => &candidates.registry,
    };

    // Only the docker client expands `alpine` to `library/alpine`. If the request names Docker Hub as its host, the
    // name has already been expanded.
    if request.host.is_none()
        && let Some(official) = candidates.registry.suggested_official_name(repository)
    {
        return Some(Hint::Correction(format!(
            "Docker Hub's official images are under library/: did you mean {official}?"
        )));
    }

    let owner = &considered.upstreams.iter().find(|view| view.policy.excludes(repository))?.upstream.settings;
    let text = format!("upstream `{}` was skipped, because its `owns` setting does not include this name", owner.name);
    let is_decisive = candidate.permit.registry().upstreams.is_empty();
    Some(if is_decisive { Hint::Correction(text) } else { Hint::SkippedUpstream(text) })
}

/// Suggests adding the host of an upstream that is asked only for names with its host.
fn missing_host(candidates: &Candidates, candidate: &Candidate) -> Option<Hint> {
    let repository = candidate.permit.repository();
    // Names under `library/` are Docker Hub's official images, so another host would not help.
    if candidates.request.host.is_some() || repository.as_str().starts_with("library/") {
        return None;
    }

    let registry = &candidates.registry;
    let others = registry.upstreams.iter().filter(|view| view.upstream.settings.needs_host());
    let mut names = others.filter_map(|view| written_name(registry, &view.full_name(repository)));
    let name = names.find(|name| name != repository)?;
    Some(Hint::Correction(format!("for images from other registries, include the host in the name, as in {name}")))
}

/// The step that sums up why no upstream has delivered the content. It says what the upstreams have answered, according
/// to the `traced` steps of the request.
pub(super) fn not_found_step(content: RequestedContent, hints: &[Hint], traced: &[Step]) -> Step {
    let mut denials: Vec<&Step> = traced.iter().filter(|step| step.kind == StepKind::NoAccess).collect();
    denials.sort_by_key(|step| &step.upstream);
    denials.dedup_by_key(|step| step.upstream.clone());
    let misses = traced.iter().filter(|step| step.kind == StepKind::Fetch && step.cause.is_none());

    let what = if content == RequestedContent::Blob { "this layer" } else { "this image" };
    let denied = upstream_names(denials.iter().copied());
    let missing = upstream_names(misses);
    let mut text = match (denied, missing) {
        (Some(denied), Some(missing)) => {
            format!("Access to {what} was denied by {denied}, and it is missing at {missing}")
        }
        (Some(denied), None) => format!("Access to {what} was denied by {denied}"),
        (None, Some(missing)) => format!("Roadstead asked {missing}, but {what} does not exist there"),
        (None, None) => format!("No upstream has {what}"),
    };
    for hint in hints {
        if let Hint::Correction(correction) = hint {
            text = format!("{text}; {correction}");
        }
    }
    if !text.ends_with('?') {
        text.push('.');
    }

    let step = Step::failure(Cause::NotFound, text);
    match denials[..] {
        [denial] => step.with_upstream(denial.upstream.as_deref()).with_explanation(denial.explanation.as_ref()),
        _ => step,
    }
}

/// Names the upstreams of `steps`, as in "upstreams `a` and `b`". `None` if there are none.
fn upstream_names<'a>(steps: impl Iterator<Item = &'a Step>) -> Option<String> {
    let names: BTreeSet<&str> = steps.filter_map(|step| step.upstream.as_deref()).collect();
    let names: Vec<String> = names.into_iter().map(|name| format!("`{name}`")).collect();
    match &names[..] {
        [] => None,
        [name] => Some(format!("upstream {name}")),
        _ => Some(format!("upstreams {}", list(&names))),
    }
}
