//! Roadstead's own JWTs: `/jwt/auth` issues them for a password. They are valid for a few minutes and for named
//! repositories.
//!
//! A JWT identifies the principal and holds no permissions, except for a worker's task. Group and role are looked up on every request, so that
//! revoking a token or removing a rule takes effect at once, also for JWTs that were issued before. A JWT contains no
//! secret.

use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::{Algorithm, Header, Validation};
use roadstead_base::oci::pull_path::RepositoryAddress;
use roadstead_metadata::signing_keys::SigningKeys;
use roadstead_proto::configuration::registry::SigningKeyId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::digest::encode_hex;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::scope::Scopes;
use super::worker_task::WorkerTask;

/// The `service` in challenges and the `aud` of JWTs. It is the name that GitLab's dependency proxy uses.
pub const SERVICE: &str = "dependency_proxy";
const ISSUER: &str = "roadstead";

/// The principal that a JWT was issued to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// An access token that Roadstead stores. Holds the token's ID.
    Token(u64),
    /// A CI job that signed in with an OIDC ID token. Holds the ID of the rule that matched the token's claims.
    SignInRule(u64),
    /// A CI job that signed in with a GitLab job token. Holds the path of its project.
    Project(String),
    /// A person who signed in to the web interface by OIDC. The first field is the ID of the matching sign-in rule. The
    /// second combines the OIDC `sub` claim and the issuer.
    Person(u64, String),
    Anonymous,
}

/// The version of the settings that let a CI job or person sign in, such as a rule's required claims, the provider's
/// issuer, audience and keys, or GitLab's URL. The value is the configuration revision of their last change.
///
/// A JWT records this version, and is refused once the version changes. Undoing the change does not make the JWT valid
/// again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignInSettingsVersion(pub u64);

/// The content of a JWT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtGrant {
    pub subject: Subject,
    /// The version of the sign-in settings under which the CI job or person signed in. The JWT is refused once these
    /// settings change. For a stored access token, it is the generation of the secret. `None` for an anonymous client.
    pub admission: Option<SignInSettingsVersion>,
    /// The principal's name in logs and audit records.
    pub name: String,
    /// The repositories that may be pulled. `None` for a login token: a JWT that is valid for all repositories, and
    /// that the token endpoint accepts as a password.
    pub scopes: Option<Scopes>,
    /// For a worker of all groups: what it has claimed in another group.
    pub task: Option<Arc<WorkerTask>>,
}

/// The lifetime of a new JWT: at most `longest`. The client's credentials expire at `ends_at`, and the JWT does not
/// outlive them.
pub fn lifetime(longest: Duration, ends_at: Option<Timestamp>, now: Timestamp) -> Duration {
    let remaining = ends_at.map_or(u64::MAX, |end| end.0.saturating_sub(now.0));
    longest.min(Duration::from_millis(remaining))
}

/// A JWT with a valid signature of a Roadstead key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedJwt {
    pub grant: JwtGrant,
    pub key: SigningKeyId,
    pub expires_at: Timestamp,
}

/// The claims as JSON (RFC 7519 section 4.1, and distribution's `access`).
#[derive(Debug, Serialize, Deserialize)]
struct JwtClaims {
    iss: String,
    aud: String,
    sub: String,
    iat: u64,
    nbf: u64,
    exp: u64,
    jti: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    access: Option<Vec<JwtAccess>>,
    roadstead: Subject,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    admission: Option<SignInSettingsVersion>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    task: Option<WorkerTask>,
}

#[derive(Debug, Serialize, Deserialize)]
struct JwtAccess {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    actions: Vec<String>,
}

/// There is no active signing key, or signing failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot issue a token: there is no active signing key")]
pub struct NoSigningKey;

/// Signs a JWT.
///
/// # Errors
/// If no signing key is active.
pub fn issue(
    signing: &SigningKeys,
    grant: &JwtGrant,
    lifetime: Duration,
    now: Timestamp,
) -> Result<Secret, NoSigningKey> {
    sign(signing, grant, SERVICE, lifetime, now)
}

pub(super) fn sign(
    signing: &SigningKeys,
    grant: &JwtGrant,
    audience: &str,
    lifetime: Duration,
    now: Timestamp,
) -> Result<Secret, NoSigningKey> {
    let (key, encoding) = signing.current().ok_or(NoSigningKey)?;

    let issued_at = now.0 / 1000;
    let access = |address: &RepositoryAddress| JwtAccess {
        kind: "repository".to_owned(),
        name: address.to_string(),
        actions: vec!["pull".to_owned()],
    };
    let claims = JwtClaims {
        iss: ISSUER.to_owned(),
        aud: audience.to_owned(),
        sub: grant.name.clone(),
        iat: issued_at,
        // The clocks of gateways differ. Another gateway must not refuse a new JWT as not yet valid.
        nbf: issued_at.saturating_sub(limits::CLOCK_LEEWAY.as_secs()),
        exp: issued_at + lifetime.as_secs(),
        jti: next_id(),
        access: grant.scopes.as_ref().map(|scopes| scopes.iter().map(access).collect()),
        roadstead: grant.subject.clone(),
        admission: grant.admission,
        task: grant.task.as_deref().cloned(),
    };

    let header = Header { kid: Some(key.to_string()), ..Header::new(Algorithm::EdDSA) };
    jsonwebtoken::encode(&header, &claims, encoding).map(Secret::new).map_err(|_| NoSigningKey)
}

fn next_id() -> String {
    let mut bytes = [0; 16];
    // The id only makes tokens unique and need not be unpredictable, so an error is ignored.
    let _ = getrandom::fill(&mut bytes);
    encode_hex(&bytes)
}

/// Verifies a JWT that a Roadstead key signed, and returns `None` for anything else. This does not check the expiry:
/// the caller must check it on each use.
pub fn verify(signing: &SigningKeys, token: &Secret, now: Timestamp) -> Option<VerifiedJwt> {
    verify_for(SERVICE, signing, token, now)
}

pub(super) fn verify_for(audience: &str, signing: &SigningKeys, token: &Secret, now: Timestamp) -> Option<VerifiedJwt> {
    let header = jsonwebtoken::decode_header(token.expose()).ok()?;
    let key: SigningKeyId = header.kid?.parse().ok()?;

    let mut validation = Validation::new(Algorithm::EdDSA);
    // The library's time checks are turned off, because they use the system clock. Roadstead checks the times with its
    // own `Clock`.
    validation.validate_exp = false;
    validation.validate_nbf = false;
    validation.set_required_spec_claims(&["exp", "iss", "aud"]);
    validation.set_audience(&[audience]);
    validation.set_issuer(&[ISSUER]);

    let decoding = signing.of(key, now)?;
    let claims: JwtClaims = jsonwebtoken::decode(token.expose(), decoding, &validation).ok()?.claims;

    let scopes = claims.access.map(|scopes| {
        let pulls = scopes.iter().filter(|access| access.actions.iter().any(|action| action == "pull"));
        pulls.filter_map(|access| RepositoryAddress::parse(&access.name)).collect()
    });
    let task = claims.task.map(Arc::new);
    let grant = JwtGrant { subject: claims.roadstead, admission: claims.admission, name: claims.sub, scopes, task };
    Some(VerifiedJwt { grant, key, expires_at: Timestamp(claims.exp.saturating_mul(1000)) })
}
