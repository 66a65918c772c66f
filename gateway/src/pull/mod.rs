//! Handles a pull: parse → authenticate → authorise → resolve or fetch → respond.

mod audit;
mod blob;
mod bucket_redirect;
mod challenge_or_deny;
mod error;
mod manifest;
pub(crate) mod metrics;
mod multipart;
mod not_found_hint;
pub mod range;
mod referrers;
mod request_and_response_types;
mod requests_per_client;
mod respond;
pub mod route;
mod tag_list;
mod when_story_starts;

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::response::Response;
use futures::future::maybe_done;
use http::request::Parts;
use http::{HeaderName, HeaderValue};
use roadstead_base::http_server::Authentication;
use roadstead_proto::image::name::Reference;
use tracing::{Instrument as _, debug, info, info_span, warn};

use self::blob::BlobResponder;
pub(crate) use self::challenge_or_deny::PullAuthorizer;
use self::error::{PullError, render};
use self::manifest::ManifestResponder;
use self::metrics::PullMetrics;
use self::request_and_response_types::{OtherImage, PullResponse, RequestHead};
pub(crate) use self::requests_per_client::UnfinishedRequests;
use self::requests_per_client::{address_key, client_key};
use self::route::{Operation, Pull, PullRequest};
use self::when_story_starts::PullStory;
use roadstead_access::authentication::Principal;
use roadstead_access::authentication::challenge::ChallengeReason;
use roadstead_access::authorization::{OngoingPermit, Permit};
use roadstead_base::config::Redirects;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::http_server::IncomingRequest;
use roadstead_cache::apply_pins_and_cooldowns::PinsAndCooldowns;
use roadstead_cache::cooldown_downloads::HeldImages;
use roadstead_cache::digests_of_replaced_images;
use roadstead_cache::fetch::blobs::Blobs;
use roadstead_cache::fetch::error::FetchError;
use roadstead_cache::fetch::prefetch::Prefetcher;
use roadstead_cache::listing::Lister;
use roadstead_cache::metadata_cache::MetadataCache;
use roadstead_cache::record_use_of_shared_layers::SharedContent;
use roadstead_cache::resolve::Resolver;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::refused_sign_ins::RefusedSignIns;
use roadstead_records::metrics::RegistryMetrics;
use roadstead_records::statistics::UsageLog;
use roadstead_records::story::StoryLog;

const LOGGED_PATH_MAX: usize = 600;

/// A client can name a registry, for example with `?ns=`. This response header repeats that name (distribution
/// specification, "Registry Proxying").
const OCI_NAMESPACE: HeaderName = HeaderName::from_static("oci-namespace");

/// Handles pulls.
pub struct Puller {
    pub(crate) refused_sign_ins: Arc<RefusedSignIns>,
    pub(crate) authorizer: PullAuthorizer,
    pub(crate) resolver: Arc<Resolver>,
    pub(crate) pins_and_cooldowns: Arc<PinsAndCooldowns>,
    pub(crate) held: HeldImages,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) blobs: Arc<Blobs>,
    /// `None` if prefetching is off.
    pub(crate) prefetcher: Option<Arc<Prefetcher>>,
    pub(crate) shared: SharedContent,
    pub(crate) lister: Arc<Lister>,
    pub(crate) usage: Arc<UsageLog>,
    pub(crate) audit: Arc<AuditLog>,
    pub(crate) stories: Arc<StoryLog>,
    pub(crate) metrics: PullMetrics,
    pub(crate) registry_metrics: RegistryMetrics,
    pub(crate) redirects: Option<Redirects>,
}

