//! Derives from the rules which images podman may pull from the hosts that it cannot send to Roadstead.

use std::collections::BTreeSet;

use anyhow::Context as _;
use roadstead_api::{FullRegistry, GroupName, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::rule::{Effect, Rule};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::time::Timestamp;

use crate::error::Result;

/// The scopes, such as `registry.example/team`, in which rules allow images. `None` unless a rule denies all others.
pub(super) async fn fetch(api: &Api, registry: &FullRegistry) -> Result<Option<Vec<String>>> {
    let group = GroupName::Id(registry.common.group_id);
    let mut listed = api.call("list the rules", v1::LIST_GROUP_RULES.id(group.clone())).await?.into_value();
    let inherited = api.call("list the rules", v1::LIST_INHERITED_RULES.id(group)).await?.into_value();
    listed.extend(inherited.into_iter().map(|inherited| inherited.rule));

    let rules: Result<Vec<Rule>, _> = listed.iter().map(roadstead_api::Rule::to_domain).collect();
    let rules = rules.context("cannot read the server's rules; use the same version of `roadstead` as the server")?;
    Ok(allowed_scopes(&rules, &registry.common.name, SystemClock.now()))
}

/// podman knows neither teams nor wildcards in paths. Where a rule has them, the result refuses less than the rules do.
fn allowed_scopes(rules: &[Rule], registry: &str, now: Timestamp) -> Option<Vec<String>> {
    let rules: Vec<&Rule> =
        rules.iter().filter(|rule| rule.registry.as_ref().is_none_or(|only| only == registry)).collect();
    let denies_all = |rule: &&Rule| {
        let is_unlimited = rule.tag.is_none() && rule.teams.is_empty() && rule.is_in_force(now);
        rule.effect == Effect::Deny && rule.image.as_str() == "**" && is_unlimited
    };
    if !rules.iter().any(denies_all) {
        return None;
    }

    let allowing = rules.iter().filter(|rule| rule.effect == Effect::Allow && !rule.has_ended(now));
    let scopes: BTreeSet<String> = allowing.filter_map(|rule| scope_of(rule.image.as_str())).collect();
    Some(scopes.into_iter().collect())
}

/// The narrowest scope with all images of a pattern. `None` if podman cannot express the pattern's host.
fn scope_of(pattern: &str) -> Option<String> {
    let mut segments = pattern.split('/');
    let host = segments.next()?;
    if let Some(domain) = host.strip_prefix("*.") {
        return domain.parse::<Namespace>().is_ok().then(|| host.to_owned());
    }

    Namespace::host(host).ok()?;
    let literal: Vec<&str> = [host].into_iter().chain(segments.take_while(|segment| !segment.contains('*'))).collect();
    Some(literal.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_is_the_part_of_a_pattern_before_its_wildcards() {
        for (pattern, scope) in [
            ("nvcr.io/nvidia/cuda", Some("nvcr.io/nvidia/cuda")),
            ("registry.example:5000/team/app-*", Some("registry.example:5000/team")),
            ("*.example.com/team/**", Some("*.example.com")),
            ("registry.*.com/**", None),
            ("**/alpine", None),
        ] {
            assert_eq!(scope_of(pattern).as_deref(), scope, "{pattern}");
        }
    }
}
