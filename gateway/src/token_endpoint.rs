//! `/jwt/auth`: exchanges a password for a token that is valid for a few minutes and for the named images.
//!
//! Docker sends GET with Basic credentials (distribution's token authentication). containerd first sends POST with a
//! form (the OAuth 2 variant). Without credentials the token is anonymous and valid for registries that allow anonymous
//! pulls. Each virtual registry has its own token endpoint, for engines that use it as a mirror.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use http::header::{AUTHORIZATION, CACHE_CONTROL, RETRY_AFTER, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use roadstead_access::authentication::credentials::PresentedCredentials;
use roadstead_access::authentication::error::AuthError;
use roadstead_access::authentication::jwt::{self, JwtGrant, Subject};
use roadstead_access::authentication::outdated_secrets::RejectedToken;
use roadstead_access::authentication::scope::Scopes;
use roadstead_access::authentication::{Authenticator, Principal};
use roadstead_access::authorization::{self, ImageRequest, NoCandidate};
use roadstead_api::iso8601;
use roadstead_base::config::AnonymousPull;
use roadstead_base::http_server::request_body::{self, BodyError};
use roadstead_base::http_server::{Authentication, Authorized, IncomingRequest, RequestHandler};
use roadstead_base::limits::buffer_memory::{Buffer, BufferBudget, BufferOwner};
use roadstead_base::oci::pull_path::{ApiBase, RepositoryAddress};
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;
use roadstead_proto::records::story::{Cause, Step};
use roadstead_proto::trace::Trace;
use roadstead_records::audit::refused_sign_ins::RefusedSignIns;
use roadstead_records::statistics::UsageLog;
use roadstead_records::story::{RunningStory, StoryLog, StoryRequest, trace_parent};
use serde::Serialize;
use tracing::{info, warn};
use url::form_urlencoded;

use crate::status_line;

pub struct TokenEndpoint {
    pub(crate) buffers: Arc<BufferBudget>,
    pub(crate) refused_sign_ins: Arc<RefusedSignIns>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) usage: Arc<UsageLog>,
    pub(crate) stories: Arc<StoryLog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) anonymous_pull: AnonymousPull,
    pub(crate) mirror_registry: Option<RegistryId>,
}

struct TokenRequest {
    password: Option<Result<Secret, AuthError>>,
    scopes: Scopes,
}

#[derive(Debug)]
enum TokenRefusal {
    Method,
    Body(BodyError),
    /// The form has a grant type that is not supported.
    Grant,
    Credentials(AuthError),
    CutOff,
    NoSigningKey,
}

#[derive(Serialize)]
struct TokenResponse<'a> {
    token: &'a str,
    access_token: &'a str,
    expires_in: u64,
    issued_at: String,
}

#[async_trait]
impl RequestHandler for TokenEndpoint {
    async fn answer(&self, request: IncomingRequest) -> Response {
        let IncomingRequest { head, body, id, client, authorized } = request;
        let began = Instant::now();

        let request = match self.parse(&head, body, client).await {
            Ok(request) => request,
            Err(reason) => return refusal(&reason, &id),
        };
        let reason = match self.issue(&head, &request, client, &id, &authorized).await {
            Ok(response) => return response,
            Err(reason) => reason,
        };

        let story_request = self.story_request(&request.scopes, client, &id);
        let trace = Trace::unsampled(began, || trace_parent(&head));
        let mut story = RunningStory::new(&self.stories, trace, story_request, &head);
        self.explain(&reason, &request, &mut story);

        let response = refusal(&reason, &id);
        story.refuse(response.status());
        if matches!(reason, TokenRefusal::Credentials(AuthError::Malformed | AuthError::Unknown)) {
            self.refused_sign_ins.add(client, &id, self.rejected_token(&request).as_ref());
        }
        response
    }
}

impl TokenEndpoint {
    async fn parse(&self, head: &Parts, body: Body, client: IpAddr) -> Result<TokenRequest, TokenRefusal> {
        match head.method {
            Method::GET | Method::HEAD => {
                let query = head.uri.query().unwrap_or_default();
                Ok(TokenRequest { password: header_password(head), scopes: scopes(head, query.as_bytes()) })
            }
            Method::POST => {
                let buffer = Buffer::new(&self.buffers, BufferOwner::Sender(client.into()));
                parse_form(head, body, buffer).await
            }
            _ => Err(TokenRefusal::Method),
        }
    }

