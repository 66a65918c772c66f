//! Items about settings that work, but are risky or have no effect. Each may be intended, so they are only information.

use std::collections::BTreeSet;

use roadstead_access::authorization::is_open;
use roadstead_api::dependency_confusion::{self, OrderedUpstream};
use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};
use roadstead_base::config::AnonymousPull;
use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::configuration::registry::{Group, GroupId, RegistryId};
use roadstead_proto::configuration::rule::{Effect, ImagePattern, Rule};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::text::{counted, list, sentence, size};

use super::item::{Scope, item, subject};
use crate::rules::lint::{leaves_out_port, may_create_upstream};
use crate::services::Services;

/// A store without a limit is worth a mention only once it costs money.
const LARGE_STORE_BYTES: u64 = 100_000_000_000;

/// `only` narrows the items to one registry and the rules of its group.
pub(super) fn items(services: &Services, scope: &Scope<'_>, only: Option<RegistryId>) -> Vec<AttentionItem> {
    let mut registries = scope.registries.clone();
    registries.retain(|view| only.is_none_or(|only| only == view.registry.id));
    let is_all_open = services.common.anonymous_pull == AnonymousPull::On;

    let mut items = Vec::new();
    for view in &registries {
        let mut found = risky_order(scope, view);
        found.extend(published_accounts(scope, view, is_open(&view.registry, is_all_open)));
        found.extend(view.upstreams.iter().filter_map(|upstream| unmatched_pattern(scope, view, upstream)));

        let registry = &view.registry;
        let subject = subject(Some(registry.group), Some(registry.id.0), &registry.name);
        items.extend(found.into_iter().map(|item| AttentionItem { subject: subject.clone(), ..item }));
    }

    for group in &scope.groups {
        if registries.iter().any(|view| view.registry.group == group.id) {
            let found = endless_pins(scope, group).into_iter().chain(unmatched_rules(scope, group));
            let subject = subject(Some(group.id), None, &group.path);
            items.extend(found.map(|item| AttentionItem { subject: subject.clone(), ..item }));
        }
    }

    if scope.is_admin {
        let store = &services.diagnosis.objects;
        items.extend(unlimited_store(store.limit(), store.used()));
    }
    items
}

fn note(summary: impl Into<String>, advice: impl Into<String>) -> AttentionItem {
    item(AttentionKind::QuestionableSetting, AttentionSeverity::Info, summary, advice)
}

fn title(scope: &Scope<'_>, view: &RegistryView) -> String {
    format!("registry `{}`{}", view.registry.name, scope.in_group(view.registry.group))
}

/// Whether the upstream has an account, as far as the caller may know.
fn has_account(scope: &Scope<'_>, view: &UpstreamView) -> bool {
    scope.can_see(view.upstream.group) && view.upstream.settings.has_account()
}

fn risky_order(scope: &Scope<'_>, view: &RegistryView) -> Vec<AttentionItem> {
    let ordered = view.upstreams.iter().map(|upstream| OrderedUpstream {
        settings: &upstream.upstream.settings,
        has_account: has_account(scope, upstream),
    });

    let mut items = Vec::new();
    for warning in dependency_confusion::warnings(ordered) {
        let summary = format!("In {}, {}.", title(scope, view), warning.risk);
        items.push(note(summary, format!("To prevent this, {}.", warning.remedy)));
    }
    items
}

/// Names the upstreams whose account is open to clients without a token, or to those of another group.
fn published_accounts(scope: &Scope<'_>, view: &RegistryView, is_open: bool) -> Option<AttentionItem> {
    let mut names = Vec::new();
    for upstream in &view.upstreams {
        if has_account(scope, upstream) && (is_open || upstream.other_group.is_some()) {
            names.push(format!("`{}`", upstream.upstream.settings.name));
        }
    }
    if names.is_empty() {
        return None;
    }

    let exposure = if is_open { "allows anonymous pulls" } else { "uses another group's upstream" };
    let summary = sentence(&format!(
        "{} {exposure}, so its clients can pull any image that the credentials of {} can access",
        title(scope, view),
        list(&names)
    ));
    Some(note(summary, "Make sure that these credentials cannot read private images."))
}

