//! Checks what clients received: the right content, a clear refusal or an interruption, and each failure with a cause.
//! Pure.

use super::observed::{BodyEnd, ClientRequest, Object, Observed, Phase, ReceivedAnswer, RequestOutcome, RequestResult};
use super::scenario::{AuthPlan, EventKind, Scenario};
use crate::image::Image;
use crate::registry::{Effect, Kind, LoggedRequest};
use crate::storm::verdict::{Rule, Verdict};

/// The end of a blob that the gateway holds back until the digest is verified (`VERIFY_HOLD_BACK` in the gateway's
/// limits).
const HELD_BACK: u64 = 64 * 1024;

/// Statuses that may refuse a pull.
const ERROR_STATUSES: [u16; 6] = [404, 416, 429, 502, 503, 504];

struct AnswerChecker<'a> {
    scenario: &'a Scenario,
    images: &'a [Image],
    upstream_requests: &'a [LoggedRequest],
}

/// The content that the client should have received.
struct ExpectedContent<'a> {
    digest: &'a str,
    /// Size of the whole object.
    size: u64,
}

pub(super) fn judge_answers(scenario: &Scenario, images: &[Image], observed: &Observed, verdict: &mut Verdict) {
    let checker = AnswerChecker { scenario, images, upstream_requests: &observed.upstream_requests };
    for result in &observed.answers {
        checker.check(result, verdict);
    }
}

