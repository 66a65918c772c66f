//! Verifies ID tokens of OpenID Connect providers.
//!
//! A token is accepted if its issuer (`iss`) is exactly that of a configured provider, a key of that provider signed it
//! with one of the key's algorithms, its audience (`aud`) is the configured one, and it is valid now by Roadstead's
//! clock.
//!
//! A client cannot use an ID token of the web interface's provider as a password. A CI job can choose the audience of
//! its ID token, so it could otherwise match the sign-in rules that are meant for people.

use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::{Algorithm, Header, Validation};
use roadstead_base::config::OidcClient;
use roadstead_base::http_exchange::HttpExchange;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::identity_provider::IdentityProvider;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use serde_json::Value;
use tracing::info;

use super::claims::{self, Claims};
use super::external_identity::ExternalIdentity;
use super::jwks_cache::{KeyFreshness, KeySource, ProviderKeys};
use super::key_algorithms::{KeyNotFound, KeySet};
use super::request::ProviderError;
use crate::authentication::error::AuthError;
use crate::authentication::jwt::Subject;

pub(super) struct IdTokens {
    keys: ProviderKeys,
    clock: Arc<dyn Clock>,
    pub(super) web_client: Option<OidcClient>,
}

/// Why a token is refused. The reason is logged. A client learns only that its genuine token has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum IdTokenRefusal {
    #[error("it is not a JSON Web Token with a public-key signature")]
    Malformed,
    #[error("no identity provider is configured for its issuer")]
    Issuer,
    #[error("its audience is not the configured one")]
    Audience,
    #[error("its audience is the client ID of the web interface, and that provider does not accept CI jobs")]
    WebClient,
    #[error("the provider does not publish its key")]
    Key,
    #[error("its key does not allow its algorithm")]
    Algorithm,
    #[error("its signature is invalid")]
    Signature,
    #[error("it has no expiry time")]
    NoExpiry,
    #[error("it has expired")]
    Expired,
    #[error("it is not valid yet")]
    NotYetValid,
}

/// Why a sign-in with an ID token failed. The variants are ordered from the least to the most informative, which
/// decides the error to report if several providers were tried.
#[derive(Debug)]
pub(super) enum IdTokenError {
    Refused(IdTokenRefusal),
    NoRule(String),
    NoKeys(ProviderError),
}

impl IdTokenError {
    /// Returns the more informative of two errors.
    fn or(self, other: Self) -> Self {
        match (&self, &other) {
            (Self::Refused(IdTokenRefusal::Expired), Self::Refused(_)) => self,
            (Self::Refused(_), _) | (_, Self::NoKeys(_)) => other,
            _ => self,
        }
    }
}

