//! Signs in to an upstream. If the response for a repository is ambiguous, a request for `/v2/` shows whether the
//! registry is up and accepts the password.

use std::time::Duration;

use http::{HeaderMap, Method, StatusCode};
use roadstead_base::http_exchange::ReferredBy;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::SourceId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::time::Monotonic;

use crate::authentication::credential_guard::UpstreamAccount;
use crate::authentication::token::Authorization;
use crate::client::{ChallengeKey, Hop, UpstreamClient};
use crate::error::{Result, UpstreamAnswer, UpstreamFault, UpstreamMiss};
use crate::protocol::challenge::{Challenge, SentChallenge};
use crate::protocol::deadline::Deadline;
use crate::protocol::redirect_url::{RedirectChain, is_redirect};
use crate::protocol::status::{Responder, StatusResponse, is_missing, is_refusal};

/// How long the challenge of a repository is remembered, unless answering it fails. This is longer than the time between
/// most pulls of a tag, so that revalidating the tag needs no extra round trip for a 401.
const CHALLENGE_TTL: Duration = Duration::from_hours(7 * 24);

pub(crate) struct SignIn<'a> {
    pub(crate) client: &'a UpstreamClient,
    pub(crate) view: &'a UpstreamView,
    /// The repository's name at the upstream, including the path prefix of the upstream's URL.
    pub(crate) repository: &'a RepositoryName,
    pub(crate) deadline: &'a Deadline,
    /// When the request's first attempt began.
    pub(crate) began: Monotonic,
}

