//! One request for content: authenticates by challenge, follows redirects and reads the response.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use http::header::{ACCEPT_ENCODING, RANGE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use roadstead_base::http_exchange::{HttpResponse, ReferredBy};
use roadstead_base::limits::concurrency::Slot;
use roadstead_base::telemetry::steps;
use roadstead_metadata::snapshot::{UpstreamCredentials, UpstreamView};
use roadstead_proto::configuration::upstream::Origin;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::records::story::Explanation;
use roadstead_proto::time::Monotonic;
use roadstead_proto::trace;
use tracing::info;

use super::pacing::RequestHash;
use super::repeats::Attempts;
use super::sign_in::{SignIn, ping};
use crate::authentication::credential_guard::UpstreamAccount;
use crate::authentication::token::Authorization;
use crate::client::{Hop, UpstreamClient};
use crate::error::{MissKind, Result, UpstreamAnswer, UpstreamFault, UpstreamMiss};
use crate::health::account::Circuit;
use crate::health::subject::Subject;
use crate::protocol::challenge::Challenge;
use crate::protocol::deadline::Deadline;
use crate::protocol::deadline::slow_proxy_wait::SlowProxyWait;
use crate::protocol::error_context::host_of;
use crate::protocol::redirect_url::{self, RedirectChain, is_redirect};
use crate::protocol::status::{
    Responder, StatusResponse, check_content, is_broken_link, is_head_inconclusive, is_missing, web_page,
};
use crate::request_kind::{Purpose, RequestKind};

/// How long a blob request without a response keeps its slot in the limit on concurrent sign-ins. This short time
/// applies only if the upstream has just accepted the password, so that it is unlikely to be wrong.
const ACCEPTED_PASSWORD_WAIT: Duration = Duration::from_millis(250);

pub(super) type RequestResult = Result<UpstreamAnswer<HttpResponse>>;

/// The last URL in a request's chain of redirects, and the credentials that were sent to it.
pub struct FinalHop {
    pub(super) chain: RedirectChain,
    pub(super) authorization: Option<Authorization>,
}

/// An upstream's earlier answer that it does not deliver a tag. If it gives the same answer to a HEAD request, that is
/// believed without a GET.
#[derive(Debug, Clone, Copy)]
pub struct KnownMiss {
    pub kind: MissKind,
    /// Whether it is believed only for a new token. A cached one lacks the permissions that were granted since.
    pub needs_new_token: bool,
}

pub(super) struct UpstreamRequest<'a> {
    pub(super) kind: RequestKind,
    pub(super) purpose: Purpose,
    repository: &'a RepositoryName,
    /// Path after the repository: `manifests/latest`.
    path: String,
    /// Query in its encoded form.
    pub(super) query: Option<String>,
    pub(crate) headers: HeaderMap,
    pub(super) deadline: &'a Deadline,
    /// Lets the request outlast its deadline while a silent registry is still fetching the blob itself. Set only for
    /// blob downloads.
    pub(super) preparation: Option<SlowProxyWait<'a>>,
    /// Set once the registry is silent but up, which means that it is still fetching the blob itself.
    pub(super) is_being_prepared: AtomicBool,
    /// The URL and credentials that delivered the content, after all redirects. Unset until the content is found.
    pub(super) final_hop: OnceLock<FinalHop>,
    /// Set once a redirect has led to another origin.
    pub(super) is_redirected: AtomicBool,
    /// Set if a 429 would come from a known rate limit. It then does not make ranges and prefetches give way.
    expects_limit: AtomicBool,
    pub(super) known_miss: Option<KnownMiss>,
    /// Set once a HEAD request has been repeated as GET, whose response has a body.
    has_sent_get: AtomicBool,
    /// When the first attempt began.
    began: OnceLock<Monotonic>,
}

