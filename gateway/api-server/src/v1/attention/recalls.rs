//! Items about recent recalls: one for each group, and one for the recalls that apply to all groups.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};
use roadstead_proto::configuration::decision::DigestDecision;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::text::{account, count, sentence, short_id};

use super::item::{Scope, item, subject};

/// How long a recall is listed. One that is made on a Friday afternoon is still there on Monday morning.
const LISTED_FOR: Duration = Duration::from_hours(3 * 24);

pub(super) fn items(scope: &Scope<'_>) -> Vec<AttentionItem> {
    let mut read_groups = HashSet::new();
    let mut listed = HashSet::new();
    let mut by_group: BTreeMap<Option<u64>, Vec<&DigestDecision>> = BTreeMap::new();
    for view in &scope.registries {
        // All registries of a group have the same decisions.
        if !read_groups.insert(view.registry.group) {
            continue;
        }

        for recall in view.policy.decisions().recalled_digests() {
            if scope.now.since(recall.at) < LISTED_FOR && listed.insert((recall.group, recall.digest)) {
                by_group.entry(recall.group.map(|group| group.0)).or_default().push(recall);
            }
        }
    }
    by_group.values().filter_map(|recalls| describe(scope, recalls)).collect()
}

fn describe(scope: &Scope<'_>, recalls: &[&DigestDecision]) -> Option<AttentionItem> {
    let newest = recalls.iter().max_by_key(|recall| (recall.at, recall.digest))?;
    let digest = newest.digest.to_string();
    let short = short_id(&digest);
    let image = match repository(scope, newest) {
        Some(name) => format!("{name}@{short}"),
        None => short,
    };
    let place = newest.only_group().map(|group| scope.in_group(group)).unwrap_or_default();
    let summary = match recalls.len() as u64 {
        1 => format!("Image `{image}` was recalled{place}."),
        many => format!("{} images were recalled{place} in the last 3 days, most recently `{image}`.", count(many)),
    };

    let reason = newest.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let advice = format!(
        "{} Roadstead no longer serves it, but clients that have already pulled it may still be running it.",
        sentence(&format!("recalled by {}{reason}", account(&newest.author)))
    );
    let flag = newest.group.map(|group| scope.group_flag(group)).unwrap_or_default();
    let command = if scope.is_maintainer && recalls.len() == 1 {
        format!("roadstead image who {digest}{flag}")
    } else {
        format!("roadstead image recall --list{flag}")
    };
    Some(AttentionItem {
        subject: subject(newest.group.filter(|group| scope.can_see(*group)), None, digest),
        command: Some(command),
        ..item(AttentionKind::RecentRecall, AttentionSeverity::Warning, summary, advice)
    })
}

/// A repository in which the recalled digest was seen. A recall has no name of its own, so it comes from a hold.
fn repository<'a>(scope: &Scope<'a>, recall: &DigestDecision) -> Option<&'a FullName> {
    for &view in &scope.registries {
        let holds = view.policy.decisions().holds();
        let mut visible = holds.filter(|hold| scope.holds.includes(hold, view.registry.group));
        if let Some(hold) = visible.find(|hold| hold.group == recall.group && hold.recalls.contains(&recall.digest)) {
            return Some(&hold.name);
        }
    }
    None
}
