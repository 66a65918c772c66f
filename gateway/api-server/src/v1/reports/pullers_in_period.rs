//! Removes from an answer those who have pulled before and after its period, but not within it.

use futures::TryStreamExt as _;
use roadstead_api::RecordKind;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::{PullersPage, PullersQuery};
use roadstead_records::audit::events::EventSearch;
use roadstead_records::audit::pullers::UnconfirmedPullers;
use roadstead_records::audit::read::{AuditError, AuditFilter};

use super::audit::confine;
use crate::call::ReportCall;

const UNCERTAIN: &str = "Some of the listed clients pulled before and after the period, and perhaps not within it. \
                         To find out, run `roadstead audit --kind pull` with the same `--from` and `--to`.";

/// If the audit log cannot settle the question, all rows are kept, and the result is a sentence that says so.
pub(super) async fn narrow(call: &ReportCall, page: &mut PullersPage, query: &PullersQuery) -> Option<String> {
    let mut unconfirmed = UnconfirmedPullers::new(page.rows.iter().chain(&page.refusals), query.from..query.to);
    if unconfirmed.is_empty() {
        return None;
    }

    let searched = tokio::time::timeout(limits::SCAN_TIMEOUT, search_log(call, &mut unconfirmed, query)).await;
    if unconfirmed.is_empty() {
        return None;
    }
    if !matches!(searched, Ok(Ok(true))) {
        return Some(UNCERTAIN.to_owned());
    }

    page.rows.retain(|row| !unconfirmed.contains(&row.key));
    page.refusals.retain(|row| !unconfirmed.contains(&row.key));
    None
}

/// Returns whether the log has every pull of the period.
async fn search_log(
    call: &ReportCall,
    unconfirmed: &mut UnconfirmedPullers,
    query: &PullersQuery,
) -> Result<bool, AuditError> {
    let period = unconfirmed.searched_period();
    let mut filter =
        AuditFilter { kind: Some(RecordKind::Pull), group: query.group.map(|id| id.0), ..AuditFilter::default() };
    let Some(from) = confine(call, &mut filter, period.start, period.end) else { return Ok(false) };

    let coverage = call.common.completeness.of_log(query.from..query.to).await;
    let reader = &call.services.audit_reader;
    let search = EventSearch { period: from..period.end, filter, ..EventSearch::default() };
    let mut batches = reader.export(call.caller.group, search).await?;
    while !unconfirmed.is_empty()
        && let Some(events) = batches.try_next().await?
    {
        for event in &events {
            unconfirmed.confirm(event);
        }
    }

    let is_kept = reader.reaches_back_to(query.from).await?;
    Ok(is_kept && !unconfirmed.is_log_incomplete && coverage.is_whole())
}