    /// Describes a token request for its diagnostic record, by the first image that it names.
    fn story_request(&self, scopes: &Scopes, client: IpAddr, id: &HeaderValue) -> StoryRequest {
        let snapshot = self.snapshots.current();
        let first_scope = scopes.iter().next();
        let address = first_scope.map(|address| by_prefix(&snapshot, address, self.mirror_registry));
        let address = address.as_ref();

        StoryRequest {
            id: id.clone(),
            client,
            operation: "token",
            registry: address.and_then(|address| address.registry.or(self.mirror_registry)),
            image: address.map(|address| self.image_request(&snapshot, address)),
            // A token request does not show how the client is configured.
            may_fall_back: false,
        }
    }

    /// The image that a scope names. Its prefix must have been resolved.
    fn image_request(&self, snapshot: &Snapshot, address: &RepositoryAddress) -> ImageRequest {
        let registry = address.registry.or(self.mirror_registry).and_then(|id| snapshot.registries.get(&id));
        let (host, repository) =
            match registry.and_then(|view| authorization::split_host(view, &address.repository, None)) {
                Some((host, path)) => (Some(host), path),
                None => (None, address.repository.clone()),
            };
        ImageRequest { host, is_to_mirror: address.registry.is_none(), repository, reference: None }
    }

    /// The token whose outdated secret is the request's password, if there is one.
    fn rejected_token(&self, request: &TokenRequest) -> Option<RejectedToken> {
        let password = request.password.as_ref()?.as_ref().ok()?;
        self.authenticator.rejected_token(password, &self.snapshots.current())
    }

    /// Adds the reason for a failed sign-in to the diagnostic record that `roadstead why` shows. Unlike the response to
    /// the client, the record says whether the token has expired. The group (tenant) that owns the token can read the
    /// record.
    fn explain(&self, reason: &TokenRefusal, request: &TokenRequest, story: &mut RunningStory) {
        if matches!(reason, TokenRefusal::Credentials(AuthError::Unknown))
            && let Some(token) = self.rejected_token(request)
        {
            story.reject(&token);
            return;
        }

        let step = match reason {
            TokenRefusal::Credentials(AuthError::Malformed | AuthError::Unknown) => Step::failure(
                Cause::SignIn,
                "The client's password is not a valid token: it is unknown, revoked or expired.",
            ),
            TokenRefusal::Credentials(error @ AuthError::ExpiredIdToken) => {
                Step::failure(Cause::SignIn, format!("The sign-in fails: {error}."))
            }
            TokenRefusal::Credentials(AuthError::NoRule(job)) => return story.reject_job(job),
            _ => {
                let (_, _, message) = describe(reason);
                Step::failure(Cause::Gateway, format!("The sign-in fails: {message}."))
            }
        };
        story.fail(step);
    }

    async fn issue(
        &self,
        head: &Parts,
        request: &TokenRequest,
        client: IpAddr,
        id: &HeaderValue,
        authorized: &Authorized,
    ) -> Result<Response, TokenRefusal> {
        self.snapshots.wait_for_signing_key().await;
        let snapshot = self.snapshots.current();
        let now = self.clock.now();
        let anonymous_pull = self.anonymous_pull.for_request(head);

        let principal = match &request.password {
            None => Principal::Anonymous,
            Some(_) if !self.snapshots.contact().accepts_tokens_for_pulls() => {
                return Err(TokenRefusal::CutOff);
            }
            Some(password) => {
                let signed_in = match password {
                    Ok(password) => self.authenticator.sign_in_to_pull(password, &snapshot, client, now).await,
                    Err(error) => Err(error.clone()),
                };
                match signed_in {
                    Ok(principal) => Principal::Authenticated(principal),
                    // Wrong credentials yield an anonymous token if all requested images allow anonymous pulls, because
                    // clients also send credentials that are meant for other registries. `docker login` names no image,
                    // so it still fails.
                    Err(error) if self.are_open(&snapshot, &request.scopes, anonymous_pull) => {
                        // The wrong password is still audited. Otherwise an attacker could guess passwords unnoticed.
                        // An access token of Docker Hub is no guess: Docker sends it to its mirror with every pull.
                        let is_of_hub = password.as_ref().is_ok_and(|password| password.expose().starts_with("dckr_"));
                        if matches!(error, AuthError::Malformed | AuthError::Unknown) && !is_of_hub {
                            self.refused_sign_ins.add(client, id, self.rejected_token(request).as_ref());
                        }
                        Principal::Anonymous
                    }
                    Err(error) => return Err(TokenRefusal::Credentials(error)),
                }
            }
        };

        let (subject, admission, name, ends_at, task) = match &principal {
            Principal::Anonymous => (Subject::Anonymous, None, "anonymous", None, None),
            Principal::Authenticated(principal) => {
                self.usage.used(principal);
                authorized.set(Authentication::SignedIn);
                (
                    principal.subject(),
                    principal.admission(),
                    principal.name().name,
                    principal.ends_at(),
                    principal.task(),
                )
            }
        };

        let scopes = self.granted_scopes(&snapshot, &principal, &request.scopes, anonymous_pull);
        let grant = JwtGrant { subject, admission, name: name.to_owned(), scopes: Some(scopes), task: task.cloned() };
        let lifetime = jwt::lifetime(limits::JWT_LIFETIME, ends_at, now);
        let token = jwt::issue(&snapshot.signing, &grant, lifetime, now);
        let token = token.map_err(|_| TokenRefusal::NoSigningKey)?;

        let token = token.expose();
        let response = TokenResponse {
            token,
            access_token: token,
            expires_in: lifetime.as_secs(),
            issued_at: iso8601::format(now),
        };
        Ok(json(StatusCode::OK, &response))
    }

