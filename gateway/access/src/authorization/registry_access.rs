//! Decides which principal may pull from which virtual registry.

use std::sync::Arc;

use roadstead_base::config::AnonymousPull;
use roadstead_metadata::snapshot::{RegistryView, Snapshot};
use roadstead_proto::configuration::registry::{GroupId, Registry, RegistryId};
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::epoch::Revision;
use roadstead_proto::policy::Client;
use roadstead_proto::records::statistics::account_label;

use crate::authentication::Principal;
use crate::authentication::worker_task::WorkerTask;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessError {
    /// The registry does not exist, or belongs to another group. Clients cannot tell which.
    UnknownRegistry,
    /// The registry does not allow anonymous pulls.
    SignIn,
}

/// The proof that a principal may pull from a registry.
#[derive(Debug, Clone, Copy)]
pub struct RegistryAccess<'a> {
    pub registry: &'a Arc<RegistryView>,
    principal: &'a Principal,
    as_account: Option<&'a str>,
    /// What this client could pull from the registry without credentials.
    pub(super) without_token: AnonymousPull,
    /// Whether the client may use the accounts of upstreams. It may not if it is admitted only because it is local.
    pub(super) may_use_accounts: bool,
    pub(super) revision: Revision,
}

/// Decides whether a principal may pull from a registry. `anonymous_pull` is the gateway-wide setting, as it applies to
/// this client.
pub fn registry_access<'a>(
    snapshot: &'a Snapshot,
    principal: &'a Principal,
    registry: RegistryId,
    anonymous_pull: AnonymousPull,
) -> Result<RegistryAccess<'a>, AccessError> {
    // An anonymous client must not learn whether a registry exists.
    let refusal = match principal {
        Principal::Anonymous if !anonymous_pull.is_possible() => AccessError::SignIn,
        _ => AccessError::UnknownRegistry,
    };
    let registry = snapshot.registries.get(&registry).ok_or(refusal)?;

    let without_token = if registry.registry.anonymous_pull { AnonymousPull::On } else { anonymous_pull };
    let is_member = matches!(principal, Principal::Authenticated(signed) if signed.can_see(registry.registry.group))
        || task_in(&registry.registry, principal).is_some();
    if !is_member && !without_token.is_possible() {
        return Err(refusal);
    }

    let may_use_accounts = is_member || without_token == AnonymousPull::On;
    let revision = snapshot.revision;
    Ok(RegistryAccess { registry, principal, as_account: None, without_token, may_use_accounts, revision })
}

fn task_in<'a>(registry: &Registry, principal: &'a Principal) -> Option<&'a WorkerTask> {
    let Principal::Authenticated(signed) = principal else { return None };
    signed.task().map(Arc::as_ref).filter(|task| task.registry == registry.id)
}

/// Whether a registry allows anonymous pulls. `anonymous_pull` is the gateway-wide setting that allows them for all
/// registries.
pub fn is_open(registry: &Registry, anonymous_pull: bool) -> bool {
    anonymous_pull || registry.anonymous_pull
}

impl<'a> RegistryAccess<'a> {
    /// Lets the rules of another account apply, to explain a pull by another team.
    #[must_use]
    pub fn with_account(self, as_account: Option<&'a str>) -> Self {
        Self { as_account, ..self }
    }

    /// The access that this client would have without its token, if it would have any.
    pub(super) fn anonymous(&self) -> Option<Self> {
        let may_use_accounts = self.without_token == AnonymousPull::On;
        self.without_token.is_possible().then_some(Self { may_use_accounts, ..*self })
    }

    /// The check of a worker. Outside of its group and without a task there, it is a client like any other.
    pub(super) fn check(&self) -> Option<&CheckName> {
        let Principal::Authenticated(signed) = self.principal else { return None };
        if signed.group == self.registry.registry.group { signed.check() } else { self.task().map(|task| &task.check) }
    }

    /// What a worker for all groups has claimed in this registry of another group.
    pub(super) fn task(&self) -> Option<&WorkerTask> {
        task_in(&self.registry.registry, self.principal)
    }

    /// Who rules for teams take the principal for. Account names are not unique across groups. In a group that is not its
    /// own, a principal therefore counts as anonymous, so that it cannot match a rule for a team of the same name.
    pub(super) fn client(&self) -> Client {
        if let Some(account) = self.as_account {
            return account.to_owned().into();
        }

        let label = |principal: &Principal| account_label(principal.name().kind.label(), principal.name().account);
        let Principal::Authenticated(signed) = self.principal else { return label(self.principal).into() };
        let is_member = signed.can_see(self.registry.registry.group);
        let is_guest = signed.group == GroupId::COMPANY && self.registry.registry.group != GroupId::COMPANY;
        Client {
            account: label(if is_member { self.principal } else { &Principal::Anonymous }),
            company_account: is_guest.then(|| label(self.principal)),
        }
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
        let view = RegistryView::new(registry, Arc::default(), vec![], Default::default());
        Snapshot { registries: [(RegistryId(1), Arc::new(view))].into_iter().collect(), ..Snapshot::default() }
    }

    fn token(group: u64, role: Role) -> Principal {
        Principal::Authenticated(AuthenticatedPrincipal::of_token(&Arc::new(Token {
            id: TokenId(1),
            name: "t".into(),
            hash: TokenHash([0; 32]),
            rotation: None,
            group: GroupId(group),
            role,
            created_at: Timestamp(0),
            expires_at: None,
            check: None,
            all_groups: false,
        })))
    }

    #[test]
    fn only_principals_with_access_may_pull() {
        use AccessError::{SignIn, UnknownRegistry};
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
            let setting = if open_gateway { AnonymousPull::On } else { AnonymousPull::Off };
            let refusal = registry_access(&snapshot(open_registry), principal, registry, setting).err();
            assert_eq!(refusal, expected, "{principal:?} on {registry}");
        }
    }
}