impl Puller {
    /// Handles a request below `/v2`.
    pub async fn serve(&self, request: RequestHead<'_>) -> Response {
        let RequestHead { head, id, .. } = request;
        let started = Instant::now();
        let parsed = route::parse(&head.method, head.uri.path(), head.uri.query());
        let operation = match &parsed {
            Err(_) => "invalid",
            Ok(PullRequest::Ping(_)) => "ping",
            Ok(PullRequest::Pull(pull)) => pull.operation.label(),
        };
        let mut audited_pull = None;
        let mut story = None;
        let result = match parsed {
            Err(error) => Err(PullError::Route(error)),
            Ok(PullRequest::Ping(registry)) => self.authorizer.ping(registry, request).await.map(|()| ping_response()),
            Ok(PullRequest::Pull(mut pull)) => {
                pull.locate(&self.authorizer.snapshots.current(), self.authorizer.mirror_registry);
                let (mut principal, mut other) = (None, None);
                let registry = pull.registry.or(self.authorizer.mirror_registry);
                let mut running = PullStory::new(&self.stories, &pull, registry, request, started);
                let result = self.pull(&pull, request, &mut principal, &mut other, &mut running).await;
                story = running.end(principal.as_ref(), result.as_ref().err());
                audited_pull = principal
                    .and_then(|principal| self.audited_pull(pull, principal, request, started, result.is_ok()));
                if let (Some(other), Some(pull)) = (other, &mut audited_pull) {
                    other.rename(pull);
                }
                result
            }
        };
        if let Err(PullError::SignIn { reason: ChallengeReason::Invalid, .. }) = &result
            && !request.has_jwt()
        {
            Box::pin(self.refused_sign_ins.add(request.client, id)).await;
        }
        if let Err(PullError::UnknownNamespace { registry_id, registry, namespace, .. }) = &result {
            // The refusal is logged because nobody would notice it otherwise: when a mirror refuses a request, the
            // client silently pulls from the original registry.
            warn!(
                request = ?id, %registry, %namespace,
                "a mirror request is refused, and the client pulls past the cache: no upstream of the registry stands for its `ns`"
            );
            self.registry_metrics.mirror_request_refused(*registry_id, namespace);
        }
        let response = result.unwrap_or_else(|error| error_response(&error, id));
        let cache = response.cache;
        let response = self.audited(response, audited_pull);
        let response = match story {
            Some(story) => story.respond(response, cache, respond::abort_step),
            None => response,
        };
        let status = response.status().as_u16();
        self.metrics.answered(operation, status, cache, started.elapsed());
        // The logged path is truncated, because a client could otherwise fill the log with long paths. Real image paths
        // are shorter than the limit.
        let path = head.uri.path().get(..LOGGED_PATH_MAX).unwrap_or(head.uri.path());
        // Hits are logged only at debug level: a log line takes longer than the rest of a hit, and the metrics count
        // hits.
        if cache == CacheStatus::Hit.label() {
            debug!(request = ?id, method = %head.method, path, status, cache, "pull");
        } else {
            info!(request = ?id, method = %head.method, path, status, cache, "pull");
        }
        response
    }

    /// Authorises and answers a pull. Sets `principal_out` if the client was identified, even if the pull fails. Sets
    /// `other_out` if another image was served in place of the requested one, such as `library/alpine` for `alpine`.
    async fn pull(
        &self,
        pull: &Pull,
        request: RequestHead<'_>,
        principal_out: &mut Option<Principal>,
        other_out: &mut Option<OtherImage>,
        story: &mut PullStory<'_>,
    ) -> Result<PullResponse, PullError> {
        let RequestHead { head, id, client, authorized } = request;
        let mut permit = self.authorizer.authorize(pull, request, principal_out).await?;
        let authentication = match principal_out {
            Some(Principal::Authenticated(_)) => Authentication::SignedIn,
            _ => Authentication::Anonymous,
        };
        authorized.set(authentication);
        let result = match self.answer_from_memory(pull, &mut permit, head) {
            Some(result) => {
                story.answered_from_memory(&permit);
                result
            }
            // The futures of this branch are boxed. Otherwise they would enlarge the future of every request, including
            // those that are answered from memory.
            None => {
                let trace = story.waits(principal_out.as_ref(), &permit);
                let client = client_key(principal_out.as_ref(), client);
                let slots = self.authorizer.unfinished.admit(&client, authentication, &head.headers)?;
                permit = permit.for_client(client.clone(), Some(Arc::clone(&slots)));
                let result = loop {
                    let operation =
                        Box::pin(trace.run(self.execute_meaning(pull, &mut permit, principal_out.as_ref(), request)));
                    let result = operation.instrument(info_span!("request", id = ?id)).await;
                    if permit.is_current(&self.authorizer.snapshots.current()) {
                        break result;
                    }
                    // The configuration changed while the request waited, so authorise it again. The client may have
                    // lost its access, or the upstream may have been removed from the registry.
                    let mut renewed = Box::pin(self.authorizer.authorize(pull, request, principal_out)).await?;
                    if renewed.repository() != permit.repository() {
                        let official = renewed.official(pull.operation.reference().as_ref().and_then(Reference::tag));
                        let by_digest = pull.operation.digest().map(|_| renewed.replacements());
                        let mut others = official.into_iter().chain(by_digest.unwrap_or_default());
                        renewed = others.find(|other| other.repository() == permit.repository()).unwrap_or(renewed);
                    }
                    let is_same_name = renewed.repository() == permit.repository();
                    let keeps_all = permit.registry().upstreams.iter().all(|view| renewed.allows(view.upstream.id));
                    permit = renewed.for_client(client.clone(), Some(Arc::clone(&slots)));
                    let is_allowed =
                        |response: &PullResponse| response.upstream.is_some_and(|upstream| permit.allows(upstream));
                    if is_same_name && (keeps_all || result.as_ref().map_or(true, is_allowed)) {
                        break result;
                    }
                };
                result.map(|mut response| {
                    response.response.extensions_mut().insert(slots);
                    response
                })
            }
        };
        let is_missing = matches!(result, Err(PullError::Fetch { error: FetchError::NotFound, .. }));
        *other_out = OtherImage::of(pull, &permit, is_missing);
        let Some(namespace) = &pull.namespace else { return result };
        // Errors are turned into responses at this point, so that they get the `OCI-Namespace` header too.
        let result = result.inspect_err(|error| story.fail(error));
        let mut response = result.unwrap_or_else(|error| error_response(&error, id));
        if let Ok(namespace) = HeaderValue::from_str(namespace.as_str()) {
            response.response.headers_mut().insert(OCI_NAMESPACE, namespace);
        }
        Ok(response)
    }