impl SignIn<'_> {
    fn key(&self) -> ChallengeKey {
        (self.view.upstream.id, self.view.source.clone(), self.repository.clone())
    }

    fn has_credentials(&self) -> bool {
        self.view.upstream.settings.has_account()
    }

    fn source_key(&self) -> (UpstreamId, SourceId) {
        (self.view.upstream.id, self.view.source.clone())
    }

    fn pull_scope(&self) -> String {
        format!("repository:{}:pull", self.repository)
    }

    /// Obtains an `Authorization` header from the repository's remembered `WWW-Authenticate` challenge, which saves the
    /// round trip for a 401. An anonymous upstream may also reuse the challenge of another of its repositories. An
    /// upstream with credentials never does, so that a password is sent only where it was asked for.
    pub(crate) async fn by_last_challenge(&self) -> Result<Option<Authorization>> {
        let of_another = || {
            let last = self.client.anonymous_challenges.get(&self.source_key())?;
            Some(SentChallenge { scope: self.pull_scope(), is_borrowed: true, ..last })
        };
        let Some(challenge) = self.client.challenges.get(&self.key()).or_else(of_another) else { return Ok(None) };

        match self.by_challenge(&challenge, None).await {
            Ok(UpstreamAnswer::Here(authorization)) => Ok(Some(authorization)),
            // The remembered challenge yielded no token, perhaps because the token endpoint has moved. The request is
            // sent without a token, so that the registry answers with a current challenge or with an error of its own.
            Ok(UpstreamAnswer::NotHere(_))
            | Err(UpstreamFault::Status { .. } | UpstreamFault::BadAnswer(_) | UpstreamFault::Connection(_)) => {
                Ok(None)
            }
            Err(fault) => Err(fault),
        }
    }

    /// Obtains the `Authorization` header for a challenge. On success, the challenge is remembered for later requests
    /// to the repository.
    pub(crate) async fn by_challenge(
        &self,
        challenge: &SentChallenge,
        refused: Option<&Authorization>,
    ) -> Result<UpstreamAnswer<Authorization>> {
        let challenges = &self.client.challenges;
        let key = self.key();
        let Self { client, view, deadline, .. } = *self;

        let mut repeats = 0;
        let answer = loop {
            let answer = client.tokens.answer(view, challenge, &challenge.scope, refused, deadline).await;
            if let (Err(fault), Challenge::Bearer { realm, .. }) = (&answer, &challenge.challenge)
                && let Ok(realm) = realm.parse()
                && client.gives_way(view, &realm, fault, repeats, deadline).await
            {
                repeats += 1;
            } else {
                break answer;
            }
        };

        if !challenge.is_own {
            return answer;
        }

        match &answer {
            Ok(UpstreamAnswer::Here(_)) if challenges.get(&key).as_ref() == Some(challenge) => {}
            Ok(UpstreamAnswer::Here(_)) => {
                challenges.insert(key, challenge.clone(), CHALLENGE_TTL);
                if !self.has_credentials() && challenge.scope == self.pull_scope() {
                    self.client.anonymous_challenges.insert(self.source_key(), challenge.clone());
                }
            }
            Err(UpstreamFault::Paused { .. } | UpstreamFault::RateLimited { .. } | UpstreamFault::QueueFull) => {}
            _ => self.forget_challenge(),
        }
        answer
    }

    pub(crate) fn forget_challenge(&self) {
        self.client.challenges.remove(&self.key());
        self.client.anonymous_challenges.remove(&self.source_key());
    }

    /// The challenge to answer before the request is repeated. `None` if the response is final.
    pub(crate) async fn next_challenge(
        &self,
        response: &StatusResponse,
        server: ReferredBy,
        is_own: bool,
        sent: Option<&Authorization>,
        sign_ins: usize,
    ) -> Result<Option<SentChallenge>> {
        if sign_ins > 1 {
            return Ok(None);
        }

        let is_outdated = sent.is_some_and(|token| self.is_outdated(token, response.status));
        // A challenge may ask for access to other repositories than the requested one. That access is requested only if
        // the challenge came from a redirect target, or if a new token without it has just been refused.
        let with_others = !is_own || sent.is_some_and(|sent| sent.cached_at.is_none());
        let scope = |challenge: &Challenge| challenge.scope_for(self.repository.as_str(), with_others);
        let asks_for_more = |new: &Challenge| sent.is_some_and(|sent| sent.answers.scope != scope(new));
        let token_renewal = || if is_outdated { sent.map(|token| token.answers.clone()) } else { None };

        let challenge = if response.status == StatusCode::UNAUTHORIZED { response.challenge.clone() } else { None };
        Ok(match challenge {
            // A registry that has asked for a token may accept the password only at its token endpoint. Gitea does not
            // accept it at `/v2/`, yet denies access to a repository with a Basic challenge. Answering that challenge
            // would make a correct password look wrong.
            Some(Challenge::Basic) if sent.is_some() => token_renewal(),
            // Without an account, this is the registry's way of denying access to the repository.
            Some(Challenge::Basic) if is_own && !self.has_credentials() => None,
            // The first challenge is always answered. A second one is answered only if another token could help: the
            // last token was an outdated one from the cache, has been revoked (`invalid_token`), or has a different
            // scope than the challenge asks for.
            Some(challenge)
                if sign_ins == 0 || is_outdated || challenge.is_invalid_token() || asks_for_more(&challenge) =>
            {
                Some(SentChallenge {
                    scope: scope(&challenge),
                    challenge,
                    server,
                    is_own,
                    is_hidden: false,
                    is_borrowed: false,
                })
            }
            // Registries that hide private repositories from anonymous clients send a challenge only at `/v2/`.
            None if sent.is_none() && is_own && self.has_credentials() && is_refusal(response.status) => {
                let hidden = ping(self.client, self.view, None, self.deadline).await?.filter(|hidden| hidden.is_own);
                hidden.map(|hidden| SentChallenge { scope: scope(&hidden.challenge), ..hidden })
            }
            _ => token_renewal(),
        })
    }

    /// Whether the request should be retried with a new token, after the cached `token` got `status`. A token carries
    /// the permissions from the time when it was issued, which may have changed since.
    fn is_outdated(&self, token: &Authorization, status: StatusCode) -> bool {
        token.cached_at.is_some_and(|at| match status {
            // A 404 usually means that the image does not exist, so a new token is not fetched for every 404. Nor
            // is it for every attempt: under a rate limit that allows one request at a time, none would ever finish.
            _ if is_missing(status) => {
                token.answers.is_hidden || self.began.since(at) >= self.view.upstream.settings.not_here_ttl()
            }
            _ => matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN),
        })
    }

    /// Classifies a final error response. It means "the upstream does not have this" only if the registry itself sent
    /// it, and not a proxy or firewall, and if the registry accepts the password.
    pub(crate) async fn check_miss(
        &self,
        response: &StatusResponse,
        sent: Option<&Authorization>,
    ) -> Result<UpstreamMiss> {
        let signed_in = self.has_credentials() && sent.is_some_and(|sent| sent.answers.is_own);
        let miss = response.of_repository(signed_in, sent);
        let is_unproven = miss.is_ok() && !response.is_from_registry();

        let guard = &self.client.guard;
        let account = UpstreamAccount::of(self.view);
        match sent.filter(|sent| sent.is_password()) {
            Some(sent) if is_unproven || response.may_refuse_password() || (miss.is_ok() && sent.answers.is_hidden) => {
                let sign_in =
                    async { self.verify_password(sent, response).await.map_err(|fault| response.explain(fault)) };
                guard.check_password(&account, Box::pin(sign_in)).await?;
            }
            Some(_) => guard.record(&account, &miss),
            // The error may have come from a proxy, so `/v2/` is requested to confirm that the registry itself is up. A
            // 401 with a challenge also confirms that.
            None if is_unproven => {
                ping(self.client, self.view, sent, self.deadline).await?;
            }
            None => {}
        }
        miss
    }

    /// Checks the password with a request for `/v2/`, after a request for a repository got `refusal`.
    async fn verify_password(&self, password: &Authorization, refusal: &StatusResponse) -> Result<()> {
        let Self { client, view, deadline, .. } = *self;
        let status = refusal.status;
        if ping(client, view, Some(password), deadline).await?.is_some() {
            // The registry has answered the password with a Bearer challenge, so the remembered Basic challenge is
            // outdated.
            client.challenges.remove(&self.key());
            return Err(UpstreamFault::of_status(StatusCode::UNAUTHORIZED, None));
        }

        // If `/v2/` needs no authentication, it also accepts a wrong password. The password is then tested with a
        // repository that is known to work.
        let is_root_open = status == StatusCode::UNAUTHORIZED && ping(client, view, None, deadline).await?.is_none();
        if !is_root_open {
            return Ok(());
        }

        let refused = refusal.credentials_refused();
        let known = client.guard.known_repositories(&UpstreamAccount::of(view));
        let Some(known) = known.min_by_key(|known| known == self.repository) else { return Err(refused) };

        let url = view.upstream.settings.url.api(&format!("{known}/manifests/latest"));
        let hop = Hop { method: Method::HEAD, url: &url, headers: HeaderMap::new(), bulk: false, referred_by: None };
        let response = client.send(view, hop, Some(password), deadline).await?;
        match response.status.as_u16() {
            200..=399 | 404 => Ok(()),
            401 | 403 => Err(refused),
            _ => Err(UpstreamFault::of_status(status, None)),
        }
    }
}

