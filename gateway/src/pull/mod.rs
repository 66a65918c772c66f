//! Handles a pull, from top to bottom: parse, authorise, list the candidates, try them in order, respond and record.

mod audit;
mod authorizer;
mod blob;
mod bucket_redirect;
mod client_limit;
mod direct_entry;
mod direct_pull;
mod error;
mod first_use;
mod log_level;
mod manifest;
pub(crate) mod metrics;
mod multipart;
mod not_found_hint;
mod origin_url;
pub mod range;
mod referrers;
mod request;
mod respond;
mod response;
pub mod route;
mod story;
mod tag_list;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::Response;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use roadstead_api::NO_FALLBACK_HEADER;
use roadstead_base::headers::content_headers::DOCKER_CONTENT_DIGEST;
use roadstead_base::http_server::Authentication;
use tokio::time::timeout;
use tracing::{Instrument as _, info_span};

pub(crate) use self::authorizer::PullAuthorizer;
pub(crate) use self::blob::BlobResponder;
pub(crate) use self::client_limit::UnfinishedRequests;
use self::client_limit::client_key;
pub(crate) use self::direct_entry::is_for_direct_entry;
use self::error::{Hint, PullError, RequestedContent, render};
pub(crate) use self::manifest::ManifestResponder;
use self::metrics::PullMetrics;
use self::not_found_hint::pull_error;
use self::request::{RequestHead, has_jwt};
use self::response::{NO_CONTENT, OtherImage, PullResponse};
use self::route::{Operation, Pull, PullRequest};
use self::story::PullStory;
use roadstead_access::authentication::Principal;
use roadstead_access::authentication::challenge::ChallengeReason;
use roadstead_access::authorization::{Candidate, Candidates, CheckProgress};
use roadstead_cache::admission::Admission;
use roadstead_cache::fetch::error::FetchError;
use roadstead_cache::listing::Lister;
use roadstead_cache::resolve::{Plan, Recheck, ResolveResult, Resolver, ServeError};
use roadstead_proto::image::name::Reference;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::refused_sign_ins::RefusedSignIns;
use roadstead_records::metrics::RegistryMetrics;
use roadstead_records::story::StoryLog;

/// A response, or an error with the image that it is about, if that is not the requested one.
type Answer = Result<PullResponse, Box<(PullError, Option<OtherImage>)>>;

/// A client can name a registry, for example with `?ns=`. This response header repeats that name (distribution
/// specification, "Registry Proxying").
const OCI_NAMESPACE: HeaderName = HeaderName::from_static("oci-namespace");

/// How long a pull waits for a worker to take a check that has just been queued.
const CLAIM_WAIT: Duration = Duration::from_secs(10);
/// How long a pull waits for a check that is in progress. containerd gives up if it gets no response for 30 seconds.
const CHECK_WAIT: Duration = Duration::from_secs(25);

/// Handles pulls.
pub struct PullHandler {
    pub(crate) refused_sign_ins: Arc<RefusedSignIns>,
    pub(crate) authorizer: PullAuthorizer,
    pub(crate) resolver: Arc<Resolver>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) manifests: ManifestResponder,
    pub(crate) blobs: BlobResponder,
    pub(crate) lister: Arc<Lister>,
    pub(crate) audit: Arc<AuditLog>,
    pub(crate) stories: Arc<StoryLog>,
    pub(crate) metrics: PullMetrics,
    pub(crate) registry_metrics: RegistryMetrics,
}

/// How long a pull may wait in total before it gets this answer. Zero unless a check may end soon.
fn patience_for(answer: &Answer) -> Duration {
    let Err(failure) = answer else { return Duration::ZERO };
    let (PullError::Denied { denial, .. }, _) = &**failure else { return Duration::ZERO };
    match denial.unchecked().map(|unchecked| &unchecked.progress) {
        Some(CheckProgress::InProgress) => CHECK_WAIT,
        Some(CheckProgress::Queued) => CLAIM_WAIT,
        _ => Duration::ZERO,
    }
}

/// Whether the client may answer a refusal by pulling from the origin.
///
/// A request for an unchanged image name either has no prefix or names the origin's host. Only the client knows whether
/// it has a fallback, so this assumes one unless the client's configuration says otherwise.
fn may_fall_back(pull: &Pull, headers: &HeaderMap) -> bool {
    (pull.is_to_mirror || pull.namespace.is_some()) && !headers.contains_key(NO_FALLBACK_HEADER)
}

/// Whether the client is told that the origin has denied access, and not only that the image was not found.
///
/// If containerd falls back to the origin and does not find the tag there, it reports a mirror's 403 in place of that 404.
/// It names the origin with `?ns=`.
fn reports_denied_access(pull: &Pull, headers: &HeaderMap) -> bool {
    pull.with_host.is_some() || (pull.namespace.is_some() && !may_fall_back(pull, headers))
}

