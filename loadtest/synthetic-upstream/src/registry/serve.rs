//! Serves one request from arrival to answer.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use futures::stream::BoxStream;
use http::header::{ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, CONTENT_LENGTH, HeaderName, LOCATION, RANGE};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderValue, Response, StatusCode, Version};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::sleep;

use super::answer::Answer;
use super::body::{self, Body, BodySender};
use super::counters::{CountedRequest, LiveCounters};
use super::faults::connection::ServerConnection;
use super::faults::distort::distort;
use super::faults::pace::{AnswerLimiter, BandwidthLimiter};
use super::faults::plan::{ActiveFaults, Cut, Plan, Replacement};
use super::planned_expiry::Expiry;
use super::rate::RateLimiter;
use super::repositories::{Repositories, Repository};
use super::requests::blob::{self, CdnOrigin};
use super::requests::caller::{self, Caller};
use super::requests::project::{self, Located};
use super::requests::route::{BACKEND, Origin, Route};
use super::requests::token::{self, IssuedTokens};
use super::requests::{auth, manifest, tags};
use super::{Auth, Config, Effect, Profile, Protocol, RecordedRequest, Redirect, Refusal, TagList};
use crate::content::Content;

/// The page of a captive portal.
const PORTAL: &str = "<!DOCTYPE html><html><head><title>Welcome</title></head><body><h1>Please accept the terms of use</h1></body></html>";

/// A response for tests without sockets. Its body yields an error at the point where a fault would break the
/// connection.
pub type StreamedResponse = Response<BoxStream<'static, io::Result<Bytes>>>;

/// The synthetic registry and the CDN that it redirects to, without sockets. [`Upstream`](super::Upstream) serves both
/// on TCP ports.
#[derive(Debug)]
pub struct Server {
    pub(super) repositories: RwLock<Repositories>,
    pub(super) auth: RwLock<Arc<Auth>>,
    expired_password: Option<Refusal>,
    tag_list: TagList,
    redirect: Option<Redirect>,
    pub(super) faults: ActiveFaults,
    pub(super) quirks: ActiveFaults,
    pub(super) rate_limiter: Mutex<Option<RateLimiter>>,
    pub(super) project: Option<String>,
    pub(super) untyped_manifests: bool,
    pub(super) counters: LiveCounters,
    pub(super) tokens: Arc<IssuedTokens>,
    pub(super) bandwidth: Arc<BandwidthLimiter>,
    pub(super) releases: watch::Sender<u64>,
    pub(super) scheme: &'static str,
    pub(super) cdn_port: AtomicU16,
    cdn_host: Option<String>,
    /// The digests of the blobs that were requested by `GET`. Only the `ColdHead` fault uses them: it answers `HEAD`
    /// with 404 for all other blobs.
    fetched: Mutex<HashSet<String>>,
    pub(super) signature: Arc<AtomicU64>,
}

/// A request that has been counted, with the faults that apply to it.
struct Received {
    auth: Arc<Auth>,
    route: Route,
    token_params: token::TokenParams,
    plan: Plan,
    counted: CountedRequest,
}

impl Server {
    /// A registry without images.
    pub fn new(config: &Config) -> Self {
        let bandwidth = BandwidthLimiter::default();
        bandwidth.set(config.bandwidth);
        Self {
            repositories: RwLock::default(),
            auth: RwLock::new(Arc::new(config.auth.clone())),
            expired_password: config.expired_password,
            tag_list: config.tag_list,
            redirect: config.redirect,
            faults: ActiveFaults::new(config.faults.clone()),
            quirks: ActiveFaults::new(config.quirks.clone()),
            rate_limiter: Mutex::new(config.rate_limit.clone().map(RateLimiter::new)),
            project: config.project.clone(),
            untyped_manifests: config.untyped_manifests,
            counters: LiveCounters::default(),
            tokens: Arc::default(),
            bandwidth: Arc::new(bandwidth),
            releases: watch::Sender::new(0),
            scheme: if config.tls.is_some() { "https" } else { "http" },
            cdn_port: AtomicU16::new(config.cdn_listen.port()),
            cdn_host: config.cdn_host.clone(),
            fetched: Mutex::default(),
            signature: Arc::new(AtomicU64::new(1)),
        }
    }

