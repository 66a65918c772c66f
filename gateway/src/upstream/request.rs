//! One request for content: authenticates by challenge, follows redirects and reads the response.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use futures::StreamExt as _;
use http::header::{ACCEPT_ENCODING, RANGE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use roadstead_proto::domain::image::RepositoryName;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::upstream::Origin;

use super::body::TrackedBody;
use super::circuit_breakers::Circuit;
use super::classify::{StatusResponse, check_content, is_broken_link};
use super::client::{Hop, UpstreamClient};
use super::credential_guard::Account;
use super::deadline::Deadline;
use super::error::{UpstreamAnswer, UpstreamFault, UpstreamMiss};
use super::forbidden_address::ReferredBy;
use super::http_exchange::HttpResponse;
use super::redirect::{self, is_redirect, led_by_redirect, redirect_target};
use super::sign_in::{SignIn, ping};
use super::token::Authorization;
use crate::meta::snapshot::{UpstreamCredentials, UpstreamView};

type RequestResult = Result<UpstreamAnswer<HttpResponse>, UpstreamFault>;

pub(super) struct UpstreamRequest<'a> {
    /// Label in metrics.
    kind: &'static str,
    pub(super) method: Method,
    repository: &'a RepositoryName,
    /// Path after the repository: `manifests/latest`.
    path: String,
    /// Query in its encoded form.
    pub(super) query: Option<String>,
    pub(super) headers: HeaderMap,
    deadline: &'a Deadline,
    /// Returns a redirect as the result. A redirect does not prove that its target exists; that takes another request.
    pub(super) stop_at_redirect: bool,
}