impl AnswerChecker<'_> {
    fn expected_content(&self, request: &ClientRequest) -> ExpectedContent<'_> {
        let image = &self.images[request.image];
        match request.object {
            Object::Tag | Object::Manifest => {
                ExpectedContent { digest: image.digest(), size: image.manifest().bytes().len() as u64 }
            }
            Object::Blob(number) => {
                let blob = image.blobs().nth(number).expect("the scenario only requests existing blobs");
                ExpectedContent { digest: blob.digest(), size: blob.size() }
            }
        }
    }

    fn check(&self, result: &RequestResult, verdict: &mut Verdict) {
        let describe = |reason: &str| format!("{reason}: {result:?}");
        match &result.outcome {
            RequestOutcome::Hung { .. } => verdict.add(Rule::Hung, describe("the request timed out")),
            RequestOutcome::NoAnswer(_) => {
                verdict.summary.aborted += 1;
                if !self.may_be_interrupted(&result.request) {
                    verdict.add(
                        Rule::UnexplainedFailure,
                        describe("the connection was closed before an answer, without a fault"),
                    );
                }
            }
            RequestOutcome::Answer(answer) if (200..300).contains(&answer.status) => {
                self.check_body(result, answer, verdict)
            }
            RequestOutcome::Answer(answer) => self.check_error(result, answer, verdict),
        }
    }

    fn check_body(&self, result: &RequestResult, answer: &ReceivedAnswer, verdict: &mut Verdict) {
        let describe = |reason: &str| format!("{reason}: {result:?}");
        let content = self.expected_content(&result.request);
        // The gateway cannot detect a wrong size before the upstream's body has ended. The whole answer must not end
        // cleanly then.
        let was_misled = (answer.end != BodyEnd::Clean || answer.status == 206) && self.has_wrong_size(&result.request);
        if let Some(reason) = wrong_headers(&result.request, answer, &content).filter(|_| !was_misled) {
            verdict.add(Rule::WrongHeaders, describe(reason));
        }
        let start = result.request.range.filter(|_| answer.status == 206).map_or(0, |(first, _)| first);
        let expected = match result.request.range.filter(|_| answer.status == 206) {
            Some((first, last)) => last.min(content.size - 1) + 1 - first,
            None => content.size,
        };
        let reached = start + answer.received;
        match (&answer.end, answer.first_wrong) {
            (_, Some(at)) if !self.is_corrupted_at(&content, start + at) => {
                verdict.add(Rule::WrongBytes, describe("a byte differs from the one that the upstream sent"));
            }
            // A byte that the upstream corrupted may reach a client, but then the end of the blob must not.
            (_, Some(_)) if reached + HELD_BACK > content.size => {
                verdict.add(Rule::WrongBytes, describe("the end of a corrupt blob was not held back"));
            }
            (BodyEnd::Clean, Some(_)) if answer.status == 200 => {
                verdict.add(Rule::WrongBytes, describe("a corrupt body ended cleanly"));
            }
            (BodyEnd::Clean, Some(_)) => verdict.summary.unverified_parts += 1,
            (BodyEnd::Clean, None) if !result.request.head && answer.received != expected => {
                verdict.add(Rule::WrongBytes, describe("an incomplete body ended cleanly"));
            }
            (BodyEnd::Clean, None) => verdict.summary.completed += 1,
            (BodyEnd::Broken(_), _) => {
                verdict.summary.aborted += 1;
                if !self.may_be_interrupted(&result.request) {
                    verdict.add(Rule::UnexplainedFailure, describe("the body was interrupted without a fault"));
                }
            }
            (BodyEnd::Left, _) => verdict.summary.left += 1,
        }
    }

    fn check_error(&self, result: &RequestResult, answer: &ReceivedAnswer, verdict: &mut Verdict) {
        let describe = |reason: &str| format!("{reason}: {result:?}");
        verdict.summary.refused += 1;
        if !ERROR_STATUSES.contains(&answer.status) {
            verdict.add(Rule::InvalidError, describe("unexpected error status"));
        }
        // An answer to HEAD has no body.
        if !result.request.head && (answer.error_code.is_none() || answer.end != BodyEnd::Clean) {
            verdict.add(Rule::InvalidError, describe("the body is not an OCI error"));
        }
        if ![404, 416].contains(&answer.status) && !answer.has_retry_after {
            verdict.add(Rule::InvalidError, describe("Retry-After is missing"));
        }
        if !self.may_be_refused(&result.request, answer.status) {
            verdict.add(Rule::UnexplainedFailure, describe("the request failed without a fault that explains it"));
        }
    }

    /// Whether the upstream has corrupted this byte of the blob.
    fn is_corrupted_at(&self, content: &ExpectedContent<'_>, offset: u64) -> bool {
        self.requests_for(content.digest).any(|logged| {
            logged.effects.iter().any(|effect| matches!(effect, Effect::Corrupt { at } if *at == offset))
                && logged.part.contains(&offset)
        })
    }

    /// Upstream requests for a digest or tag.
    fn requests_for<'b>(&'b self, reference: &'b str) -> impl Iterator<Item = &'b LoggedRequest> {
        self.upstream_requests.iter().filter(move |logged| logged.reference.as_deref() == Some(reference))
    }

    /// Upstream requests for the object of this client request.
    fn requests_for_object_of<'b>(&'b self, request: &'b ClientRequest) -> impl Iterator<Item = &'b LoggedRequest> {
        let plan = &self.scenario.images[request.image];
        let digest = self.expected_content(request).digest;
        let manifest = !matches!(request.object, Object::Blob(_));
        self.upstream_requests.iter().filter(move |logged| match logged.reference.as_deref() {
            Some(reference) if reference == digest => true,
            Some(reference) => {
                manifest && reference == plan.tag && logged.repository.as_ref() == Some(&plan.repository)
            }
            // Without a token there is no request for the object itself.
            None => logged.kind == Kind::Token,
        })
    }

    fn has_wrong_size(&self, request: &ClientRequest) -> bool {
        let is_wrong_size = |effect: &Effect| matches!(effect, Effect::WrongLength { .. } | Effect::Garbage);
        self.requests_for_object_of(request).any(|logged| logged.effects.iter().any(is_wrong_size))
    }

    /// The gateway requests another redirect if one has expired, and gives up if that one has expired too.
    fn two_redirects_expired(&self, request: &ClientRequest) -> bool {
        self.requests_for_object_of(request)
            .filter(|logged| logged.kind == Kind::CdnGet && logged.status == Some(403))
            .count()
            >= 2
    }

    /// The gateway gives up if two consecutive tokens expire before they are used.
    fn two_tokens_expired(&self, request: &ClientRequest) -> bool {
        let refused = self.requests_for_object_of(request).filter(|logged| logged.status == Some(401)).count();
        // The first 401 is the challenge.
        has_expiring_tokens(self.scenario) && refused >= 3
    }

    /// For a HEAD of a blob, the gateway asks whether the digest is a manifest. The circuit breaker of manifests can refuse that.
    fn manifests_failed_for_head(&self, request: &ClientRequest) -> bool {
        let manifests = self
            .upstream_requests
            .iter()
            .filter(|logged| matches!(logged.kind, Kind::ManifestGet | Kind::ManifestHead));
        let failures = manifests.filter(|logged| logged.effects.iter().any(can_cause_failure)).count();
        request.head && matches!(request.object, Object::Blob(_)) && failures > 1
    }

    fn may_be_interrupted(&self, request: &ClientRequest) -> bool {
        let blob = matches!(request.object, Object::Blob(_)) && request.phase != Phase::UpstreamDown;
        let can_cause_failure = |logged: &LoggedRequest| logged.effects.iter().any(can_cause_failure);
        blob && (self.scenario.has_outage() || self.requests_for_object_of(request).any(can_cause_failure))
    }

    fn may_be_refused(&self, request: &ClientRequest, status: u16) -> bool {
        if request.phase == Phase::UpstreamDown {
            return false;
        }
        let effects = |statuses: &'static [u16]| {
            move |logged: &LoggedRequest| {
                let matches_status =
                    |effect: &Effect| matches!(effect, Effect::Status { status, .. } if statuses.contains(status));
                logged.effects.iter().any(matches_status)
            }
        };
        match status {
            404 => self
                .requests_for_object_of(request)
                .any(|logged| effects(&[404, 403, 401])(logged) || logged.effects.contains(&Effect::ColdHead)),
            // The upstream stated a wrong size.
            416 => self.has_wrong_size(request),
            // A rate limit applies to all requests to an upstream, and so does the circuit breaker.
            429 => self.upstream_requests.iter().any(effects(&[429])),
            503 => {
                self.scenario.has_outage()
                    || self.upstream_requests.iter().any(|logged| logged.effects.iter().any(can_cause_failure))
            }
            _ => {
                self.scenario.has_outage()
                    || self.requests_for_object_of(request).any(|logged| logged.effects.iter().any(can_cause_failure))
                    || self.two_redirects_expired(request)
                    || self.two_tokens_expired(request)
                    || self.manifests_failed_for_head(request)
            }
        }
    }
}

