//! Authenticates the client of a pull and decides whether it may pull, or how it has to sign in.

use std::net::IpAddr;
use std::sync::Arc;
use std::task::Poll;

use http::request::Parts;
use roadstead_access::authentication::challenge::{self, ChallengeReason, PublicUrl};
use roadstead_access::authentication::error::AuthError;
use roadstead_access::authentication::outdated_secrets::RejectedToken;
use roadstead_access::authentication::{Authenticator, Principal};
use roadstead_access::authorization::{self, AccessError, Candidates, NoCandidate, OngoingPermit, Permit};
use roadstead_api::NO_FALLBACK_HEADER;
use roadstead_base::config::AnonymousPull;
use roadstead_base::http_server::Authentication;
use roadstead_base::oci::pull_path::{ApiBase, NO_REGISTRY, RepositoryAddress};
use roadstead_cache::first_use::FirstUses;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::full_name::FullName;
use roadstead_records::statistics::UsageLog;
use tracing::{debug, warn};

use super::client_limit::{UnfinishedRequests, address_key};
use super::error::PullError;
use super::first_use;
use super::request::{RequestHead, credentials, has_jwt};
use super::route::{self, Pull, PullRequest};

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
    pub(crate) first_uses: Arc<FirstUses>,
}

impl PullAuthorizer {
    /// Authenticates the client, and lists the images that it may get for the pull. The client is returned if it was
    /// identified, even if the pull is refused.
    pub(super) async fn authorize(
        &self,
        pull: &Pull,
        request: RequestHead<'_>,
    ) -> (Option<Principal>, Result<Candidates, PullError>) {
        let RequestHead { head, client, .. } = request;
        let snapshot = self.snapshots.current();
        let (principal, refusal) = match self.principal(&snapshot, head, client).await {
            Ok(principal) => match self.candidates(&snapshot, &principal, pull, head) {
                Err(error) if error.is_about_credentials() => (Some(principal), error),
                candidates => return (Some(principal), candidates),
            },
            Err(error) if error.is_about_credentials() => (None, error),
            Err(error) => return (None, Err(error)),
        };

        // A runner that enforces policy sends its installed token. If that has expired, an anonymous pull would
        // silently evade the runner's rules.
        if head.headers.contains_key(NO_FALLBACK_HEADER) {
            return (principal, Err(refusal));
        }

        // The credentials were refused, so the pull is tried anonymously. A client may have sent credentials that are
        // meant for another registry.
        match self.candidates(&snapshot, &Principal::Anonymous, pull, head) {
            Err(anonymous) if anonymous.is_about_credentials() => (principal, Err(refusal)),
            candidates => (Some(Principal::Anonymous), candidates),
        }
    }

    /// Whether the principal may pull from the registry at all, whichever image it asks for.
    pub(super) fn has_access(&self, principal: &Principal, registry: RegistryId, head: &Parts) -> bool {
        let snapshot = self.snapshots.current();
        authorization::registry_access(&snapshot, principal, registry, self.anonymous_pull.for_request(head)).is_ok()
    }

    /// Wraps the authorisation (`permit`) of a blob request, so that it can be checked again during a long download.
    /// `principal` is the client that was authorised.
    pub(super) fn ongoing(
        &self,
        candidates: &Candidates,
        permit: &Permit,
        principal: &Principal,
        head: &Parts,
    ) -> OngoingPermit {
        let snapshots = Arc::clone(&self.snapshots);
        let anonymous_pull = self.anonymous_pull.for_request(head);
        OngoingPermit::new(candidates, permit.clone(), snapshots, principal.clone(), anonymous_pull)
    }

