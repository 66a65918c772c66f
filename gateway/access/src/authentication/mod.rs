//! Identifies the principal of a request: a Roadstead token, a CI job, a person, or an anonymous client.
//!
//! The longest lifetime of a JWT is `JWT_LIFETIME` in `roadstead_proto::limits`. `roadstead_gateway::token_endpoint`
//! issues JWTs. `roadstead_records::audit::refused_sign_ins` records wrong passwords. How the gateway signs in at an
//! upstream is decided in `roadstead_upstream`.
//!
//! Roadstead tokens are verified here, by their hash. The signature of a Roadstead JWT is verified once. Its subject is
//! looked up in the gateway's copy of the configuration on each use, so that a revocation takes effect as soon as it
//! reaches this gateway.

pub mod challenge;
pub mod credential_kind;
pub mod credentials;
pub mod error;
pub mod first_signing_key;
pub mod identity_providers;
pub mod jwt;
pub mod outdated_secrets;
mod principal;
pub mod scope;
pub mod web_session;
pub mod worker_task;

use std::net::IpAddr;
use std::sync::Arc;

use credential_kind::CredentialKind;
use credentials::PresentedCredentials;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use jwt::{Subject, VerifiedJwt};
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::TokenId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::{Token, TokenHash};
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;

use crate::authentication::error::AuthError;
use crate::authentication::identity_providers::IdentityProviders;
use crate::authentication::outdated_secrets::{OutdatedSecrets, RejectedToken};

pub use principal::{AuthenticatedPrincipal, Principal, PrincipalKind, PrincipalName};

/// Verifies the credentials of requests.
pub struct Authenticator {
    providers: IdentityProviders,
    /// A cache of JWTs whose signature was verified. The key is the raw `Authorization` value and not its digest,
    /// because computing the digest took longer than serving a pull from memory.
    verified_jwts: Cache<HeaderValue, Arc<VerifiedJwt>>,
    outdated: Arc<OutdatedSecrets>,
}

impl Authenticator {
    pub fn new(providers: IdentityProviders, outdated: Arc<OutdatedSecrets>) -> Self {
        let weight = |value: &HeaderValue, _: &_| u32::try_from(value.len()).unwrap_or(u32::MAX);
        Self { providers, verified_jwts: Cache::weighed(limits::TOKENS_MEMORY, weight), outdated }
    }

    /// Returns the principal of a pull. A request without `Authorization` is anonymous.
    pub async fn authenticate(
        &self,
        headers: &HeaderMap,
        snapshot: &Snapshot,
        client: IpAddr,
        clock: &dyn Clock,
    ) -> Result<Principal, AuthError> {
        let Some(value) = headers.get(AUTHORIZATION) else { return Ok(Principal::Anonymous) };
        let now = clock.now();
        if let Some(jwt) = self.verified_jwts.get(value) {
            return of_jwt(jwt, snapshot, now);
        }

        let credentials = value.to_str().ok().and_then(PresentedCredentials::parse).ok_or(AuthError::Malformed)?;
        let secret = credentials.secret();
        if CredentialKind::of(secret.expose()) == CredentialKind::Jwt
            && let Some(jwt) = jwt::verify(&snapshot.signing, secret, now)
        {
            let jwt = Arc::new(jwt);
            // The header value is copied before it is cached, because the original keeps the request's whole buffer in
            // memory.
            if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
                self.verified_jwts.insert(value, Arc::clone(&jwt));
            }
            return of_jwt(jwt, snapshot, now);
        }