impl<'a> UpstreamRequest<'a> {
    pub(crate) fn new(kind: RequestKind, repository: &'a RepositoryName, path: String, deadline: &'a Deadline) -> Self {
        // Compression is not accepted, because digests cover the bytes as they are stored.
        let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("identity"))]);
        Self {
            kind,
            purpose: kind.purpose(),
            repository,
            path,
            query: None,
            headers,
            deadline,
            preparation: None,
            is_being_prepared: AtomicBool::new(false),
            final_hop: OnceLock::new(),
            is_redirected: AtomicBool::new(false),
            expects_limit: AtomicBool::new(false),
            known_miss: None,
            has_sent_get: AtomicBool::new(false),
            began: OnceLock::new(),
        }
    }

    pub(crate) fn for_blob(
        kind: RequestKind,
        repository: &'a RepositoryName,
        digest: &Digest,
        deadline: &'a Deadline,
    ) -> Self {
        Self::new(kind, repository, format!("blobs/{digest}"), deadline)
    }

    fn is_blob(&self) -> bool {
        self.kind.is_for_blob()
    }

    /// Whether the request continues an interrupted download.
    pub(super) fn is_resume(&self) -> bool {
        self.kind == RequestKind::BlobGet && self.headers.contains_key(RANGE)
    }

    /// Whether the upstream has begun to send the content.
    pub(super) fn has_found_content(&self) -> bool {
        self.final_hop.get().is_some()
    }

    fn is_head_probe(&self) -> bool {
        self.kind == RequestKind::BlobHead
    }

    /// Whether only a GET can show what the failure of this HEAD request means.
    pub(super) fn needs_get(&self, fault: &UpstreamFault) -> bool {
        self.kind.is_manifest_head() && is_head_inconclusive(fault) && !self.has_sent_get.load(Ordering::Relaxed)
    }

    /// Whether something else came instead of a stored tag or a layer, such as a firewall's page. For other content,
    /// that may be how the registry answers a wrong name.
    pub(super) fn is_unusable(&self, fault: &UpstreamFault) -> bool {
        let should_exist = matches!(self.kind, RequestKind::Revalidation | RequestKind::BlobGet);
        let is_other_response = matches!(
            fault,
            UpstreamFault::Status { .. } | UpstreamFault::RedirectTarget(..) | UpstreamFault::BadAnswer(_)
        );
        should_exist && self.purpose == Purpose::Pull && is_other_response && !self.needs_get(fault)
    }

    /// Whether a fault of this request says something about the upstream's health.
    fn counts_against_upstream(&self, fault: &UpstreamFault) -> bool {
        match self.purpose {
            // One broken download says little, however often it is resumed.
            Purpose::Pull => !self.is_resume(),
            Purpose::Optional => fault.limit().is_some(),
            Purpose::Probe => false,
        }
    }

    /// Whether an attempt that ends in `fault` counts towards the upstream being failing.
    pub(super) fn is_failure(&self, fault: &UpstreamFault) -> bool {
        self.counts_against_upstream(fault) && (fault.is_outage() || self.is_unusable(fault))
    }

    pub(crate) fn hash(&self, view: &UpstreamView) -> RequestHash {
        RequestHash::new(view, self.kind, self.repository, (&self.path, self.query.as_deref()))
    }

    /// Sends the request, and records its outcome in the upstream's health and the metrics. The future is boxed, so that
    /// only this crate compiles its code.
    pub(crate) fn send<'s>(
        &'s self,
        client: &'s UpstreamClient,
        view: &'s UpstreamView,
    ) -> BoxFuture<'s, RequestResult> {
        Box::pin(async move {
            let Self { kind, purpose, repository, deadline, .. } = *self;
            let subject = Subject { kind, purpose, repository, is_resume: self.is_resume() };
            let not_sent = |fault: &_| client.note_not_sent(view, Circuit::of(kind), &deadline.initiator(), fault);

            let hash = self.hash(view);
            let is_paced = purpose != Purpose::Probe && !subject.is_resume;
            if is_paced {
                let may_reuse = kind.is_revalidation() || purpose == Purpose::Optional;
                client.pacing.wait(hash, may_reuse, deadline).await.inspect_err(not_sent)?;
            }
            let guard = client.health.begin(view, subject).inspect_err(not_sent)?;
            self.expects_limit.store(guard.limit_wait.is_some(), Ordering::Relaxed);

            trace::step(|| steps::asked(&view.upstream.settings.name));
            let began = client.clock.monotonic();
            let used_before = deadline.used();
            let waited = || deadline.used().saturating_sub(used_before);
            // The deadline is enforced here, around the whole exchange including any wait for a token. The token request
            // itself has a separate time limit, because other requests may share it.
            let attempts = Attempts { request: self, client, view, guard: &guard };
            let mut answer = tokio::select! {
                biased;
                answer = deadline.limit(attempts.run()) => answer.flatten(),
                () = guard.displaced(deadline.requesters(), client.patience()) => Err(UpstreamFault::timeout(waited())),
            };

            if matches!(answer, Ok(_) | Err(UpstreamFault::Timeout(_))) {
                client.metrics.waited_for_headers(view.upstream.id, waited());
            }
            client.counter(view, &deadline.initiator()).answered(kind, &mut answer, waited());

            if answer.as_ref().err().is_none_or(|fault| self.counts_against_upstream(fault)) {
                guard.finish(&answer);
            }
            if let Err(fault) = &answer
                && is_paced
                && !self.needs_get(fault)
            {
                client.pacing.record(hash, fault, client.clock.monotonic().since(began), guard.is_failing());
            }

            self.record_outcome(client, view, &answer);
            answer
        })
    }

    /// Adds the outcome of the request to the pull's trace and to the metrics.
    fn record_outcome(&self, client: &UpstreamClient, view: &UpstreamView, answer: &RequestResult) {
        let name = &view.upstream.settings.name;
        match answer {
            Ok(UpstreamAnswer::Here(response)) => trace::step(|| steps::answered(name, response.status)),
            // A "not found" is added to the pull's trace by the caller (`ask_in_order`), which also traces cached
            // "not found" results.
            Ok(UpstreamAnswer::NotHere(miss)) => self.log_miss(view, miss),
            Err(_) if self.purpose == Purpose::Probe => {}
            Err(fault) => trace::step(|| fault.step(name)),
        }

        let outcome = match answer {
            Ok(UpstreamAnswer::Here(_)) => "here",
            Ok(UpstreamAnswer::NotHere(not_here)) => not_here.kind.reason(),
            Err(fault) => fault.exact_reason(),
        };
        client.metrics.request(view.upstream.id, self.kind.label(), outcome);
    }

    /// Logs the upstream's explanation of a miss. The pull's own log line lacks it, because the pull goes on to the next
    /// upstream.
    fn log_miss(&self, view: &UpstreamView, miss: &UpstreamMiss) {
        let Some(explanation) = &miss.explanation else { return };
        info!(
            upstream = %view.label, repository = %self.repository, path = self.path, reason = miss.kind.reason(),
            explanation = &*explanation.text, "an upstream does not have the content, or denies access to it"
        );
    }

    /// Sends the request, and follows redirects and answers authentication challenges until a response is final.
    pub(super) async fn exchange(
        &self,
        client: &UpstreamClient,
        view: &UpstreamView,
        deadline: &Deadline,
    ) -> RequestResult {
        if let UpstreamCredentials::Sealed(reason) = &view.sign_in {
            // A new password is a new account, for which the gauge starts at zero.
            client.metrics.credentials_refused(view.upstream.id, true);
            return Err(UpstreamFault::CredentialsSealed(reason.clone()));
        }

        let address = &view.upstream.settings.url;
        let repository = &address
            .repository(self.repository)
            .map_err(|_| UpstreamFault::bad_answer("the repository name is too long with the upstream's prefix"))?;
        let mut url = address.api(&format!("{repository}/{}", self.path));
        if let Some(query) = &self.query {
            url = redirect_url::with_query(url, query);
        }

        let began = *self.began.get_or_init(|| client.clock.monotonic());
        let sign_in = SignIn { client, view, repository, deadline, began };
        let authorization = sign_in.by_last_challenge().await?;

        let is_head = self.kind.is_manifest_head() || self.is_head_probe();
        let mut next = NextRequest {
            original: self,
            authorization,
            sign_in,
            account: UpstreamAccount::of(view),
            method: if is_head { Method::HEAD } else { Method::GET },
            chain: RedirectChain::new(url, None),
            sign_ins: 0,
        };

        loop {
            let (response, password_slot) = next.send().await?;
            let status = response.status;
            if status.is_success() || is_redirect(status) || status == StatusCode::RANGE_NOT_SATISFIABLE {
                next.handle_success(&response)?;

                // A HEAD request for a blob does not follow redirects, because signed URLs do not accept HEAD.
                if !is_redirect(status) || self.is_head_probe() {
                    if self.kind == RequestKind::BlobGet {
                        client.blob_origins.insert(view.source.clone(), Origin::of(&next.chain.url));
                    }
                    self.final_hop.get_or_init(|| FinalHop { chain: next.chain, authorization: next.authorization });
                    return Ok(UpstreamAnswer::Here(response));
                }

                next.follow_redirect(&response)?;
                // GHCR has no referrers API, and redirects requests for unknown paths to a web site.
                if self.kind.is_for_referrers() && !next.chain.url.path().contains("/referrers/") {
                    return Ok(UpstreamAnswer::NotHere(UpstreamMiss::NOT_FOUND));
                }
            } else if let Some(miss) = next.handle_refusal(response, password_slot).await.transpose() {
                return next.explain_move(miss).map(UpstreamAnswer::NotHere);
            }
        }
    }
}

