//! The handlers that search and export the audit log.

use std::net::IpAddr;

use futures::{StreamExt as _, stream};
use roadstead_api::endpoints::Lines;
use roadstead_api::{
    AUDIT_EVENTS_MAX, AuditEvent, AuditEventFilter, AuditEventQuery, AuditEvents, AuditExportQuery, AuditQuery,
    Coverage, ExportFormat, PullersSubject, v1,
};
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::events::{Cursor, EventPage, EventSearch};
use roadstead_records::audit::read::{AuditError, AuditFilter, AuditReader};
use roadstead_records::marks::with_gap_events;
use tracing::warn;

use super::filters::{INVALID_DIGEST, authorise, image, ordered_span};
use super::usage::incomplete_if;
use crate::call::{Call, ReportCall};
use crate::error::ApiError;
use crate::reply::{self, Reply};
use crate::router::Route;

/// The number of events in a page, unless the request sets a limit.
const EVENTS_DEFAULT: usize = 100;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_AUDIT_EVENTS, list_events), Route::new(v1::EXPORT_AUDIT_EVENTS, export_events)]
}

async fn list_events(call: ReportCall, query: AuditEventQuery) -> Result<Reply<AuditEvents>, ApiError> {
    let cursor = query.cursor.map(|text| text.parse::<Cursor>()).transpose();
    let cursor =
        cursor.map_err(|()| ApiError::invalid_because("cursor", "is not from an earlier page of this search"))?;
    let size = query.limit.unwrap_or(EVENTS_DEFAULT).clamp(1, AUDIT_EVENTS_MAX);

    let Some(search) = event_search(&call, query.filter, cursor).await? else {
        let region = Some(call.common.region.to_string());
        let coverage = Coverage { region, until: call.now().into(), ..Coverage::default() };
        return Reply::json(&AuditEvents { coverage, ..AuditEvents::default() });
    };
    let mut coverage = call.common.completeness.of_log(search.period.clone()).await;
    let page = call.services.audit_reader.events(call.caller.group, search, size).await;
    let EventPage { events, next } = page.map_err(read_error)?;

    coverage.gaps.retain(|gap| {
        cursor.is_none_or(|start| gap.from <= start.reached()) && next.is_none_or(|end| gap.to > end.reached())
    });
    let next_cursor = next.map(|cursor| cursor.to_string());
    let searched_back_to = next.map(|cursor| cursor.reached().into());
    Reply::json(&AuditEvents { events, next_cursor, searched_back_to, coverage: Coverage::from(&coverage) })
}

async fn export_events(call: ReportCall, query: AuditExportQuery) -> Result<Reply<Lines<AuditEvent>>, ApiError> {
    let format = query.format.unwrap_or(ExportFormat::JsonLines);
    let export = |events| reply::export::audit_events(events, format, query.mark_end == Some(true), call.until_end());
    let Some(search) = event_search(&call, query.filter, None).await? else {
        return Ok(export(stream::empty().boxed()));
    };

    let from = search.period.start;
    let coverage = call.common.completeness.of_log(search.period.clone()).await;
    let headers = incomplete_if(!coverage.gaps.is_empty());
    let events = call.services.audit_reader.export(call.caller.group, search).await.map_err(read_error)?;
    Ok(export(with_gap_events(events, coverage, from)).with(headers))
}

/// `None` if the caller may see nothing of the period.
async fn event_search(
    call: &ReportCall,
    AuditEventFilter { common, client }: AuditEventFilter,
    cursor: Option<Cursor>,
) -> Result<Option<EventSearch>, ApiError> {
    let mut filter = record_filter(call, &common).await?;
    let client = client.map(|text| text.trim().parse::<IpAddr>()).transpose();
    let client = client.map_err(|_| ApiError::field("client", "must be an IP address, such as 10.0.0.7"))?;
    filter.client = client.map(|address| address.to_canonical());

    let image = common.image.as_deref().filter(|text| !text.contains('*'));
    if image.is_some_and(|text| matches!(PullersSubject::of(text), PullersSubject::InvalidDigest)) {
        return Err(ApiError::field("image", INVALID_DIGEST));
    }

    let (from, to) = ordered_span(call, common.from.as_deref(), common.to.as_deref())?;
    let from = cursor.map_or(from, |cursor| cursor.from);
    let Some(from) = confine(call, &mut filter, from, to) else { return Ok(None) };

    let set_up_at = call.snapshot().groups.values().map(|group| group.created_at).min();
    Ok(Some(EventSearch { period: from..to, filter, is_for_admin: call.is_admin(), set_up_at, cursor }))
}

async fn record_filter(call: &ReportCall, query: &AuditQuery) -> Result<AuditFilter, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.listed_group(&configuration, query.group_id.as_ref())?;
    authorise(call, &configuration, query.registry_id, query.upstream_id)?;

    Ok(AuditFilter {
        kind: query.kind,
        group: group.map(|group| group.0),
        registry: query.registry_id,
        upstream: query.upstream_id,
        image: image(call, query.image.as_deref())?,
        principal: query.who.clone(),
        teams: configuration.groups.iter().map(|group| (group.id.0, group.teams.clone())).collect(),
        error: query.error.clone(),
        ..AuditFilter::default()
    })
}

/// Reads the next `size` events that the caller may see, or fewer.
pub(crate) async fn read_visible(
    call: &Call,
    reader: &AuditReader,
    mut search: EventSearch,
    size: usize,
) -> Result<EventPage, AuditError> {
    let period = search.period;
    let Some(from) = confine(call, &mut search.filter, period.start, period.end) else {
        return Ok(EventPage::default());
    };
    reader.events(call.caller.group, EventSearch { period: from..period.end, ..search }, size).await
}

/// Narrows a search to what the caller may see, and returns its new start. `None` if nothing is left.
///
/// A caller that is confined to a group sees that group's records since the group was created. The log outlives the
/// metadata, so after a restore or a fresh start, it may name other groups and registries by the same IDs.
pub(super) fn confine(call: &Call, filter: &mut AuditFilter, from: Timestamp, to: Timestamp) -> Option<Timestamp> {
    if call.covers_all_groups() {
        return Some(from);
    }

    let created_at = call.snapshot().groups.get(&call.caller.group)?.created_at;
    filter.group = Some(call.caller.group.0);
    (created_at < to).then_some(from.max(created_at))
}

pub(crate) fn read_error(error: AuditError) -> ApiError {
    match error {
        AuditError::Busy => ApiError::Unavailable("too many audit log queries are running; try again in a moment"),
        AuditError::Slow => {
            ApiError::Unavailable("the object store that holds the audit log responds too slowly; try again later")
        }
        error => {
            warn!(error = &error as &dyn std::error::Error, "the audit log cannot be read");
            ApiError::Unavailable("the object store that holds the audit log is unreachable; try again later")
        }
    }
}
