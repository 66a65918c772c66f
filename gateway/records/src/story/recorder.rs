//! Tracks a request to its end. If it failed, was slow or ran into an error along the way, what happened is stored as a
//! diagnostic record (a *story*).

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use http_body::{Body as _, Frame, SizeHint};
use roadstead_access::authentication::outdated_secrets::{RejectedToken, Rejection};
use roadstead_access::authentication::{AuthenticatedPrincipal, Principal};
use roadstead_access::authorization::{self, Candidates, ImageRequest};
use roadstead_api::iso8601;
use roadstead_base::headers::client_address::OverTls;
use roadstead_base::oci::pull_path::NO_REGISTRY;
use roadstead_base::telemetry::steps;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::records::story::{Cause, Step, StepKind, Story};
use roadstead_proto::trace::{ExportWhen, Span, TRACEPARENT, Trace, TraceContext};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::failed_request::FailedRequest;
use super::store::StoryLog;
use crate::audit::audited_requests::is_audited;
use crate::audit::body::{AuditedBody, EndedPull};
use crate::audit::record::{AuditedPull, PullOutcome};
use crate::pull_health::definition::{CLIENT_LEFT_WAITING, Client, Ending, Upstreams, is_failure_in_pull};

/// The status in the audit record of a request that ended without a response, as in the logs of nginx.
const NO_RESPONSE: u16 = 499;
/// A response is slow if its headers take this long.
const SLOW_HEADERS: Duration = Duration::from_secs(5);
/// A body is slow if it takes this long, at less than [`SLOW_BYTES_PER_SECOND`].
const SLOW_BODY: Duration = Duration::from_secs(30);
const SLOW_BYTES_PER_SECOND: u64 = 1_000_000;
/// Maximum length, in bytes, of the URL path that is recorded in a tracing span.
const PATH_MAX: usize = 600;
const MAY_FALL_BACK: &str = "If it uses Roadstead as a mirror, it may fall back to the origin registry.";

/// Identifies a request, and the content that it asks for, in the diagnostic record of a failed or slow pull.
pub struct StoryRequest {
    pub id: HeaderValue,
    pub client: IpAddr,
    pub operation: &'static str,
    pub registry: Option<RegistryId>,
    pub image: Option<ImageRequest>,
    /// Whether the client may answer a refusal by pulling from the origin, as clients of a mirror do by default.
    pub may_fall_back: bool,
}