    /// Refuses a request that has already passed through this cluster, which means that an upstream leads back to it.
    pub(crate) fn refuse_loop(&self, id: &HeaderValue) -> Response {
        let response = render(&PullError::Loop, id);
        self.metrics.answered("invalid", response.status().as_u16(), "none", Duration::ZERO);
        response
    }

    /// Runs `answer` under the limit on unfinished requests per IP address. This is used for the token endpoint, the
    /// management API and the web interface. Requests with valid credentials can use a second limit, so anonymous
    /// requests from the same address cannot lock them out.
    pub(crate) async fn with_request_limit<F: Future<Output = Response>>(
        &self,
        request: IncomingRequest,
        answer: impl FnOnce(IncomingRequest) -> F,
    ) -> Response {
        let (id, authorized) = (request.id.clone(), request.authorized.clone());
        let client = address_key(request.client);
        let admit = |authentication| self.authorizer.unfinished.admit(&client, authentication, &request.head.headers);
        let (slots, must_sign_in) = admit(Authentication::Anonymous)
            .map_or_else(|_| (admit(Authentication::SignedIn), true), |slots| (Ok(slots), false));
        let Ok(slots) = slots else { return render(&PullError::TooManyRequests, &id) };
        let mut answer = pin!(maybe_done(answer(request)));
        // `answer` is polled once so that it checks the credentials and stores the result in `authorized`. One poll is
        // enough, because tokens and browser sessions are verified without waiting.
        let _ = futures::poll!(&mut answer);
        if must_sign_in && !authorized.is_signed_in() {
            return render(&PullError::TooManyRequests, &id);
        }
        answer.as_mut().await;
        let mut response = answer.take_output().expect("the future has completed");
        response.extensions_mut().insert(slots);
        response
    }

    /// Serves a fresh manifest from memory, without waiting. The manifest may come from another repository than the
    /// requested one: `library/alpine` for `alpine`, or a replacement that a rule names. `permit` is then updated to
    /// authorise that repository.
    fn answer_from_memory(
        &self,
        pull: &Pull,
        permit: &mut Permit,
        head: &Parts,
    ) -> Option<Result<PullResponse, PullError>> {
        let Operation::Manifest(reference) = &pull.operation else { return None };
        let replacement = pull
            .operation
            .digest()
            .and_then(|digest| digests_of_replaced_images::in_memory(&self.metadata, permit, &digest));
        if let Some(replacement) = replacement {
            let result = self.manifests().respond_from_memory(&replacement, reference, head)?;
            *permit = replacement;
            return Some(result);
        }
        if let Some(official) = self.resolver.official.in_memory(permit, reference) {
            *permit = official;
        }
        self.manifests().respond_from_memory(permit, reference, head)
    }