impl From<IdTokenRefusal> for IdTokenError {
    fn from(refusal: IdTokenRefusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<IdTokenError> for AuthError {
    fn from(error: IdTokenError) -> Self {
        match error {
            IdTokenError::Refused(IdTokenRefusal::Expired) => Self::ExpiredIdToken,
            IdTokenError::Refused(_) => Self::Unknown,
            IdTokenError::NoKeys(error) => Self::Unavailable(error.to_string()),
            IdTokenError::NoRule(name) => Self::NoRule(name),
        }
    }
}

impl IdTokens {
    pub(super) fn new(exchange: Arc<dyn HttpExchange>, clock: Arc<dyn Clock>) -> Self {
        Self { keys: ProviderKeys::new(exchange), clock, web_client: None }
    }

    /// Returns the job that a token belongs to.
    pub(super) async fn verify(
        &self,
        token: &Secret,
        snapshot: &Snapshot,
        now: Timestamp,
    ) -> Result<ExternalIdentity, AuthError> {
        self.find_job(token, snapshot, now).await.map_err(|error| {
            if let IdTokenError::Refused(refusal) = &error {
                info!(%refusal, "ID token refused");
            }
            error.into()
        })
    }

    async fn find_job(
        &self,
        token: &Secret,
        snapshot: &Snapshot,
        now: Timestamp,
    ) -> Result<ExternalIdentity, IdTokenError> {
        header(token)?;

        // The token's claims are decoded here without verification. They only select the providers whose keys are
        // tried.
        let unverified = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(token.expose());
        let unverified = unverified.map_err(|_| IdTokenRefusal::Malformed)?;
        let has_issuer = |provider: &&IdentityProvider| is_from(&unverified, provider);
        let mut providers = snapshot.identity_providers.iter().filter(has_issuer).peekable();
        if providers.peek().is_none() {
            return Err(IdTokenRefusal::Issuer.into());
        }

        let mut error = IdTokenError::from(IdTokenRefusal::Audience);
        // Several providers may have the same issuer: for different audiences, or because several clusters use the same
        // issuer with different keys.
        for provider in providers {
            if !claims::has_audience(&unverified, provider.settings.audience.as_str()) {
                continue;
            }

            match self.verify_with(token, provider, snapshot, now).await {
                Ok(job) => return Ok(job),
                Err(other) => error = error.or(other),
            }
        }
        Err(error)
    }

    /// Verifies a token against one provider.
    async fn verify_with(
        &self,
        token: &Secret,
        provider: &IdentityProvider,
        snapshot: &Snapshot,
        now: Timestamp,
    ) -> Result<ExternalIdentity, IdTokenError> {
        if self.web_client.as_ref().is_some_and(|client| client.is_audience_of(&provider.settings)) {
            return Err(IdTokenRefusal::WebClient.into());
        }

        let (claims, ends_at) = self.claims(token, provider, now).await?;
        let name = claims::job_name(provider.settings.kind, &claims);
        let rules = snapshot.sign_in_rules.values().filter(|rule| rule.settings.provider == provider.id);
        match claims::most_specific(rules, &claims) {
            Some(rule) => Ok(ExternalIdentity {
                subject: Subject::SignInRule(rule.id.0),
                name: name.into(),
                ends_at: Some(ends_at),
            }),
            None => Err(IdTokenError::NoRule(name)),
        }
    }

    /// Returns the claims of a valid token of this provider, and when it expires.
    pub(super) async fn claims(
        &self,
        token: &Secret,
        provider: &IdentityProvider,
        now: Timestamp,
    ) -> Result<(Claims, Timestamp), IdTokenError> {
        let header = &header(token)?;
        let source = KeySource::of(&provider.settings);
        let keys = self.keys.of(&source, KeyFreshness::Valid, self.clock.monotonic()).await;
        let keys = keys.map_err(IdTokenError::NoKeys)?;
        let claims = match verified_claims(token, header, &keys) {
            // The token's key is not in the cache. The provider may have published a new key, so the keys are fetched
            // again.
            Err(IdTokenRefusal::Key) => {
                let keys = self.keys.of(&source, KeyFreshness::Newer, self.clock.monotonic()).await;
                let keys = keys.map_err(IdTokenError::NoKeys)?;
                verified_claims(token, header, &keys)
            }
            result => result,
        }?;

        let ends_at = validate_claims(&claims, provider, now)?;
        Ok((claims, ends_at))
    }
}

/// Decodes the header. Only public-key signatures are accepted.
fn header(token: &Secret) -> Result<Header, IdTokenRefusal> {
    // The library refuses the algorithm `none`.
    let header = jsonwebtoken::decode_header(token.expose()).map_err(|_| IdTokenRefusal::Malformed)?;
    let is_shared_secret = matches!(header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512);
    // RFC 7515 section 4.1.11: a token with critical extensions that are not understood is invalid.
    if is_shared_secret || header.crit.is_some() { Err(IdTokenRefusal::Malformed) } else { Ok(header) }
}

/// Verifies the signature of a token and returns its claims.
fn verified_claims(token: &Secret, header: &Header, keys: &KeySet) -> Result<Claims, IdTokenRefusal> {
    let key = keys.of(header.kid.as_deref(), header.alg).map_err(|error| match error {
        KeyNotFound::Unknown => IdTokenRefusal::Key,
        KeyNotFound::Unsuitable => IdTokenRefusal::Algorithm,
    })?;

    let mut validation = Validation::new(header.alg);
    // The library checks only the signature. The function `validate_claims` checks the audience, and the times against
    // Roadstead's own clock.
    validation.validate_exp = false;
    validation.validate_nbf = false;
    validation.validate_aud = false;
    validation.required_spec_claims.clear();

    match jsonwebtoken::decode::<Claims>(token.expose(), key, &validation) {
        Ok(data) => Ok(data.claims),
        // Without a key id in the token, a bad signature may just mean that the provider has replaced its key. The
        // failure is reported as an unknown key, so that the caller fetches the provider's keys again.
        Err(_) if header.kid.is_none() => Err(IdTokenRefusal::Key),
        Err(_) => Err(IdTokenRefusal::Signature),
    }
}

fn is_from(claims: &Claims, provider: &IdentityProvider) -> bool {
    claims.get("iss").and_then(Value::as_str) == Some(provider.settings.issuer.as_str())
}

/// Checks issuer, audience and times of a signed token (RFC 7519 section 4.1). Returns when it expires.
fn validate_claims(claims: &Claims, provider: &IdentityProvider, now: Timestamp) -> Result<Timestamp, IdTokenRefusal> {
    if !is_from(claims, provider) {
        return Err(IdTokenRefusal::Issuer);
    }
    if !claims::has_audience(claims, provider.settings.audience.as_str()) {
        return Err(IdTokenRefusal::Audience);
    }

    let Ok(Some(expiry)) = time_claim(claims, "exp") else { return Err(IdTokenRefusal::NoExpiry) };
    let expiry = expiry.after(limits::CLOCK_LEEWAY);
    if now >= expiry {
        return Err(IdTokenRefusal::Expired);
    }

    for name in ["nbf", "iat"] {
        let start = time_claim(claims, name).map_err(|()| IdTokenRefusal::NotYetValid)?;
        if start.is_some_and(|start| now.after(limits::CLOCK_LEEWAY) < start) {
            return Err(IdTokenRefusal::NotYetValid);
        }
    }
    Ok(expiry)
}

/// Reads a time claim: seconds, possibly with a fraction (RFC 7519 section 2).
fn time_claim(claims: &Claims, name: &str) -> Result<Option<Timestamp>, ()> {
    let Some(value) = claims.get(name) else { return Ok(None) };
    let seconds = value.as_f64().ok_or(())?;
    let since_epoch = Duration::try_from_secs_f64(seconds).map_err(|_| ())?;
    Ok(Some(Timestamp(0).after(since_epoch)))
}
