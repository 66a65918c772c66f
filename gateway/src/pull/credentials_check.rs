//! Authenticates the client of a pull and decides whether it may pull, or how it has to sign in.

use std::net::IpAddr;
use std::sync::Arc;
use std::task::Poll;

use http::request::Parts;
use roadstead_access::authentication::challenge::{self, ChallengeReason, PublicUrl};
use roadstead_access::authentication::error::AuthError;
use roadstead_access::authentication::tokens_without_nodes::is_disconnected_too_long;
use roadstead_access::authentication::{Authenticator, Principal};
use roadstead_access::authorization::{self, OngoingPermit, Permit, PermitError, PullTarget};
use roadstead_base::config::AnonymousPull;
use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_base::metadata::snapshot::Snapshot;
use roadstead_base::oci::pull_path::{ApiBase, NO_REGISTRY, RepositoryAddress};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::Reference;
use roadstead_records::statistics::UsageLog;
use tracing::{debug, warn};

use super::error::PullError;
use super::request::RequestHead;
use super::requests_per_client::{UnfinishedRequests, address_key};
use super::route::{self, Operation, Pull, PullRequest};

/// Decides who may pull what. See `roadstead_access::authorization` for the rules.
pub(crate) struct PullAuthorizer {
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) usage: Arc<UsageLog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) public_url: PublicUrl,
    pub(crate) unfinished: UnfinishedRequests,
    pub(crate) anonymous_pull: AnonymousPull,
    /// The registry for names without one (`/v2/<name>`).
    pub(crate) mirror_registry: Option<RegistryId>,
}

impl PullAuthorizer {
    /// Authenticates the client and returns the permit for a pull. Sets `principal_out` if the principal is known, also
    /// when the pull is refused.
    pub(super) async fn authorize(
        &self,
        pull: &Pull,
        request: RequestHead<'_>,
        principal_out: &mut Option<Principal>,
    ) -> Result<Permit, PullError> {
        let RequestHead { head, client, .. } = request;
        let snapshot = self.snapshots.current();
        let (principal, permit) = match self.principal(&snapshot, head, client).await {
            Ok(principal) => {
                let permit = self.permit(&snapshot, &principal, pull, head);
                (Some(principal), permit)
            }
            Err(failure) => (None, Err(self.authentication_error(failure, head))),
        };
        let (principal, permit) = match permit {
            Err(error) if error.is_about_credentials() => {
                // Invalid credentials are ignored if anonymous pulls are allowed: clients also send their
                // credentials for other registries.
                match self.permit(&snapshot, &Principal::Anonymous, pull, head) {
                    Err(anonymous) if anonymous.is_about_credentials() => (principal, Err(error)),
                    permit => (Some(Principal::Anonymous), permit),
                }
            }
            permit => (principal, permit),
        };
        *principal_out = principal;
        permit
    }

    /// Whether the principal may pull from the registry at all, whichever image it asks for.
    pub(super) fn has_access(&self, principal: &Principal, registry: RegistryId, head: &Parts) -> bool {
        authorization::may_pull_from(&self.snapshots.current(), principal, registry, self.anonymous_pull.applies(head))
    }

    /// The permit of a download, which may run for long. `principal` is that of the permit.
    pub(super) fn ongoing(&self, permit: &Permit, principal: Option<&Principal>, head: &Parts) -> OngoingPermit {
        let principal = principal.cloned().unwrap_or(Principal::Anonymous);
        OngoingPermit::new(permit.clone(), Arc::clone(&self.snapshots), principal, self.anonymous_pull.applies(head))
    }

    /// Handles `/v2/`. Clients authenticate if this response is a challenge. Clients without credentials request a
    /// token for the registries with anonymous pulls. Invalid credentials are always refused, because `docker login`
    /// checks a password in this way.
    ///
    /// Once there are more tokens than the admin token, local clients are challenged too, although they need none. Otherwise docker
    /// and podman would not send theirs, and their pulls would count as anonymous.
    pub(super) async fn ping(&self, registry: Option<RegistryId>, request: RequestHead<'_>) -> Result<(), PullError> {
        let RequestHead { head, client, .. } = request;
        let snapshot = self.snapshots.current();
        let registry = registry.and_then(|id| snapshot.registries.get(&id));
        let allows_anonymous =
            self.anonymous_pull.applies(head) || registry.is_some_and(|view| view.registry.anonymous_pull);
        let asks_for_token = self.anonymous_pull == AnonymousPull::Local && snapshot.tokens.all().nth(1).is_some();
        let failure = match self.principal(&snapshot, head, client).await {
            Ok(Principal::Anonymous) if !allows_anonymous => AuthenticationFailure::SignIn(self.missing_credentials()),
            Ok(Principal::Anonymous) if asks_for_token => AuthenticationFailure::SignIn(ChallengeReason::Missing),
            Ok(_) => return Ok(()),
            Err(failure) => failure,
        };
        Err(self.authentication_error(failure, head))
    }

