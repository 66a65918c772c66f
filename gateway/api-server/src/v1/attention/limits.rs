//! Items about limits that are nearly reached.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};
use roadstead_proto::text::count;
use roadstead_upkeep::limit_watch::{self, Reading};

use super::Findings;
use super::item::{Scope, item, subject};
use crate::call::Call;
use crate::error::ApiError;
use crate::limit_readings::LimitReadings;

pub(super) async fn read(call: &Call, scope: &Scope<'_>, stored: &LimitReadings) -> Result<Findings, ApiError> {
    let mut readings = stored.get(Arc::clone(&call.common.meta), call.common.limits).await?;
    readings.extend(limit_watch::count_objects(scope.snapshot, &call.common.limits));
    readings.extend(limit_watch::measure_audit_log(call.common.audit.space()));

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
    let label = reading.limit.label();
    let place = reading.group.map(|group| scope.in_group(group)).unwrap_or_default();
    let summary = format!("The `{label}` limit{place} is {}% used.", reading.allowance.percent());
    let advice = format!(
        "Usage is {} of {}. See docs/reference/limits.md for what happens at the limit and how to make room.",
        count(reading.allowance.used),
        count(reading.allowance.max)
    );
    let subject = subject(reading.group, None, label);
    AttentionItem { subject, ..item(AttentionKind::LimitNear, AttentionSeverity::Warning, summary, advice) }
}
