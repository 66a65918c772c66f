//! The audit log and usage statistics: L1 and L2.

use http::header::HeaderName;
use http::{HeaderMap, HeaderValue};
use roadstead_api::{AuditQuery, GroupName, Usage, UsageFormat, UsageGrouping, UsageQuery, iso8601, v1};
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::day::Day;
use roadstead_proto::image::filter::ImageFilter;
use roadstead_proto::image::reference::without_registry;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::{Resolution, Series, StatisticsPage, StatisticsQuery};
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::read::{self, AuditFilter, ReadError};
use tracing::warn;

use crate::call::ReportCall;
use crate::error::ApiError;
use crate::pagination::ListExtent;
use crate::reply::Reply;
use crate::router::Route;
use crate::v1::listed_group;

/// Records before this time were not searched. To continue, send it as `to`.
const LOOKED_BACK_TO: HeaderName = HeaderName::from_static("x-looked-back-to");
/// Set if part of the usage data was not read.
const INCOMPLETE: HeaderName = HeaderName::from_static("x-incomplete");
/// Days that an answer covers if `from` is not given.
const DAYS: u32 = 30;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::with(v1::LIST_AUDIT_RECORDS, list), Route::with(v1::LIST_USAGE, usage)]
}

/// Parses a time or a day. A day means its start, or its end if `is_end`.
fn time(name: &'static str, text: Option<&str>, is_end: bool) -> Result<Option<Timestamp>, ApiError> {
    let Some(text) = text else { return Ok(None) };
    if let Ok(day) = text.parse::<Day>() {
        return Ok(Some(day.after(is_end.into()).start()));
    }
    iso8601::parse(text).map(Some).ok_or_else(|| ApiError::invalid(name))
}

