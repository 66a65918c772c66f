//! Lists the principals that may pull from a group's registries, for the explanation of a pull.

use roadstead_api::PermittedPuller;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::Role;

use crate::call::Call;

/// The principals that may pull, as far as the caller may see them. Admin tokens of another group are visible only to
/// admins.
pub(super) fn who_may_pull(call: &Call, configuration: &Configuration, group: GroupId) -> Vec<PermittedPuller> {
    let now = call.now();
    let sees = |of: GroupId, role: Role| of == group || (role == Role::Admin && call.caller.can_see(of));

    let tokens = configuration.tokens.iter().filter(|token| token.check.is_none() && sees(token.group, token.role));
    let tokens = tokens.filter(|token| token.expires_at.is_none_or(|end| now < end));
    let puller = |kind: &str, name, role: Role| PermittedPuller { kind: kind.to_owned(), name, role: role.into() };
    let tokens = tokens.map(|token| puller("token", token.name.clone(), token.role));

    let rules = configuration.sign_in_rules.iter().map(|rule| &rule.settings);
    let rules = rules.filter(|rule| sees(rule.group, rule.role)).map(|rule| {
        let claims =
            rule.claims.as_slice().iter().map(|claim| format!("{}={}", claim.name.as_str(), claim.value.as_str()));
        puller("sign_in_rule", claims.collect::<Vec<_>>().join(", "), rule.role)
    });

    let projects = configuration.gitlab.iter().flat_map(|gitlab| gitlab.rules.as_slice());
    let projects = projects
        .filter(|rule| sees(rule.group, rule.role))
        .map(|rule| puller("project_rule", rule.project.as_str().to_owned(), rule.role));

    tokens.chain(rules).chain(projects).collect()
}