/// Whether the `renewed` candidates would also give `response`, which came from `used`, a candidate of an older list.
fn is_still_allowed(response: &PullResponse, used: &Candidate, renewed: &Candidates) -> bool {
    if !renewed.still_allows(used, response.upstream) {
        return false;
    }

    let header = response.response.headers().get(DOCKER_CONTENT_DIGEST);
    let digest = header.and_then(|value| value.to_str().ok()?.parse().ok());
    digest.is_none_or(|digest| renewed.rules().all(|rules| rules.recall(digest).is_none()))
}

impl PullHandler {
    /// Handles a request below `/v2`.
    pub async fn serve(&self, request: RequestHead<'_>) -> Response {
        let RequestHead { head, id, .. } = request;
        let started = Instant::now();
        let (operation, cache, response) = match route::parse(&head.method, head.uri.path(), head.uri.query()) {
            Ok(PullRequest::Pull(pull)) => {
                let operation = pull.operation.label();
                let (cache, response) = self.pull(pull, request, started).await;
                (operation, cache, response)
            }
            Ok(PullRequest::Ping(registry)) => match Box::pin(self.authorizer.ping(registry, request)).await {
                Ok(()) => ("ping", NO_CONTENT, respond::ping()),
                Err(error) => ("ping", NO_CONTENT, self.refuse(&error, request).response),
            },
            Err(error) => ("invalid", NO_CONTENT, render(&PullError::Route(error), id)),
        };

        self.metrics.answered(operation, response.status().as_u16(), cache, started.elapsed());
        log_level::answered(request, response.status(), cache);
        response
    }

    /// Authorises, answers and records a pull. Returns the cache status and the response.
    async fn pull(&self, mut pull: Pull, request: RequestHead<'_>, started: Instant) -> (&'static str, Response) {
        let mirror_registry = self.authorizer.mirror_registry;
        pull.locate(&self.authorizer.snapshots.current(), mirror_registry);
        let mut story = PullStory::new(&self.stories, &pull, pull.registry.or(mirror_registry), request, started);

        let (principal, candidates) = self.authorizer.authorize(&pull, request).await;
        let candidates = match (candidates, &principal) {
            (Err(PullError::FirstUse(wanted)), Some(principal)) => {
                Box::pin(self.authorizer.create_upstream(&pull, *wanted, principal, request)).await
            }
            (candidates, _) => candidates,
        };
        let is_authorized = candidates.is_ok();
        let answer = match candidates {
            Ok(candidates) => {
                let principal = principal.as_ref().unwrap_or(&Principal::Anonymous);
                self.answer(&pull, principal, candidates, request, &mut story).await
            }
            Err(error) => Err(Box::new((error, None))),
        };

        let mut goes_on = false;
        let mut response = match answer {
            Ok(response) => response,
            Err(failure) => {
                let (mut error, other_image) = *failure;
                if let Some(principal) = &principal {
                    error =
                        Box::pin(self.before_direct_entry(&pull, &error, principal, request)).await.unwrap_or(error);
                }
                goes_on = matches!(error, PullError::Direct(_));
                match self.authorizer.rejected_token(&error, request) {
                    Some(token) => story.reject(&token),
                    None if goes_on => {}
                    None => story.fail(&error),
                }
                PullResponse { other_image, ..self.refuse(&error, request) }
            }
        };
        if is_authorized
            && let Some(namespace) = &pull.namespace
            && let Ok(host) = HeaderValue::from_str(namespace.as_str())
        {
            response.response.headers_mut().insert(OCI_NAMESPACE, host);
        }

        let story = story.end(principal.as_ref());
        let name = if response.upstream.is_none() { self.authorizer.full_name(&pull) } else { None };
        // A pull that goes on at the direct entry is recorded there.
        let audited = match principal {
            Some(principal) if !goes_on => self.audited_pull(pull, name, principal, request, started, is_authorized),
            _ => None,
        };
        let cache = response.cache;
        let response = self.audited(response, audited);
        match story {
            Some(story) => (cache, story.respond(response, cache, respond::abort_step)),
            None => (cache, response.map(Body::new)),
        }
    }