        let principal = self.sign_in(secret, snapshot, client, now).await?;
        Ok(Principal::Authenticated(principal))
    }

    /// Verifies the password of a client that pulls. Accepts a login token (a short-lived JWT that serves as a
    /// password), and everything that [`Authenticator::sign_in`] accepts.
    pub async fn sign_in_to_pull(
        &self,
        password: &Secret,
        snapshot: &Snapshot,
        client: IpAddr,
        now: Timestamp,
    ) -> Result<AuthenticatedPrincipal, AuthError> {
        if CredentialKind::of(password.expose()) == CredentialKind::Jwt
            && let Some(jwt) = jwt::verify(&snapshot.signing, password, now)
            && jwt.grant.scopes.is_none()
            && let Principal::Authenticated(principal) = of_jwt(Arc::new(jwt), snapshot, now)?
        {
            return Ok(principal);
        }

        self.sign_in(password, snapshot, client, now).await
    }

    /// Verifies the token of a call to the management API. Accepts the JWT of a web interface session, and everything
    /// that [`Authenticator::sign_in`] accepts.
    pub async fn sign_in_to_manage(
        &self,
        token: &Secret,
        snapshot: &Snapshot,
        client: IpAddr,
        now: Timestamp,
    ) -> Result<AuthenticatedPrincipal, AuthError> {
        if CredentialKind::of(token.expose()) == CredentialKind::Jwt
            && let Some(jwt) = web_session::verify(&snapshot.signing, token, now)
        {
            return AuthenticatedPrincipal::of_grant(&jwt, snapshot).ok_or(AuthError::NoRule(jwt.grant.name));
        }

        self.sign_in(token, snapshot, client, now).await
    }

    /// The token that a refused password belongs to, if it has stopped working recently.
    pub fn rejected_token(&self, password: &Secret, snapshot: &Snapshot) -> Option<RejectedToken> {
        self.outdated.identify(&TokenHash::of(password.expose()), &snapshot.tokens)
    }

    /// Verifies a password: a stored access token, a GitLab job token, or an OIDC ID token. A JWT that Roadstead issued
    /// is refused, because a client could otherwise keep exchanging it for a new one and never lose access.
    pub async fn sign_in(
        &self,
        password: &Secret,
        snapshot: &Snapshot,
        client: IpAddr,
        now: Timestamp,
    ) -> Result<AuthenticatedPrincipal, AuthError> {
        match CredentialKind::of(password.expose()) {
            CredentialKind::Token => {
                let hash = TokenHash::of(password.expose());
                let Some(Ok(token)) = snapshot.tokens.presented(&hash).map(|token| unexpired(token, now)) else {
                    self.outdated.refused(&hash, &snapshot.tokens, client);
                    return Err(AuthError::Unknown);
                };

                self.outdated.accepted(token, &snapshot.tokens, client, now);
                Ok(AuthenticatedPrincipal::of_token(token))
            }
            kind @ (CredentialKind::GitLabJob | CredentialKind::Jwt) => {
                let identity = Box::pin(self.providers.verify(kind, password, snapshot, client, now)).await?;
                let no_rule = AuthError::NoRule(identity.name.to_string());
                AuthenticatedPrincipal::of_identity(identity, None, snapshot).ok_or(no_rule)
            }
        }
    }
}

fn unexpired(token: &Arc<Token>, now: Timestamp) -> Result<&Arc<Token>, AuthError> {
    if token.expires_at.is_none_or(|expiry| now < expiry) { Ok(token) } else { Err(AuthError::Unknown) }
}

/// Returns the principal of a Roadstead JWT, with its current group and role.
fn of_jwt(jwt: Arc<VerifiedJwt>, snapshot: &Snapshot, now: Timestamp) -> Result<Principal, AuthError> {
    // A JWT is refused if its remaining time exceeds the maximum lifetime of a JWT. That happens if the clock of the
    // issuing gateway was ahead.
    let is_from_the_future = jwt.expires_at.since(now) > limits::LOGIN_TOKEN_LIFETIME + limits::CLOCK_LEEWAY;
    if now >= jwt.expires_at || is_from_the_future || snapshot.signing.of(jwt.key, now).is_none() {
        return Err(AuthError::Unknown);
    }

    let principal = match &jwt.grant.subject {
        Subject::Anonymous => return Ok(Principal::Anonymous),
        Subject::Token(id) => {
            let generation = jwt.grant.admission.map_or(0, |version| version.0);
            let token = snapshot.tokens.of_generation(TokenId(*id), generation).ok_or(AuthError::Unknown)?;
            AuthenticatedPrincipal::of_token(unexpired(token, now)?)
        }
        _ => AuthenticatedPrincipal::of_grant(&jwt, snapshot).ok_or(AuthError::Unknown)?,
    };
    Ok(Principal::Authenticated(principal.with_jwt(jwt)))
}

#[cfg(test)]
#[path = "authentication_tests.rs"]
mod tests;