/// Tracks a running request, and stores a diagnostic record of it if it fails or is slow. The record is written when
/// this value is dropped, so a request whose client gives up is recorded too.
pub struct RunningStory {
    log: Arc<StoryLog>,
    trace: Trace,
    request: StoryRequest,
    method: Method,
    /// The scheme and path of the request's URL. Set only if tracing spans are exported.
    url: Option<(&'static str, String)>,
    /// The client's identity. `None` if its credentials are not valid.
    pub principal: Option<Principal>,
    pub candidates: Option<Candidates>,
    /// Whether the requested manifest was not found, although an index of the repository lists it.
    pub is_listed: bool,
    /// The status of the response, its cache status, and the time from the request to the response headers.
    response: Option<(StatusCode, &'static str, Duration)>,
    failure: Option<Step>,
    /// Whether the client was refused although it is no stranger.
    is_locked_out: bool,
    /// Since when the client has been waiting for the gateway to send content, counted from the request's arrival.
    /// `None` while the gateway waits for the client.
    waiting_since: Option<Duration>,
    sent: u64,
    is_complete: bool,
    /// The final audit record, which is written together with the story.
    audited: Option<EndedPull>,
    _running: TaskTrackerToken,
}

/// The client's trace context, from the `traceparent` header of a request.
pub fn trace_parent(head: &Parts) -> Option<TraceContext> {
    head.headers.get(TRACEPARENT)?.to_str().ok()?.parse().ok()
}

fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

impl RunningStory {
    pub fn new(log: &Arc<StoryLog>, trace: Trace, request: StoryRequest, head: &Parts) -> Box<Self> {
        let url = trace.id().map(|_| {
            let path = head.uri.path();
            let scheme = if head.extensions.get::<OverTls>().is_some() { "https" } else { "http" };
            (scheme, path.get(..PATH_MAX).unwrap_or(path).to_owned())
        });

        Box::new(Self {
            log: Arc::clone(log),
            trace,
            request,
            method: head.method.clone(),
            url,
            principal: None,
            candidates: None,
            is_listed: false,
            response: None,
            failure: None,
            is_locked_out: false,
            waiting_since: Some(Duration::ZERO),
            sent: 0,
            is_complete: false,
            audited: None,
            _running: log.running.token(),
        })
    }

    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Notes why the client does not get what it requested.
    pub fn fail(&mut self, step: Step) {
        self.failure = Some(Step { after: self.trace.elapsed(), ..step });
    }

    /// Notes that the client has sent an outdated secret. The record is attributed to that token, so that its group can
    /// read it. The client itself is not told which token it was.
    pub fn reject(&mut self, RejectedToken { token, reason }: &RejectedToken) {
        let text = match reason {
            Rejection::Expired(at) => format!("The client's token expired at {}.", iso8601::format(*at)),
            Rejection::Rotated => {
                "The client's token has been rotated, and its previous secret is rejected.".to_owned()
            }
            Rejection::Revoked => "The client's token has been revoked.".to_owned(),
        };
        self.principal = Some(Principal::Authenticated(AuthenticatedPrincipal::of_token(token)));
        self.is_locked_out = true;
        self.fail(Step::failure(Cause::SignIn, text));
    }

    /// Notes that the client is a CI job that its provider confirms, but that no sign-in rule allows.
    pub fn reject_job(&mut self, job: &str) {
        let text = "The CI job's token is valid, but matches no sign-in rule.";
        self.is_locked_out = true;
        self.fail(Step::failure(Cause::SignIn, text).with_detail(job));
    }

    /// Notes that the request was refused with `status`, and stops tracking it.
    pub fn refuse(mut self: Box<Self>, status: StatusCode) {
        self.response = Some((status, "none", self.trace.elapsed()));
        self.is_complete = true;
    }

    /// Notes the status of the response, and wraps its body so that the request is tracked until the body ends. If the
    /// body fails, `explain` describes the error for the diagnostic record.
    pub fn respond(
        mut self: Box<Self>,
        mut response: Response<AuditedBody>,
        cache: &'static str,
        explain: fn(&axum::Error) -> Step,
    ) -> Response {
        self.response = Some((response.status(), cache, self.trace.elapsed()));

        let length = response.headers().get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        let has_body = self.method == Method::GET && length != Some(0) && !response.body().is_end_stream();
        if !has_body || !response.status().is_success() {
            let bytes = if has_body { response.body().size_hint().lower() } else { 0 };
            self.audited = response.body_mut().end().map(|(pull, outcome, _)| (pull, outcome, bytes));
            self.is_complete = true;
            return response.map(Body::new);
        }

        response.map(|body| Body::new(StoryBody { body, story: self, length, explain }))
    }

    fn is_slow(&self, duration: Duration) -> bool {
        let headers_after = self.response.map_or(duration, |(_, _, after)| after);
        headers_after >= SLOW_HEADERS
            || self.is_left_waiting(duration)
            || (duration >= SLOW_BODY && self.sent < duration.as_secs().saturating_mul(SLOW_BYTES_PER_SECOND))
    }

    fn is_left_waiting(&self, duration: Duration) -> bool {
        self.waiting_since.is_some_and(|since| duration.saturating_sub(since) >= CLIENT_LEFT_WAITING)
    }

    /// Picks the event (`Step`) that best explains why the request failed or was slow. Returns `None` if the request
    /// had no problem.
    ///
    /// A client's disconnect counts as a problem only if the request was slow. Otherwise the user has probably just
    /// cancelled the pull.
    fn explanation(&self, steps: &[Step], after: Duration) -> Option<Step> {
        let at_end = |cause, text| Some(Step { after, kind: StepKind::Response, ..Step::failure(cause, text) });
        // A stopping gateway also aborts its downloads, which can fail the body just before its connection is closed.
        let has_other_cause = self.failure.as_ref().is_some_and(|failure| failure.cause != Some(Cause::Gateway));
        if !self.is_complete && !has_other_cause && self.log.has_closed_connections() {
            let text = "The gateway shuts down, and its drain timeout expires before the response is complete.";
            return at_end(Cause::GatewayStopped, text.to_owned());
        }

        if self.failure.is_some() {
            return self.failure.clone();
        }
        if !self.is_complete && !self.is_slow(after) {
            return None;
        }

        // The first error is reported as the cause, but errors of the object store come last. Such an error is rarely
        // the cause, because the pull continues without the store.
        let faults = steps.iter().filter(|step| step.cause.is_some());
        if let Some(fault) = faults.min_by_key(|step| step.cause == Some(Cause::Storage)) {
            return Some(fault.clone());
        }
        if !self.is_slow(after) {
            return None;
        }

        let elapsed = seconds(after);
        if self.is_complete {
            at_end(Cause::Slow, format!("The request takes {elapsed}."))
        } else if steps.last().is_some_and(|step| step.kind == StepKind::UpstreamRequest) {
            let text =
                format!("The client or its load balancer gives up after {elapsed}, before the upstream has responded.");
            at_end(Cause::UpstreamTimeout, text)
        } else {
            at_end(Cause::Slow, format!("The client gives up after {elapsed}."))
        }
    }

    /// Whether a failure is a normal part of a pull or a check. Docker looks for referrers under their fallback tag in
    /// every pull. Verifiers look for a signature in several places, and a check's result reports if there is none.
    fn is_expected(&self, failure: &Step) -> bool {
        if !failure.cause.is_some_and(Cause::is_not_found) {
            return false;
        }

        let is_worker = self.principal.as_ref().is_some_and(Principal::is_worker);
        let tag = self.request.image.as_ref().and_then(|image| image.reference.as_ref()?.tag());
        match tag {
            Some(tag) if tag.subject().is_some() => is_worker || tag.lists_referrers(),
            _ => is_worker && self.request.operation == "referrers",
        }
    }

    /// The timeline of the request for its diagnostic record: the authorisation decision, the events in `traced`, and
    /// the outcome.
    fn all_steps(&self, traced: Vec<Step>, explanation: Option<&Step>, duration: Duration) -> Vec<Step> {
        let mut all = self.candidates.as_ref().map(|candidates| candidates.steps(0)).unwrap_or_default();
        all.extend(traced);
        if let Some((status, cache, after)) = self.response
            && status.is_success()
        {
            if cache == "hit" {
                all.push(Step { after, ..steps::cached() });
            }
            let stale = if cache == "stale" { " with the cached copy" } else { "" };
            all.push(Step { after, ..Step::new(StepKind::Response, format!("The client gets {status}{stale}.")) });
        }

        if let Some(explanation) = explanation
            && all.iter().all(|step| step.text != explanation.text)
        {
            all.push(explanation.clone());
        }
        all.sort_by_key(|step| step.after);

        let last = match self.response {
            Some((status, ..)) if status.is_client_error() && self.request.may_fall_back => {
                Some(format!("The client gets {status}. {MAY_FALL_BACK}"))
            }
            Some((status, ..)) if !status.is_success() => Some(format!("The client gets {status}.")),
            Some(_) if !self.is_complete => Some(format!("The response is interrupted after {} bytes.", self.sent)),
            Some(_) if self.sent > 0 => Some(format!("The response is complete ({} bytes).", self.sent)),
            Some(_) | None => None,
        };
        all.extend(last.map(|text| Step { after: duration, ..Step::new(StepKind::Response, text) }));
        all
    }

    /// The group (tenant) that may read the diagnostic record of this request. Normally this is the group that owns the
    /// registry. For a signed-in client without access to that group, it is the client's own group. This keeps such a
    /// client from flooding another group's records.
    fn group(&self) -> Option<GroupId> {
        let snapshot = self.log.snapshots.current();
        let of_registry = self.request.registry.and_then(|id| Some(snapshot.registries.get(&id)?.registry.group));
        match &self.principal {
            Some(Principal::Authenticated(client)) => {
                Some(of_registry.filter(|group| client.can_see(*group)).unwrap_or(client.group))
            }
            Some(Principal::Anonymous) | None => of_registry,
        }
    }

    fn build_story(&self, explanation: Step, steps: Vec<Step>) -> Story {
        let name = self.principal.as_ref().map(Principal::name);
        let (group, image) = (self.group(), self.request.image.as_ref());
        let snapshot = self.log.snapshots.current();

        // The full name would reveal the upstreams of another group's registry.
        let registry = self.request.registry.and_then(|id| snapshot.registries.get(&id));
        let registry = registry.filter(|view| Some(view.registry.group) == group && self.principal.is_some());

        Story {
            at: self.log.clock.now(),
            request_id: self.request.id.to_str().unwrap_or("-").to_owned(),
            gateway: self.log.gateway.clone(),
            group,
            registry: self.request.registry,
            repository: image.map(|image| image.repository.clone()),
            name: registry.and_then(|registry| authorization::full_name(registry, image?)),
            reference: image.and_then(|image| image.reference.clone()),
            operation: self.request.operation.to_owned(),
            who: name.map(|name| name.with_kind(name.name)).unwrap_or_default(),
            account: name.map(|name| name.with_kind(name.account)).unwrap_or_default(),
            client: self.request.client,
            status: self.response.map_or(0, |(status, ..)| status.as_u16()),
            has_failed: self.failure.is_some() || !self.is_complete,
            is_failed_pull: false,
            cause: explanation.cause.unwrap_or(Cause::Gateway),
            summary: explanation.text,
            steps,
            trace_id: self.trace.id(),
        }
    }

    fn ending(&self, steps: &[Step], duration: Duration) -> Ending {
        let client = match &self.principal {
            Some(principal) if principal.is_worker() => Client::Worker,
            _ if self.is_locked_out => Client::LockedOut,
            Some(_) => Client::Identified,
            None => Client::Unidentified,
        };

        let is_at_fault = self.failure.is_some() || self.log.has_closed_connections() || self.is_left_waiting(duration);
        let is_cancelled = !self.is_complete && !is_at_fault;
        Ending { client, is_cancelled, is_listed: self.is_listed, upstreams: self.upstreams(steps) }
    }

    fn upstreams(&self, steps: &[Step]) -> Upstreams {
        let snapshot = self.log.snapshots.current();
        let registry = self.request.registry.and_then(|id| snapshot.registries.get(&id));
        let linked = registry.iter().flat_map(|registry| &registry.upstreams).map(|view| view.upstream.id).collect();

        let mut upstreams = Upstreams { linked, ..Upstreams::default() };
        if let Some(host) = self.request.image.as_ref().and_then(|image| image.host.as_ref()) {
            let of_host = registry.and_then(|registry| registry.hosts.get(host.as_str()));
            let own = of_host.iter().flat_map(|of_host| &of_host.upstreams);
            upstreams.of_named_host = Some(own.map(|view| view.upstream.id).collect());
        }

        for candidate in self.candidates.iter().flat_map(Candidates::all) {
            for view in &candidate.permit.registry().upstreams {
                let name = Some(&view.upstream.settings.name);
                upstreams.eligible.push(view.upstream.id);
                if steps.iter().any(|step| step.kind == StepKind::NoAccess && step.upstream.as_ref() == name) {
                    upstreams.denying.push(view.upstream.id);
                }
            }
        }
        upstreams
    }

    /// Ends the trace. Returns the story of the request if it has had a problem.
    fn end(&self, duration: Duration) -> Option<Story> {
        let traced = self.trace.take_steps();
        let explanation = self.explanation(&traced, duration).filter(|step| !self.is_expected(step));

        let export = if explanation.is_some() { ExportWhen::Always } else { ExportWhen::Sampled };
        let span = self.trace.end(export, || format!("{} {}", self.method, self.route()));
        if explanation.is_none() && span.context().is_none() {
            return None;
        }

        let steps = self.all_steps(traced, explanation.as_ref(), duration);
        self.export_span(span, &steps, explanation.as_ref().and_then(|step| step.cause));
        Some(self.build_story(explanation?, steps))
    }

    /// Passes a failed request to the task that counts pulls and writes the audit log.
    fn record_failure(&mut self, story: Story, ending: Ending) {
        let has_record = self.audited.is_some();
        let Some((pull, mut outcome, bytes)) = self.audited.take().or_else(|| self.unanswered(&story)) else {
            return self.record_failed_sign_in(story, &ending);
        };

        outcome.error.get_or_insert_with(|| story.cause.name().to_owned());
        let is_audited = has_record || (self.response.is_none() && pull.has_access && is_audited(&pull, NO_RESPONSE));
        let problem = FailedRequest::new(&self.log, story, ending, is_audited);
        self.log.audit.failure(pull, outcome, bytes, Arc::new(problem));
    }

    /// Describes a request that has no audit record: it got no response, or is of a kind that is not audited. `None` if it
    /// is for a token.
    fn unanswered(&self, story: &Story) -> Option<EndedPull> {
        let pull = AuditedPull {
            request: self.request.id.clone(),
            principal: self.principal.clone().unwrap_or(Principal::Anonymous),
            has_access: self.candidates.is_some(),
            registry: self.request.registry.unwrap_or(NO_REGISTRY),
            repository: story.repository.clone()?,
            name: story.name.clone(),
            reference: story.reference.clone()?,
            requested: None,
            operation: self.request.operation,
            method: self.method.clone(),
            client: self.request.client,
            may_fall_back: self.request.may_fall_back,
            began: Instant::now().checked_sub(self.trace.elapsed()).unwrap_or_else(Instant::now),
        };
        let outcome = PullOutcome {
            status: self.response.map_or(NO_RESPONSE, |(status, ..)| status.as_u16()),
            cache: "none",
            upstream: None,
            digest: None,
            is_image: false,
            error: None,
            unknown_host: None,
            refusal: None,
            warning: None,
            redirected_bytes: 0,
        };
        Some((pull, outcome, 0))
    }

    fn record_failed_sign_in(&self, story: Story, ending: &Ending) {
        // A client of another group must not be able to change a registry's statistics.
        let snapshot = self.log.snapshots.current();
        let registry = story.registry.and_then(|id| snapshot.registries.get(&id)).map(|view| &view.registry);
        let registry = registry.filter(|registry| Some(registry.group) == story.group).map(|registry| registry.id);

        self.log.pull_health.add_failed_sign_in(&story, ending, registry);
        self.log.add(Story { is_failed_pull: true, ..story });
    }

    fn route(&self) -> &'static str {
        match self.request.operation {
            "manifest" => "/v2/{name}/manifests/{reference}",
            "blob" => "/v2/{name}/blobs/{digest}",
            "tags" => "/v2/{name}/tags/list",
            "referrers" => "/v2/{name}/referrers/{digest}",
            _ => "/jwt/auth",
        }
    }

    fn export_span(&self, mut span: Span, steps: &[Step], cause: Option<Cause>) {
        span.text("http.request.method", &self.method);
        span.text("http.route", self.route());
        if let Some((scheme, path)) = &self.url {
            span.text("url.scheme", scheme);
            span.text("url.path", path);
        }
        span.text("client.address", self.request.client);
        span.text("roadstead.request_id", self.request.id.to_str().unwrap_or("-"));
        span.text("roadstead.gateway", &self.log.gateway);

        if let Some((status, cache, _)) = self.response {
            span.number("http.response.status_code", status.as_u16());
            span.number("http.response.body.size", self.sent);
            span.text("roadstead.cache", cache);
        }
        if let Some(cause) = cause {
            span.text("roadstead.cause", cause.name());
        }
        span.steps(steps);

        // In OpenTelemetry's semantic conventions, a status below 500 is not an error of a server span.
        let is_error = !self.is_complete || self.response.is_some_and(|(status, ..)| status.is_server_error());
        let error = if is_error { cause.map(Cause::name) } else { None };
        span.end(error);
    }
}

impl Drop for RunningStory {
    fn drop(&mut self) {
        let duration = self.trace.elapsed();
        if let Some(story) = self.end(duration) {
            let ending = self.ending(&story.steps, duration);
            if is_failure_in_pull(&story, &ending) {
                return self.record_failure(story, ending);
            }
            self.log.add(story);
        }

        if let Some((pull, outcome, bytes)) = self.audited.take() {
            self.log.audit.pull(pull, outcome, bytes);
        }
    }
}

/// A response body that counts its bytes and notes its errors for the request's diagnostic record. The request counts
/// as ended when the body is dropped.
struct StoryBody {
    body: AuditedBody,
    story: Box<RunningStory>,
    /// The value of `Content-Length`. It is needed to detect the end of the body, because the server stops polling
    /// after that many bytes.
    length: Option<u64>,
    explain: fn(&axum::Error) -> Step,
}

impl Drop for StoryBody {
    fn drop(&mut self) {
        self.story.audited = self.body.end();
    }
}

impl http_body::Body for StoryBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, story, length, explain } = &mut *self;
        // The body is polled inside the request's trace, so that events during streaming are recorded, such as a switch
        // from the store to the upstream.
        let Poll::Ready(frame) = story.trace().call(|| Pin::new(&mut *body).poll_frame(cx)) else {
            story.waiting_since = story.waiting_since.or_else(|| Some(story.trace.elapsed()));
            return Poll::Pending;
        };

        story.waiting_since = None;
        match &frame {
            Some(Ok(frame)) => {
                story.sent += frame.data_ref().map_or(0, |data| data.len() as u64);
                story.is_complete = Some(story.sent) == *length || body.is_end_stream();
            }
            Some(Err(error)) => story.fail(explain(error)),
            None => story.is_complete = true,
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