    /// Answers from memory if that needs no waiting, and otherwise tries the candidates in order.
    async fn answer(
        &self,
        pull: &Pull,
        principal: &Principal,
        candidates: Candidates,
        request: RequestHead<'_>,
        story: &mut PullStory<'_>,
    ) -> Answer {
        let authentication = match principal {
            Principal::Authenticated(_) => Authentication::SignedIn,
            Principal::Anonymous => Authentication::Anonymous,
        };
        request.authorized.set(authentication);

        let plan = self.resolver.sources.plan(candidates).await;
        let candidates = &plan.candidates;
        if let Some(answer) = self.answer_from_memory(pull, &plan, request.head) {
            story.answered_from_memory(candidates);
            return answer;
        }

        let trace = story.waits(principal, candidates);
        let client = client_key(principal, request.client);
        let slots = self.authorizer.unfinished.admit(&client, authentication, &request.head.headers);
        let slots = slots.map_err(|error| Box::new((error, None)))?;

        // This future is boxed. Otherwise it would enlarge that of every request, also of those answered from memory.
        let for_client = |plan: Plan| plan.for_client(&client, &slots);
        let waiting =
            Box::pin(trace.run(self.answer_after_waiting(pull, principal, for_client(plan), for_client, request)));
        let mut response = waiting.instrument(info_span!("request", id = ?request.id)).await?;

        response.response.extensions_mut().insert(slots);
        Ok(response)
    }

    /// Answers a request for a manifest, if that needs no waiting and nothing has to be recorded first.
    fn answer_from_memory(&self, pull: &Pull, plan: &Plan, head: &Parts) -> Option<Answer> {
        let candidates = &plan.candidates;
        if !matches!(pull.operation, Operation::Manifest(_)) || candidates.worker_check.is_some() {
            return None;
        }

        let first = &candidates.all()[self.resolver.first_in_memory(candidates)];
        let served = self.admission.in_memory(candidates, first)?;
        if self.resolver.sources.after_manifest(plan, first, served.resolved.upstream).is_some() {
            return None;
        }
        Some(self.with_other_image(pull, candidates, first, self.manifests.respond(candidates, first, served, head)))
    }

    /// Tries the candidates, and retries while a check is about to end. If the configuration changes meanwhile, the
    /// client may have lost its access, or a rule or recall may be new. An answer that the new candidates would not
    /// give is dropped, and they are tried once.
    async fn answer_after_waiting(
        &self,
        pull: &Pull,
        principal: &Principal,
        mut plan: Plan,
        for_client: impl Fn(Plan) -> Plan,
        request: RequestHead<'_>,
    ) -> Answer {
        let snapshots = &self.authorizer.snapshots;
        let renew = async || {
            let (_, candidates) = self.authorizer.authorize(pull, request).await;
            candidates.map_err(|error| Box::new((error, None)))
        };

        let began = tokio::time::Instant::now();
        let mut passes = self.admission.facts.subscribe();
        let (used, answer) = loop {
            let (used, answer) = self.try_candidates(pull, principal, &plan, request).await;
            if began.elapsed() >= patience_for(&answer) {
                break (used, answer);
            }

            // Only passes are announced. A failure or a release is noticed by the next attempt.
            let _ = timeout(Duration::from_secs(1), passes.changed()).await;
            plan = for_client(self.resolver.sources.plan(renew().await?).await);
        };

        if plan.candidates.revision == snapshots.current().revision {
            return answer;
        }

        let renewed = renew().await?;
        let is_valid = match &answer {
            Ok(response) => is_still_allowed(response, used, &renewed),
            Err(_) => true,
        };
        if is_valid {
            return answer;
        }

        drop(answer);
        let plan = for_client(self.resolver.sources.plan(renewed).await);
        let (_, answer) = self.try_candidates(pull, principal, &plan, request).await;
        answer
    }

