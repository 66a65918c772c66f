//! Signs in to an upstream, and checks at its `/v2/` what the response of a repository leaves open.

use std::time::Duration;

use http::{HeaderMap, Method, StatusCode};
use roadstead_base::http_exchange::ReferredBy;
use roadstead_base::metadata::snapshot::UpstreamView;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::SourceId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;

use super::bearer_token::Authorization;
use super::challenge::{Challenge, SentChallenge};
use super::refused_password_backoff::UpstreamAccount;
use crate::client::{ChallengeKey, Hop, UpstreamClient};
use crate::error::{UpstreamAnswer, UpstreamFault, UpstreamMiss};
use crate::requests::classify_response::{StatusResponse, is_refusal};
use crate::requests::deadline::Deadline;
use crate::requests::redirect::{RedirectChain, is_redirect};

/// How long the challenge of a repository is remembered, unless a sign-in by it fails. Longer than tags are valid.
const CHALLENGE_VALIDITY: Duration = Duration::from_secs(7 * 24 * 3600);

pub(crate) struct SignIn<'a> {
    pub(crate) client: &'a UpstreamClient,
    pub(crate) view: &'a UpstreamView,
    /// The name at the upstream, with its prefix.
    pub(crate) repository: &'a RepositoryName,
    pub(crate) deadline: &'a Deadline,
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

    /// Answers the last challenge of the repository, so that the request needs no 401 first. Without an account, that of another
    /// repository will do: a password is sent only where it was asked for.
    pub(crate) async fn by_last_challenge(&self) -> Result<Option<Authorization>, UpstreamFault> {
        let of_another = || {
            let last = self.client.anonymous_challenges.get(&self.source_key())?;
            Some(SentChallenge { scope: self.pull_scope(), is_borrowed: true, ..last })
        };
        let Some(challenge) = self.client.challenges.get(&self.key()).or_else(of_another) else { return Ok(None) };
        match self.by_challenge(&challenge, None).await {
            Ok(UpstreamAnswer::Here(authorization)) => Ok(Some(authorization)),
            // The token endpoint may have moved, or the whole registry is blocked. Its own response shows which.
            Ok(UpstreamAnswer::NotHere(_))
            | Err(UpstreamFault::Status { .. } | UpstreamFault::BadAnswer(_) | UpstreamFault::Connection(_)) => {
                Ok(None)
            }
            Err(fault) => Err(fault),
        }
    }

    /// Answers a challenge, and remembers it as long as that works.
    pub(crate) async fn by_challenge(
        &self,
        challenge: &SentChallenge,
        refused: Option<&Authorization>,
    ) -> Result<UpstreamAnswer<Authorization>, UpstreamFault> {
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
        match &answer {
            _ if !challenge.is_own => {}
            Ok(UpstreamAnswer::Here(_)) if challenges.get(&key).as_ref() == Some(challenge) => {}
            Ok(UpstreamAnswer::Here(_)) => {
                challenges.insert(key, challenge.clone(), CHALLENGE_VALIDITY);
                if !self.has_credentials() && challenge.scope == self.pull_scope() {
                    self.client.anonymous_challenges.insert(self.source_key(), challenge.clone());
                }
            }
            Err(UpstreamFault::Paused { .. } | UpstreamFault::QueueFull) => {}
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
    ) -> Result<Option<SentChallenge>, UpstreamFault> {
        let is_outdated = sent.is_some_and(|token| self.is_outdated(token, response.status));
        // Other repositories count once a new token for this one was refused, and at the target of a redirect.
        let with_others = !is_own || sent.is_some_and(|sent| sent.cached_at.is_none());
        let scope = |challenge: &Challenge| challenge.scope_for(self.repository.as_str(), with_others);
        let asks_for_more = |new: &Challenge| sent.is_some_and(|sent| sent.answers.scope != scope(new));
        Ok(match response.challenge.clone().filter(|_| response.status == StatusCode::UNAUTHORIZED) {
            _ if sign_ins > 1 => None,
            Some(Challenge::Basic) if sent.is_some_and(Authorization::is_password) => None,
            // A fresh token that is invalid was revoked in the meantime.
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
            _ => sent.filter(|_| is_outdated).map(|token| token.answers.clone()),
        })
    }

    /// Whether a new token may get another status. A token has the access of the time when it was issued.
    fn is_outdated(&self, token: &Authorization, status: StatusCode) -> bool {
        token.cached_at.is_some_and(|at| match status {
            // Most images that get a 404 do not exist, so not each of them costs a token.
            StatusCode::NOT_FOUND => {
                token.answers.is_hidden || self.client.clock.monotonic().since(at) >= limits::NOT_HERE_TTL
            }
            _ => matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN),
        })
    }

    /// Reads a final response. It is "not here" only if the registry itself answers, and accepts the password.
    pub(crate) async fn check_miss(
        &self,
        response: &StatusResponse,
        sent: Option<&Authorization>,
    ) -> Result<UpstreamMiss, UpstreamFault> {
        let miss = response.of_repository(self.has_credentials() && sent.is_some_and(|sent| sent.answers.is_own));
        let is_unproven = miss.is_ok() && !response.is_from_registry();
        let guard = &self.client.guard;
        let account = UpstreamAccount::of(self.view);
        match sent.filter(|sent| sent.is_password()) {
            Some(sent) if is_unproven || response.may_refuse_password() || (miss.is_ok() && sent.answers.is_hidden) => {
                guard.check_password(&account, Box::pin(self.without_repository(sent, response.status))).await?;
            }
            Some(_) => guard.record(&account, &miss),
            // A token for a repository need not be valid for `/v2/`, so a challenge is an answer too.
            None if is_unproven => drop(ping(self.client, self.view, sent, self.deadline).await?),
            None => {}
        }
        miss
    }

    /// Sends the password to `/v2/`, after the repository has answered it with `status`.
    async fn without_repository(&self, password: &Authorization, status: StatusCode) -> Result<(), UpstreamFault> {
        let Self { client, view, deadline, .. } = *self;
        if ping(client, view, Some(password), deadline).await?.is_some() {
            // The registry asks for tokens now.
            client.challenges.remove(&self.key());
            return Err(UpstreamFault::of_status(StatusCode::UNAUTHORIZED, None));
        }
        // If `/v2/` is open to all, it accepts a wrong password too.
        if status == StatusCode::UNAUTHORIZED && ping(client, view, None, deadline).await?.is_none() {
            let refused = UpstreamFault::CredentialsRefused(status);
            let known = client.guard.known_repositories(&UpstreamAccount::of(view));
            let known = known.min_by_key(|known| known == self.repository).ok_or(refused.clone())?;
            let url = view.upstream.settings.url.api(&format!("{known}/manifests/latest"));
            let hop =
                Hop { method: Method::HEAD, url: &url, headers: HeaderMap::new(), bulk: false, referred_by: None };
            match client.send(view, hop, Some(password), deadline).await?.status.as_u16() {
                200..=399 | 404 => {}
                401 | 403 => return Err(refused),
                _ => return Err(UpstreamFault::of_status(status, None)),
            }
        }
        Ok(())
    }
}