    /// The requested scopes that the principal may pull from.
    fn granted_scopes(
        &self,
        snapshot: &Snapshot,
        principal: &Principal,
        requested: &Scopes,
        anonymous_pull: AnonymousPull,
    ) -> Scopes {
        // In an image name such as `team/app`, `team` may be a virtual registry's path prefix or part of the repository
        // name. Only the pull decides which it is, so the token gets a scope for both.
        let addresses = requested.iter().flat_map(|address| {
            let prefixed = by_prefix(snapshot, address, None);
            let other = if prefixed == *address { None } else { Some(prefixed) };
            std::iter::once(address.clone()).chain(other)
        });
        addresses.filter(|address| self.may_pull(snapshot, principal, address, anonymous_pull)).collect()
    }

    /// Whether the request names images, and anonymous clients may pull all of them.
    fn are_open(&self, snapshot: &Snapshot, scopes: &Scopes, anonymous_pull: AnonymousPull) -> bool {
        let mut addresses = scopes.iter().peekable();
        addresses.peek().is_some() && addresses.all(|address| self.is_open(snapshot, address, anonymous_pull))
    }

    /// Whether an anonymous pull of `written` would not be asked for a token. If it would, a wrong password has to be
    /// refused at the sign-in, because the pull no longer shows that the client had one.
    fn is_open(&self, snapshot: &Snapshot, written: &RepositoryAddress, anonymous_pull: AnonymousPull) -> bool {
        let address = by_prefix(snapshot, written, self.mirror_registry);
        let Some(registry) = address.registry.or(self.mirror_registry) else { return false };
        let Ok(access) = authorization::registry_access(snapshot, &Principal::Anonymous, registry, anonymous_pull)
        else {
            return false;
        };

        // Without a prefix, the name may be meant for a mirror whose address names the registry.
        let request = ImageRequest { is_to_mirror: address == *written, ..self.image_request(snapshot, &address) };
        !matches!(authorization::candidates(&access, request, self.clock.now()), Err(NoCandidate::NeedsToken))
    }

    /// Whether the token may include a scope for `address`. The result is false both for an unknown registry and for
    /// another tenant's, so it does not reveal which registries exist.
    fn may_pull(
        &self,
        snapshot: &Snapshot,
        principal: &Principal,
        address: &RepositoryAddress,
        anonymous_pull: AnonymousPull,
    ) -> bool {
        let Some(registry) = address.registry.or(self.mirror_registry) else { return false };
        authorization::registry_access(snapshot, principal, registry, anonymous_pull).is_ok()
    }
}

/// Selects the registry whose prefix a name begins with, and removes the prefix. Other addresses stay as they are.
fn by_prefix(snapshot: &Snapshot, address: &RepositoryAddress, mirror: Option<RegistryId>) -> RepositoryAddress {
    if address.registry.is_some() {
        return address.clone();
    }

    authorization::split_prefix(snapshot, &address.repository, mirror, None).unwrap_or_else(|| address.clone())
}

fn header_password(head: &Parts) -> Option<Result<Secret, AuthError>> {
    let presented = head.headers.get(AUTHORIZATION)?.to_str().ok().and_then(PresentedCredentials::parse);
    Some(presented.map(|presented| presented.secret().clone()).ok_or(AuthError::Malformed))
}