/// The requested time span. The end is exclusive.
pub(super) fn span(
    call: &ReportCall,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(Timestamp, Timestamp), ApiError> {
    // Includes the records of the current millisecond.
    let now = Timestamp(call.common.clock.now().0.saturating_add(1));
    let to = time("to", to, true)?.unwrap_or(now);
    let from = time("from", from, false)?.unwrap_or_else(|| Day::of(to).before(DAYS).start());
    Ok((from, to))
}

fn image(text: Option<&str>) -> Result<Option<ImageFilter>, ApiError> {
    let text = text.map(without_registry).filter(|text| !text.is_empty());
    text.map(|text| text.parse().map_err(|_| ApiError::invalid("image"))).transpose()
}

/// Checks that the caller can see the registry and the upstream. Admins may also ask about deleted ones.
pub(super) fn authorise(
    call: &ReportCall,
    configuration: &Configuration,
    registry: Option<u64>,
    upstream: Option<u64>,
) -> Result<(), ApiError> {
    if call.caller.role == Role::Admin {
        return Ok(());
    }
    registry.map(|id| call.registry(configuration, id)).transpose()?;
    upstream.map(|id| call.upstream(configuration, id)).transpose()?;
    Ok(())
}

/// The group whose records are read. `None` means all groups, for admins.
pub(super) fn group(
    call: &ReportCall,
    configuration: &Configuration,
    requested: Option<&GroupName>,
) -> Result<Option<GroupId>, ApiError> {
    let group = listed_group(call, configuration, requested)?;
    // The caller's own group is checked too: L1 requires the maintainer role.
    group.map(|group| call.authorise(group)).transpose()?;
    Ok(group)
}

async fn list(call: ReportCall, query: AuditQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let group = group(&call, &configuration, query.group_id.as_ref())?;
    authorise(&call, &configuration, query.registry_id, query.upstream_id)?;
    let (from, to) = span(&call, query.from.as_deref(), query.to.as_deref())?;
    let page = call.page;
    let size = usize::try_from(page.per_page).unwrap_or(limits::PER_PAGE_MAX as usize);
    let filter = AuditFilter {
        kind: query.kind,
        group: group.map(|group| group.0),
        registry: query.registry_id,
        upstream: query.upstream_id,
        image: image(query.image.as_deref())?,
        principal: query.principal,
        error: query.error.clone(),
    };
    let skip = usize::try_from(page.page - 1).unwrap_or(usize::MAX).saturating_mul(size);
    if skip.saturating_add(size) > limits::AUDIT_RECORDS_MAX {
        let most = limits::AUDIT_RECORDS_MAX;
        return Err(ApiError::Malformed(format!(
            "page is too far down: after {most} records, ask for an earlier `to`"
        )));
    }
    let found = call
        .services
        .audit_reader
        .read(call.caller.group, &read::AuditSearch { from, to, filter, skip, take: size })
        .await;
    let found = found.map_err(read_error)?;
    let extent = ListExtent { has_next: found.has_next, total: None };
    let reply = call.paged(page, &found.records, extent)?;
    let mut headers = HeaderMap::new();
    if let Some(value) = found.looked_back_to.and_then(|at| HeaderValue::from_str(&iso8601::format(at)).ok()) {
        headers.insert(LOOKED_BACK_TO, value);
    }
    Ok(reply.with(headers))
}

/// A line of CSV (RFC 4180).
fn line(row: &Usage) -> String {
    let number = |number: Option<u64>| number.map(|number| number.to_string()).unwrap_or_default();
    let fields = [
        row.day.clone().unwrap_or_default(),
        number(row.registry_id),
        number(row.upstream_id),
        row.image.clone().unwrap_or_default(),
        row.tag.clone().unwrap_or_default(),
        row.principal.clone().unwrap_or_default(),
        row.pulls.to_string(),
        row.hits.to_string(),
        row.bytes.to_string(),
        row.last_pulled_at.to_string(),
    ];
    fields.map(|field| quoted(&field)).join(",")
}

pub(super) fn quoted(field: &str) -> String {
    if field.contains([',', '"', '\r', '\n']) {
        format!("\"{}\"", field.replace('"', "\"\""))
    } else {
        field.to_owned()
    }
}

fn csv(rows: &[Usage]) -> Vec<u8> {
    let head = "day,registry_id,upstream_id,image,tag,principal,pulls,hits,bytes,last_pulled_at".to_owned();
    let lines = std::iter::once(head).chain(rows.iter().map(line));
    lines.map(|line| line + "\r\n").collect::<String>().into_bytes()
}

async fn usage(call: ReportCall, query: UsageQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let group = group(&call, &configuration, query.group_id.as_ref())?;
    authorise(&call, &configuration, query.registry_id, None)?;
    let (from, to) = span(&call, query.from.as_deref(), query.to.as_deref())?;
    let is_csv = match query.format {
        Some(format) => format == UsageFormat::Csv,
        None => call.accepts.as_ref().is_some_and(|accepts| accepts.as_bytes().starts_with(b"text/csv")),
    };
    let mut page = call.page;
    if is_csv && !call.fields.iter().any(|name| name == "per_page") {
        // CSV is one file, without pages.
        page.per_page = limits::STATISTICS_PER_PAGE_MAX;
    }
    let keeps = |field| query.group_by.is_none_or(|group_by| group_by == field);
    let by_day = keeps(UsageGrouping::Day);
    let statistics_query = StatisticsQuery {
        resolution: if by_day { Resolution::Day } else { Resolution::Total }.into(),
        group: group.map(|group| group.0),
        registry: query.registry_id,
        image: image(query.image.as_deref())?.map(|filter| filter.as_str().to_owned()),
        by_registry: keeps(UsageGrouping::Image),
        by_upstream: keeps(UsageGrouping::Image),
        by_image: keeps(UsageGrouping::Image),
        by_account: keeps(UsageGrouping::Principal),
        most_pulled_first: !by_day,
        offset: page.page.saturating_sub(1).saturating_mul(page.per_page),
        limit: page.per_page,
        ..StatisticsQuery::total(Series::Images, from, to)
    };
    call.services.statistics.flush().await;
    let StatisticsPage { rows, has_next, is_cut } = call.services.statistics.read(&statistics_query).await?;
    let rows: Vec<_> = rows.into_iter().map(|row| Usage::new(row, by_day)).collect();
    let reply = call.paged(page, &rows, ListExtent { has_next, total: None })?;
    let mut headers = HeaderMap::new();
    if is_cut {
        headers.insert(INCOMPLETE, HeaderValue::from_static("true"));
    }
    let reply = reply.with(headers);
    Ok(if is_csv { reply.instead(csv(&rows), "text/csv; charset=utf-8") } else { reply })
}

pub(crate) fn read_error(error: ReadError) -> ApiError {
    match error {
        ReadError::Busy => ApiError::Busy,
        error => {
            warn!(error = &error as &dyn std::error::Error, "the audit log cannot be read");
            ApiError::Audit
        }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::records::statistics::StatisticsRow;

    use super::*;

    #[test]
    fn a_line_is_what_spreadsheets_read() {
        let mut row = Usage::new(StatisticsRow::default(), false);
        row.principal = Some("token:a \"b\", c".to_owned());
        row.image = Some("library/python".to_owned());
        assert_eq!(line(&row), ",,,library/python,,\"token:a \"\"b\"\", c\",0,0,0,1970-01-01T00:00:00.000Z");
        let text = String::from_utf8(csv(&[row])).unwrap();
        assert_eq!((text.lines().count(), text.ends_with("\r\n")), (2, true));
    }
}
