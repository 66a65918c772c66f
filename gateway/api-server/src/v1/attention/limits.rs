//! Items about limits that are nearly reached.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};
use roadstead_proto::text::{count, size};
use roadstead_upkeep::limit_watch::{self, Limit, Reading};
use tokio::time::timeout;

use super::Findings;
use super::item::{Scope, item, subject};
use crate::call::Call;
use crate::error::ApiError;
use crate::limit_readings::LimitReadings;

/// How long to wait for the nodes' volumes. A node that does not respond has an item of its own, and must not hide the
/// other limits.
const NODES_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn read(call: &Call, scope: &Scope<'_>, stored: &LimitReadings) -> Result<Findings, ApiError> {
    let mut readings = stored.get(Arc::clone(&call.common.meta), call.common.limits).await?;
    readings.extend(limit_watch::count_objects(scope.snapshot, &call.common.limits));
    readings.extend(limit_watch::measure_audit_log(call.common.audit.space()));
    if scope.is_admin {
        let volume = timeout(NODES_TIMEOUT, limit_watch::measure_node_volume(&*call.common.meta)).await;
        readings.extend(volume.ok().flatten());
    }

    readings.retain(Reading::is_near);
    readings.retain(|reading| reading.group.map_or(scope.is_admin, |group| call.caller.can_see(group)));
    readings.sort_by_key(|reading| (Reverse(reading.allowance.percent()), reading.group.map(|group| group.0)));
    // The limit on upstreams has a reading for each registry. Only the fullest one of a group is kept.
    let mut listed = HashSet::new();
    readings.retain(|reading| listed.insert((reading.limit, reading.group)));

    let items: Vec<_> = readings.iter().map(|reading| describe(scope, reading)).collect();
    Ok(items.into())
}

fn describe(scope: &Scope<'_>, reading: &Reading) -> AttentionItem {
    let Reading { limit, group, ref node, allowance } = *reading;
    let on_node = node.as_ref().map(|address| format!(" on the node {address}"));
    let place = group.map(|group| scope.in_group(group)).or(on_node).unwrap_or_default();
    let summary = format!("The limit on {}{place} is {}% used.", name(limit), allowance.percent());
    let advice =
        format!("Usage is {} of {}. {}", amount(limit, allowance.used), amount(limit, allowance.max), remedy(limit));

    let subject = subject(group, None, limit.label());
    AttentionItem { subject, ..item(AttentionKind::LimitNear, AttentionSeverity::Warning, summary, advice) }
}

/// What is limited, in words that can follow "The limit on".
fn name(limit: Limit) -> &'static str {
    match limit {
        Limit::AuditLog => "the size of the audit log",
        Limit::AutomaticUpstreams => "the total number of automatic upstreams",
        Limit::CacheEntries => "cache entries",
        Limit::ClientAutomaticUpstreams => "the automatic upstreams of one token or CI project",
        Limit::Configuration => "the total size of the configuration",
        Limit::Digests => "tracked digests",
        Limit::GroupAutomaticUpstreams => "automatic upstreams",
        Limit::GroupConfiguration => "the size of the configuration",
        Limit::IdentityProviders => "identity providers",
        Limit::NodeVolume => "disk space for the metadata",
        Limit::OtherStatistics => "daily request statistics",
        Limit::Records => "records of pulls",
        Limit::Registries => "virtual registries",
        Limit::Rules => "rules",
        Limit::TeamPatterns => "team patterns",
        Limit::Upstreams => "searched upstreams per registry",
        Limit::Tags => "tags",
        Limit::Webhooks => "webhooks",
    }
}

/// What to do about a limit. `docs/reference/limits.md` has the details.
fn remedy(limit: Limit) -> &'static str {
    match limit {
        Limit::AuditLog => "Raise the storage budget, or copy the oldest records elsewhere before they are deleted.",
        Limit::AutomaticUpstreams | Limit::ClientAutomaticUpstreams | Limit::GroupAutomaticUpstreams => {
            "At the limit, pulls from new hosts fail. Delete automatic upstreams, or replace them with your own."
        }
        Limit::CacheEntries => "Too many images are in use or protected to be dropped. Raise `entries_per_group`.",
        Limit::Configuration => "Remove obsolete pins, recalls and releases, and revoke unused tokens.",
        Limit::Digests | Limit::Tags => "Raise `entries_per_group`. Deleting images does not help.",
        Limit::GroupConfiguration => "Remove obsolete pins, recalls and releases, or raise `configuration_per_group`.",
        Limit::IdentityProviders => "Remove the identity providers that you no longer use.",
        Limit::NodeVolume => {
            "Enlarge the data directory's volume, or free space on it. Without space, changes and recalls fail."
        }
        Limit::OtherStatistics => "Use `roadstead why` to find clients that request many refused names.",
        Limit::Records => "Give short-lived runners a token, because each anonymous address is recorded separately.",
        Limit::Registries => "Delete unused registries, or raise `registries_per_group`.",
        Limit::Rules => "Combine rules with wildcards, or remove expired rules.",
        Limit::TeamPatterns => "Replace lists of projects with patterns such as `shop/**`.",
        Limit::Upstreams => "Set `host_only` or `owns` on some of its upstreams, or raise `upstreams_per_registry`.",
        Limit::Webhooks => "Let one webhook serve several teams.",
    }
}

/// Formats a value in the unit of its limit.
fn amount(limit: Limit, value: u64) -> String {
    match limit {
        Limit::AuditLog | Limit::Configuration | Limit::GroupConfiguration | Limit::NodeVolume => size(value),
        _ => count(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_in_bytes_is_shown_as_a_size() {
        assert_eq!(amount(Limit::AuditLog, 45_000_000_000), "45.0 GB");
        assert_eq!(amount(Limit::Records, 9_000), "9,000");
    }
}