/// Whether a fault can make a request fail. The other effects are legitimate differences between registries.
pub(super) fn can_cause_failure(effect: &Effect) -> bool {
    !matches!(
        effect,
        Effect::Latency { .. }
            | Effect::Bandwidth { .. }
            | Effect::OmitDigest
            | Effect::OmitEtag
            | Effect::OpaqueEtag
            | Effect::Chunked
            | Effect::StrictAccept
            | Effect::IgnoreRange
            | Effect::ColdHead
            | Effect::ExpireRedirects { .. }
            | Effect::ExpireTokens { .. }
    )
}

/// Whether the upstream refuses tokens that it has just issued. A busy machine may need more than a second to use one.
pub(super) fn has_expiring_tokens(scenario: &Scenario) -> bool {
    matches!(scenario.auth, AuthPlan::AnonymousToken(1) | AuthPlan::Token(1))
        || scenario.events.iter().any(|event| event.kind == EventKind::RevokeTokens)
}

fn wrong_headers(
    request: &ClientRequest,
    answer: &ReceivedAnswer,
    content: &ExpectedContent<'_>,
) -> Option<&'static str> {
    if answer.digest.as_deref() != Some(content.digest) {
        return Some("wrong Docker-Content-Digest");
    }
    match (answer.status, request.range) {
        (200, None) if answer.length.is_some_and(|length| length != content.size) => Some("wrong Content-Length"),
        // Without a size the gateway cannot serve a range.
        (200, Some(_)) if answer.length.is_some() => Some("the range was ignored"),
        (200, _) => None,
        (206, Some((first, last))) => {
            let last = last.min(content.size - 1);
            let range = format!("bytes {first}-{last}/{}", content.size);
            let is_correct = answer.content_range.as_deref() == Some(&range) && answer.length == Some(last + 1 - first);
            (!is_correct).then_some("wrong Content-Range or Content-Length")
        }
        _ => Some("unexpected success status"),
    }
}

#[cfg(test)]
#[path = "answers_tests.rs"]
mod tests;
