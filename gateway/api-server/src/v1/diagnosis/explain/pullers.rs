//! Finds out who may pull an image, for the explanation of a pull.

use std::collections::BTreeSet;

use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{self, ImageRequest, NoCandidate};
use roadstead_api::{Explanation, PermittedPuller};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::team::{ANONYMOUS, TeamPattern};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::records::statistics::account_label;

use crate::call::Call;

/// The pull that is explained.
pub(super) struct Pull<'a> {
    pub(super) call: &'a Call,
    pub(super) snapshot: &'a Snapshot,
    pub(super) registry: RegistryId,
    pub(super) request: ImageRequest,
    pub(super) explained: &'a Explanation,
}

impl Pull<'_> {
    /// Whether a pull without a token is refused, even on the server's machine.
    pub(super) fn needs_token(&self) -> bool {
        !self.is_allowed(&Principal::Anonymous, None)
    }

    /// The principals that may pull, as far as the caller may see them. Admin tokens of another group are visible only
    /// to admins. A sign-in rule or project rule is listed if some of the clients that it admits may pull.
    pub(super) fn who_may_pull(&self, configuration: &Configuration, group: &Group) -> Vec<PermittedPuller> {
        let (call, now) = (self.call, self.call.now());
        let sees = |of: GroupId, role: Role| of == group.id || (role == Role::Admin && call.caller.can_see(of));
        let caller = Principal::Authenticated(call.caller.clone());
        let allows = |account: &str| self.is_allowed(&caller, Some(account));
        let puller = |kind: &str, name, role: Role| PermittedPuller { kind: kind.to_owned(), name, role: role.into() };

        let tokens = configuration.tokens.iter().filter(|token| token.check.is_none() && sees(token.group, token.role));
        let tokens = tokens
            .filter(|token| token.expires_at.is_none_or(|end| now < end))
            .filter(|token| allows(&account_label("token", &token.name)))
            .map(|token| puller("token", token.name.clone(), token.role));

        // Jobs and people are not known in advance. Those that the group names stand in for them, as does one that only
        // has the name in the claim or pattern.
        let mut named = named_accounts(group);
        named.retain(|account| !account.starts_with("token:") && account != ANONYMOUS && allows(account));
        let allows_job = |name: &str| allows(&account_label("job", name));

        let rules = configuration.sign_in_rules.iter().map(|rule| &rule.settings);
        let rules = rules.filter(|rule| sees(rule.group, rule.role)).filter(|rule| {
            !named.is_empty() || rule.claims.as_slice().iter().any(|claim| allows_job(claim.value.as_str()))
        });
        let rules = rules.map(|rule| {
            let claims =
                rule.claims.as_slice().iter().map(|claim| format!("{}={}", claim.name.as_str(), claim.value.as_str()));
            puller("sign_in_rule", claims.collect::<Vec<_>>().join(", "), rule.role)
        });

        let projects = configuration.gitlab.iter().flat_map(|gitlab| gitlab.rules.as_slice());
        let projects = projects
            .filter(|rule| sees(rule.group, rule.role))
            .filter(|rule| {
                let mut paths = named.iter().filter_map(|account| account.strip_prefix("job:"));
                allows_job(rule.project.as_str()) || paths.any(|path| rule.project.matches(path))
            })
            .map(|rule| puller("project_rule", rule.project.as_str().to_owned(), rule.role));

        tokens.chain(rules).chain(projects).collect()
    }

    /// Whether `principal` is admitted and the image is not denied to it, under the rules for `account` if that is set.
    fn is_allowed(&self, principal: &Principal, account: Option<&str>) -> bool {
        let setting = self.call.common.anonymous_pull;
        let Ok(access) = authorization::registry_access(self.snapshot, principal, self.registry, setting) else {
            return false;
        };
        let access = access.with_account(account);
        let candidates = match authorization::candidates(&access, self.request.clone(), self.call.now()) {
            Ok(candidates) => candidates,
            Err(reason) => return matches!(reason, NoCandidate::FirstUse(_)),
        };

        // The name may be allowed at some upstreams, but denied at the one that has the image.
        let Some(source) = self.explained.answered_by.map(UpstreamId) else { return true };
        let at_source = candidates.all().iter().find(|candidate| {
            candidate.permit.allows(source) && candidate.permit.repository().as_str() == self.explained.repository
        });
        at_source.map_or(candidates.denial.is_none(), |candidate| candidate.denial_at(source).is_none())
    }
}

/// An account for each pattern in the group's teams and rules.
fn named_accounts(group: &Group) -> Vec<String> {
    let members = group.teams.as_slice().iter().flat_map(|team| &team.members);
    let of_rules = group.rules.by_precedence().iter().flat_map(|entry| &entry.rule.teams);
    let patterns: BTreeSet<&str> =
        members.chain(of_rules).filter(|pattern| !pattern.names_groups()).map(TeamPattern::as_str).collect();
    patterns.into_iter().map(|pattern| group.example_account(pattern)).collect()
}
