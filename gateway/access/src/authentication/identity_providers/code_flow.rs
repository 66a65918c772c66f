//! Sign-in of people: the authorization code flow (OpenID Connect Core 1.0 section 3.1) with PKCE (RFC 7636).
//! The diagram shows the steps from left to right. In the last step, a configured rule maps the claims of the ID token
//! to a group and a role.
//!
//! ```text
//!   browser ──► provider ──► code ──► token endpoint ──► ID token ──► sign-in rule ──► group, role
//! ```
//!
//! The browser keeps the [`SignInAttempt`], so any gateway can finish what another one began.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, StatusCode};
use roadstead_base::config::OidcClient;
use roadstead_base::http_exchange::HttpExchange;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::identity_provider::IdentityProvider;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;
use roadstead_proto::time::Monotonic;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use url::{Url, form_urlencoded};

use super::claims::{self, Claims};
use super::discovery::Discovery;
use super::jwks_cache::PROVIDER_METADATA_TTL;
use super::oidc_id_tokens::{IdTokenError, IdTokens};
use super::request::{self, ProviderError, ProviderErrorKind};
use crate::authentication::jwt::{JwtGrant, SignInSettingsVersion, Subject};

/// The maximum number of concurrent requests to the provider's token endpoint. A limit is needed because any client can
/// trigger such a request by sending an invented authorization code.
const TOKEN_REQUESTS_MAX: usize = 16;
/// Longest displayed name of a person, in characters. The name is part of the session cookie, which browsers limit to 4
/// KiB.
const NAME_MAX: usize = 100;
/// Longest `sub` claim, in bytes (OpenID Connect Core 1.0 section 2).
const SUB_MAX: usize = 255;
/// Claims that differ with every token or say nothing about the person.
const PROTOCOL_CLAIMS: [&str; 12] =
    ["iss", "aud", "azp", "exp", "iat", "nbf", "jti", "sid", "nonce", "auth_time", "at_hash", "c_hash"];

const NO_ENDPOINTS: &str =
    "its authorization_endpoint and token_endpoint must be set, and must use HTTPS or the issuer's scheme";

/// The random values and the redirect URI of one OIDC sign-in. Only the browser that began the sign-in may receive
/// them.
#[derive(Serialize, Deserialize)]
pub struct SignInAttempt {
    /// The OAuth `state`. The provider sends it back with the code, and the caller must check that the two are equal.
    pub state: String,
    nonce: String,
    verifier: String,
    redirect_uri: String,
}

/// Why a person is not signed in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignInError {
    #[error("no identity provider has the issuer {issuer} and the audience {client_id}")]
    NoProvider { issuer: String, client_id: String },
    /// The identity provider cannot be used at present. The text may contain internal addresses, so it is only logged.
    #[error("{0}")]
    Unavailable(String),
    /// The provider's token endpoint refused the request. Holds its error code (RFC 6749 section 5.2).
    #[error("the token endpoint responded with {0:?}")]
    Refused(String),
    #[error("the ID token is refused: {0}")]
    IdToken(String),
    /// The ID token is valid, but no rule grants the person access. `claims` lists the token's claims, to help with
    /// writing such a rule.
    #[error("no sign-in rule matches {name}")]
    NoRule { name: String, claims: Vec<(String, String)> },
}

