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
use roadstead_base::http_server::Authentication;
use roadstead_base::oci::pull_path::{ApiBase, NO_REGISTRY, RepositoryAddress};
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::Reference;
use roadstead_records::statistics::UsageLog;
use tracing::{debug, warn};

use super::error::PullError;
use super::request_and_response_types::RequestHead;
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
    /// The virtual registry that serves requests whose path names no registry (`/v2/<name>`).
    pub(crate) mirror_registry: Option<RegistryId>,
}

impl PullAuthorizer {
    /// Authenticates the client and checks that it may pull the repository. The returned `Permit` is the proof of that
    /// check. Sets `principal_out` if the client was identified, even if the pull is refused.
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
            Err(error) => (None, Err(error)),
        };
        let (principal, permit) = match permit {
            Err(error) if error.is_about_credentials() => {
                // The credentials were refused, so the pull is tried anonymously. A client may have sent credentials
                // that are meant for another registry.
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

    /// Wraps the authorisation (`permit`) of a blob request, so that it can be checked again during a long download.
    /// `principal` is the client that was authorised.
    pub(super) fn ongoing(&self, permit: &Permit, principal: Option<&Principal>, head: &Parts) -> OngoingPermit {
        let principal = principal.cloned().unwrap_or(Principal::Anonymous);
        OngoingPermit::new(permit.clone(), Arc::clone(&self.snapshots), principal, self.anonymous_pull.applies(head))
    }

    /// Handles `/v2/`, whose response tells a client whether to authenticate. After a 401 challenge, a client without
    /// credentials requests an anonymous token. Invalid credentials are always refused here, because `docker login`
    /// uses this request to check a password.
    ///
    /// With `AnonymousPull::Local`, local clients may pull without credentials. They are challenged nevertheless if a
    /// token other than the admin token exists. Otherwise docker and podman would never send such a token, and their
    /// pulls would count as anonymous.
    pub(super) async fn ping(&self, registry: Option<RegistryId>, request: RequestHead<'_>) -> Result<(), PullError> {
        let RequestHead { head, client, .. } = request;
        let snapshot = self.snapshots.current();
        let registry = registry.and_then(|id| snapshot.registries.get(&id));
        let allows_anonymous =
            self.anonymous_pull.applies(head) || registry.is_some_and(|view| view.registry.anonymous_pull);
        let asks_for_token = self.anonymous_pull == AnonymousPull::Local && snapshot.tokens.all().nth(1).is_some();
        match self.principal(&snapshot, head, client).await? {
            Principal::Anonymous if !allows_anonymous => Err(self.challenge(self.missing_credentials(), head)),
            Principal::Anonymous if asks_for_token => Err(self.challenge(ChallengeReason::Missing, head)),
            _ => Ok(()),
        }
    }

    async fn principal(&self, snapshot: &Snapshot, head: &Parts, client: IpAddr) -> Result<Principal, PullError> {
        let mut authentication =
            std::pin::pin!(self.authenticator.authenticate(&head.headers, snapshot, client, &*self.clock));
        let principal = match futures::poll!(&mut authentication) {
            Poll::Ready(principal) => principal,
            // Authentication has to wait for an identity provider. Meanwhile the client's identity is unknown, so the
            // request counts towards the limit on unfinished requests for its IP address.
            Poll::Pending => {
                let _slots = self.unfinished.admit(&address_key(client), Authentication::Anonymous, &head.headers)?;
                authentication.await
            }
        };
        match principal {
            Ok(Principal::Authenticated(_)) if is_disconnected_too_long(&self.snapshots) => {
                Err(PullError::Disconnected)
            }
            Ok(principal) => {
                // Record that the client's credentials were used. For a JWT, that was already done when the JWT was
                // issued.
                if let Principal::Authenticated(principal) = &principal
                    && !principal.has_jwt()
                {
                    self.usage.used(principal);
                }
                Ok(principal)
            }
            Err(AuthError::Unavailable(error)) => {
                warn!(%error, "an identity cannot be checked");
                Err(PullError::IdentityUnavailable)
            }
            Err(error) => {
                debug!(%error, "credentials refused");
                Err(self.challenge(ChallengeReason::Invalid, head))
            }
        }
    }

    /// The error that asks the client to sign in.
    fn challenge(&self, reason: ChallengeReason, head: &Parts) -> PullError {
        // The challenge names the token endpoint under the same base path as the request. Each virtual registry has its
        // own base path, so the token endpoint can tell from its URL which registry the image name belongs to.
        let (base, address) = as_written(head);
        let api = format!("{}{base}", self.public_url.of(head));
        PullError::SignIn { reason, challenge: challenge::bearer(&api, reason, address.as_ref()) }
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
            // The token's scope is checked only after access to the registry. Otherwise an "insufficient scope" error
            // would reveal that another tenant's registry exists.
            Ok(permit) if covers(principal, pull) => return Ok(permit),
            Ok(_) | Err(PermitError::Rule(_)) => ChallengeReason::InsufficientScope,
        };
        Err(self.challenge(reason, head))
    }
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

/// Returns the API's base path and the repository, as the client wrote them in the URL. A registry's path prefix has
/// been replaced with its ID before this call. The prefix is restored here, because an ID in the response would reveal
/// that the registry exists.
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
