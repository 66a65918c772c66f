//! Identifies the principal of a request: a Roadstead token, a CI job, a person, or an anonymous client.
//!
//! The longest lifetime of a JWT is `JWT_LIFETIME` in `roadstead_proto::limits`. `roadstead_gateway::token_endpoint` issues JWTs.
//! `roadstead_records::audit::refused_sign_ins` records wrong passwords. How the gateway signs in at an upstream is decided in
//! `roadstead_upstream`.
//!
//! Roadstead tokens are verified here, by their hash. The signature of a Roadstead JWT is verified once. Its subject is
//! looked up in the snapshot on each use, so that a revocation takes effect as soon as the snapshot has it.

pub mod challenge;
pub mod credentials;
pub mod error;
pub mod first_signing_key;
pub mod jwt;
pub mod scope;
pub mod tokens_without_nodes;
pub mod web_session;

use roadstead_api::PrincipalLine;
use std::net::IpAddr;
use std::sync::Arc;

use credentials::{CredentialKind, Presented};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use jwt::{Admission, Subject, VerifiedJwt};
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{ClaimRuleId, GroupId, RegistryId, TokenId};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::{Role, Token, TokenHash};
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;

use crate::authentication::error::AuthError;
use crate::identity_providers::Jobs;
use crate::identity_providers::job::{Job, account};

/// The principal that a request comes from.
#[derive(Debug, Clone)]
pub enum Principal {
    /// No credentials, or a JWT that was issued without any.
    Anonymous,
    /// A token, a CI job or a person.
    Authenticated(AuthenticatedPrincipal),
}

/// A verified token, CI job or person, with its current role.
#[derive(Debug, Clone)]
pub struct AuthenticatedPrincipal {
    /// The group that it is confined to. An admin is not confined.
    pub group: GroupId,
    pub role: Role,
    source: PrincipalSource,
    /// The Roadstead JWT of the request, if it has one. It is valid only for the pulls in its scopes.
    jwt: Option<Arc<VerifiedJwt>>,
}

#[derive(Debug, Clone)]
enum PrincipalSource {
    Token(Arc<Token>),
    /// Also a person, who gets group and role from a claim rule in the same way.
    Job {
        subject: Subject,
        admission: Option<Admission>,
        name: Arc<str>,
        ends_at: Option<Timestamp>,
    },
}

/// A principal as logs and audit records name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrincipalName<'a> {
    /// `token`, `job`, `person` or `anonymous`.
    pub kind: &'static str,
    pub token: Option<TokenId>,
    pub name: &'a str,
    /// The name that usage is counted under. For a job it is the project or service account, because there are
    /// thousands of jobs. For a person it is `sub` and issuer, because people can choose their names.
    pub account: &'a str,
}

impl From<PrincipalName<'_>> for PrincipalLine {
    fn from(principal: PrincipalName<'_>) -> Self {
        Self {
            kind: principal.kind.to_owned(),
            id: principal.token.map(|id| id.0),
            name: principal.name.to_owned(),
            subject: principal.subject(),
        }
    }
}

impl PrincipalName<'_> {
    /// The `sub` and issuer of a person.
    pub fn subject(self) -> Option<String> {
        (self.kind == "person").then(|| self.account.to_owned())
    }

    /// Its name or its account in a short form: `token:ci`, `job:platform/web`, `anonymous`.
    pub fn with_kind(self, name: &str) -> String {
        if name.is_empty() { self.kind.to_owned() } else { format!("{}:{name}", self.kind) }
    }
}

impl AuthenticatedPrincipal {
    pub fn of_token(token: &Arc<Token>) -> Self {
        Self { group: token.group, role: token.role, source: PrincipalSource::Token(Arc::clone(token)), jwt: None }
    }