    fn manifests(&self) -> ManifestResponder<'_> {
        ManifestResponder {
            pins_and_cooldowns: &self.pins_and_cooldowns,
            held: &self.held,
            prefetcher: self.prefetcher.as_ref(),
            shared: &self.shared,
            usage: &self.usage,
            metrics: &self.metrics,
        }
    }

    fn blobs(&self, permit: OngoingPermit) -> BlobResponder<'_> {
        BlobResponder {
            blobs: &self.blobs,
            prefetcher: self.prefetcher.as_ref(),
            shared: &self.shared,
            usage: &self.usage,
            metrics: &self.metrics,
            redirects: self.redirects.as_ref(),
            ongoing: permit,
        }
    }

    /// Executes a pull. If a rule replaces the requested image with one from another repository, a digest may belong to
    /// either repository, so both are searched. Afterwards `permit` authorises the repository whose result is returned.
    async fn execute_meaning(
        &self,
        pull: &Pull,
        permit: &mut Permit,
        principal: Option<&Principal>,
        request: RequestHead<'_>,
    ) -> Result<PullResponse, PullError> {
        let by_digest = pull.operation.digest().map(|digest| (digest, permit.replacements()));
        let Some((digest, others)) = by_digest.filter(|(_, others)| !others.is_empty()) else {
            return self.execute_name(pull, permit, principal, request).await;
        };
        let attempt = |mut permit| {
            Box::pin(async move {
                let result = self.execute_name(pull, &mut permit, principal, request).await;
                (permit, result)
            })
        };
        let permits = (permit.clone(), others);
        let result;
        (*permit, result) = Box::pin(digests_of_replaced_images::in_order(
            &self.metadata,
            permits,
            &digest,
            attempt,
            PullError::fetch_error,
        ))
        .await;
        result
    }

    /// Executes a pull for one repository name. A one-word name such as `alpine` may fall back to Docker Hub's
    /// `library/alpine`, and `permit` is then updated to authorise that repository.
    async fn execute_name(
        &self,
        pull: &Pull,
        permit: &mut Permit,
        principal: Option<&Principal>,
        request: RequestHead<'_>,
    ) -> Result<PullResponse, PullError> {
        let official = &self.resolver.official;
        if permit.may_be_official() {
            let Some(subject) = pull.operation.subject() else {
                let attempt = |permit| Box::pin(async move { self.execute(pull, &permit, principal, request).await });
                let reference = pull.operation.reference();
                return Box::pin(official.pull(permit, reference.as_ref(), attempt, PullError::fetch_error)).await;
            };
            if let Some(official) = Box::pin(self.resolver.official_with_subject(permit, &subject)).await {
                *permit = official;
            }
        }
        self.execute(pull, permit, principal, request).await
    }

    async fn execute(
        &self,
        pull: &Pull,
        permit: &Permit,
        principal: Option<&Principal>,
        request: RequestHead<'_>,
    ) -> Result<PullResponse, PullError> {
        let head = request.head;
        if let Some(denial) = permit.denial().filter(|_| permit.registry().upstreams.is_empty()) {
            return Err(PullError::Denied { name: pull.name(), denial: Arc::clone(denial) });
        }
        match &pull.operation {
            Operation::Manifest(reference) => {
                self.manifests().respond(permit, reference, &head.method, &head.headers).await
            }
            Operation::Blob(digest) => {
                let ongoing = self.authorizer.ongoing(permit, principal, head);
                // The future for a blob is boxed, because it is far larger than that for a manifest and would enlarge
                // every request's future.
                Box::pin(self.blobs(ongoing).respond(permit, digest, request)).await
            }
            Operation::Tags(page) => {
                let mirrored = pull.namespace.as_ref().filter(|_| pull.with_host.is_none());
                tag_list::respond(&self.lister, permit, page, head.uri.path(), mirrored).await
            }
            Operation::Referrers { subject, artifact_type } => {
                let artifact_type = artifact_type.as_deref();
                referrers::respond(&self.lister, permit, subject, artifact_type).await
            }
        }
    }
}

fn ping_response() -> PullResponse {
    PullResponse::without_content(respond::ping())
}

/// The response to a failed pull. The cause is logged with the request id, which the response contains.
fn error_response(error: &PullError, id: &HeaderValue) -> PullResponse {
    if let PullError::Fetch { name, error, .. } | PullError::UnprovenNotFound { name, error, .. } = error {
        warn!(request = ?id, %name, error = error.detail(), "pull failed");
    }
    let refusal = match error {
        PullError::Denied { denial, .. } => Some(Box::new(denial.as_ref().into())),
        _ => None,
    };
    PullResponse { cause: error.cause(), refusal, ..PullResponse::without_content(render(error, id)) }
}