/// Finds a filter or an owned name that looks like a name at Docker Hub, such as `docker.io/alpine`, at an upstream
/// that is not marked as its mirror. Only at a mirror does that pattern match the real repository, `library/alpine`.
fn unmatched_pattern(scope: &Scope<'_>, registry: &RegistryView, view: &UpstreamView) -> Option<AttentionItem> {
    let settings = &view.upstream.settings;
    if view.other_group.is_some() || settings.is_docker_hub() {
        return None;
    }

    let is_meant_for_hub = |pattern: &&ImagePattern| {
        let is_short = registry.upstreams.len() == 1 && pattern.at(&[Namespace::docker_hub()]).is_some();
        is_short || pattern.as_str().starts_with("docker.io/")
    };
    let of_filters = settings.rules.as_slice().iter().map(|filter| &filter.image);
    let pattern = of_filters.chain(settings.owns.patterns()).find(is_meant_for_hub)?;

    let summary = format!(
        "In {}, the pattern `{}` of upstream `{}` matches no official image.",
        title(scope, registry),
        pattern.as_str(),
        settings.name
    );
    let argument = scope.snapshot.upstream_argument(view.upstream.id);
    let may_change = scope.is_admin || (scope.is_maintainer && view.upstream.group == GroupId::COMPANY);
    let remedy = if may_change || view.upstream.group == GroupId::COMPANY { "mark" } else { "ask an admin to mark" };
    Some(AttentionItem {
        command: may_change.then(|| format!("roadstead upstream update {argument} --stands-for docker.io")),
        ..note(summary, format!("If the upstream is a mirror of Docker Hub, {remedy} it as one."))
    })
}

fn endless_pins(scope: &Scope<'_>, group: &Group) -> Option<AttentionItem> {
    let mut pins = group.rules.to_vec();
    pins.retain(|rule| rule.effect == Effect::Pin && rule.until.is_none());
    let example = pins.first()?.image.as_str();

    let link = if pins.len() == 1 { "for" } else { "including one for" };
    let pins = counted(pins.len() as u64, "pin");
    let summary = format!("The rules{} have {pins} without an end date, {link} {example}.", scope.in_group(group.id));
    let advice = "A pinned tag gets no security updates until you run `roadstead image unpin`.";
    Some(AttentionItem {
        command: Some(format!("roadstead rule list{}", scope.group_flag(group.id))),
        ..note(summary, advice)
    })
}

/// Finds the rules that match no pull, as happens when an upstream is renamed or gets another `stands_for`.
fn unmatched_rules(scope: &Scope<'_>, group: &Group) -> Vec<AttentionItem> {
    let mut own_hosts = BTreeSet::new();
    let mut hosts_of_others = BTreeSet::new();
    for view in &scope.registries {
        if view.registry.group == group.id {
            own_hosts.extend(view.upstreams.iter().map(|upstream| upstream.host.to_string()));
        } else if group.id == GroupId::COMPANY {
            let upstreams = view.upstreams.iter().map(|used| &used.upstream);
            hosts_of_others.extend(upstreams.flat_map(|upstream| upstream.hosts_for_company(view.registry.group)));
        }
    }

    // An inherited rule may be meant for an upstream of another group, which the caller may not know of.
    let sees_all = scope.groups.len() == scope.snapshot.groups.len();
    let is_at = |rule: &Rule, hosts: &BTreeSet<String>| hosts.iter().any(|host| rule.image.may_be_at(host));
    let may_match_elsewhere = |rule: &Rule| {
        group.id == GroupId::COMPANY && rule.is_inheritable() && (!sees_all || is_at(rule, &hosts_of_others))
    };
    let mut rules = group.rules.to_vec();
    rules.retain(|rule| !is_at(rule, &own_hosts) && !may_match_elsewhere(rule));
    // The first pull from a public host gives it an upstream, unless the name already means one with a port.
    let bound = || scope.registries.iter().filter(|view| [view.registry.group, GroupId::COMPANY].contains(&group.id));
    let may_get_upstream = |rule: &Rule| bound().any(|view| may_create_upstream(view, rule.image.as_str()));
    let host_with_port = |rule: &Rule| own_hosts.iter().find(|host| leaves_out_port(rule, host));
    rules.retain(|rule| host_with_port(rule).is_some() || !may_get_upstream(rule));

    let describe = |rule: &Rule| {
        let place = scope.in_group(group.id);
        if let Some(host) = host_with_port(rule) {
            let summary = format!("The rule `{rule}`{place} does not apply to {host}, because it leaves out the port.");
            return note(summary, "If the rule is meant for that upstream, create it again with the port.");
        }

        let summary = format!("The rule `{rule}`{place} never applies, because no upstream serves its host.");
        note(summary, "Link an upstream for that host, or correct the rule or the upstream's `stands_for`.")
    };
    rules.iter().map(describe).collect()
}

fn unlimited_store(limit: Option<u64>, used: u64) -> Option<AttentionItem> {
    if limit.is_some() || used < LARGE_STORE_BYTES {
        return None;
    }

    let summary = format!("The bucket has no size limit, and has grown to {}.", size(used));
    Some(note(summary, "Set `storage_budget` so that unused images are evicted."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_store_without_a_limit_is_mentioned() {
        assert!(unlimited_store(None, LARGE_STORE_BYTES).is_some());
        assert!(unlimited_store(None, 1000).is_none());
        assert!(unlimited_store(Some(2 * LARGE_STORE_BYTES), LARGE_STORE_BYTES).is_none());
    }
}
