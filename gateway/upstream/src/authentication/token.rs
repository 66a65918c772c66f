//! Bearer tokens (distribution token specification): a challenge names a realm, and the realm issues a token.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{ACCEPT, AUTHORIZATION};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use roadstead_base::config::Timeouts;
use roadstead_base::http_exchange::{HttpExchange, HttpRequest, HttpResponse, ReferredBy};
use roadstead_base::limits::buffer_memory::{Buffer, BufferBudget, BufferOwner};
use roadstead_base::limits::concurrency::{Requester, Requesters, SourceLimits};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::single_flight::SingleFlight;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::{CredentialId, Origin};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::limits;
use roadstead_proto::time::Monotonic;
use serde::Deserialize;
use url::Url;

use super::credential_guard::{CredentialGuard, UpstreamAccount};
use super::realm::may_see_credentials;
use crate::error::{Result, UpstreamAnswer, UpstreamFault};
use crate::health::account::HealthRecords;
use crate::passwords::Passwords;
use crate::protocol::challenge::{Challenge, SentChallenge};
use crate::protocol::deadline::Deadline;
use crate::protocol::error_context;
use crate::protocol::redirect_url::{self, RedirectChain, is_redirect};
use crate::protocol::response_body::read_verifiable_body;
use crate::protocol::status::{Responder, StatusResponse};

/// Lifetime of a token if the response names none (token specification).
const TOKEN_DEFAULT_LIFETIME: Duration = Duration::from_mins(1);

/// The scope that a connection test requests if the token endpoint requires one. The invented repository name has three
/// path segments, because some registries refuse shorter names.
const TEST_SCOPE: &str = "repository:roadstead/connection/test:pull";

/// Largest response of a token endpoint. Real ones have 1 to 8 KiB.
const ANSWER_MAX_BYTES: u64 = 256 * 1024;

/// The key under which a bearer token is cached: who fetched it, from which endpoint, and for which scope.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct TokenKey {
    /// The group and the upstream origin that the token was fetched for. They are part of the key so that one upstream
    /// cannot obtain the token of another by naming the same realm.
    requester: (GroupId, Origin),
    realm: String,
    service: Option<String>,
    scope: String,
    identity: CredentialId,
}

