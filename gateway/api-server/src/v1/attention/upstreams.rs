//! Items about failing upstreams, their rate limits, their unapproved hosts, and failed warm-ups. Commands name objects
//! by ID, because a name may be ambiguous and is chosen by someone else.

use std::collections::BTreeMap;

use roadstead_api::AttentionKind::{
    CredentialsRefused, HostUnapproved, PullLimitLow, TagsUnconfirmed, UpstreamFailing, WarmUpFailed,
};
use roadstead_api::AttentionSeverity::{Error, Warning};
use roadstead_api::{AttentionItem, PullLimit};
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::fleet::SourceFailure;
use roadstead_proto::text::{counted, list, sentence};
use roadstead_upstream::health::cluster_failures::FailingSources;

use super::item::{Scope, item, subject};
use crate::call::SettingsCall;
use crate::v1::settings::upstreams::pull_limits;

/// An upstream, and those of the groups that own or use it that the caller may see.
struct VisibleUpstream<'a> {
    upstream: &'a Upstream,
    groups: Vec<GroupId>,
}

impl VisibleUpstream<'_> {
    fn failure(&self, failing: &FailingSources) -> Option<SourceFailure> {
        failing.of(self.upstream, |group| self.groups.contains(&group))
    }

    fn as_subject_of(&self, item: AttentionItem) -> AttentionItem {
        let Upstream { id, group, settings, .. } = self.upstream;
        AttentionItem { subject: subject(Some(*group), Some(id.0), &settings.name), ..item }
    }
}

/// The upstreams that the caller's group owns or uses, or only those of the registry `only`. An upstream that is in no
/// registry cannot affect pulls, and is left out.
fn visible<'a>(scope: &Scope<'a>, only: Option<RegistryId>) -> Vec<VisibleUpstream<'a>> {
    let only = only.and_then(|id| scope.snapshot.registries.get(&id));
    let mut by_id = BTreeMap::new();
    for view in scope.snapshot.upstreams() {
        let upstream = &view.upstream;
        if only.is_some_and(|registry| registry.upstream(upstream.id).is_none()) {
            continue;
        }

        for group in [upstream.group, view.pulling_group()] {
            if scope.can_see(group) {
                let entry = by_id.entry(upstream.id.0).or_insert(VisibleUpstream { upstream, groups: Vec::new() });
                entry.groups.push(group);
            }
        }
    }
    by_id.into_values().collect()
}

pub(super) fn failures(failing: &FailingSources, scope: &Scope<'_>, only: Option<RegistryId>) -> Vec<AttentionItem> {
    let mut items = Vec::new();
    for visible in visible(scope, only) {
        if let Some(failure) = visible.failure(failing) {
            items.push(visible.as_subject_of(failure_item(scope, visible.upstream, &failure)));
        } else if let Some(delay) = failing.delay_of(visible.upstream, |group| visible.groups.contains(&group)) {
            items.push(visible.as_subject_of(delay_item(scope, visible.upstream, &delay)));
        }
    }
    items
}

/// An upstream that is failing is left out, because it already has an item.
pub(super) fn low_pull_limits(call: &SettingsCall, scope: &Scope<'_>, only: Option<RegistryId>) -> Vec<AttentionItem> {
    let failing = call.services.failures.sources();
    let limits = pull_limits(call);
    let mut items = Vec::new();
    for visible in visible(scope, only) {
        if let Some(limit) = limits.get(&visible.upstream.id)
            && visible.failure(&failing).is_none()
        {
            items.extend(pull_limit_item(scope, visible.upstream, limit).map(|found| visible.as_subject_of(found)));
        }
    }
    items
}

/// The upstreams that the caller's group owns, or only those that the registry `only` uses.
pub(super) fn owned<'a>(scope: &Scope<'a>, only: Option<RegistryId>) -> Vec<&'a Upstream> {
    let only = only.and_then(|id| scope.snapshot.registries.get(&id));
    let mut upstreams: Vec<_> = scope.snapshot.owned_upstreams.values().map(|view| &view.upstream).collect();
    upstreams.retain(|upstream| scope.can_see(upstream.group));
    upstreams.retain(|upstream| only.is_none_or(|registry| registry.upstream(upstream.id).is_some()));
    upstreams.sort_by_key(|upstream| upstream.id);
    upstreams
}