impl<'a> UpstreamRequest<'a> {
    pub(super) fn get(
        kind: &'static str,
        repository: &'a RepositoryName,
        path: String,
        deadline: &'a Deadline,
    ) -> Self {
        // Digests cover the bytes as they are stored.
        let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("identity"))]);
        Self { kind, method: Method::GET, repository, path, query: None, headers, deadline, stop_at_redirect: false }
    }

    fn is_blob(&self) -> bool {
        self.path.starts_with("blobs/")
    }

    /// Sends the request and counts its outcome.
    pub(super) async fn send(self, client: &UpstreamClient, view: &UpstreamView) -> RequestResult {
        let circuit = if self.is_blob() { Circuit::Blobs } else { Circuit::Manifests };
        let subject = BuildHasherDefault::<DefaultHasher>::new().hash_one((self.repository.as_str(), &self.path));
        let is_resume = self.kind == "blob_get" && self.headers.contains_key(RANGE);
        let breaker_guard = client.breakers.admit(view, circuit, subject, is_resume, client.clock.monotonic())?;
        // The token endpoint has a timeout of its own, because other requests may wait for the same token.
        let mut answer = self.deadline.limit(self.follow(client, view)).await.flatten();
        match &mut answer {
            // The request was not sent, so it says nothing about the upstream.
            Err(UpstreamFault::QueueFull) => drop(breaker_guard),
            // The body of a blob may take hours, and its readers handle its faults. Any other GET ends with its body.
            Ok(UpstreamAnswer::Here(response)) if !self.is_blob() && self.method == Method::GET => {
                let body = std::mem::replace(&mut response.body, futures::stream::empty().boxed());
                let deadline = self.deadline.clone();
                response.body = TrackedBody::new(body, breaker_guard, deadline, Arc::clone(&client.clock)).boxed();
            }
            answer => breaker_guard.finish(answer, client.clock.monotonic()),
        }
        let outcome = match &answer {
            Ok(UpstreamAnswer::Here(_)) => "here",
            Ok(UpstreamAnswer::NotHere(not_here)) => not_here.reason(),
            Err(fault) => fault.exact_reason(),
        };
        client.metrics.upstreams.request(view.upstream.id, self.kind, outcome);
        answer
    }

    async fn follow(&self, client: &UpstreamClient, view: &UpstreamView) -> RequestResult {
        if let UpstreamCredentials::Sealed(reason) = &view.sign_in {
            return Err(UpstreamFault::CredentialsSealed(reason.clone()));
        }
        let (address, account, deadline) = (&view.upstream.settings.url, Account::of(view), self.deadline);
        let repository = &address.repository(self.repository).map_err(|_| {
            UpstreamFault::BadAnswer("the repository name is too long with the upstream's prefix".to_owned())
        })?;
        let mut url = address.api(&format!("{repository}/{}", self.path));
        if let Some(query) = &self.query {
            url = redirect::with_query(url, query);
        }
        let sign_in = SignIn { client, view, repository, deadline };
        let mut authorization = sign_in.by_last_challenge().await?;
        let (mut method, mut sign_ins, mut redirects, mut referred_by) = (self.method.clone(), 0, 0, None);
        while redirects <= limits::UPSTREAM_REDIRECTS_MAX {
            let (sent, is_own) = (authorization.as_ref(), address.is_origin_of(&url));
            let sends_password = sent.is_some_and(Authorization::is_password);
            let permit = if sends_password { Some(client.guard.permit(&account, deadline).await?) } else { None };
            let bulk = self.is_blob() && method == Method::GET;
            let hop = Hop { method: method.clone(), url: &url, headers: self.headers.clone(), bulk, referred_by };
            let response = client.send(view, hop, sent, deadline).await?;
            let (status, server) = (response.status, ReferredBy(response.remote));
            if is_own {
                client.breakers.record_rate_budget(view, &response.headers, client.clock.monotonic());
            }
            if status.is_success() || is_redirect(status) || status == StatusCode::RANGE_NOT_SATISFIABLE {
                // A blob store may guess the type of a blob. Its size and digest are checked.
                if status == StatusCode::OK && (is_own || self.kind != "blob_get") {
                    check_content(&response.headers)?;
                }
                if sends_password {
                    client.guard.record_accepted(&account);
                }
                if is_own && sent.is_some() && view.upstream.settings.credentials.is_some() {
                    client.guard.record_repository(&account, repository);
                }
                if !is_redirect(status) || self.stop_at_redirect {
                    return Ok(UpstreamAnswer::Here(response));
                }
                let target = redirect_target(&url, &response.headers)?;
                if Origin::of(&target) != Origin::of(&url) {
                    (authorization, sign_ins) = (None, 0);
                }
                (referred_by, url, redirects) = (led_by_redirect(server, view, &target), target, redirects + 1);
                continue;
            }
            let response = StatusResponse::read(response, client.buffer(view), deadline, client.clock.now()).await;
            let is_unproven_404 = status == StatusCode::NOT_FOUND && !response.is_from_registry();
            if let Some(challenge) = sign_in.next_challenge(&response, server, is_own, sent, sign_ins).await? {
                // Signing in takes time and a permit of its own.
                drop(permit);
                match sign_in.by_challenge(&challenge, sent).await? {
                    UpstreamAnswer::Here(new) => (authorization, sign_ins) = (Some(new), sign_ins + 1),
                    UpstreamAnswer::NotHere(miss) => {
                        // A firewall denies tokens too. Without a password, no sign-in has shown that the registry answers.
                        if miss == UpstreamMiss::TokenDenied && !response.is_from_registry() {
                            ping(client, view, None, deadline).await?;
                        }
                        return Ok(UpstreamAnswer::NotHere(miss));
                    }
                }
            } else if method == Method::HEAD
                && (is_unproven_404 || (status == StatusCode::NOT_FOUND && !response.is_json))
            {
                // Only the body shows who sent it.
                method = Method::GET;
            } else if (!is_own && self.is_blob() && is_broken_link(status)) || (redirects > 0 && is_unproven_404) {
                return Err(UpstreamFault::RedirectTarget(status));
            } else {
                return sign_in.check_miss(&response, sent).await.map(UpstreamAnswer::NotHere);
            }
        }
        Err(UpstreamFault::Redirect("too many redirects".to_owned()))
    }
}
