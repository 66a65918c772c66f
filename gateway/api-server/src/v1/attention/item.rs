//! What all sources share: the caller's scope, and how items are built, sorted and collapsed.

use std::time::Duration;

use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity, AttentionSubject};
use roadstead_metadata::snapshot::{RegistryView, Snapshot};
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::text::{count, counted, shell_word};
use roadstead_proto::time::Timestamp;

use crate::v1::policy::holds::HoldVisibility;

/// The most items of one kind. If there are more, the last one stands for the rest.
const ITEMS_OF_A_KIND_MAX: usize = 6;

/// The part of the configuration that the caller may see.
pub(super) struct Scope<'a> {
    /// `None` for the metric, which sees what an admin does.
    pub(super) caller: Option<&'a AuthenticatedPrincipal>,
    pub(super) snapshot: &'a Snapshot,
    /// Sorted by ID.
    pub(super) groups: Vec<&'a Group>,
    /// Sorted by ID.
    pub(super) registries: Vec<&'a RegistryView>,
    pub(super) is_admin: bool,
    /// Whether the caller is a maintainer or an admin.
    pub(super) is_maintainer: bool,
    pub(super) holds: HoldVisibility,
    pub(super) now: Timestamp,
}

impl<'a> Scope<'a> {
    pub(super) fn new(caller: Option<&'a AuthenticatedPrincipal>, snapshot: &'a Snapshot, now: Timestamp) -> Self {
        let can_see = |group| caller.is_none_or(|caller| caller.can_see(group));

        let mut groups: Vec<&Group> = snapshot.groups.values().filter(|group| can_see(group.id)).collect();
        groups.sort_by_key(|group| group.id.0);

        let mut registries: Vec<&RegistryView> = snapshot.registries.values().map(|view| &**view).collect();
        registries.retain(|view| can_see(view.registry.group));
        registries.sort_by_key(|view| view.registry.id.0);

        let role = caller.map_or(Role::Admin, |caller| caller.role);
        let is_maintainer = role >= Role::Maintainer;
        let is_admin = role == Role::Admin;
        Self {
            caller,
            snapshot,
            groups,
            registries,
            is_admin,
            is_maintainer,
            holds: HoldVisibility::new(is_admin),
            now,
        }
    }

    pub(super) fn can_see(&self, group: GroupId) -> bool {
        self.caller.is_none_or(|caller| caller.can_see(group))
    }

    /// The words that name a group after an object. Empty if the caller sees only one group.
    pub(super) fn in_group(&self, group: GroupId) -> String {
        if self.groups.len() > 1 { format!(" in group `{}`", self.snapshot.group_path(group)) } else { String::new() }
    }

    /// The flag that selects a group in a command. Empty if the caller sees only one group.
    pub(super) fn group_flag(&self, group: GroupId) -> String {
        if self.groups.len() > 1 {
            format!(" --group {}", shell_word(self.snapshot.group_path(group)))
        } else {
            String::new()
        }
    }
}

/// An item without a subject or a command.
pub(super) fn item(
    kind: AttentionKind,
    severity: AttentionSeverity,
    summary: impl Into<String>,
    advice: impl Into<String>,
) -> AttentionItem {
    debug_assert!(severity != AttentionSeverity::Error || kind.can_be_error(), "no alert would report `{kind}`");

    let subject = AttentionSubject::default();
    AttentionItem { kind, severity, subject, summary: summary.into(), advice: advice.into(), command: None }
}

pub(super) fn subject(group: Option<GroupId>, id: Option<u64>, name: impl Into<String>) -> AttentionSubject {
    AttentionSubject { group_id: group.map(|group| group.0), id, name: Some(name.into()) }
}

pub(super) fn ago(age: Duration) -> String {
    format!("{} ago", roughly(age))
}

pub(super) fn roughly(duration: Duration) -> String {
    match duration.as_secs() / 60 {
        0 => "less than a minute".to_owned(),
        minutes @ 1..120 => counted(minutes, "minute"),
        minutes => counted(minutes / 60, "hour"),
    }
}