/// The approximate memory use of a cached token and its key, in bytes.
fn weight(key: &TokenKey, header: &HeaderValue) -> u32 {
    let service = key.service.as_ref().map_or(0, String::len);
    let bytes = size_of::<(TokenKey, HeaderValue)>() + key.realm.len() + service + key.scope.len() + header.len();
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// The `Authorization` header that answers an upstream's challenge.
#[derive(Clone)]
pub(crate) struct Authorization {
    pub(crate) header: HeaderValue,
    pub(crate) answers: SentChallenge,
    /// When the bearer token was fetched, if it was taken from the token cache. `None` for a token that was just
    /// fetched.
    pub(crate) cached_at: Option<Monotonic>,
}

impl Authorization {
    pub(crate) fn is_password(&self) -> bool {
        self.answers.challenge == Challenge::Basic
    }
}

type TokenFetchResult = Result<UpstreamAnswer<HeaderValue>>;

/// Fetches and caches the bearer tokens of upstream registries. Concurrent requests for the same token share one fetch.
pub(crate) struct UpstreamTokens {
    /// Limits how many upstream requests may wait for their response headers at once.
    requests: Arc<SourceLimits>,
    exchange: Arc<dyn HttpExchange>,
    clock: Arc<dyn Clock>,
    cache: TtlCache<TokenKey, HeaderValue>,
    /// Requests share only a fetch that has just begun, so that a second attempt does not wait for the fetch in which
    /// the first one is stuck.
    flights: SingleFlight<TokenKey, TokenFetchResult>,
    /// A token request may take as long as any other answer.
    pub(crate) timeouts: Timeouts,
    health: Arc<HealthRecords>,
    buffers: Arc<BufferBudget>,
    guard: Arc<CredentialGuard>,
    pub(crate) passwords: Arc<Passwords>,
}

#[derive(Deserialize)]
struct TokenAnswer {
    token: Option<String>,
    access_token: Option<String>,
    /// The token's lifetime in seconds. An invalid value is ignored, because the token is still usable.
    #[serde(default)]
    expires_in: serde_json::Value,
}

/// The `Authorization` header and its lifetime, from the response of a token endpoint.
fn parse_response(body: &[u8]) -> Result<(HeaderValue, Duration)> {
    let answer: TokenAnswer = serde_json::from_slice(body)
        .map_err(|_| UpstreamFault::bad_answer("the token endpoint did not return a valid JSON token response"))?;
    let token = [answer.access_token, answer.token].into_iter().flatten().find(|token| !token.is_empty());
    let token = token.ok_or_else(|| UpstreamFault::bad_answer("the token endpoint's response contains no token"))?;

    let lifetime = answer.expires_in.as_u64().map_or(TOKEN_DEFAULT_LIFETIME, Duration::from_secs);
    Ok((secret_header(&format!("Bearer {token}"))?, lifetime))
}

/// `Authorization: Basic` of a user name and password.
fn basic(username: &str, password: &Secret) -> Result<HeaderValue> {
    let pair = Secret::new(format!("{username}:{}", password.expose()));
    secret_header(&format!("Basic {}", STANDARD.encode(pair.expose())))
}

fn secret_header(text: &str) -> Result<HeaderValue> {
    let mut value = HeaderValue::from_bytes(text.as_bytes())
        .map_err(|_| UpstreamFault::bad_answer("the credentials or the token cannot be sent in a header"))?;
    value.set_sensitive(true);
    Ok(value)
}

impl UpstreamTokens {
    pub(crate) fn new(
        requests: Arc<SourceLimits>,
        exchange: Arc<dyn HttpExchange>,
        health: Arc<HealthRecords>,
        timeouts: Timeouts,
        guard: Arc<CredentialGuard>,
        buffers: Arc<BufferBudget>,
        passwords: Arc<Passwords>,
    ) -> Arc<Self> {
        let clock = Arc::clone(&health.clock);
        let cache = TtlCache::weighed(limits::TOKENS_MEMORY, Arc::clone(&clock), weight);
        let flights = SingleFlight::shared_for(timeouts.stale / 2);
        Arc::new(Self { requests, exchange, clock, cache, flights, timeouts, health, buffers, guard, passwords })
    }

    /// Builds the `Authorization` header that answers a challenge. If the registry has just rejected a token, the
    /// caller passes it as `refused`, and it is not reused. An empty `scope` means a connection test. A test ignores
    /// cached tokens, and runs even while sign-ins are paused after a wrong password.
    pub(crate) async fn answer(
        self: &Arc<Self>,
        view: &UpstreamView,
        sent: &SentChallenge,
        scope: &str,
        refused: Option<&Authorization>,
        deadline: &Deadline,
    ) -> Result<UpstreamAnswer<Authorization>> {
        let fresh = |header| Authorization { header, answers: sent.clone(), cached_at: None };
        let is_test = scope.is_empty();
        let login = if sent.is_own { self.passwords.current(view, is_test).await? } else { None };
        let credentials = login.map(|login| basic(&login.username, &login.password)).transpose()?;
        if let Some(header) = &credentials {
            self.guard.note_password(&view.source, header);
        }

        let Challenge::Bearer { realm, service, .. } = sent.challenge.clone() else {
            let header = credentials.ok_or(UpstreamFault::of_status(StatusCode::UNAUTHORIZED, None))?;
            return Ok(UpstreamAnswer::Here(fresh(header)));
        };

        let identity = if credentials.is_some() { view.source.credential } else { CredentialId::default() };
        let settings = &view.upstream.settings;
        let requester = (view.upstream.group, settings.url.origin());
        let key = TokenKey { requester, realm, service, scope: scope.to_owned(), identity };

        // A refused token stays in the cache until it is replaced. It may well be good for other requests, which matters
        // if the token service fails. Of many requests that were refused with it, only the first fetches a new one.
        let cached = || {
            let token = self.cache.last(&key).filter(|token| token.is_valid(self.clock.monotonic()))?;
            if refused.is_some_and(|refused| refused.header == token.answer) {
                return None;
            }
            Some(UpstreamAnswer::Here(Authorization { cached_at: Some(token.at), ..fresh(token.answer) }))
        };
        if let Some(token) = cached() {
            return Ok(token);
        }

        let account = UpstreamAccount::of(view);
        let is_guarded = credentials.is_some() && !is_test;
        let mut slot = if is_guarded { Some(self.guard.password_slot(&account, deadline).await?) } else { None };
        let turn = deadline.turn(&self.requests, &view.source).await?;

        // Another request may have fetched the token while this one was queued behind the concurrency limits.
        if let Some(token) = cached() {
            return Ok(token);
        }
        if !is_test && let Some(pause) = self.health.token_pause(view) {
            return Err(pause);
        }

        if let Ok(realm) = key.realm.parse() {
            deadline.waits_for(&realm);
        }
        let fetch = TokenFetch {
            tokens: Arc::clone(self),
            key,
            registry: settings.url.api(""),
            is_cloud: settings.auth.method.is_cloud(),
            token_host: settings.token_host.clone(),
            referred_by: sent.server,
            is_own: sent.is_own,
            credentials,
            ca: settings.ca.clone(),
            is_public_only: settings.is_automatic(),
            account,
        };

        if is_test {
            let answer = fetch.fetch_without_repository(None).await?;
            return Ok(answer.map(fresh));
        }

        let record = self.health.token_recorder(view);
        let requester = Requester::background(view.upstream.group);
        let flight = self.flights.run_for(requester, fetch.key.clone(), move |requesters: Requesters| async move {
            // The slots of the concurrency limits are moved into the shared token request. One with a password goes on
            // when nobody waits for it, because a rejection has to be noticed.
            let _turn = turn;
            let UpstreamTokens { guard, timeouts, .. } = &*fetch.tokens;
            let silence = tokio::time::sleep(timeouts.patience());
            let answer = tokio::select! {
                biased;
                answer = fetch.fetch_for_repository() => answer,
                () = requesters.all_left(), if !is_guarded => return Err(UpstreamFault::timeout(timeouts.stale)),
                never = guard.release_after(silence, &fetch.account.source, &mut slot) => never,
            };
            record(answer.as_ref().err());
            answer
        });
        let (answer, _) = flight.await.map_err(|_| UpstreamFault::bad_answer("the token request was abandoned"))?;
        Ok(answer?.map(fresh))
    }
}

struct TokenFetch {
    tokens: Arc<UpstreamTokens>,
    key: TokenKey,
    registry: Url,
    /// Whether the upstream is a cloud registry. Its credentials are sent only to its own origin, because other hosts
    /// in the same domain belong to other customers.
    is_cloud: bool,
    token_host: Option<Namespace>,
    referred_by: ReferredBy,
    /// Whether the upstream itself has named the token endpoint, and not a host that it redirected to.
    is_own: bool,
    credentials: Option<HeaderValue>,
    ca: Option<Arc<str>>,
    is_public_only: bool,
    account: UpstreamAccount,
}

impl TokenFetch {
    fn is_trusted(&self, realm: &Url) -> bool {
        may_see_credentials(&self.registry, self.token_host.as_ref(), realm)
            && (!self.is_cloud || realm.origin() == self.registry.origin())
    }

    async fn fetch_for_repository(&self) -> TokenFetchResult {
        let guard = &self.tokens.guard;
        let signed_in = self.credentials.is_some();
        match self.request_token(&self.key.scope).await? {
            Ok((header, lifetime)) => {
                // The token is dropped from the cache a little before it expires, so that it does not expire during a
                // request.
                let ahead = (lifetime / 4).min(Duration::from_secs(30));
                self.tokens.cache.insert(self.key.clone(), header.clone(), lifetime.saturating_sub(ahead));
                if signed_in {
                    guard.record_accepted(&self.account);
                }
                Ok(UpstreamAnswer::Here(header))
            }
            Err(response) => {
                if signed_in && (response.may_refuse_password() || response.is_other_rejection()) {
                    let sign_in = async {
                        let checked = self.fetch_without_repository(Some(&response)).await;
                        checked.map(drop).map_err(|fault| response.explain(fault))
                    };
                    match guard.check_password(&self.account, sign_in).await {
                        // The token request got no 401, and the password check got 400. The 400 means that this endpoint
                        // requires a scope, and such an endpoint answers a wrong password with 401. So the password is
                        // right, and the account just has no access to the repository.
                        Err(UpstreamFault::Status { status: StatusCode::BAD_REQUEST, .. })
                            if response.status != StatusCode::UNAUTHORIZED => {}
                        // The password check failed with an unrelated status, so it says nothing about the password.
                        // The error of the original token request is returned, because the check's error could count as
                        // an outage.
                        Err(UpstreamFault::Status { .. } | UpstreamFault::RateLimited { .. }) => {
                            return Err(response.fault());
                        }
                        checked => checked?,
                    }
                }
                response.of_token_endpoint(signed_in).map(UpstreamAnswer::NotHere)
            }
        }
    }

    /// Checks the password by requesting a token without a scope, as `docker login` does. Some endpoints always refuse
    /// that, so a second request asks for a repository that has worked before. If there is no such repository, a
    /// connection test uses a made-up name. `refusal` is the response that has led to the check.
    async fn fetch_without_repository(&self, refusal: Option<&StatusResponse>) -> TokenFetchResult {
        let is_test = self.key.scope.is_empty();
        let first = match self.request_token("").await? {
            Ok((header, _)) => return Ok(UpstreamAnswer::Here(header)),
            Err(response) => response,
        };

        let known = self.tokens.guard.known_repositories(&self.account).map(|known| format!("repository:{known}:pull"));
        let mut scopes = known.chain(is_test.then(|| TEST_SCOPE.to_owned()));
        let second = match scopes.find(|scope| *scope != self.key.scope) {
            Some(scope) => match self.request_token(&scope).await? {
                Ok((header, _)) => return Ok(UpstreamAnswer::Here(header)),
                Err(response) => Some(response),
            },
            None => None,
        };

        let last = second.as_ref().unwrap_or(&first);
        let signed_in = self.credentials.is_some();
        // An endpoint that requires a scope rejects the first request whatever the password is, so that counts only if it
        // has rejected a repository in the same way.
        let is_rejected_again =
            last.is_other_rejection() && (second.is_some() || refusal.is_some_and(StatusResponse::is_other_rejection));
        let is_about_password = last.status == StatusCode::UNAUTHORIZED
            || (signed_in && (first.may_refuse_password() || is_rejected_again));
        if !is_about_password
            && is_test
            && let Ok(miss) = last.of_token_endpoint(signed_in)
        {
            return Ok(UpstreamAnswer::NotHere(miss));
        }

        // If an anonymous request for `/v2/` also gets 403, the registry blocks the gateway's address, and the password
        // is not the cause.
        let is_blocked = last.status == StatusCode::FORBIDDEN
            && self.send(self.registry.clone(), None).await.is_ok_and(|(root, _)| root.status == last.status);
        let is_refused =
            signed_in && is_about_password && (last.may_refuse_password() || is_rejected_again) && !is_blocked;
        if is_refused {
            return Err(last.credentials_refused());
        }
        Err(last.fault())
    }

    /// Requests a token. Returns it with its lifetime, or the response that came instead.
    async fn request_token(&self, scope: &str) -> Result<Result<(HeaderValue, Duration), StatusResponse>> {
        let mut url = redirect_url::as_written(&self.key.realm)
            .filter(|url| matches!(url.scheme(), "http" | "https"))
            .ok_or_else(|| UpstreamFault::bad_answer("the token realm is not an http or https URL"))?;
        if self.credentials.is_some() && !self.is_trusted(&url) {
            return Err(foreign_realm(&url));
        }

        let service = self.key.service.as_deref().map(|service| ("service", service));
        url.query_pairs_mut()
            .extend_pairs(service)
            .extend_pairs(scope.split_whitespace().map(|scope| ("scope", scope)));

        let (response, responder) = self.send(url.clone(), self.credentials.as_ref()).await?;
        let buffer = Buffer::new(&self.tokens.buffers, BufferOwner::Group(self.account.group));
        // The body has a time limit too: all requests that need this token are waiting, and a slow trickle of bytes
        // never reaches the idle timeout.
        let deadline = Deadline::after(self.tokens.timeouts.answer);
        deadline.waits_for(&url);
        if response.status != StatusCode::OK {
            let now = self.tokens.clock.now();
            let refusal =
                StatusResponse::read(response, responder, self.credentials.as_ref(), buffer, &deadline, now).await;
            return Ok(Err(refusal));
        }

        let read =
            read_verifiable_body(response, buffer, ANSWER_MAX_BYTES, "token", |body| parse_response(body).is_ok());
        let body = deadline.limit(read).await??;
        parse_response(&body).map(Ok)
    }

    /// Sends a GET request to a token endpoint, and follows its redirects. `credentials` are sent only to hosts that
    /// are trusted with the upstream's password.
    async fn send(&self, url: Url, credentials: Option<&HeaderValue>) -> Result<(HttpResponse, Responder)> {
        let endpoint = url.origin();
        let mut chain = RedirectChain::new(url, Some(self.referred_by));
        // Set to the reason once a redirect has led to a host that must not get the credentials.
        let mut withheld = None;
        loop {
            let mut headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static("application/json"))]);
            if let Some(value) = credentials
                && withheld.is_none()
            {
                headers.insert(AUTHORIZATION, value.clone());
            }

            let request = HttpRequest {
                method: Method::GET,
                url: chain.url.clone(),
                headers,
                body: None,
                timeout: self.tokens.timeouts.answer,
                bulk: false,
                referred_by: chain.referred_by,
                group: Some(self.account.group),
                ca: self.ca.clone(),
                is_public_only: self.is_public_only,
            };
            let response = error_context::send(&*self.tokens.exchange, request).await?;
            if !is_redirect(response.status) {
                let is_refused = matches!(response.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
                let is_own = self.is_own && chain.url.origin() == endpoint;
                let responder =
                    if is_own { Responder::TokenEndpoint(self.account.group) } else { Responder::RedirectTarget };
                return match withheld {
                    Some(fault) if is_refused => Err(fault),
                    _ => Ok((response, responder)),
                };
            }

            chain.advance(&response)?;
            if credentials.is_some() && !self.is_trusted(&chain.url) {
                withheld = Some(foreign_realm(&chain.url));
            }
        }
    }
}

fn foreign_realm(url: &Url) -> UpstreamFault {
    UpstreamFault::ForeignRealm(url.host_str().unwrap_or_default().to_owned())
}

#[cfg(test)]
#[path = "token_tests.rs"]
mod tests;