    /// Returns a job with the group and role of its rule. `None` if no rule allows the job, or if it signed in under other
    /// conditions. Without `admission`, it signs in now.
    fn of_job(
        (subject, admission): (&Subject, Option<Admission>),
        name: &str,
        ends_at: Option<Timestamp>,
        snapshot: &Snapshot,
    ) -> Option<Self> {
        let (revision, group, role) = match subject {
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
        let current = Some(Admission(revision.0));
        if admission.is_some() && admission != current {
            return None;
        }
        let source = PrincipalSource::Job { subject: subject.clone(), admission: current, name: name.into(), ends_at };
        Some(Self { group, role, source, jwt: None })
    }

    /// The principal with its group and role in `snapshot`. `None` if its token was revoked or replaced, or if no rule
    /// allows the job any more.
    pub fn renewed(&self, snapshot: &Snapshot) -> Option<Self> {
        match &self.source {
            PrincipalSource::Token(token) => {
                snapshot.tokens.of(token.id).filter(|current| current.hash == token.hash).map(Self::of_token)
            }
            PrincipalSource::Job { subject, admission, name, ends_at } => {
                Self::of_job((subject, *admission), name, *ends_at, snapshot)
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
            PrincipalSource::Token(token) => {
                PrincipalName { kind: "token", token: Some(token.id), name: &token.name, account: &token.name }
            }
            PrincipalSource::Job { subject: Subject::Person(_, account), name, .. } => {
                PrincipalName { kind: "person", token: None, name, account }
            }
            PrincipalSource::Job { name, .. } => {
                PrincipalName { kind: "job", token: None, name, account: account(name) }
            }
        }
    }

    /// The Roadstead token; `None` for a CI job or a person.
    pub fn token(&self) -> Option<&Arc<Token>> {
        match &self.source {
            PrincipalSource::Token(token) => Some(token),
            PrincipalSource::Job { .. } => None,
        }
    }

    /// What a job had to prove.
    pub fn admission(&self) -> Option<Admission> {
        match &self.source {
            PrincipalSource::Token(_) => None,
            PrincipalSource::Job { admission, .. } => *admission,
        }
    }

    /// The subject of a JWT for this principal.
    pub fn subject(&self) -> Subject {
        match &self.source {
            PrincipalSource::Token(token) => Subject::token(token.id),
            PrincipalSource::Job { subject, .. } => subject.clone(),
        }
    }

    /// When the credentials expire, if known. No JWT that is issued for them lives longer.
    pub fn ends_at(&self) -> Option<Timestamp> {
        let source = match &self.source {
            PrincipalSource::Token(token) => token.expires_at,
            PrincipalSource::Job { ends_at, .. } => *ends_at,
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
            Self::Anonymous => PrincipalName { kind: "anonymous", token: None, name: "", account: "" },
            Self::Authenticated(principal) => principal.name(),
        }
    }

    /// The principal with its rights in `snapshot`: anonymous if it has lost them.
    pub fn renewed(&self, snapshot: &Snapshot) -> Self {
        match self {
            Self::Anonymous => Self::Anonymous,
            Self::Authenticated(principal) => principal.renewed(snapshot).map_or(Self::Anonymous, Self::Authenticated),
        }
    }
}

/// Verifies the credentials of requests.
pub struct Authenticator {
    jobs: Jobs,
    /// Roadstead JWTs with a verified signature, by the value of `Authorization`. Hashing that value for the key took
    /// longer than the rest of a pull.
    verified_jwts: Cache<HeaderValue, Arc<VerifiedJwt>>,
}

impl Authenticator {
    pub fn new(jobs: Jobs) -> Self {
        roadstead_base::secrets::jwt_algorithms::install();
        let weight = |value: &HeaderValue, _: &_| u32::try_from(value.len()).unwrap_or(u32::MAX);
        Self { jobs, verified_jwts: Cache::weighed(limits::TOKENS_MEMORY, weight) }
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
            // Copied, because the original value keeps the whole buffer of the request in memory.
            if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
                self.verified_jwts.insert(value, Arc::clone(&jwt));
            }
            return of_jwt(jwt, snapshot, now);
        }
        Ok(Principal::Authenticated(self.sign_in(secret, snapshot, client, now).await?))
    }

    /// Verifies the password of a client that pulls: a login token, or what [`Authenticator::sign_in`] accepts.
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

    /// Verifies the token of a call to the management API: the JWT of a session, or what [`Authenticator::sign_in`] accepts.
    pub async fn sign_in_to_manage(
        &self,
        token: &Secret,
        snapshot: &Snapshot,
        client: IpAddr,
        now: Timestamp,
    ) -> Result<AuthenticatedPrincipal, AuthError> {
        if CredentialKind::of(token.expose()) == CredentialKind::Jwt
            && let Some(VerifiedJwt { grant, expires_at, .. }) = web_session::verify(&snapshot.signing, token, now)
        {
            let subject = (&grant.subject, grant.admission);
            return AuthenticatedPrincipal::of_job(subject, &grant.name, Some(expires_at), snapshot)
                .ok_or(AuthError::NoRule(grant.name));
        }
        self.sign_in(token, snapshot, client, now).await
    }

    /// Verifies a password: a Roadstead token, a GitLab job token, or an ID token. A Roadstead JWT is refused: if it
    /// could be exchanged for a new one, it would never expire.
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
                let verification = Box::pin(self.jobs.verify(kind, password, snapshot, client, now));
                let Job { subject, name, ends_at } = verification.await?;
                AuthenticatedPrincipal::of_job((&subject, None), &name, ends_at, snapshot)
                    .ok_or(AuthError::NoRule(name))
            }
        }
    }
}

fn unexpired(token: &Arc<Token>, now: Timestamp) -> Result<&Arc<Token>, AuthError> {
    if token.expires_at.is_none_or(|expiry| now < expiry) { Ok(token) } else { Err(AuthError::Unknown) }
}

/// Returns the principal of a Roadstead JWT, with its current group and role.
fn of_jwt(jwt: Arc<VerifiedJwt>, snapshot: &Snapshot, now: Timestamp) -> Result<Principal, AuthError> {
    // A JWT that is valid for longer than any can be was issued by a clock that was ahead.
    let is_from_the_future = jwt.expires_at.since(now) > limits::LOGIN_TOKEN_LIFETIME + limits::JWT_LEEWAY;
    if now >= jwt.expires_at || is_from_the_future || snapshot.signing.of(jwt.key, now).is_none() {
        return Err(AuthError::Unknown);
    }
    let principal = match &jwt.grant.subject {
        Subject::Anonymous => return Ok(Principal::Anonymous),
        Subject::Token(id) => {
            let token = snapshot.tokens.of(TokenId(*id)).ok_or(AuthError::Unknown)?;
            AuthenticatedPrincipal::of_token(unexpired(token, now)?)
        }
        subject => {
            let subject = (subject, jwt.grant.admission);
            AuthenticatedPrincipal::of_job(subject, &jwt.grant.name, Some(jwt.expires_at), snapshot)
                .ok_or(AuthError::Unknown)?
        }
    };
    Ok(Principal::Authenticated(AuthenticatedPrincipal { jwt: Some(jwt), ..principal }))
}

#[cfg(test)]
#[path = "authentication_tests.rs"]
mod tests;