/// The next HTTP request for an [`UpstreamRequest`]. A redirect, a challenge or an unclear response to HEAD changes it.
struct NextRequest<'a> {
    original: &'a UpstreamRequest<'a>,
    sign_in: SignIn<'a>,
    account: UpstreamAccount,
    method: Method,
    chain: RedirectChain,
    authorization: Option<Authorization>,
    /// How many authentication challenges from the current origin this request has already answered.
    sign_ins: usize,
}

impl NextRequest<'_> {
    /// Whether the request goes to the upstream itself, and not to a host that the upstream redirected to.
    fn is_own(&self) -> bool {
        self.sign_in.view.upstream.settings.url.is_origin_of(&self.chain.url)
    }

    fn sends_password(&self) -> bool {
        self.authorization.as_ref().is_some_and(Authorization::is_password)
    }

    /// Whether this request will probably be redirected, because the registry redirected its last blob request to
    /// another origin. A redirect is small, so the request then needs no dedicated download connection.
    fn expects_redirect(&self) -> bool {
        let SignIn { client, view, .. } = self.sign_in;
        let is_elsewhere = |origin| origin != Origin::of(&self.chain.url);
        self.is_own() && client.blob_origins.get(&view.source).is_some_and(is_elsewhere)
    }

    /// Sends the request. If it contains the password, it takes a slot in the limit on concurrent sign-ins. The slot is
    /// returned with the response. The caller holds the slot until it has recorded whether the password was accepted.
    async fn send(&self) -> Result<(HttpResponse, Option<Slot>)> {
        let SignIn { client, view, deadline, .. } = self.sign_in;
        let mut slot =
            if self.sends_password() { Some(client.guard.password_slot(&self.account, deadline).await?) } else { None };

        let hop = Hop {
            method: self.method.clone(),
            url: &self.chain.url,
            headers: self.original.headers.clone(),
            bulk: self.original.is_blob() && self.method == Method::GET && !self.expects_redirect(),
            referred_by: self.chain.referred_by,
        };

        let preparation = if self.is_own() { self.original.preparation } else { None };
        let response = match preparation {
            None => tokio::select! {
                biased;
                response = self.send_hop(hop, deadline) => response?,
                never = client.guard.release_after(deadline.silent_for(client.patience()), &view.source, &mut slot) => never,
            },
            Some(preparation) => {
                // While a slow registry fetches the blob, `outlast` keeps extending `deadline`. The HTTP request
                // therefore gets the longest possible time limit from the start, and the caller enforces `deadline`.
                let latest = deadline.later(preparation.longest);
                tokio::select! {
                    biased;
                    response = self.send_hop(hop, &latest) => response?,
                    never = self.outlast(preparation, &mut slot) => never,
                }
            }
        };

        if self.is_own() {
            client.health.record_rate_budget(view, &response.headers);
        }
        Ok((response, slot))
    }

    async fn send_hop(&self, hop: Hop<'_>, deadline: &Deadline) -> Result<HttpResponse> {
        let SignIn { client, view, .. } = self.sign_in;
        let authorization = self.authorization.as_ref();
        if self.original.kind.is_revalidation() || self.original.expects_limit.load(Ordering::Relaxed) {
            return client.send_once(view, hop, authorization, deadline).await;
        }
        client.send(view, hop, authorization, deadline).await
    }

    /// Runs alongside a blob request, in case the registry takes minutes to fetch the blob before it responds. If
    /// `/v2/` shows that the registry is up, this keeps extending the deadline. It also frees `password_slot` early, so
    /// that the wait does not block other sign-ins. Never returns.
    async fn outlast(&self, preparation: SlowProxyWait<'_>, password_slot: &mut Option<Slot>) -> ! {
        let SignIn { client, view, deadline, .. } = self.sign_in;
        if password_slot.is_some() && client.guard.has_just_accepted(&self.account) {
            tokio::time::sleep(ACCEPTED_PASSWORD_WAIT).await;
            *password_slot = None;
        }

        let ping_deadline = SlowProxyWait::until_ping(deadline).await;
        // The registry may be silent because it delays its answer to a wrong password. The slot is therefore freed only
        // if `/v2/` accepts the password. Otherwise more sign-ins with a wrong password would follow, and could lock
        // the account.
        let password = password_slot.as_ref().and(self.authorization.as_ref());
        let answer = Box::pin(ping(client, view, password, &ping_deadline)).await;
        if answer.is_ok() {
            *password_slot = None;
        }

        if !SlowProxyWait::is_up(&answer) {
            std::future::pending::<!>().await;
        }
        self.original.is_being_prepared.store(true, Ordering::Relaxed);
        preparation.renew(deadline).await
    }

    /// Handles a successful response: fails if it is a web page instead of the content, and otherwise records that the
    /// credentials work.
    fn handle_success(&self, response: &HttpResponse) -> Result<()> {
        let SignIn { client, repository, .. } = self.sign_in;
        // A storage host behind a redirect may guess a wrong content type for a blob, so the type is not checked there.
        // The size and the digest of the blob are checked later.
        if response.status == StatusCode::OK && (self.is_own() || self.original.kind != RequestKind::BlobGet) {
            check_content(&response.headers)?;
        }

        if self.sends_password() {
            client.guard.record_accepted(&self.account);
        }
        if self.is_own() && self.authorization.is_some() {
            client.guard.record_repository(&self.account, repository);
        }
        Ok(())
    }

    /// Follows a redirect. Credentials are not forwarded to another origin.
    fn follow_redirect(&mut self, response: &HttpResponse) -> Result<()> {
        let origin = Origin::of(&self.chain.url);
        self.chain.advance_at(self.sign_in.view, response)?;
        if Origin::of(&self.chain.url) != origin {
            let name = &self.sign_in.view.upstream.settings.name;
            trace::step(|| steps::redirected(name).with_detail(host_of(&self.chain.url)));
            self.original.is_redirected.store(true, Ordering::Relaxed);
            self.authorization = None;
            self.sign_ins = 0;
        }
        Ok(())
    }

    /// If the host that the registry has redirected to wants credentials, says so in place of its `refusal`.
    fn explain_move(&self, refusal: Result<UpstreamMiss>) -> Result<UpstreamMiss> {
        if self.is_own() || self.original.is_blob() || !self.sign_in.view.upstream.settings.has_account() {
            return refusal;
        }

        let moved = UpstreamFault::moved_to(&host_of(&self.chain.url));
        match refusal {
            Err(UpstreamFault::Status { status: StatusCode::UNAUTHORIZED, .. }) => Err(moved),
            // Such a host also denies the names that it lacks, so the next upstream is still asked.
            Ok(miss) if miss.kind.is_rejection() => {
                Ok(UpstreamMiss { explanation: Some(Box::new(Explanation::new(None, moved.cause()))), ..miss })
            }
            refusal => refusal,
        }
    }

    /// Drops the credentials and the remembered challenge, so that the next response has a current challenge.
    fn restart_sign_in(&mut self) {
        self.sign_in.forget_challenge();
        self.authorization = None;
        self.sign_ins = 0;
    }

    /// The upstream's earlier answer, if `response` repeats it and there is no reason to doubt it.
    fn repeated_miss(&self, response: &StatusResponse) -> Option<UpstreamMiss> {
        let known = self.original.known_miss?;
        let is_reliable = match &self.authorization {
            // A wrong password has to be noticed. Registries that hide private images answer it with 404.
            Some(sent) if sent.is_password() => !response.may_refuse_password() && !sent.answers.is_hidden,
            Some(token) => token.cached_at.is_none() || !known.needs_new_token,
            None => response.challenge.is_none() && !self.sign_in.view.upstream.settings.has_account(),
        };
        if is_reliable { response.as_repeated(known.kind) } else { None }
    }

    /// Handles an error response or an authentication challenge. Returns `None` if the request has to be sent again,
    /// for example with a token or as a GET.
    async fn handle_refusal(
        &mut self,
        response: HttpResponse,
        password_slot: Option<Slot>,
    ) -> Result<Option<UpstreamMiss>> {
        let SignIn { client, view, deadline, .. } = self.sign_in;
        let server = ReferredBy(response.remote);
        let sent = self.authorization.as_ref();
        let header = sent.map(|sent| &sent.header);
        let responder = Responder::at(&self.chain.url, view);
        let response =
            StatusResponse::read(response, responder, header, client.buffer(view), deadline, client.clock.now()).await;

        // A failed HEAD request for a blob normally ends here, without further checks. The failure means little: ECR
        // Public answers every such request with 401, and Harbor with 404. Handling continues only for a first
        // authentication challenge, or if the password may be wrong. A wrong password must be detected, or repeated
        // HEAD requests would lock the account.
        let may_be_password = self.sends_password() && response.may_refuse_password();
        if self.original.is_head_probe() && !may_be_password && (sent.is_some() || response.challenge.is_none()) {
            return Ok(Some(UpstreamMiss::NOT_FOUND));
        }

        // Another token would not help, and the password is not the cause.
        if response.is_limit() && self.is_own() {
            return Err(response.fault());
        }

        if let Some(miss) = self.repeated_miss(&response) {
            if self.sends_password() {
                client.guard.record_accepted(&self.account);
            }
            return Ok(Some(miss));
        }

        // The token was obtained with a remembered challenge, and the registry may have switched to Basic
        // authentication since. Only a request without the token can tell that apart from denied access.
        let asks_for_password =
            response.status == StatusCode::UNAUTHORIZED && response.challenge == Some(Challenge::Basic);
        if asks_for_password && self.sign_ins == 0 && sent.is_some_and(|sent| !sent.is_password()) {
            self.restart_sign_in();
            return Ok(None);
        }

        let challenge = self.sign_in.next_challenge(&response, server, self.is_own(), sent, self.sign_ins).await?;
        if let Some(challenge) = challenge {
            // This request's slot in the limit on concurrent sign-ins is released first, because answering the
            // challenge takes time and needs such a slot itself.
            drop(password_slot);
            return match self.sign_in.by_challenge(&challenge, sent).await? {
                UpstreamAnswer::Here(authorization) => {
                    self.authorization = Some(authorization);
                    self.sign_ins += 1;
                    Ok(None)
                }
                // The token endpoint refused a token, but the challenge may have come from a firewall and not from the
                // registry. The image counts as missing only if a request for `/v2/` confirms that the registry is up.
                UpstreamAnswer::NotHere(miss) if miss.kind == MissKind::TokenDenied && !response.is_from_registry() => {
                    ping(client, view, None, deadline).await?;
                    Ok(Some(miss))
                }
                UpstreamAnswer::NotHere(miss) => Ok(Some(miss)),
            };
        }

        // The refused token was obtained with the remembered challenge of another repository, which may use a different
        // token service. The request is repeated without a token, to get this repository's own challenge.
        if response.status == StatusCode::FORBIDDEN && sent.is_some_and(|sent| sent.answers.is_borrowed) {
            self.restart_sign_in();
            return Ok(None);
        }

        // Like docker, repeat a HEAD as GET before the content counts as missing. Some proxies fetch uncached content
        // only for a GET.
        let is_404 = is_missing(response.status);
        let is_unexplained_401 = response.status == StatusCode::UNAUTHORIZED && !self.sends_password();
        // Only its body shows whether a 403 is a rate limit, to which a revalidation has to give way.
        let may_be_limit = response.status == StatusCode::FORBIDDEN && self.original.kind.is_revalidation();
        if self.method == Method::HEAD && (is_404 || is_unexplained_401 || may_be_limit) {
            self.original.has_sent_get.store(true, Ordering::Relaxed);
            self.method = Method::GET;
            return Ok(None);
        }

        // The response is final. Some registries, such as registry.k8s.io, redirect the request for any blob, and leave
        // it to the target to say that the blob is missing.
        if !self.is_own() && self.original.is_blob() && !self.original.is_resume() && response.is_missing_object() {
            return Ok(Some(UpstreamMiss::NOT_FOUND));
        }

        // A broken redirect does not mean that the upstream lacks the content.
        let at_target = || UpstreamFault::RedirectTarget(response.status, host_of(&self.chain.url));
        let is_broken_blob_link = !self.is_own() && self.original.is_blob() && is_broken_link(response.status);
        if is_broken_blob_link || (self.chain.is_redirected() && is_404 && !response.is_from_registry()) {
            return Err(at_target());
        }
        match self.sign_in.check_miss(&response, sent).await {
            // A 429 from the target of a redirect must not count as the rate limit of the upstream.
            Err(UpstreamFault::RateLimited { .. }) if !self.is_own() && self.original.purpose != Purpose::Pull => {
                Err(if response.is_page() { web_page() } else { at_target() })
            }
            miss => miss.map(Some),
        }
    }
}