    /// Finds the first candidate that exists, and responds with its content.
    async fn try_candidates<'a>(
        &self,
        pull: &Pull,
        principal: &Principal,
        plan: &'a Plan,
        request: RequestHead<'_>,
    ) -> (&'a Candidate, Answer) {
        let (candidates, head) = (&plan.candidates, request.head);
        let attempt = |candidate: &'a Candidate| async move {
            let permit = &candidate.permit;
            match &pull.operation {
                Operation::Manifest(requested) => {
                    let current = self.resolver.manifest(permit, requested).await;
                    self.admit_manifest(principal, plan, candidate, current, head).await
                }
                Operation::Blob(digest) => {
                    let ongoing = self.authorizer.ongoing(candidates, permit, principal, head);
                    let scheme = self.authorizer.public_url.scheme(head);
                    // The future for a blob is boxed, because it is far larger than that for a manifest.
                    Box::pin(self.blobs.respond(permit, &ongoing, digest, request, &scheme)).await
                }
                Operation::Tags(page) => {
                    let mirrored = if pull.with_host.is_none() { pull.namespace.as_ref() } else { None };
                    tag_list::respond(&self.lister, plan, candidate, page, head.uri.path(), mirrored).await
                }
                Operation::Referrers { subject, artifact_type } => {
                    referrers::respond(&self.lister, permit, subject, artifact_type.as_deref()).await
                }
            }
        };

        let is_manifest = matches!(pull.operation, Operation::Manifest(_));
        let (candidate, result) =
            if is_manifest && let Err(error) = self.manifests.pulls.spare_pull_limit(candidates).await {
                (&candidates.all()[0], Err(error.into()))
            } else if is_manifest && candidates.request.digest().is_none() {
                let (candidate, current) = self.resolver.image_tag(candidates, Recheck::AfterTtl).await;
                (candidate, self.admit_manifest(principal, plan, candidate, current, head).await)
            } else {
                self.resolver.first_with_content(candidates, attempt).await
            };

        let mut answer = self.with_other_image(pull, candidates, candidate, result);
        if let Err(failure) = &mut answer
            && let (PullError::Fetch { content: RequestedContent::Manifest, error, stale_limit, hints, .. }, _) =
                &mut **failure
        {
            // Adds what only the cache knows about the manifest.
            let permit = &candidate.permit;
            match candidate.manifest() {
                Some(Reference::Tag(tag)) if error.is_upstreams() => {
                    *stale_limit = Box::pin(self.resolver.exceeded_stale_limit(permit, &tag)).await;
                }
                Some(Reference::Digest(digest)) if self.resolver.is_known(permit, &digest) => {
                    *hints = [Hint::Listed].into()
                }
                Some(reference)
                    if matches!(error, FetchError::NotFound)
                        && hints.contains(&Hint::MayBePrivate)
                        && reports_denied_access(pull, &head.headers)
                        && Box::pin(self.resolver.is_access_denied(permit, &reference)).await =>
                {
                    *hints = std::mem::take(hints).into_iter().chain([Hint::AccessDenied]).collect();
                }
                _ => {}
            }
        }
        (candidate, answer)
    }

    /// Applies the rules to the manifest that a candidate has, and responds with the one that they admit.
    async fn admit_manifest(
        &self,
        principal: &Principal,
        plan: &Plan,
        candidate: &Candidate,
        current: ResolveResult,
        head: &Parts,
    ) -> Result<PullResponse, ServeError> {
        let candidates = &plan.candidates;
        let served = self.admission.select(candidates, candidate, current).await?;
        if let Principal::Authenticated(caller) = principal
            && candidates.worker_check.is_some()
            && head.method == http::Method::GET
        {
            Box::pin(self.admission.note_pull_of_worker(caller, candidates, candidate, &served.resolved)).await?;
        }

        // While a cooldown keeps the previous upstream's image, the name has not moved.
        if served.previous.is_none() {
            self.resolver.sources.note_manifest(plan, candidate, served.resolved.upstream).await;
        }
        self.manifests.respond(candidates, candidate, served, head)
    }

    /// Adds to a candidate's result which image it is about.
    fn with_other_image(
        &self,
        pull: &Pull,
        candidates: &Candidates,
        candidate: &Candidate,
        result: Result<PullResponse, ServeError>,
    ) -> Answer {
        let other = || OtherImage::of(candidates, candidate);
        match result {
            Ok(response) if matches!(pull.operation, Operation::Manifest(_)) => Ok(response),
            Ok(response) => Ok(PullResponse { other_image: other(), ..response }),
            Err(error) => {
                // An official image that does not exist is recorded under the name that the client wrote.
                let is_missing = matches!(error, ServeError::Fetch(FetchError::NotFound));
                let mut other = other().filter(|other| other.replaced.is_some() || !is_missing);
                if let Some(other) = &mut other {
                    other.name = candidate.name_at_only_host();
                }

                let error = pull_error(&self.authorizer.snapshots.current(), pull, candidates, candidate, error);
                Err(Box::new((error, other)))
            }
        }
    }

    /// Logs and counts a failed request, and builds its response.
    fn refuse(&self, error: &PullError, request: RequestHead<'_>) -> PullResponse {
        log_level::failed(request.id, error);

        let mut refusal = None;
        let mut unknown_host = None;
        match error {
            PullError::SignIn { reason: ChallengeReason::Invalid, .. } if !has_jwt(request.head) => {
                let rejected = self.authorizer.rejected_token(error, request);
                self.refused_sign_ins.add(request.client, request.id, rejected.as_ref());
            }
            PullError::UnknownNamespace { registry_id, namespace, .. } => {
                self.registry_metrics.mirror_request_refused(*registry_id, namespace);
                unknown_host = Some(namespace.as_str().into());
            }
            PullError::Denied { denial, .. } => refusal = Some(Box::new(denial.as_ref().into())),
            _ => {}
        }

        PullResponse {
            cause: error.cause(),
            unknown_host,
            refusal,
            ..PullResponse::without_content(render(error, request.id))
        }
    }

    /// Refuses a request that has already passed through this cluster, which means that an upstream leads back to it.
    pub(crate) fn refuse_loop(&self, id: &HeaderValue) -> Response {
        let response = render(&PullError::Loop, id);
        self.metrics.answered("invalid", response.status().as_u16(), NO_CONTENT, Duration::ZERO);
        response
    }
}
