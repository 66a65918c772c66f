//! The handler that searches the audit log.

use http::{HeaderName, HeaderValue};
use roadstead_api::{AuditQuery, Record, RecordBody, iso8601, v1};
use roadstead_proto::limits;
use roadstead_records::audit::read::{AuditError, AuditFilter, AuditPage, AuditReader, AuditSearch};
use tracing::warn;

use super::filters::{authorise, image, span};
use crate::call::{Call, ReportCall};
use crate::error::ApiError;
use crate::pagination::ListExtent;
use crate::reply::Reply;
use crate::router::Route;

/// The response header that says how far back in time the audit log was searched. To search older records, a client
/// repeats the request with this value as the parameter `to`.
const LOOKED_BACK_TO: HeaderName = HeaderName::from_static("x-looked-back-to");
/// The response header with the start of the requested period. The default start depends on `to`, so a client that
/// continues a search passes this value as the parameter `from`.
const PERIOD_START: HeaderName = HeaderName::from_static("x-period-start");

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_AUDIT_RECORDS, list)]
}

async fn list(call: ReportCall, query: AuditQuery) -> Result<Reply<Vec<Record>>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.listed_group(&configuration, query.group_id.as_ref())?;
    authorise(&call, &configuration, query.registry_id, query.upstream_id)?;

    let (from, to) = span(&call, query.from.as_deref(), query.to.as_deref())?;
    let page = call.page;
    let size = usize::try_from(page.per_page).unwrap_or(limits::PER_PAGE_MAX);
    let filter = AuditFilter {
        kind: query.kind,
        group: group.map(|group| group.0),
        registry: query.registry_id,
        upstream: query.upstream_id,
        image: image(&call, query.image.as_deref())?,
        principal: query.who,
        teams: configuration.groups.iter().map(|group| (group.id.0, group.teams.clone())).collect(),
        error: query.error,
        ..AuditFilter::default()
    };

    let skip = usize::try_from(page.page - 1).unwrap_or(usize::MAX).saturating_mul(size);
    if skip.saturating_add(size) > limits::AUDIT_RECORDS_MAX {
        let most = limits::AUDIT_RECORDS_MAX;
        return Err(ApiError::invalid_because(
            "page",
            format!("is beyond the first {most} records; set an earlier `to` to see older ones"),
        ));
    }

    let search = AuditSearch { from, to, filter, skip, take: size, is_one_per_machine: false };
    let mut found = read_visible(&call, &call.services.audit_reader, search).await.map_err(read_error)?;
    for record in &mut found.records {
        if let RecordBody::Change(change) = &mut record.body
            && let Some(outcome) = change.admin_outcome.take()
            && call.is_admin()
        {
            change.outcome = outcome;
        }
    }

    let reply = call.paged(&found.records, ListExtent { has_next: found.has_next, total: None })?;
    let times = [(PERIOD_START, Some(from)), (LOOKED_BACK_TO, found.looked_back_to)];
    let headers =
        times.into_iter().filter_map(|(name, at)| Some((name, HeaderValue::from_str(&iso8601::format(at?)).ok()?)));
    Ok(reply.with(headers.collect()))
}

/// Searches the records that the caller may see. Unless it is an admin, they are those of its group since the group was
/// created. The log outlives the metadata, so after a restore or a fresh start, it may name other groups and registries by
/// the same IDs.
pub(crate) async fn read_visible(
    call: &Call,
    reader: &AuditReader,
    mut search: AuditSearch,
) -> Result<AuditPage, AuditError> {
    let group = call.caller.group;
    if !call.is_admin() {
        let created_at = call.snapshot().groups.get(&group).map(|group| group.created_at);
        let Some(created_at) = created_at.filter(|at| *at < search.to) else { return Ok(AuditPage::default()) };

        search.from = search.from.max(created_at);
        search.filter.group = Some(group.0);
    }
    reader.read(group, &search).await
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
