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
pub mod error;
pub mod first_signing_key;
pub mod identity_providers;
pub mod jwt;
pub mod parse_authorization_header;
pub mod scope;
pub mod tokens_without_nodes;
pub mod web_session;

use roadstead_api::PrincipalLine;
use std::net::IpAddr;
use std::sync::Arc;

use credential_kind::CredentialKind;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use jwt::{Admission, Subject, VerifiedJwt};
use parse_authorization_header::Presented;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{ClaimRuleId, GroupId, RegistryId, TokenId};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::{Role, Token, TokenHash};
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;

use crate::authentication::error::AuthError;
use crate::authentication::identity_providers::IdentityProviders;
use crate::authentication::identity_providers::external_identity::{ExternalIdentity, job_account};

/// The principal that a request comes from.
#[derive(Debug, Clone)]
pub enum Principal {
    /// The request has no credentials, or has a JWT that was issued to an anonymous client.
    Anonymous,
    /// A token, a CI job or a person.
    Authenticated(AuthenticatedPrincipal),
}

/// A verified token, CI job or person, with its current role.
#[derive(Debug, Clone)]
pub struct AuthenticatedPrincipal {
    /// The group that the principal is confined to. An admin can access all groups.
    pub group: GroupId,
    pub role: Role,
    source: PrincipalSource,
    /// The JWT that the request presented, if Roadstead issued it. Such a JWT is valid only for the pulls in its
    /// scopes.
    jwt: Option<Arc<VerifiedJwt>>,
}

#[derive(Debug, Clone)]
enum PrincipalSource {
    Token(Arc<Token>),
    /// A CI job or a person that an identity provider confirmed. A configured sign-in rule assigns its group and role.
    External(ExternalIdentity, Admission),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PrincipalKind {
    Token,
    Job,
    Person,
    Anonymous,
}

impl PrincipalKind {
    /// The name of this kind of principal in logs, audit records and the management API.
    pub fn label(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Job => "job",
            Self::Person => "person",
            Self::Anonymous => "anonymous",
        }
    }
}

/// Identifies a principal in logs and audit records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrincipalName<'a> {
    pub kind: PrincipalKind,
    pub token: Option<TokenId>,
    pub name: &'a str,
    /// The name under which usage statistics count this principal. A CI job is counted under its project or service
    /// account, because individual jobs are too numerous. A person is counted under the OIDC `sub` and issuer, because
    /// display names can be chosen freely.
    pub account: &'a str,
}

impl From<PrincipalName<'_>> for PrincipalLine {
    fn from(principal: PrincipalName<'_>) -> Self {
        Self {
            kind: principal.kind.label().to_owned(),
            id: principal.token.map(|id| id.0),
            name: principal.name.to_owned(),
            subject: principal.subject(),
        }
    }
}

impl PrincipalName<'_> {
    /// The OIDC `sub` claim and issuer that identify a person. `None` for other kinds of principal.
    pub fn subject(self) -> Option<String> {
        (self.kind == PrincipalKind::Person).then(|| self.account.to_owned())
    }

    /// Prefixes `name` with the kind of principal: `token:ci`, `job:platform/web`, or just `anonymous`.
    pub fn with_kind(self, name: &str) -> String {
        let kind = self.kind.label();
        if name.is_empty() { kind.to_owned() } else { format!("{kind}:{name}") }
    }
}

impl AuthenticatedPrincipal {
    pub fn of_token(token: &Arc<Token>) -> Self {
        Self { group: token.group, role: token.role, source: PrincipalSource::Token(Arc::clone(token)), jwt: None }
    }

    /// Builds the principal for a CI job or person, with the group and role that its sign-in rule assigns. Returns
    /// `None` if that rule was deleted.
    ///
    /// For an earlier sign-in, `admission` is the version that the sign-in settings had at that time. If they have
    /// changed since, this returns `None` too.
    fn of_identity(identity: ExternalIdentity, admission: Option<Admission>, snapshot: &Snapshot) -> Option<Self> {
        let (revision, group, role) = match &identity.subject {
            Subject::ClaimRule(id) | Subject::Person(id, _) => {
                let rule = snapshot.claim_rules.get(&ClaimRuleId(*id))?;
                (rule.admission, rule.settings.group, rule.settings.role)
            }
            Subject::Project(project) => {
                let gitlab = snapshot.gitlab.as_ref()?;
                let rule = gitlab.rules.of(project)?;
                (gitlab.admission, rule.group, rule.role)
            }
            Subject::Token(_) | Subject::Anonymous => return None,
        };
        let current = Admission(revision.0);
        let source = PrincipalSource::External(identity, current);
        admission.is_none_or(|earlier| earlier == current).then_some(Self { group, role, source, jwt: None })
    }

    /// Returns the CI job or person that a JWT was issued to. `None` if its sign-in rule was deleted or changed since.
    fn of_grant(VerifiedJwt { grant, expires_at, .. }: &VerifiedJwt, snapshot: &Snapshot) -> Option<Self> {
        let name = grant.name.as_str().into();
        let identity = ExternalIdentity { subject: grant.subject.clone(), name, ends_at: Some(*expires_at) };
        Self::of_identity(identity, grant.admission, snapshot)
    }

    /// Looks up the principal's group and role again in the configuration `snapshot`. `None` if its token was revoked
    /// or replaced, or if no sign-in rule allows the CI job or person any more.
    pub fn renewed(&self, snapshot: &Snapshot) -> Option<Self> {
        match &self.source {
            PrincipalSource::Token(token) => {
                snapshot.tokens.of(token.id).filter(|current| current.hash == token.hash).map(Self::of_token)
            }
            PrincipalSource::External(identity, admission) => {
                Self::of_identity(identity.clone(), Some(*admission), snapshot)
            }
        }
    }

