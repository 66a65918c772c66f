//! Decides which principal may pull which image. The decision is a pure function of the configuration and the time. Its
//! result is a `Permit`, a value that proves that the pull is allowed.
//!
//! Everything that reads content or calls upstreams takes a [`Permit`], and only [`decide`] creates one. So a missing
//! check does not compile. Which rule takes precedence is decided in [`rule`](roadstead_proto::configuration::rule).

mod denial;
mod permit;
mod recheck_during_download;
mod upstreams_that_own_or_allow;

use std::sync::Arc;

use roadstead_metadata::snapshot::{RegistryView, Snapshot};
use roadstead_proto::configuration::registry::{Registry, RegistryId};
use roadstead_proto::configuration::rule::ImageRules;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::records::statistics::account_label;
use roadstead_proto::time::Timestamp;

use crate::authentication::Principal;
pub use denial::{Denial, RuleRefusal};
pub use permit::{Permit, Replaced};
pub use recheck_during_download::OngoingPermit;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PermitError {
    /// The registry does not exist, or belongs to another group. Clients cannot tell which.
    UnknownRegistry,
    /// The registry does not allow anonymous pulls.
    SignIn,
    /// No upstream of the registry serves the remote registry that the client named, for example with `?ns=quay.io`.
    UnknownNamespace,
    /// A rule of the registry denies the image, or every upstream is excluded by its own rules.
    Rule(Arc<Denial>),
}

/// The parts of a pull that the authorization depends on.
#[derive(Debug, Clone)]
pub struct PullTarget<'a> {
    pub registry: RegistryId,
    /// The remote registry that the client named, if any: for example `quay.io` in `?ns=quay.io`.
    pub namespace: Option<&'a Namespace>,
    pub repository: RepositoryName,
    /// `None` for a pull by digest, or for the repository as a whole.
    pub tag: Option<&'a Tag>,
    /// An account to impersonate when team-specific rules are evaluated. The API sets this to explain how a pull by
    /// another team would be handled. With `None`, the principal's own account is used.
    pub account: Option<&'a str>,
    pub now: Timestamp,
}

impl<'a> PullTarget<'a> {
    /// Builds the target for a pull of `image`, a name that [`Snapshot::locate`] has resolved.
    pub fn of_image(view: &RegistryView, image: &'a ImageReference, tag: Option<&'a Tag>, now: Timestamp) -> Self {
        let namespace = view.limiting(image.namespace.as_ref());
        Self { registry: view.registry.id, namespace, repository: image.repository.clone(), tag, account: None, now }
    }
}

/// Decides whether a pull is allowed. If `anonymous_pull` is true, this client needs no credentials for any registry.
/// That setting is meant for gateways that listen only on loopback.
pub fn decide(
    snapshot: &Snapshot,
    principal: &Principal,
    target: PullTarget<'_>,
    anonymous_pull: bool,
) -> Result<Permit, PermitError> {
    let PullTarget { registry, namespace, repository, tag, account, now } = target;
    let view = visible(snapshot, principal, registry, anonymous_pull)?;
    let account = || account.map_or_else(|| account_in(&view.registry, principal), str::to_owned);
    let rules = ImageRules::of_client(&view.registry.rules, account, now).with_name(&repository);
    let permit = Permit::new(view, namespace, repository, tag, rules, snapshot.revision);
    let permit = permit.ok_or(PermitError::UnknownNamespace)?.by_registry_rules(view, tag);
    if !permit.registry().upstreams.is_empty() {
        return Ok(permit);
    }
    if let Some(official) = permit.official(tag).filter(|official| !official.registry().upstreams.is_empty()) {
        return Ok(official);
    }
    // A request by digest is allowed for a denied repository if a rule replaces that repository with another one. The
    // client does not know about the replacement, so it requests the replacement's manifests and layers under the
    // denied name.
    let is_by_digest = tag.is_none_or(|tag| tag.subject().is_some());
    match permit.denial() {
        Some(denial) if !is_by_digest || permit.replacements().is_empty() => Err(PermitError::Rule(Arc::clone(denial))),
        _ => Ok(permit),
    }
}

/// Returns the account name that the registry's team-specific rules are matched against. Account names are not unique
/// across groups. A principal from outside the registry's group therefore counts as anonymous, so that it cannot match
/// a rule for a team of the same name.
fn account_in(registry: &Registry, principal: &Principal) -> String {
    let is_foreign = matches!(principal, Principal::Authenticated(signed) if !signed.can_see(registry.group));
    let name = if is_foreign { Principal::Anonymous.name() } else { principal.name() };
    account_label(name.kind.label(), name.account)
}

/// Whether a registry allows anonymous pulls. `anonymous_pull` is the gateway-wide setting that allows them for all
/// registries.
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
    use roadstead_proto::configuration::registry::{GroupId, TokenId};
    use roadstead_proto::configuration::token::{Role, Token, TokenHash};
    use roadstead_proto::epoch::Revision;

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
            let target = PullTarget {
                registry,
                namespace: None,
                repository: "library/x".parse().unwrap(),
                tag: None,
                account: None,
                now: Timestamp(0),
            };
            let decided = decide(&snapshot(open_registry), principal, target, open_gateway);
            assert_eq!(decided.err(), expected, "{principal:?} on {registry}");
        }
    }
}