/// Only an upstream from before admins had to approve hosts can have such a claim.
pub(super) fn unapproved_hosts(scope: &Scope<'_>, only: Option<RegistryId>) -> Vec<AttentionItem> {
    let mut items = Vec::new();
    for upstream in owned(scope, only) {
        let hosts: Vec<_> = upstream.unapproved_hosts().iter().map(ToString::to_string).collect();
        if hosts.is_empty() {
            continue;
        }

        let (title, address) = (title(scope, upstream), upstream.settings.url.normalised_host());
        let summary = format!("{title} passes {address} off as {}, which no admin has approved.", list(&hosts));
        let advice = format!(
            "The company's rules judge its images as those of {address}, but pulls and reports use the other name. If it \
             is a genuine mirror, {}. Otherwise, change its name or its `stands_for`.",
            if scope.is_admin { "approve it" } else { "ask an admin to approve it" }
        );
        items.push(AttentionItem {
            subject: subject(Some(upstream.group), Some(upstream.id.0), &upstream.settings.name),
            command: scope.is_admin.then(|| format!("roadstead upstream approve {}", upstream.id)),
            ..item(HostUnapproved, Warning, summary, advice)
        });
    }
    items
}

pub(super) fn title(scope: &Scope<'_>, upstream: &Upstream) -> String {
    format!("Upstream `{}`{}", upstream.settings.name, scope.in_group(upstream.group))
}

fn failure_item(scope: &Scope<'_>, upstream: &Upstream, failure: &SourceFailure) -> AttentionItem {
    let argument = scope.snapshot.upstream_argument(upstream.id);
    let is_own = scope.can_see(upstream.group);
    let test = format!("roadstead upstream test {argument}");
    let update = format!("roadstead upstream update {argument} --password-file FILE");
    // An upstream whose password was discarded is never contacted, so it rejects nothing.
    let is_discarded = upstream.settings.credentials.as_ref().is_some_and(|stored| stored.password.is_discarded());
    let is_rejected = failure.refuses_credentials && !is_discarded;

    let (kind, state, remedy, command) = if is_rejected {
        (CredentialsRefused, "refuses its credentials", "Store a new password.", update)
    } else if is_discarded {
        (CredentialsRefused, "has no usable password", "Store its password again.", update)
    } else if failure.renewal_failed {
        (UpstreamFailing, "cannot renew its password", "Check its keys, its role or its password file.", test)
    } else {
        (UpstreamFailing, "is failing", "This item disappears when a request succeeds.", test)
    };

    let remedy = match (is_own, scope.is_maintainer) {
        (true, true) => remedy,
        (true, false) => "Tell a maintainer.",
        (false, _) => "Another group manages this upstream, so tell an admin.",
    };
    let summary = format!("{} {state}.", title(scope, upstream));
    let cause =
        sentence(&format!("the last error at gateway `{}` was: {}", failure.gateway, failure.explain(scope.is_admin)));
    let duration = if is_rejected { " for a day from the first rejection" } else { "" };
    let advice =
        format!("{cause} Cached images are still served, unconfirmed{duration}, but other pulls may fail. {remedy}");
    AttentionItem { command: (is_own && scope.is_maintainer).then_some(command), ..item(kind, Error, summary, advice) }
}

fn delay_item(scope: &Scope<'_>, upstream: &Upstream, delay: &SourceFailure) -> AttentionItem {
    let summary = format!("{} {}, so cached tags are served unconfirmed.", title(scope, upstream), delay.cause);
    let advice = format!(
        "A pull at gateway `{}` may get the image from before a recent push. This item disappears when the upstream \
         keeps up again. If it stays, give the upstream a longer TTL, so that it is asked less often.",
        delay.gateway
    );
    item(TagsUnconfirmed, Warning, summary, advice)
}

fn pull_limit_item(scope: &Scope<'_>, upstream: &Upstream, limit: &PullLimit) -> Option<AttentionItem> {
    if !limit.is_low {
        return None;
    }

    let (pulls, advice) = match limit.remaining {
        0 => ("no more pulls".to_owned(), "Cached images are still served, but pulls of other images fail."),
        left => (
            format!("only {}", counted(left, "more pull")),
            "Cached images are not affected. Each image that is not cached yet uses the limit.",
        ),
    };
    let summary = format!("{} allows {pulls} until its rate limit resets.", title(scope, upstream));
    Some(item(PullLimitLow, Warning, summary, advice))
}

pub(super) fn failed_warm_ups(scope: &Scope<'_>, only: Option<RegistryId>) -> Vec<AttentionItem> {
    let mut items = Vec::new();
    for view in &scope.registries {
        let registry = &view.registry;
        let failed = registry.warm_up.as_ref().and_then(|list| list.last_run.as_ref()).map_or(0, |run| run.failed);
        if failed == 0 || only.is_some_and(|only| only != registry.id) {
            continue;
        }

        let summary = format!(
            "The warm-up of registry `{}`{} could not download {}.",
            registry.name,
            scope.in_group(registry.group),
            counted(failed, "image")
        );
        let advice = "Pulls of the affected images will have to wait for the upstream, and may fail in the same way.";
        items.push(AttentionItem {
            subject: subject(Some(registry.group), Some(registry.id.0), &registry.name),
            command: Some(format!(
                "roadstead cache warm-up show --registry {}",
                scope.snapshot.registry_argument(registry.id)
            )),
            ..item(WarmUpFailed, Warning, summary, advice)
        });
    }
    items
}