    /// Whether the principal has at least `role` in a group.
    pub fn has_role(&self, role: Role, group: GroupId) -> bool {
        self.role == Role::Admin || (self.can_see(group) && self.role >= role)
    }

    /// Whether the principal can see the objects of a group.
    pub fn can_see(&self, group: GroupId) -> bool {
        self.role == Role::Admin || self.group == group
    }

    /// The principal's name in logs and audit records.
    pub fn name(&self) -> PrincipalName<'_> {
        match &self.source {
            PrincipalSource::Token(token) => PrincipalName {
                kind: PrincipalKind::Token,
                token: Some(token.id),
                name: &token.name,
                account: &token.name,
            },
            PrincipalSource::External(ExternalIdentity { subject: Subject::Person(_, account), name, .. }, _) => {
                PrincipalName { kind: PrincipalKind::Person, token: None, name, account }
            }
            PrincipalSource::External(ExternalIdentity { name, .. }, _) => {
                PrincipalName { kind: PrincipalKind::Job, token: None, name, account: job_account(name) }
            }
        }
    }

    /// The Roadstead token; `None` for a CI job or a person.
    pub fn token(&self) -> Option<&Arc<Token>> {
        match &self.source {
            PrincipalSource::Token(token) => Some(token),
            PrincipalSource::External(..) => None,
        }
    }

    /// The version of the sign-in settings under which the CI job or person signed in. `None` for a stored access
    /// token.
    pub fn admission(&self) -> Option<Admission> {
        match &self.source {
            PrincipalSource::Token(_) => None,
            PrincipalSource::External(_, admission) => Some(*admission),
        }
    }

    /// The subject of a JWT for this principal.
    pub fn subject(&self) -> Subject {
        match &self.source {
            PrincipalSource::Token(token) => Subject::Token(token.id.0),
            PrincipalSource::External(identity, _) => identity.subject.clone(),
        }
    }

    /// When the credentials expire, if known. A JWT issued in exchange for them expires no later.
    pub fn ends_at(&self) -> Option<Timestamp> {
        let source = match &self.source {
            PrincipalSource::Token(token) => token.expires_at,
            PrincipalSource::External(identity, _) => identity.ends_at,
        };
        source.into_iter().chain(self.jwt.as_ref().map(|jwt| jwt.expires_at)).min()
    }

    /// Whether the credentials are valid for pulls from a repository.
    pub fn covers(&self, registry: Option<RegistryId>, repository: &RepositoryName) -> bool {
        let scopes = self.jwt.as_ref().and_then(|jwt| jwt.grant.scopes.as_ref());
        scopes.is_none_or(|scopes| scopes.contains(registry, repository))
    }

    /// Whether the credentials are a Roadstead JWT, which is valid only for the pulls in its scopes.
    pub fn has_jwt(&self) -> bool {
        self.jwt.is_some()
    }
}

impl Principal {
    /// The principal's name in logs and audit records.
    pub fn name(&self) -> PrincipalName<'_> {
        match self {
            Self::Anonymous => PrincipalName { kind: PrincipalKind::Anonymous, token: None, name: "", account: "" },
            Self::Authenticated(principal) => principal.name(),
        }
    }

    /// Looks up the principal's rights again in the configuration `snapshot`. A principal that has lost its access
    /// becomes anonymous.
    pub fn renewed(&self, snapshot: &Snapshot) -> Self {
        match self {
            Self::Anonymous => Self::Anonymous,
            Self::Authenticated(principal) => principal.renewed(snapshot).map_or(Self::Anonymous, Self::Authenticated),
        }
    }
}

/// Verifies the credentials of requests.
pub struct Authenticator {
    providers: IdentityProviders,
    /// A cache of JWTs whose signature was verified. The key is the raw `Authorization` value and not its digest,
    /// because computing the digest took longer than serving a pull from memory.
    verified_jwts: Cache<HeaderValue, Arc<VerifiedJwt>>,
}

impl Authenticator {
    pub fn new(providers: IdentityProviders) -> Self {
        roadstead_base::secrets::jwt_crypto::install();
        let weight = |value: &HeaderValue, _: &_| u32::try_from(value.len()).unwrap_or(u32::MAX);
        Self { providers, verified_jwts: Cache::weighed(limits::TOKENS_MEMORY, weight) }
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
        let credentials = value.to_str().ok().and_then(Presented::parse).ok_or(AuthError::Malformed)?;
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
        Ok(Principal::Authenticated(self.sign_in(secret, snapshot, client, now).await?))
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
                let token = snapshot.tokens.presented(&TokenHash::of(password.expose())).ok_or(AuthError::Unknown)?;
                Ok(AuthenticatedPrincipal::of_token(unexpired(token, now)?))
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
            let token = snapshot.tokens.of(TokenId(*id)).ok_or(AuthError::Unknown)?;
            AuthenticatedPrincipal::of_token(unexpired(token, now)?)
        }
        _ => AuthenticatedPrincipal::of_grant(&jwt, snapshot).ok_or(AuthError::Unknown)?,
    };
    Ok(Principal::Authenticated(AuthenticatedPrincipal { jwt: Some(jwt), ..principal }))
}

#[cfg(test)]
#[path = "authentication_tests.rs"]
mod tests;
