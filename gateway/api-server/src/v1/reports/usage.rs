//! Usage statistics as JSON and CSV: L2.

use http::header::HeaderName;
use http::{HeaderMap, HeaderValue};
use roadstead_api::{Usage, UsageFormat, UsageGrouping, UsageQuery, v1};
use roadstead_proto::limits;
use roadstead_proto::records::statistics::{Resolution, Series, StatisticsPage, StatisticsQuery};

use super::filters::{authorise, group, image, span};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::pagination::ListExtent;
use crate::reply::Reply;
use crate::router::Route;

/// Set if part of the usage data was not read.
const INCOMPLETE: HeaderName = HeaderName::from_static("x-incomplete");

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::with(v1::LIST_USAGE, usage)]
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
    let StatisticsPage { rows, has_next, is_cut } =
        call.services.statistics.read(call.caller.group, &statistics_query).await?;
    let rows: Vec<_> = rows.into_iter().map(|row| Usage::new(row, by_day)).collect();
    let reply = call.paged(page, &rows, ListExtent { has_next, total: None })?;
    let mut headers = HeaderMap::new();
    if is_cut {
        headers.insert(INCOMPLETE, HeaderValue::from_static("true"));
    }
    let reply = reply.with(headers);
    Ok(if is_csv { reply.instead(csv(&rows), "text/csv; charset=utf-8") } else { reply })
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