    /// Answers a request, after the delays that faults impose. `form` is the body of a `POST`.
    pub(super) async fn serve(
        &self,
        origin: Origin,
        head: &Parts,
        form: Option<&str>,
        connection: Arc<ServerConnection>,
    ) -> Response<Body> {
        let request = self.receive(origin, head, form, &[]);
        self.delay(&request.plan).await;
        self.respond(request, head, connection)
    }

    /// Answers a request without a socket and without delays, for tests that simulate the network. The faults in
    /// `effects` apply to this request alone.
    ///
    /// `None` stands for a connection that is closed without a response.
    pub fn exchange(&self, head: &Parts, effects: &[Effect]) -> Option<StreamedResponse> {
        let path = head.uri.path();
        let origin =
            if path.starts_with("/blobs/") || path.starts_with(BACKEND) { Origin::Cdn } else { Origin::Registry };
        let connection = Arc::<ServerConnection>::default();
        let response = self.respond(self.receive(origin, head, None, effects), head, Arc::clone(&connection));
        let length = response.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        connection.is_open().then(|| response.map(|sent| body::as_received(sent, length, connection)))
    }

    /// Resumes the requests that a `Hold` or `Hang` fault has suspended. The fault stays active, so it suspends later
    /// requests too.
    pub fn release(&self) {
        self.releases.send_modify(|releases| *releases += 1);
    }

    fn receive(&self, origin: Origin, head: &Parts, form: Option<&str>, effects: &[Effect]) -> Received {
        let auth = Arc::clone(&self.auth.read());
        let realm = if let Auth::Token(token) = &*auth { token.realm.as_str() } else { "/token" };
        let route = Route::parse(origin, &head.method, head.uri.path(), realm);
        let token_params = token::TokenParams::parse(form.or(head.uri.query()).unwrap_or_default());

        let key = if route == Route::Token { token_params.key() } else { route.key() };
        let counted = self.counters.begin_request(route.kind(), protocol_of(head), key, recorded(head));

        let mut plan = Plan::default();
        for effect in effects {
            plan.add(effect);
        }
        for faults in [&self.faults, &self.quirks] {
            faults.add_to(&mut plan, route.kind(), route.repository(), route.reference());
        }

        Received { auth, route, token_params, plan, counted }
    }

    fn respond(&self, request: Received, head: &Parts, connection: Arc<ServerConnection>) -> Response<Body> {
        let Received { auth, route, token_params, plan, counted } = request;
        if plan.disconnect {
            connection.reset_now();
        }

        let answer = match &plan.replacement {
            Some(replacement) => self.replacement(replacement, &route, head),
            None => self.answer(&route, head, &auth, &token_params, &plan),
        };
        self.render(answer, &route, plan, connection, counted)
    }

    async fn delay(&self, plan: &Plan) {
        let mut releases = self.releases.subscribe();
        if let Some(latency) = plan.latency {
            sleep(latency).await;
        }
        if plan.hold {
            // Waits until the test calls `release`. An error only means that the server has shut down.
            let _ = releases.changed().await;
        }
    }

    fn answer(&self, route: &Route, head: &Parts, auth: &Auth, params: &token::TokenParams, plan: &Plan) -> Answer {
        if let Route::Cdn { .. } = route {
            return self.answer_authorized(route, head, plan, Caller::Anonymous);
        }
        if let Some(refusal) = self.expired_password
            && caller::basic(&head.headers) == Some(Profile::expired_credentials())
        {
            return refusal.into();
        }

        match (route, auth) {
            (Route::Backend(route), _) => self.answer(route, head, auth, params, plan),
            (Route::Token, Auth::Token(auth)) => {
                token::answer(auth, &self.tokens, head, params, &|name| self.exists(name))
            }
            (Route::Token, _) => Answer::text(StatusCode::NOT_FOUND, "not found"),
            _ => match auth::authenticate(auth, &self.tokens, &head.headers, self.scheme, route) {
                Ok(caller) => self.answer_authorized(route, head, plan, caller),
                Err(refusal) => *refusal,
            },
        }
    }

