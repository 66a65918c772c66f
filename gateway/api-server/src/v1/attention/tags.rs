//! Items about tags in use that cannot move to their newest image: one for each group.

use std::collections::HashSet;
use std::time::Duration;

use futures::future::try_join_all;
use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::policy::TagState;
use roadstead_proto::text::{count, shell_word};
use roadstead_proto::time::Timestamp;

use super::item::{Scope, item, subject};
use super::{Findings, holds};
use crate::call::Call;
use crate::error::ApiError;
use crate::report_cache::ReportCache;
use crate::tag_statuses::{Recency, TagRow, TagStatuses};

/// A tag that has waited for a check for this long needs attention.
const WAIT_MAX: Duration = Duration::from_hours(1);

pub(super) async fn read(
    call: &Call,
    scope: &Scope<'_>,
    cache: &ReportCache<GroupId, TagStatuses>,
) -> Result<Findings, ApiError> {
    let mut reads = Vec::new();
    for group in &scope.groups {
        reads.push(TagStatuses::of_group(cache, &call.common, group.id, Recency::Polled));
    }
    let all = try_join_all(reads).await?;

    let mut findings = Findings::default();
    for (group, statuses) in scope.groups.iter().zip(all) {
        findings.items.extend(describe(scope, group.id, &statuses.tags));
        if !statuses.is_complete {
            findings.unchecked.push(format!("some of the tags{}", scope.in_group(group.id)));
        }
    }
    Ok(findings)
}

/// Why a held tag needs attention, or `None` if it does not. Denials, cooldowns and pins are intended.
fn cause(row: &TagRow, now: Timestamp) -> Option<&'static str> {
    let is_overdue = row.status.since.is_some_and(|since| now.since(since) >= WAIT_MAX);
    match row.status.state {
        TagState::Recalled => Some("was recalled"),
        TagState::WaitingForAcceptance => Some("waits until an admin accepts the repository"),
        // A single failure is often a signature that arrives some seconds after its image.
        TagState::FailedCheck if row.status.has_failed_persistently || is_overdue => Some("has failed a check"),
        TagState::WaitingForCheck if is_overdue => Some("has been waiting for a check for over an hour"),
        _ => None,
    }
}

/// Whether a row is out of date, because the hold that it waits for has ended. Rows may be some minutes old.
fn is_accepted_since(scope: &Scope<'_>, row: &TagRow) -> bool {
    let mut views = scope.registries.iter().filter(|view| row.registries.contains(&view.registry.id));
    row.status.state == TagState::WaitingForAcceptance
        && views.all(|view| view.policy.for_all_clients(scope.now).of_image(&row.name).open_hold().is_none())
}

fn describe(scope: &Scope<'_>, group: GroupId, rows: &[TagRow]) -> Option<AttentionItem> {
    // A held repository has an item of its own.
    let mut holds = holds::visible(scope);
    holds.retain(|(covered, _)| *covered == group);
    let has_item = |row: &&TagRow| holds.iter().any(|(_, hold)| hold.name == row.name);

    let listed = rows.iter().filter(|row| !has_item(row) && !is_accepted_since(scope, row));
    let held: Vec<_> = listed.filter_map(|row| Some((row, cause(row, scope.now)?))).collect();
    let (worst, why) = *held.iter().min_by_key(|(row, _)| row.status.served.is_some())?;
    // A tag has several rows if its status differs between upstreams or registries.
    let tags: HashSet<_> = held.iter().map(|(row, _)| (&row.name, &row.tag)).collect();

    let image = format!("{}:{}", worst.name, worst.tag);
    let place = scope.in_group(group);
    let obstacle = match worst.status.state {
        TagState::Recalled | TagState::WaitingForAcceptance => "a recall",
        _ => "a check",
    };
    let summary = match tags.len() as u64 {
        1 => format!("Tag `{image}`{place} is held by {obstacle}."),
        many => format!("{} tags{place} are held by recalls or checks, including `{image}`.", count(many)),
    };
    let effect = if worst.status.served.is_some() {
        "so the tag serves an earlier image that may lack security updates"
    } else {
        "and no earlier image can be served instead, so pulls fail"
    };
    let advice = format!("The tag's newest image {why}, {effect}.");

    let registry = scope.snapshot.registry_argument(*worst.registries.first()?);
    Some(AttentionItem {
        subject: subject(Some(group), None, &image),
        command: Some(format!("roadstead image explain {} --registry {registry}", shell_word(&image))),
        ..item(AttentionKind::TagsStuck, AttentionSeverity::Warning, summary, advice)
    })
}
