//! Routes a name on behalf of all teams, for work that sends no content to a client, such as a warm-up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::{CheckName, Effect};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::policy::ClientRules;
use roadstead_proto::time::Timestamp;

use super::candidate::{Candidates, ImageRequest};
use super::registry_access::RegistryAccess;
use super::routing::{NoCandidate, before_rules, candidates, candidates_under};

/// What a pull asks one upstream for, and all that decides which image it then gets.
#[derive(PartialEq)]
struct Demand<'a> {
    upstream: UpstreamId,
    repository: &'a RepositoryName,
    reference: Option<&'a Reference>,
    is_denied: bool,
    /// The delay of each cooldown, and whether it is strict.
    cooldowns: Vec<(Option<Duration>, bool)>,
    checks: BTreeSet<&'a CheckName>,
}

/// The different lists of [`candidates`] that a registry's clients have for a request. That of the principal comes
/// first, if it may pull. The result is not empty.
///
/// # Errors
/// With the principal's own refusal, if no team may pull either.
pub fn candidates_of_all_teams(
    access: &RegistryAccess<'_>,
    request: &ImageRequest,
    now: Timestamp,
) -> Result<Vec<Candidates>, NoCandidate> {
    let own = candidates(access, request.clone(), now);

    let mut lists = Vec::from_iter(own.as_ref().ok().cloned());
    for rules in rules_of_teams(access, request, now) {
        if let Ok(list) = candidates_under(access, request.clone(), &rules, None, now)
            && lists.iter().all(|known| demands(known) != demands(&list))
        {
            lists.push(list);
        }
    }

    match own {
        Err(refusal) if lists.is_empty() => Err(refusal),
        _ => Ok(lists),
    }
}

/// The rules of each audience of the images that a request may mean, and of their replacements.
fn rules_of_teams(access: &RegistryAccess<'_>, request: &ImageRequest, now: Timestamp) -> Vec<ClientRules> {
    let (policy, registry) = (&access.registry.policy, &access.registry.registry.name);
    if !policy.has_rules() {
        return Vec::new();
    }

    let mut names = BTreeSet::new();
    for (view, repository) in before_rules(access.registry, request) {
        let name = view.full_name(&repository);
        let rules = policy.for_all_clients(now).of_image(&name);
        names.extend(rules.replacing().filter_map(|rule| rules.replacement(rule)).map(FullName::from_stored));
        names.insert(name);
    }

    let audiences = names.iter().flat_map(|name| policy.audiences(registry, name, now));
    let by_team: BTreeMap<_, _> = audiences.map(|audience| (audience.team, audience.rules)).collect();
    by_team.into_values().collect()
}

fn demands(list: &Candidates) -> Vec<Demand<'_>> {
    let mut demands = Vec::new();
    for candidate in list.all() {
        let tag = candidate.tag();
        for view in &candidate.permit.registry().upstreams {
            let rules = candidate.rules_at(view.upstream.id);
            let cooldowns = rules.into_iter().flat_map(|rules| rules.deciding(Effect::Cooldown, tag, rules.now()));
            let required = rules.into_iter().flat_map(|rules| rules.required(tag, rules.now()));
            demands.push(Demand {
                upstream: view.upstream.id,
                repository: candidate.permit.repository(),
                reference: candidate.reference.as_ref(),
                is_denied: rules.is_some_and(|rules| rules.denial(tag).is_some()),
                cooldowns: cooldowns.map(|entry| (entry.rule.delay, entry.rule.strict)).collect(),
                checks: required.map(|(_, check)| check).collect(),
            });
        }
    }
    demands
}
