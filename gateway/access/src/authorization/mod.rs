//! Decides which principal may pull which image: a pure function of the configuration snapshot that returns a permit.
//!
//! Everything that reads content or calls upstreams takes a [`Permit`], and only [`decide`] creates one. So a missing
//! check does not compile. Which rule of an upstream takes precedence is decided in
//! [`rule`](roadstead_proto::configuration::rule).

mod allowed_upstreams;
mod manifest;
mod running_download;

use std::sync::Arc;

use roadstead_base::limits::concurrency::{ClientKey, RequestSlots, Requester};
use roadstead_base::metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_base::telemetry::steps;
use roadstead_proto::configuration::registry::{GroupId, Registry, RegistryId, UpstreamId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::image::reference::ImageReference;
use roadstead_proto::records::story::Step;

use crate::authentication::Principal;
pub use allowed_upstreams::{Denial, RuleRefusal};
pub use manifest::{ManifestPermit, ManifestTarget, decide_on_manifest};
pub use running_download::OngoingPermit;

/// Permission to pull one repository of one virtual registry.
#[derive(Debug, Clone)]
pub struct Permit {
    registry: Arc<RegistryView>,
    repository: RepositoryName,
    namespace: Option<Namespace>,
    client: ClientKey,
    /// The slots of the client's request.
    held: Option<RequestSlots>,
    /// The rule that excluded an upstream, if any.
    denial: Option<Arc<Denial>>,
    other_owner: Option<Arc<UpstreamView>>,
    /// The whole registry, if the name may also mean an official image.
    with_official: Option<Arc<RegistryView>>,
    /// The configuration that allows it.
    revision: Revision,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PermitError {
    /// The registry does not exist, or belongs to another group. Clients cannot tell which.
    UnknownRegistry,
    /// The registry does not allow anonymous pulls.
    SignIn,
    /// No upstream of the registry serves this namespace.
    UnknownNamespace,
    /// The rules exclude every upstream.
    Rule(Arc<Denial>),
}

impl Permit {
    /// The registry, with the allowed upstreams in lookup order.
    pub fn registry(&self) -> &RegistryView {
        &self.registry
    }

    pub fn group(&self) -> GroupId {
        self.registry.registry.group
    }

    /// The namespace that the client named, if any.
    pub fn namespace(&self) -> Option<&Namespace> {
        self.namespace.as_ref()
    }

    /// A permit for the same repository, reduced to one upstream of the registry.
    #[must_use]
    pub fn at(&self, upstream: &Arc<UpstreamView>) -> Self {
        let registry = Arc::new(RegistryView::narrowed(&self.registry.registry, &self.registry.label, upstream));
        let repository = self.repository.clone();
        Self {
            registry,
            repository,
            namespace: self.namespace.clone(),
            denial: None,
            with_official: None,
            ..self.clone()
        }
    }

    /// Whether the name is one word, in a registry that serves official images under such names.
    pub fn may_be_official(&self) -> bool {
        self.with_official.is_some()
    }

    /// The permit for the official image that the name means if no upstream has it as it is. If a rule denies that image, the permit
    /// has no upstream.
    pub fn official(&self, tag: Option<&Tag>) -> Option<Self> {
        let whole = self.with_official.as_ref()?;
        let repository = self.repository.official()?;
        let namespace = whole.limiting(Some(&Namespace::docker_hub())).cloned();
        let (registry, denial) =
            allowed_upstreams::official(whole, namespace.as_ref(), [&self.repository, &repository], tag)?;
        let denial = denial.map(Arc::new);
        Some(Self { registry, repository, namespace, denial, other_owner: None, with_official: None, ..self.clone() })
    }

    /// The same permit for a client, which takes turns with others in queues. Without, it is for background work.
    #[must_use]
    pub fn for_client(self, client: ClientKey, held: Option<RequestSlots>) -> Self {
        Self { client, held, ..self }
    }

    pub fn requester(&self) -> Requester {
        let registry = Some(self.registry_id());
        Requester { group: self.group(), client: self.client.clone(), registry, slots: self.held.clone() }
    }

    /// The rule that excluded an upstream. If no other upstream has the image, this is the reason to report.
    pub fn denial(&self) -> Option<&Arc<Denial>> {
        self.denial.as_ref()
    }

    /// An upstream that is not asked because it owns other images.
    pub fn other_owner(&self) -> Option<&UpstreamView> {
        self.other_owner.as_deref()
    }

    pub fn repository(&self) -> &RepositoryName {
        &self.repository
    }

    pub fn registry_id(&self) -> RegistryId {
        self.registry.registry.id
    }

    /// Whether the configuration is still the one that allows the pull.
    pub fn is_current(&self, snapshot: &Snapshot) -> bool {
        self.revision == snapshot.revision
    }

    /// The decision as steps of a pull.
    pub fn steps(&self) -> Vec<Step> {
        let allowed = steps::allowed(self.registry.upstreams.iter().map(|view| view.upstream.settings.name.as_str()));
        [allowed].into_iter().chain(self.denial().map(steps::excluded)).collect()
    }

    /// Whether an upstream may be used.
    pub fn allows(&self, upstream: UpstreamId) -> bool {
        self.registry.upstreams.iter().any(|view| view.upstream.id == upstream)
    }
}

/// The content of a pull request that the decision depends on.
#[derive(Debug, Clone)]
pub struct PullTarget<'a> {
    pub registry: RegistryId,
    /// The namespace that the client named, if any.
    pub namespace: Option<&'a Namespace>,
    pub repository: RepositoryName,
    /// `None` for a pull by digest, or for the repository as a whole.
    pub tag: Option<&'a Tag>,
}

impl<'a> PullTarget<'a> {
    /// The pull of an image, as [`Snapshot::locate`] returns it.
    pub fn of_image(view: &RegistryView, image: &'a ImageReference, tag: Option<&'a Tag>) -> Self {
        let namespace = view.limiting(image.namespace.as_ref());
        Self { registry: view.registry.id, namespace, repository: image.repository.clone(), tag }
    }
}

/// Decides whether a pull is allowed. `anonymous_pull` is the gateway's own setting, for listeners on loopback.
pub fn decide(
    snapshot: &Snapshot,
    principal: &Principal,
    target: PullTarget<'_>,
    anonymous_pull: bool,
) -> Result<Permit, PermitError> {
    let PullTarget { registry, namespace, repository, tag } = target;
    let view = visible(snapshot, principal, registry, anonymous_pull)?;
    let registry = view.for_host(namespace).ok_or(PermitError::UnknownNamespace)?;
    let other_owner = allowed_upstreams::other_owner(registry, &repository).cloned();
    let substitute =
        namespace.and_then(|namespace| allowed_upstreams::substitute(view, namespace, registry, &repository));
    let (registry, denial) = allowed_upstreams::apply(substitute.as_ref().unwrap_or(registry), &repository, tag);
    let may_be_official = view.registry.official_images && namespace.is_none() && repository.has_one_segment();
    let mut permit = Permit {
        registry,
        repository,
        namespace: namespace.cloned(),
        client: ClientKey::Background,
        held: None,
        denial: denial.map(Arc::new),
        other_owner,
        with_official: may_be_official.then(|| Arc::clone(view)),
        revision: snapshot.revision,
    };
    if permit.registry.upstreams.is_empty() {
        permit = permit.official(tag).filter(|official| !official.registry.upstreams.is_empty()).unwrap_or(permit);
    }
    match &permit.denial {
        Some(denial) if permit.registry.upstreams.is_empty() => Err(PermitError::Rule(Arc::clone(denial))),
        _ => Ok(permit),
    }
}

/// Whether a registry allows anonymous pulls. `anonymous_pull` is the gateway's own setting.
pub fn is_open(registry: &Registry, anonymous_pull: bool) -> bool {
    anonymous_pull || registry.anonymous_pull
}

pub fn may_pull_from(snapshot: &Snapshot, principal: &Principal, registry: RegistryId, anonymous_pull: bool) -> bool {
    visible(snapshot, principal, registry, anonymous_pull).is_ok()
}

/// The registry, if this principal may see it.
fn visible<'a>(
    snapshot: &'a Snapshot,
    principal: &Principal,
    registry: RegistryId,
    anonymous_pull: bool,
) -> Result<&'a Arc<RegistryView>, PermitError> {
    let view = snapshot.registries.get(&registry);
    match (principal, view) {
        (Principal::Anonymous, Some(view)) if is_open(&view.registry, anonymous_pull) => Ok(view),
        // An anonymous client must not learn whether a registry exists.
        (Principal::Anonymous, _) if !anonymous_pull => Err(PermitError::SignIn),
        (Principal::Authenticated(signed), Some(view)) if signed.can_see(view.registry.group) => Ok(view),
        // Registries that are open to anonymous clients are open to authenticated ones too.
        (Principal::Authenticated(_), Some(view)) if is_open(&view.registry, anonymous_pull) => Ok(view),
        _ => Err(PermitError::UnknownRegistry),
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::registry::TokenId;
    use roadstead_proto::configuration::token::{Role, Token, TokenHash};
    use roadstead_proto::time::Timestamp;

    use super::*;
    use crate::authentication::AuthenticatedPrincipal;

    fn snapshot(open: bool) -> Snapshot {
        let registry = Registry {
            anonymous_pull: open,
            ..Registry::new(RegistryId(1), GroupId(1), "default".into(), Revision(1), Timestamp(0))
        };
        let view = RegistryView::new(registry, Arc::default(), vec![]);
        Snapshot { registries: [(RegistryId(1), Arc::new(view))].into_iter().collect(), ..Snapshot::default() }
    }

    fn token(group: u64, role: Role) -> Principal {
        Principal::Authenticated(AuthenticatedPrincipal::of_token(&Arc::new(Token {
            id: TokenId(1),
            name: "t".into(),
            hash: TokenHash([0; 32]),
            group: GroupId(group),
            role,
            created_at: Timestamp(0),
            expires_at: None,
        })))
    }

    #[test]
    fn a_manifest_of_an_upstream_outside_the_permit_is_not_served() {
        let target =
            PullTarget { registry: RegistryId(1), namespace: None, repository: "a".parse().unwrap(), tag: None };
        let permit = decide(&snapshot(true), &Principal::Anonymous, target, false).unwrap();
        let reference = &"latest".parse().unwrap();
        let digest = &roadstead_proto::image::digest::Digest::sha256(b"");
        let target =
            ManifestTarget { reference, digest, upstream: UpstreamId(1), cached_for: std::time::Duration::ZERO };
        assert!(decide_on_manifest(&permit, target).is_err());
    }

    #[test]
    fn only_principals_with_access_may_pull() {
        use PermitError::{SignIn, UnknownRegistry};
        let anonymous = Principal::Anonymous;
        for (principal, registry, open_registry, open_gateway, expected) in [
            (&anonymous, 1, false, true, None),
            (&anonymous, 1, true, false, None),
            (&anonymous, 1, false, false, Some(SignIn)),
            (&anonymous, 2, false, false, Some(SignIn)),
            (&anonymous, 2, false, true, Some(UnknownRegistry)),
            (&token(1, Role::Reader), 1, false, false, None),
            (&token(2, Role::Maintainer), 1, false, false, Some(UnknownRegistry)),
            (&token(2, Role::Admin), 1, false, false, None),
            (&token(1, Role::Admin), 2, false, false, Some(UnknownRegistry)),
        ] {
            let registry = RegistryId(registry);
            let target = PullTarget { registry, namespace: None, repository: "library/x".parse().unwrap(), tag: None };
            let decided = decide(&snapshot(open_registry), principal, target, open_gateway);
            assert_eq!(decided.err(), expected, "{principal:?} on {registry}");
        }
    }
}