impl From<ProviderError> for SignInError {
    fn from(error: ProviderError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<getrandom::Error> for SignInError {
    fn from(error: getrandom::Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

#[derive(Clone)]
struct Endpoints {
    authorization: Url,
    token: Url,
    /// Whether the provider accepts the client secret only in the request body, and not as Basic credentials.
    takes_secret_in_form: bool,
}

#[derive(Default, Deserialize)]
struct TokenResponse {
    id_token: Option<String>,
    error: Option<String>,
}

/// Runs the authorization code flow against one identity provider.
pub struct CodeFlow {
    client: OidcClient,
    exchange: Arc<dyn HttpExchange>,
    clock: Arc<dyn Clock>,
    id_tokens: IdTokens,
    /// The provider's endpoints from the last OIDC discovery (or its error), and when this cached result expires.
    endpoints: Mutex<Option<(Result<Endpoints, ProviderError>, Monotonic)>>,
    token_requests: Semaphore,
}

impl CodeFlow {
    pub fn new(client: OidcClient, exchange: Arc<dyn HttpExchange>, clock: Arc<dyn Clock>) -> Self {
        let id_tokens = IdTokens::new(Arc::clone(&exchange), Arc::clone(&clock));
        let token_requests = Semaphore::new(TOKEN_REQUESTS_MAX);
        Self { client, exchange, clock, id_tokens, endpoints: Mutex::default(), token_requests }
    }

    /// Finds the configured identity provider whose issuer and audience match the web interface's OIDC client.
    pub fn provider<'a>(&self, snapshot: &'a Snapshot) -> Result<&'a IdentityProvider, SignInError> {
        let found = snapshot.identity_providers.iter().find(|provider| self.client.is_audience_of(&provider.settings));
        let OidcClient { issuer, id, .. } = &self.client;
        found.ok_or_else(|| SignInError::NoProvider { issuer: issuer.to_string(), client_id: id.clone() })
    }

    /// Returns the address at the provider that the browser is sent to.
    pub async fn begin(&self, redirect_uri: String, snapshot: &Snapshot) -> Result<(Url, SignInAttempt), SignInError> {
        self.provider(snapshot)?;

        let attempt = SignInAttempt { state: random()?, nonce: random()?, verifier: random()?, redirect_uri };
        let scopes = ["openid", "profile", "email"].into_iter().chain(self.client.scopes.iter().map(String::as_str));
        let scope = scopes.collect::<Vec<_>>().join(" ");

        let mut url = self.endpoints().await?.authorization;
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.client.id)
            .append_pair("redirect_uri", &attempt.redirect_uri)
            .append_pair("scope", &scope)
            .append_pair("state", &attempt.state)
            .append_pair("nonce", &attempt.nonce)
            .append_pair("code_challenge", &URL_SAFE_NO_PAD.encode(digest(&SHA256, attempt.verifier.as_bytes())))
            .append_pair("code_challenge_method", "S256");
        Ok((url, attempt))
    }

    /// Exchanges the authorization code for an ID token, and finds the sign-in rule that matches the token's claims.
    pub async fn finish(
        &self,
        attempt: &SignInAttempt,
        code: &str,
        snapshot: &Snapshot,
    ) -> Result<JwtGrant, SignInError> {
        let provider = self.provider(snapshot)?;
        let token = self.id_token(attempt, code).await?;
        let verified = self.id_tokens.claims(&token, provider, self.clock.now()).await;
        let (claims, _) = verified.map_err(|error| match error {
            IdTokenError::Refused(refusal) => SignInError::IdToken(refusal.to_string()),
            IdTokenError::NoKeys(error) => SignInError::Unavailable(error.to_string()),
            IdTokenError::NoRule(name) => SignInError::NoRule { name, claims: Vec::new() },
        })?;

        let (sub, name) = identify_person(&claims, &attempt.nonce, &self.client.id)?;
        let rules = snapshot.sign_in_rules.values().filter(|rule| rule.settings.provider == provider.id);
        let Some(rule) = claims::most_specific(rules, &claims) else {
            return Err(SignInError::NoRule { name, claims: personal_claims(&claims) });
        };

        let subject = Subject::Person(rule.id.0, format!("{sub} at {}", provider.settings.issuer));
        Ok(JwtGrant {
            subject,
            admission: Some(SignInSettingsVersion(rule.admission.0)),
            name,
            scopes: None,
            task: None,
        })
    }

    /// Returns the provider's endpoints, from the cache or by OIDC discovery. The lock is held during a discovery, so
    /// that only one runs at a time.
    async fn endpoints(&self) -> Result<Endpoints, ProviderError> {
        let mut cached = self.endpoints.lock().await;
        if let Some((result, until)) = cached.as_ref()
            && self.clock.monotonic() < *until
        {
            return result.clone();
        }

        let result = self.discover().await;
        let ttl = if result.is_ok() { PROVIDER_METADATA_TTL } else { limits::FAULT_TTL };
        *cached = Some((result.clone(), self.clock.monotonic().after(ttl)));
        result
    }

    async fn discover(&self) -> Result<Endpoints, ProviderError> {
        let discovery = Discovery::fetch(&*self.exchange, &self.client.issuer).await?;
        let unusable = || ProviderError::of(&self.client.issuer, ProviderErrorKind::Content(NO_ENDPOINTS));
        let endpoint = |address: Option<&str>| discovery.endpoint(address.unwrap_or_default()).ok_or_else(unusable);
        let supports =
            |wanted| discovery.token_endpoint_auth_methods_supported.iter().flatten().any(|method| method == wanted);

        Ok(Endpoints {
            authorization: endpoint(discovery.authorization_endpoint.as_deref())?,
            token: endpoint(discovery.token_endpoint.as_deref())?,
            takes_secret_in_form: supports("client_secret_post") && !supports("client_secret_basic"),
        })
    }

    async fn id_token(&self, attempt: &SignInAttempt, code: &str) -> Result<Secret, SignInError> {
        let Endpoints { token: url, takes_secret_in_form, .. } = self.endpoints().await?;
        let (headers, form) = token_request(&self.client, takes_secret_in_form, attempt, code);

        let Ok(Ok(_permit)) = tokio::time::timeout(limits::IDENTITY_TIMEOUT, self.token_requests.acquire()).await
        else {
            return Err(SignInError::Unavailable("too many sign-ins are waiting for the token endpoint".to_owned()));
        };

        let response =
            request::send(&*self.exchange, &url, headers, Some(form), limits::IDENTITY_ANSWER_MAX_BYTES).await?;
        let TokenResponse { id_token, error } = serde_json::from_slice(&response.body).unwrap_or_default();
        let failed = |kind| Err(ProviderError::new(&url, kind).into());
        match (response.status, id_token, error) {
            (StatusCode::OK, Some(token), _) => Ok(Secret::new(token)),
            (status, _, Some(error)) if !status.is_server_error() => Err(SignInError::Refused(displayed(&error))),
            (StatusCode::OK, ..) => failed(ProviderErrorKind::Content("it has no ID token")),
            (status, ..) => failed(ProviderErrorKind::Status(status)),
        }
    }
}

fn random() -> Result<String, getrandom::Error> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

/// Builds the headers and the form body of an access token request (RFC 6749 section 4.1.3).
fn token_request(
    client: &OidcClient,
    is_secret_in_form: bool,
    attempt: &SignInAttempt,
    code: &str,
) -> (HeaderMap, String) {
    let mut headers = HeaderMap::new();
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "authorization_code")
        .append_pair("code", code)
        .append_pair("redirect_uri", &attempt.redirect_uri)
        .append_pair("code_verifier", &attempt.verifier);

