//! The principals that may pull from a group's registries, for X1.

use roadstead_api::PermittedPuller;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::Role;

use crate::call::Call;

/// The principals that may pull, as far as the caller may see them. Admin tokens of another group are visible only to
/// admins.
pub(super) fn who_may_pull(call: &Call, configuration: &Configuration, group: GroupId) -> Vec<PermittedPuller> {
    let now = call.common.clock.now();
    let sees = |of: GroupId, role: Role| of == group || (role == Role::Admin && call.caller.can_see(of));
    let tokens = configuration.tokens.iter().filter(|token| sees(token.group, token.role));
    let tokens = tokens.filter(|token| token.expires_at.is_none_or(|end| now < end));
    let tokens = tokens.map(|token| PermittedPuller {
        kind: "token".to_owned(),
        name: token.name.clone(),
        role: token.role.into(),
    });
    let rules = configuration.claim_rules.iter().map(|rule| &rule.settings);
    let rules = rules.filter(|rule| sees(rule.group, rule.role)).map(|rule| {
        let demands = |claim: &roadstead_proto::configuration::identity_provider::Claim| {
            format!("{}={}", claim.name.as_str(), claim.value.as_str())
        };
        let name = rule.claims.as_slice().iter().map(demands).collect::<Vec<_>>().join(", ");
        PermittedPuller { kind: "claim_rule".to_owned(), name, role: rule.role.into() }
    });
    let projects = configuration.gitlab.iter().flat_map(|gitlab| gitlab.rules.as_slice());
    let projects = projects.filter(|rule| sees(rule.group, rule.role)).map(|rule| PermittedPuller {
        kind: "project_rule".to_owned(),
        name: rule.project.as_str().to_owned(),
        role: rule.role.into(),
    });
    tokens.chain(rules).chain(projects).collect()
}
