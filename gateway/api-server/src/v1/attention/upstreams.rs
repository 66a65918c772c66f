//! Items about failing upstreams, their rate limits, and failed warm-ups. Commands name objects by ID, because a name
//! may be ambiguous and is chosen by someone else.

use std::collections::BTreeMap;

use roadstead_api::AttentionKind::{CredentialsRefused, PullLimitLow, UpstreamFailing, WarmUpFailed};
use roadstead_api::AttentionSeverity::{Error, Warning};
use roadstead_api::{AttentionItem, PullLimit};
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::fleet::SourceFailure;
use roadstead_proto::text::{counted, sentence};

use super::item::{Scope, item, subject};
use crate::call::SettingsCall;
use crate::v1::settings::upstreams::pull_limits;

/// Reports the upstreams that the caller's group owns or uses, or only those of the registry `only`. An upstream that
/// is in no registry cannot affect pulls, and is left out.
pub(super) fn items(call: &SettingsCall, scope: &Scope<'_>, only: Option<RegistryId>) -> Vec<AttentionItem> {
    // For each upstream, the groups that own or use it.
    let mut upstreams: BTreeMap<u64, (&Upstream, Vec<GroupId>)> = BTreeMap::new();
    for view in scope.snapshot.upstreams() {
        let upstream = &view.upstream;
        let (_, groups) = upstreams.entry(upstream.id.0).or_insert_with(|| (upstream, vec![upstream.group]));
        groups.push(view.pulling_group());
    }

    let only = only.and_then(|id| scope.snapshot.registries.get(&id));
    let failing = call.services.failures.sources();
    let limits = pull_limits(call);
    let mut items = Vec::new();
    for (upstream, mut groups) in upstreams.into_values() {
        groups.retain(|group| call.caller.can_see(*group));
        if groups.is_empty() || only.is_some_and(|registry| registry.upstream(upstream.id).is_none()) {
            continue;
        }

        let is_own = call.caller.can_see(upstream.group);
        let found = match failing.of(upstream, |group| groups.contains(&group)) {
            Some(failure) => Some(failure_item(scope, upstream, &failure, is_own)),
            None => limits.get(&upstream.id).and_then(|limit| pull_limit_item(scope, upstream, limit)),
        };
        let subject = subject(Some(upstream.group), Some(upstream.id.0), &upstream.settings.name);
        items.extend(found.map(|found| AttentionItem { subject, ..found }));
    }
    items
}

fn title(scope: &Scope<'_>, upstream: &Upstream) -> String {
    format!("Upstream `{}`{}", upstream.settings.name, scope.in_group(upstream.group))
}

fn failure_item(scope: &Scope<'_>, upstream: &Upstream, failure: &SourceFailure, is_own: bool) -> AttentionItem {
    let id = upstream.id;
    let test = format!("roadstead upstream test {id}");
    let (kind, state, remedy, command) = if failure.refuses_credentials {
        let update = format!("roadstead upstream update {id} --password-file FILE");
        (CredentialsRefused, "refuses its credentials", "Store a new password.", update)
    } else if failure.renewal_failed {
        (UpstreamFailing, "cannot renew its password", "Check its keys, its role or its password file.", test)
    } else {
        (UpstreamFailing, "is failing", "This item disappears when a request succeeds.", test)
    };

    let remedy = match (is_own, scope.is_maintainer) {
        (true, true) => remedy,
        (true, false) => "Tell a maintainer of your group.",
        (false, _) => "Another group manages this upstream, so tell an admin.",
    };
    let summary = format!("{} {state}.", title(scope, upstream));
    let cause = sentence(&format!("the last error at gateway `{}` was: {}", failure.gateway, failure.cause));
    let advice = format!("{cause} Cached images are still served, but other pulls may fail. {remedy}");
    AttentionItem { command: (is_own && scope.is_maintainer).then_some(command), ..item(kind, Error, summary, advice) }
}

fn pull_limit_item(scope: &Scope<'_>, upstream: &Upstream, limit: &PullLimit) -> Option<AttentionItem> {
    if !limit.is_low {
        return None;
    }

    let (pulls, advice) = match limit.remaining {
        0 => ("no more pulls".to_owned(), "Cached images are still served, but pulls of other images fail."),
        left => (
            format!("only {}", counted(left, "more pull")),
            "Roadstead refreshes tags less often to save requests. Each image that is not cached yet uses the limit.",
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
            command: Some(format!("roadstead warm-up show --registry {}", registry.id)),
            ..item(WarmUpFailed, Warning, summary, advice)
        });
    }
    items
}