/// The repositories in the request's `scope` parameters. If the request went to the token endpoint of one virtual
/// registry, names without a registry belong to that registry.
fn scopes(head: &Parts, parameters: &[u8]) -> Scopes {
    let (ApiBase(registry), _) = ApiBase::split(head.uri.path());
    let scopes: Vec<_> = form_urlencoded::parse(parameters).filter(|(name, _)| name == "scope").collect();
    Scopes::requested(scopes.iter().map(|(_, value)| value.as_ref()), registry)
}

async fn parse_form(head: &Parts, body: Body, buffer: Buffer) -> Result<TokenRequest, TokenRefusal> {
    let form = request_body::read(body, buffer).await.map_err(TokenRefusal::Body)?;
    let field = |field: &str| form_urlencoded::parse(&form).find(|(name, _)| name == field).map(|(_, value)| value);
    if field("grant_type").as_deref() != Some("password") {
        return Err(TokenRefusal::Grant);
    }

    let password = field("password").filter(|password| !password.is_empty());
    let password = password.map(|password| Ok(Secret::new(password)));
    Ok(TokenRequest { password: password.or_else(|| header_password(head)), scopes: scopes(head, &form) })
}

/// The HTTP status, the OCI error code and the message for a refused token request.
fn describe(refusal_reason: &TokenRefusal) -> (StatusCode, &'static str, String) {
    match refusal_reason {
        TokenRefusal::Method => {
            (StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", "tokens are requested with GET or POST".to_owned())
        }
        TokenRefusal::Body(BodyError::TooLarge) => {
            let message = format!("the form is longer than {} bytes", limits::API_BODY_MAX);
            (StatusCode::PAYLOAD_TOO_LARGE, "UNSUPPORTED", message)
        }
        TokenRefusal::Body(BodyError::Broken) => {
            (StatusCode::BAD_REQUEST, "UNSUPPORTED", "the form is incomplete".to_owned())
        }
        TokenRefusal::Body(BodyError::Busy) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "UNAVAILABLE",
            "too many requests are running: try again later".to_owned(),
        ),
        TokenRefusal::Grant => (
            StatusCode::BAD_REQUEST,
            "UNSUPPORTED",
            "only grant_type=password is supported: sign in with a Roadstead token as the password".to_owned(),
        ),
        TokenRefusal::Credentials(error @ (AuthError::NoRule(_) | AuthError::ExpiredIdToken)) => {
            (StatusCode::UNAUTHORIZED, "UNAUTHORIZED", error.to_string())
        }
        TokenRefusal::Credentials(AuthError::Unavailable(_)) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "UNAVAILABLE",
            "the CI system that issued this token is unreachable, so the token cannot be verified: try again later"
                .to_owned(),
        ),
        TokenRefusal::Credentials(AuthError::Malformed | AuthError::Unknown) => (
            StatusCode::UNAUTHORIZED,
            "UNAUTHORIZED",
            "the password is not a valid token: it is unknown, revoked or expired; the user name does not matter"
                .to_owned(),
        ),
        TokenRefusal::CutOff | TokenRefusal::NoSigningKey => (
            StatusCode::SERVICE_UNAVAILABLE,
            "UNAVAILABLE",
            "this gateway cannot reach the metadata nodes, and cannot issue tokens without them: see `roadstead \
             cluster status`"
                .to_owned(),
        ),
    }
}

fn refusal(reason: &TokenRefusal, id: &HeaderValue) -> Response {
    info!(request = ?id, ?reason, "a token request was refused");
    if let TokenRefusal::Credentials(AuthError::Unavailable(error)) = reason {
        warn!(%error, "an identity cannot be checked");
    }

    let (status, code, reason) = describe(reason);
    let id = id.to_str().unwrap_or("-");
    let message = format!("{reason} (request {id})");
    // The message is repeated in `details`, because that is the field that Docker displays.
    let body = serde_json::json!({ "errors": [{ "code": code, "message": message }], "details": message });

    let mut response = json(status, &body);
    status_line::explain(&mut response, &reason, id);
    match status {
        StatusCode::UNAUTHORIZED => {
            let challenge = HeaderValue::from_static("Basic realm=\"roadstead\", charset=\"UTF-8\"");
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        StatusCode::SERVICE_UNAVAILABLE => {
            response.headers_mut().insert(RETRY_AFTER, limits::RETRY_AFTER_DEFAULT.as_secs().into());
        }
        _ => {}
    }
    response
}

fn json(status: StatusCode, body: &impl Serialize) -> Response {
    // RFC 6750 section 5.3: tokens must not be cached.
    (status, [(CACHE_CONTROL, "no-store")], Json(body)).into_response()
}