    match &client.secret {
        Some(secret) if !is_secret_in_form => {
            // RFC 6749 section 2.3.1: the client id and the secret are form-encoded first.
            let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
            let pair = STANDARD.encode(format!("{}:{}", encoded(&client.id), encoded(secret.expose())));
            let mut value = HeaderValue::from_str(&format!("Basic {pair}")).expect("Base64 is a valid header value");
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        secret => {
            form.append_pair("client_id", &client.id);
            if let Some(secret) = secret {
                form.append_pair("client_secret", secret.expose());
            }
        }
    }
    (headers, form.finish())
}

/// Checks that an ID token was issued for this sign-in (OpenID Connect Core 1.0 section 3.1.3.7). Returns `sub`, which
/// identifies the person (section 5.7), and a name to display.
fn identify_person<'a>(claims: &'a Claims, nonce: &str, client_id: &str) -> Result<(&'a str, String), SignInError> {
    let text = |name: &str| claims.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let refused = |reason: &str| SignInError::IdToken(reason.to_owned());

    if text("nonce") != Some(nonce) {
        return Err(refused("its nonce does not match this sign-in"));
    }
    if text("azp").is_some_and(|party| party != client_id) {
        return Err(refused("it was issued to another client"));
    }

    let subject = text("sub").filter(|sub| sub.len() <= SUB_MAX && !sub.contains(char::is_control));
    let subject = subject.ok_or_else(|| refused("it has no valid subject"))?;

    let is_unverified = claims.get("email_verified").is_some_and(|value| value == false || value == "false");
    let email = if is_unverified { None } else { text("email") };
    let name = email.or_else(|| text("preferred_username")).unwrap_or(subject);
    Ok((subject, displayed(name)))
}

fn displayed(text: &str) -> String {
    text.chars().filter(|char| !char.is_control()).take(NAME_MAX).collect()
}

/// The claims about the person, as text.
fn personal_claims(claims: &Claims) -> Vec<(String, String)> {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let values = |value: &Value| match value {
        Value::Array(elements) => elements.iter().map(text).collect::<Vec<_>>().join(", "),
        value => text(value),
    };

    let about_person = claims.iter().filter(|(name, _)| !PROTOCOL_CLAIMS.contains(&name.as_str()));
    about_person.map(|(name, value)| (name.clone(), values(value))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_of_this_attempt_names_the_person() {
        for (claims, expected) in [
            (json!({"nonce": "n", "sub": "7", "email": "a@b.example", "preferred_username": "a"}), Some("a@b.example")),
            (json!({"nonce": "n", "sub": "7", "email": "a@b.example", "email_verified": false}), Some("7")),
            (json!({"nonce": "n", "sub": "7", "preferred_username": "a\nb", "azp": "web"}), Some("ab")),
            (json!({"nonce": "n", "sub": "7", "azp": "other"}), None),
            (json!({"nonce": "other", "sub": "7"}), None),
            (json!({"sub": "7"}), None),
            (json!({"nonce": "n"}), None),
        ] {
            let name = identify_person(claims.as_object().unwrap(), "n", "web").ok().map(|(_, name)| name);
            assert_eq!(name.as_deref(), expected, "{claims}");
        }
    }

    #[test]
    fn the_client_authenticates_in_one_way() {
        let attempt =
            SignInAttempt { state: "s".into(), nonce: "n".into(), verifier: "v".into(), redirect_uri: "r".into() };
        let basic = format!("Basic {}", STANDARD.encode("web:a%3Ab"));
        for (secret, is_in_form, header, fields) in [
            (Some("a:b"), false, Some(basic.as_str()), ""),
            (Some("a:b"), true, None, "&client_id=web&client_secret=a%3Ab"),
            (None, false, None, "&client_id=web"),
        ] {
            let issuer = "https://issuer.example".parse().unwrap();
            let client = OidcClient { issuer, id: "web".into(), secret: secret.map(Secret::new), scopes: Vec::new() };
            let (headers, form) = token_request(&client, is_in_form, &attempt, "c");
            assert_eq!(headers.get(AUTHORIZATION).map(|value| value.to_str().unwrap()), header);
            assert_eq!(form, format!("grant_type=authorization_code&code=c&redirect_uri=r&code_verifier=v{fields}"));
        }
    }
}
