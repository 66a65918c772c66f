//! The handler that shows a group the company's rules that bind it, and nothing more about the company: no private host,
//! no other group and no team.

use std::collections::HashMap;

use roadstead_api::{GroupName, InheritedRule, Rule, v1};
use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::rule as domain;
use roadstead_proto::configuration::team::{ANONYMOUS, GROUP_PREFIX};
use roadstead_proto::image::name::split_host;
use roadstead_proto::image::namespace::Namespace;

use crate::call::{Call, find_group};
use crate::error::ApiError;
use crate::router::Route;
use crate::rules::company::overruled_by;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_INHERITED_RULES, list)]
}

async fn list(call: Call, group_name: GroupName) -> Result<Vec<InheritedRule>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?;
    if group.id == GroupId::COMPANY {
        return Ok(Vec::new());
    }

    let company = find_group(&configuration, &GroupName::Id(GroupId::COMPANY.0))?;
    let rules = company.rules.to_vec();
    let binding = rules.iter().filter(|rule| rule.is_inheritable() && !rule.has_ended(call.now()));

    call.common.snapshots.wait_for(configuration.revision).await;
    let mut overruled = overruled_rules(&call, &configuration, &group);
    let listed =
        |rule: Rule| InheritedRule { overrules: overruled.remove(&rule.to_string()).unwrap_or_default(), rule };
    Ok(binding.filter_map(|rule| shown(rule, company, &group)).map(listed).collect())
}

/// The texts of the group's overruled rules, by the text of the company's rule that overrules them.
fn overruled_rules(call: &Call, configuration: &Configuration, group: &Group) -> HashMap<String, Vec<String>> {
    let snapshot = call.snapshot();
    let registries = Vec::from_iter(snapshot.registries.values().filter(|view| view.registry.group == group.id));

    let mut overruled = HashMap::<_, Vec<_>>::new();
    for own in group.rules.to_vec().iter().filter(|own| !own.has_ended(call.now())) {
        let registry =
            registries.iter().find(|view| own.registry.as_ref().is_none_or(|only| *only == view.registry.name));
        if let Some(by) = registry.and_then(|view| overruled_by(configuration, view, group, own, call.now())) {
            overruled.entry(by.to_string()).or_default().push(own.to_string());
        }
    }
    overruled
}

/// A rule of the company as `group` may see it. `None` if it names a private host, or applies to no client of the group.
pub(crate) fn shown(rule: &domain::Rule, company: &Group, group: &Group) -> Option<Rule> {
    let image = rule.image.as_str();
    if !(is_for_every_host(image) || is_public(image)) || rule.replacement_name().is_some_and(|name| !is_public(name)) {
        return None;
    }

    let teams = if rule.teams.is_empty() { None } else { Some(vec![clients_in(group, rule, company)?]) };
    let whole = Rule::from(rule);
    Some(Rule {
        teams,
        instead: whole.instead.clone().filter(|image| is_public(image)),
        group: Some(DEFAULT_GROUP.to_owned()),
        ..whole
    })
}

/// The clients of `group` that a rule's `for` clause selects, in the group's own terms.
fn clients_in(group: &Group, rule: &domain::Rule, company: &Group) -> Option<String> {
    let label = format!("{GROUP_PREFIX}{}", group.path);
    if rule.teams.iter().any(|pattern| pattern.selects_group(&label)) {
        return Some(label);
    }

    let teams = company.teams.all_of(ANONYMOUS);
    let is_for_anonymous = rule.teams.iter().any(|pattern| pattern.selects(ANONYMOUS, &teams));
    (is_for_anonymous && rule.only_restricts()).then(|| ANONYMOUS.to_owned())
}

/// Whether a pattern leaves the host open, as `**` and `**/nginx` do, but not `**.example.com/**`.
fn is_for_every_host(image: &str) -> bool {
    let host = image.split('/').next().unwrap_or_default();
    host.starts_with("**") && !host.contains(['.', ':'])
}

/// Whether a name or pattern begins with the host of a well-known public registry.
fn is_public(image: &str) -> bool {
    split_host(image).is_some_and(|(host, _)| Namespace::host(host).is_ok_and(|host| host.is_public()))
}
