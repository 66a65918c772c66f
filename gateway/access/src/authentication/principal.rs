//! Who a request comes from, and which role that principal has in which group.

use super::identity_providers::external_identity::{ExternalIdentity, job_account};
use super::jwt::{SignInSettingsVersion, Subject, VerifiedJwt};
use super::worker_task::WorkerTask;
use roadstead_api::PrincipalLine;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, SignInRuleId, TokenId};
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::configuration::token::{Role, Token, TokenHash};
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::records::story::Explanation;
use roadstead_proto::time::Timestamp;
use std::sync::Arc;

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
    task: Option<Arc<WorkerTask>>,
}

#[derive(Debug, Clone)]
enum PrincipalSource {
    Token(Arc<Token>),
    /// A CI job or a person that an identity provider confirmed. A configured sign-in rule assigns its group and role.
    External(ExternalIdentity, SignInSettingsVersion),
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
        let source = PrincipalSource::Token(Arc::clone(token));
        Self { group: token.group, role: token.role, source, jwt: None, task: None }
    }

    pub(super) fn with_jwt(self, jwt: Arc<VerifiedJwt>) -> Self {
        let task = jwt.grant.task.clone();
        Self { jwt: Some(jwt), ..self.with_task(task) }
    }

    /// Lets a worker for all groups pull what it has claimed in another group. Any other principal gains nothing.
    #[must_use]
    pub fn with_task(self, task: Option<Arc<WorkerTask>>) -> Self {
        Self { task: task.filter(|_| self.is_shared_worker()), ..self }
    }

    /// Builds the principal for a CI job or person, with the group and role that its sign-in rule assigns. Returns
    /// `None` if that rule was deleted.
    ///
    /// For an earlier sign-in, `admission` is the version that the sign-in settings had at that time. If they have
    /// changed since, this returns `None` too.
    pub(super) fn of_identity(
        identity: ExternalIdentity,
        admission: Option<SignInSettingsVersion>,
        snapshot: &Snapshot,
    ) -> Option<Self> {
        let (revision, group, role) = match &identity.subject {
            Subject::SignInRule(id) | Subject::Person(id, _) => {
                let rule = snapshot.sign_in_rules.get(&SignInRuleId(*id))?;
                (rule.admission, rule.settings.group, rule.settings.role)
            }
            Subject::Project(project) => {
                let gitlab = snapshot.gitlab.as_ref()?;
                let rule = gitlab.rules.of(project)?;
                (gitlab.admission, rule.group, rule.role)
            }
            Subject::Token(_) | Subject::Anonymous => return None,
        };

        let current = SignInSettingsVersion(revision.0);
        if admission.is_some_and(|earlier| earlier != current) {
            return None;
        }

        Some(Self { group, role, source: PrincipalSource::External(identity, current), jwt: None, task: None })
    }

    /// Returns the CI job or person that a JWT was issued to. `None` if its sign-in rule was deleted or changed since.
    pub(super) fn of_grant(VerifiedJwt { grant, expires_at, .. }: &VerifiedJwt, snapshot: &Snapshot) -> Option<Self> {
        let name = grant.name.as_str().into();
        let identity = ExternalIdentity { subject: grant.subject.clone(), name, ends_at: Some(*expires_at) };
        Self::of_identity(identity, grant.admission, snapshot)
    }

    /// Looks up the principal's group and role again in the configuration `snapshot`. `None` if its token was revoked
    /// or replaced, or if no sign-in rule allows the CI job or person any more.
    pub fn renewed(&self, snapshot: &Snapshot) -> Option<Self> {
        match &self.source {
            PrincipalSource::Token(token) => {
                let current = snapshot.tokens.presented(&token.hash).filter(|current| current.id == token.id)?;
                Some(Self::of_token(current).with_task(self.task.clone()))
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

    /// Whether the principal may read what an upstream has said in an error response.
    pub fn may_read(&self, explanation: &Explanation) -> bool {
        self.role == Role::Admin || (self.role == Role::Maintainer && explanation.group == Some(self.group))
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

    /// The check, if the principal is its worker.
    pub fn check(&self) -> Option<&CheckName> {
        self.token()?.check.as_ref()
    }

    /// Whether the principal is a worker that runs its check for all groups.
    pub fn is_shared_worker(&self) -> bool {
        self.token().is_some_and(|token| token.all_groups)
    }

    /// What a worker for all groups may pull in another group.
    pub fn task(&self) -> Option<&Arc<WorkerTask>> {
        self.task.as_ref()
    }

    /// The version of the sign-in settings under which the CI job or person signed in, or the generation of a token's
    /// secret.
    pub fn admission(&self) -> Option<SignInSettingsVersion> {
        match &self.source {
            PrincipalSource::Token(token) => Some(SignInSettingsVersion(token.generation())),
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
    /// The principal behind an audit record, for counting its request again. It has only a name, and belongs to no group.
    pub fn recorded(line: &PrincipalLine) -> Self {
        let (group, role) = (GroupId(0), Role::Reader);
        let external = |subject| {
            let identity = ExternalIdentity { subject, name: line.name.as_str().into(), ends_at: None };
            PrincipalSource::External(identity, SignInSettingsVersion(0))
        };

        let source = match (line.id, &line.subject) {
            _ if line.kind == PrincipalKind::Anonymous.label() => return Self::Anonymous,
            (Some(id), _) => PrincipalSource::Token(Arc::new(Token {
                id: TokenId(id),
                name: line.name.clone(),
                hash: TokenHash([0; 32]),
                group,
                role,
                created_at: Timestamp(0),
                expires_at: Some(Timestamp(0)),
                rotation: None,
                check: None,
                all_groups: false,
            })),
            (None, Some(subject)) => external(Subject::Person(0, subject.clone())),
            (None, None) => external(Subject::SignInRule(0)),
        };
        Self::Authenticated(AuthenticatedPrincipal { group, role, source, jwt: None, task: None })
    }

    pub fn is_worker(&self) -> bool {
        matches!(self, Self::Authenticated(principal) if principal.check().is_some())
    }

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