    /// Whether the repository `name` exists. A name that the registry redirects to another one counts as existing.
    fn exists(&self, name: &str) -> bool {
        match project::locate(self.project.as_deref(), name) {
            Located::Found(name) => self.repositories.read().repository(name).is_some(),
            Located::Redirected(_) => true,
            Located::Missing => false,
        }
    }

    fn answer_authorized(&self, route: &Route, head: &Parts, plan: &Plan, caller: Caller) -> Answer {
        let headers = &head.headers;
        let query = head.uri.query().unwrap_or_default();
        let repositories = self.repositories.read();
        let unknown = || Answer::error(StatusCode::NOT_FOUND, "NAME_UNKNOWN", "repository name not known to registry");
        let in_repository =
            |name: &str, answer: &dyn Fn(&Repository) -> Answer| match project::locate(self.project.as_deref(), name) {
                Located::Found(name) => repositories.repository(name).map_or_else(unknown, answer),
                Located::Redirected(other) => {
                    let path = head.uri.path().replacen(&format!("/v2/{name}/"), &format!("/v2/{other}/"), 1);
                    Answer::empty(StatusCode::MOVED_PERMANENTLY).with(LOCATION, &path)
                }
                Located::Missing if !name.contains('/') => {
                    Answer::error(StatusCode::BAD_REQUEST, "BAD_REQUEST", &format!("invalid repository name: {name}"))
                }
                Located::Missing => unknown(),
            };

        match route {
            Route::Ping => Answer::json(StatusCode::OK, &serde_json::json!({})),
            Route::Manifest { repository, reference, head } => {
                let answer = in_repository(repository, &|found| manifest::answer(found, reference, headers, plan));
                let found = answer.status.is_success() || answer.status == StatusCode::NOT_MODIFIED;
                let mut rate_limiter = self.rate_limiter.lock();
                match rate_limiter.as_mut().filter(|limiter| limiter.applies_to(repository)) {
                    _ if !found => answer,
                    Some(limiter) if *head => limiter.add_headers(answer, caller, Instant::now()),
                    Some(limiter) => limiter.pull(answer, caller, Instant::now()),
                    None => answer,
                }
            }
            Route::Blob { digest, head: true, .. } if plan.cold_head && !self.was_fetched(digest) => blob::unknown(),
            Route::Blob { repository, digest, head } => in_repository(repository, &|found| {
                if plan.cold_head && !head && found.blob(digest).is_some() {
                    self.fetched.lock().insert(digest.clone());
                }
                match self.redirect.filter(|redirect| redirect.heads || !head) {
                    Some(redirect) => blob::redirect(found, digest, headers, redirect, &self.cdn_origin()),
                    None => blob::answer(found, digest, headers, plan.ignore_range),
                }
            }),
            Route::Tags { repository } => {
                in_repository(repository, &|found| tags::answer(found, repository, query, self.tag_list))
            }
            Route::Referrers { repository, digest } => {
                in_repository(repository, &|found| tags::referrers(found, digest))
            }
            Route::Cdn { digest, .. } => {
                blob::presigned(repositories.any_blob(digest), head, self.cdn_origin().signature, plan.ignore_range)
            }
            Route::Unsupported { .. } => {
                Answer::error(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", "this registry is read-only")
            }
            Route::Token | Route::Backend(_) | Route::Unknown { .. } => {
                Answer::text(StatusCode::NOT_FOUND, "not found")
            }
        }
    }

    fn was_fetched(&self, digest: &str) -> bool {
        self.fetched.lock().contains(digest)
    }

    fn cdn_origin(&self) -> CdnOrigin {
        CdnOrigin {
            scheme: self.scheme,
            host: self.cdn_host.clone(),
            port: self.cdn_port.load(Ordering::Relaxed),
            signature: self.signature.load(Ordering::Relaxed),
        }
    }

    fn render(
        &self,
        mut answer: Answer,
        route: &Route,
        plan: Plan,
        connection: Arc<ServerConnection>,
        mut counted: CountedRequest,
    ) -> Response<Body> {
        counted.answered(answer.status.as_u16());
        let has_no_body = answer.status == StatusCode::NOT_MODIFIED;
        distort(&mut answer, &plan, has_no_body);

        let body = if route.is_head() || has_no_body {
            counted.finish();
            body::empty()
        } else {
            // If a fault announces a `Content-Length` larger than the body, the connection is closed after the actual
            // bytes.
            let len = answer.range.end - answer.range.start;
            let missing_bytes = plan.wrong_length.filter(|by| *by > 0).map(|_| (len, Cut::Truncate));
            let of_content = answer.counted_as.is_some();
            let expiry =
                if of_content { Expiry::planned(&plan, &self.tokens, &self.signature) } else { Expiry::default() };
            let sender = BodySender {
                content: answer.content,
                range: answer.range,
                counted_as: answer.counted_as,
                corrupt: plan.corrupt,
                cut: plan.cut.or(missing_bytes),
                bandwidth: Arc::clone(&self.bandwidth),
                answer_limiter: plan.bandwidth.map(AnswerLimiter::new),
                expiry,
                connection,
                releases: self.releases.subscribe(),
                counted,
            };
            sender.into_body()
        };

        let mut response = Response::new(body);
        *response.status_mut() = answer.status;
        *response.headers_mut() = answer.headers;
        response
    }

    /// Builds the response that an injected fault sends instead of the regular one.
    fn replacement(&self, replacement: &Replacement, route: &Route, head: &Parts) -> Answer {
        let status = |code: u16| StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        match replacement {
            Replacement::Status(code, None, message) => Answer::text(status(*code), message),
            Replacement::Status(code, Some(name), message) => Answer::error(status(*code), name, message),
            Replacement::Garbage => Answer::new(StatusCode::OK, "text/html; charset=utf-8", Content::literal(PORTAL)),
            Replacement::Redirect(code, location) => {
                let host = auth::host(&head.headers);
                let location = location
                    .replace("{registry}", &format!("{}://{host}", self.scheme))
                    .replace("{cdn}", &self.cdn_origin().base(host))
                    .replace("{target}", head.uri.path_and_query().map_or("/", PathAndQuery::as_str))
                    .replace("{reference}", route.reference().unwrap_or_default());

                let mut answer = Answer::empty(status(*code));
                // An invalid header value is left out, as with `Effect::Headers`.
                if let Ok(location) = HeaderValue::from_str(&location) {
                    answer.headers.insert(LOCATION, location);
                }
                answer
            }
        }
    }
}

fn protocol_of(head: &Parts) -> Protocol {
    if head.version == Version::HTTP_2 { Protocol::Http2 } else { Protocol::Http1 }
}

fn recorded(head: &Parts) -> RecordedRequest {
    let joined = |name: HeaderName| {
        let lines: Vec<_> =
            head.headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
        (!lines.is_empty()).then(|| lines.join(", "))
    };
    let scheme = |text: String| text.split(' ').next().map(str::to_owned);
    RecordedRequest {
        accept: joined(ACCEPT),
        accept_encoding: joined(ACCEPT_ENCODING),
        range: joined(RANGE),
        traceparent: joined(http::HeaderName::from_static("traceparent")),
        authorization: joined(AUTHORIZATION).and_then(scheme),
    }
}