/// Requests `/v2/`, and returns its challenge if it has one. Fails unless a registry answers. `authorization` is sent
/// only to the upstream's own origin, and only if that origin asked for it.
pub(crate) async fn ping(
    client: &UpstreamClient,
    view: &UpstreamView,
    authorization: Option<&Authorization>,
    deadline: &Deadline,
) -> Result<Option<SentChallenge>> {
    let address = &view.upstream.settings.url;
    let mut chain = RedirectChain::new(address.api(""), None);
    loop {
        let is_own = address.is_origin_of(&chain.url);
        let sent = authorization.filter(|sent| is_own && sent.answers.is_own);
        let RedirectChain { ref url, referred_by, .. } = chain;
        let hop = Hop { method: Method::GET, url, headers: HeaderMap::new(), bulk: false, referred_by };
        let response = client.send(view, hop, sent, deadline).await?;

        if is_redirect(response.status) {
            chain.advance_at(view, &response)?;
            continue;
        }

        let server = ReferredBy(response.remote);
        let header = sent.map(|sent| &sent.header);
        let now = client.clock.now();
        let response =
            StatusResponse::read(response, Responder::at(url, view), header, client.buffer(view), deadline, now).await;

        let sent_password = sent.is_some_and(Authorization::is_password);
        let Some(challenge) = response.of_root(sent_password)? else { return Ok(None) };
        return Ok(Some(SentChallenge {
            challenge,
            server,
            is_own,
            is_hidden: true,
            is_borrowed: false,
            scope: String::new(),
        }));
    }
}