    /// Handles `/v2/`, whose response tells a client whether to authenticate. After a 401 challenge, a client without
    /// credentials requests an anonymous token. Invalid credentials are always refused here, because `docker login`
    /// uses this request to check a password.
    ///
    /// With `AnonymousPull::Local`, local clients may pull without credentials. They are challenged nevertheless if a
    /// token other than the admin token exists, or if an upstream has an account. Otherwise docker and podman would never
    /// send their token, and their pulls would count as anonymous.
    pub(super) async fn ping(&self, registry: Option<RegistryId>, request: RequestHead<'_>) -> Result<(), PullError> {
        let RequestHead { head, client, .. } = request;
        let snapshot = self.snapshots.current();
        let registry = registry.and_then(|id| snapshot.registries.get(&id));
        let allows_anonymous = self.anonymous_pull.for_request(head).is_possible()
            || registry.is_some_and(|view| view.registry.anonymous_pull);
        let asks_for_token = self.anonymous_pull == AnonymousPull::Local
            && (snapshot.tokens.all().nth(1).is_some() || snapshot.uses_accounts);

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
            Ok(Principal::Authenticated(_)) if !self.snapshots.contact().accepts_tokens_for_pulls() => {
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
                let mut refusal = self.challenge(ChallengeReason::Invalid, head);
                if let (PullError::SignIn { job_without_rule, .. }, AuthError::NoRule(job)) = (&mut refusal, error) {
                    *job_without_rule = Some(job);
                }
                Err(refusal)
            }
        }
    }

    /// The error that asks the client to sign in.
    fn challenge(&self, reason: ChallengeReason, head: &Parts) -> PullError {
        // The challenge names the token endpoint under the same base path as the request. Each virtual registry has its
        // own base path, so the token endpoint can tell from its URL which registry the image name belongs to.
        let (base, address) = as_written(head);
        let api = format!("{}{base}", self.public_url.of(head));
        let is_runner = head.headers.contains_key(NO_FALLBACK_HEADER);

        // After a `Bearer` challenge, containerd would answer with the pull's login, which is meant for the origin.
        let names_host = head.uri.query().is_some_and(|query| query.split('&').any(|pair| pair.starts_with("ns=")));
        let has_installed_token =
            (is_runner && reason == ChallengeReason::Invalid) || (names_host && credentials(head).is_some());
        let challenge = if has_installed_token && !has_jwt(head) {
            challenge::without_retry(&api)
        } else {
            challenge::bearer(&api, reason, address.as_ref())
        };
        PullError::SignIn { reason, challenge, is_runner, job_without_rule: None }
    }

    /// The token whose outdated secret has caused `error`, if there is one.
    pub(super) fn rejected_token(&self, error: &PullError, request: RequestHead<'_>) -> Option<RejectedToken> {
        let PullError::SignIn { reason: ChallengeReason::Invalid, .. } = error else { return None };
        self.authenticator.rejected_token(credentials(request.head)?.secret(), &self.snapshots.current())
    }

    /// The reason for a challenge to a request without credentials.
    fn missing_credentials(&self) -> ChallengeReason {
        match self.anonymous_pull {
            AnonymousPull::Local => ChallengeReason::NotLocal,
            AnonymousPull::Off | AnonymousPull::On => ChallengeReason::Missing,
        }
    }

    fn candidates(
        &self,
        snapshot: &Snapshot,
        principal: &Principal,
        pull: &Pull,
        head: &Parts,
    ) -> Result<Candidates, PullError> {
        let registry = self.registry_of(pull).unwrap_or(NO_REGISTRY);
        let anonymous_pull = self.anonymous_pull.for_request(head);
        let access = match authorization::registry_access(snapshot, principal, registry, anonymous_pull) {
            Ok(access) => access,
            Err(AccessError::UnknownRegistry) => return Err(PullError::UnknownRegistry),
            Err(AccessError::SignIn) => return Err(self.challenge(self.missing_credentials(), head)),
        };

        // The token's scope is checked only after access to the registry. Otherwise an "insufficient scope" error
        // would reveal that another tenant's registry exists.
        if !covers(principal, pull) {
            return Err(self.challenge(ChallengeReason::InsufficientScope, head));
        }

        authorization::candidates(&access, pull.image_request(), self.clock.now()).map_err(|error| match error {
            NoCandidate::NeedsToken => self.challenge(ChallengeReason::UsesAccount, head),
            NoCandidate::Denied(denial) => PullError::Denied { name: pull.name(&pull.repository), denial },
            NoCandidate::FirstUse(wanted) => PullError::FirstUse(wanted),
            NoCandidate::UnknownHost(host) => {
                let settings = &access.registry.registry;
                let reason = settings.automatic_host(&host).err().filter(|_| settings.auto_upstreams);
                first_use::no_upstream(snapshot, pull, head, registry, host, reason.map(Into::into))
            }
        })
    }

    /// The registry that the path names, or else the one for mirror requests.
    pub(super) fn registry_of(&self, pull: &Pull) -> Option<RegistryId> {
        pull.registry.or(self.mirror_registry)
    }

    /// The full name of the requested image, if it has only one.
    pub(super) fn full_name(&self, pull: &Pull) -> Option<FullName> {
        let registry = self.registry_of(pull)?;
        authorization::full_name(self.snapshots.current().registries.get(&registry)?, &pull.image_request())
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
            let registry = if prefix.is_some() { None } else { registry };
            Some(RepositoryAddress { registry, repository })
        }
        _ => None,
    };

    let base = match prefix {
        Some(prefix) => format!("/{}", prefix.as_str()),
        None => ApiBase::split(head.uri.path()).0.to_string(),
    };
    (base, address)
}