    async fn principal(
        &self,
        snapshot: &Snapshot,
        head: &Parts,
        client: IpAddr,
    ) -> Result<Principal, AuthenticationFailure> {
        let mut authentication =
            std::pin::pin!(self.authenticator.authenticate(&head.headers, snapshot, client, &*self.clock));
        let principal = match futures::poll!(&mut authentication) {
            Poll::Ready(principal) => principal,
            // It waits for an identity provider, and the client has not shown who it is.
            Poll::Pending => match self.unfinished.admit(&address_key(client), false, &head.headers) {
                Ok(_slots) => authentication.await,
                Err(_) => return Err(AuthenticationFailure::TooManyRequests),
            },
        };
        match principal {
            Ok(Principal::Authenticated(_)) if is_disconnected_too_long(&self.snapshots) => {
                Err(AuthenticationFailure::Disconnected)
            }
            Ok(principal) => {
                // The use of a JWT was recorded when it was issued.
                if let Principal::Authenticated(principal) = &principal
                    && !principal.has_jwt()
                {
                    self.usage.used(principal);
                }
                Ok(principal)
            }
            Err(AuthError::Unavailable(error)) => {
                warn!(%error, "an identity cannot be checked");
                Err(AuthenticationFailure::IdentityUnavailable)
            }
            Err(error) => {
                debug!(%error, "credentials refused");
                Err(AuthenticationFailure::SignIn(ChallengeReason::Invalid))
            }
        }
    }

    /// The error for a request whose authentication failed.
    fn authentication_error(&self, failure: AuthenticationFailure, head: &Parts) -> PullError {
        match failure {
            AuthenticationFailure::TooManyRequests => PullError::TooManyRequests,
            AuthenticationFailure::Disconnected => PullError::Disconnected,
            AuthenticationFailure::IdentityUnavailable => PullError::IdentityUnavailable,
            AuthenticationFailure::SignIn(reason) => {
                // Each API issues its own tokens. Below the API of a registry, names without a registry belong to that
                // registry.
                let (base, address) = as_written(head);
                let api = format!("{}{base}", self.public_url.of(head));
                PullError::SignIn { reason, challenge: challenge::bearer(&api, reason, address.as_ref()) }
            }
        }
    }

    /// The reason for a challenge to a request without credentials.
    fn missing_credentials(&self) -> ChallengeReason {
        match self.anonymous_pull {
            AnonymousPull::Local => ChallengeReason::NotLocal,
            AnonymousPull::Off | AnonymousPull::On => ChallengeReason::Missing,
        }
    }

    fn permit(
        &self,
        snapshot: &Snapshot,
        principal: &Principal,
        pull: &Pull,
        head: &Parts,
    ) -> Result<Permit, PullError> {
        let registry = pull.registry.or(self.mirror_registry).unwrap_or(NO_REGISTRY);
        let mut namespace = pull.namespace.as_ref();
        if namespace.is_some()
            && let Some(view) = pull.registry.and_then(|id| snapshot.registries.get(&id))
        {
            namespace = view.limiting(namespace);
        }
        let tag = match &pull.operation {
            Operation::Manifest(Reference::Tag(tag)) => Some(tag),
            _ => None,
        };
        let target = PullTarget {
            registry,
            namespace,
            repository: pull.repository.clone(),
            tag,
            account: None,
            now: self.clock.now(),
        };
        let reason = match authorization::decide(snapshot, principal, target, self.anonymous_pull.applies(head)) {
            Err(PermitError::UnknownRegistry) => return Err(PullError::UnknownRegistry),
            Err(PermitError::UnknownNamespace) if let Some(host) = pull.with_host.as_ref().and(namespace) => {
                return Err(PullError::UnknownHost(host.clone(), registry));
            }
            Err(PermitError::UnknownNamespace) => {
                let registry_id = registry;
                let registry = snapshot.registries.get(&registry).map(|view| Arc::clone(&view.label));
                let unknown = registry.zip(namespace.cloned());
                return Err(unknown.map_or(PullError::UnknownRegistry, |(registry, namespace)| {
                    PullError::UnknownNamespace { registry_id, registry, namespace, has_path: pull.registry.is_some() }
                }));
            }
            Err(PermitError::SignIn) => self.missing_credentials(),
            Err(PermitError::Rule(denial)) if covers(principal, pull) => {
                return Err(PullError::Denied { name: pull.name(), denial });
            }
            // Checked after the registry, because a token must not reveal that a registry of another group exists.
            Ok(permit) if covers(principal, pull) => return Ok(permit),
            Ok(_) | Err(PermitError::Rule(_)) => ChallengeReason::InsufficientScope,
        };
        Err(self.authentication_error(AuthenticationFailure::SignIn(reason), head))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AuthenticationFailure {
    SignIn(ChallengeReason),
    TooManyRequests,
    /// The token may have been revoked: the metadata has been unreachable for too long.
    Disconnected,
    /// The identity provider is unreachable.
    IdentityUnavailable,
}

/// Whether a principal's token covers a pull.
fn covers(principal: &Principal, pull: &Pull) -> bool {
    match principal {
        Principal::Anonymous => true,
        Principal::Authenticated(principal) => {
            principal.covers(pull.registry, pull.with_host.as_ref().unwrap_or(&pull.repository))
        }
    }
}

/// The base of the API and the repository, as the client has written them. The number of a registry would show that its prefix exists.
fn as_written(head: &Parts) -> (String, Option<RepositoryAddress>) {
    let prefix = head.extensions.get::<Prefix>();
    let address = match route::parse(&head.method, head.uri.path(), None) {
        Ok(PullRequest::Pull(Pull { registry, repository, .. })) => {
            Some(RepositoryAddress { registry: registry.filter(|_| prefix.is_none()), repository })
        }
        _ => None,
    };
    let base = match prefix {
        Some(prefix) => format!("/{}", prefix.as_str()),
        None => ApiBase::split(head.uri.path()).0.to_string(),
    };
    (base, address)
}