/// Sorts items by severity and kind, and limits the number of each kind. The item that stands for the omitted ones
/// has their highest severity, so that collapsing never hides an error.
pub(super) fn sorted_and_collapsed(mut items: Vec<AttentionItem>) -> Vec<AttentionItem> {
    items.sort_by_key(|item| (item.kind as u8, item.severity as u8));

    let mut shown = Vec::new();
    for of_kind in items.chunk_by(|left, right| left.kind == right.kind) {
        if of_kind.len() <= ITEMS_OF_A_KIND_MAX {
            shown.extend_from_slice(of_kind);
            continue;
        }

        let (first, rest) = of_kind.split_at(ITEMS_OF_A_KIND_MAX - 1);
        let summary = format!("There are {} more {}.", count(rest.len() as u64), plural(rest[0].kind));
        shown.extend_from_slice(first);
        shown.push(item(rest[0].kind, rest[0].severity, summary, "They appear here as the others are resolved."));
    }

    shown.sort_by_key(|item| item.severity as u8);
    shown
}

/// What the items of a kind are called after a number.
fn plural(kind: AttentionKind) -> &'static str {
    match kind {
        AttentionKind::PullsFailing => "problems with pulls",
        AttentionKind::MetadataUnavailable | AttentionKind::GatewayCutOff | AttentionKind::NodeUnhealthy => {
            "problems with nodes"
        }
        AttentionKind::GatewayLost => "gateways that have lost contact",
        AttentionKind::NodeOutdated => "nodes from before the last restore",
        AttentionKind::VoterNotConfigured => "voters that this gateway does not use",
        AttentionKind::ClockSkew => "clocks that are out of sync",
        AttentionKind::StorageUnavailable | AttentionKind::StoreOfOtherCluster => "problems with storage",
        AttentionKind::BackupOverdue => "overdue backups",
        AttentionKind::MixedVersions => "outdated servers",
        AttentionKind::CredentialsRefused => "upstreams that refuse their credentials",
        AttentionKind::UpstreamFailing => "failing upstreams",
        AttentionKind::TagsUnconfirmed => "upstreams whose tags are served unconfirmed",
        AttentionKind::PullLimitLow => "upstreams that are close to their rate limit",
        AttentionKind::WarmUpFailed => "failed warm-ups",
        AttentionKind::RecentRecall => "groups with recent recalls",
        AttentionKind::RepositoryHeld => "held repositories",
        AttentionKind::WorkerSilent => "checks without a worker",
        AttentionKind::ChecksDelayed => "delayed checks",
        AttentionKind::TagsStuck => "groups with held tags",
        AttentionKind::WebhookFailing => "failing webhooks",
        AttentionKind::CertificateExpiring => "expiring certificates",
        AttentionKind::TokenExpiring => "expiring tokens",
        AttentionKind::TokenRefused => "tokens that are being refused",
        AttentionKind::PreviousSecretInUse => "tokens whose previous secret is still in use",
        AttentionKind::HostUnapproved => "upstreams whose host no admin has approved",
        AttentionKind::OldDefaults => "upstreams with the defaults of version 0.1",
        AttentionKind::QuestionableSetting => "settings to review",
        AttentionKind::LimitNear => "limits that are nearly reached",
        AttentionKind::Other => "other items",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_come_first_and_many_items_of_a_kind_collapse() {
        let recall = item(AttentionKind::RecentRecall, AttentionSeverity::Warning, "recall", "");
        let token = |severity| item(AttentionKind::TokenExpiring, severity, "token", "");
        let mut items = vec![recall, token(AttentionSeverity::Warning)];
        items.extend(vec![token(AttentionSeverity::Error); 7]);

        let shown = sorted_and_collapsed(items);
        let summaries: Vec<_> = shown.iter().map(|item| item.summary.as_str()).collect();
        assert_eq!(summaries[4..], ["token", "There are 3 more expiring tokens.", "recall"]);
        assert_eq!(shown[5].severity, AttentionSeverity::Error);
    }
}