/// Requests `/v2/`, and returns its challenge if it has one. Fails unless a registry answers. `authorization` is sent
/// only if it is for the upstream's own origin, and only there.
pub(crate) async fn ping(
    client: &UpstreamClient,
    view: &UpstreamView,
    authorization: Option<&Authorization>,
    deadline: &Deadline,
) -> Result<Option<SentChallenge>, UpstreamFault> {
    let address = &view.upstream.settings.url;
    let mut chain = RedirectChain::new(address.api(""), None);
    loop {
        let is_own = address.is_origin_of(&chain.url);
        let sent = authorization.filter(|sent| is_own && sent.answers.is_own);
        let RedirectChain { ref url, referred_by, .. } = chain;
        let hop = Hop { method: Method::GET, url, headers: HeaderMap::new(), bulk: false, referred_by };
        let response = client.send(view, hop, sent, deadline).await?;
        if !is_redirect(response.status) {
            let server = ReferredBy(response.remote);
            let header = sent.map(|sent| &sent.header);
            let response =
                StatusResponse::read(response, header, client.buffer(view), deadline, client.clock.now()).await;
            let challenge = response.of_root(sent.is_some_and(Authorization::is_password))?;
            return Ok(challenge.map(|challenge| SentChallenge {
                challenge,
                server,
                is_own,
                is_hidden: true,
                is_borrowed: false,
                scope: String::new(),
            }));
        }
        chain.advance_at(view, &response)?;
    }
}
