//! Usage statistics as JSON and CSV.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use http::header::HeaderName;
use http::{HeaderMap, HeaderValue};
use roadstead_api::{INCOMPLETE_HEADER, Usage, UsageFormat, UsageGrouping, UsageQuery, csv, v1};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::filter::FilterHost;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::{Resolution, Series, StatisticsPage, StatisticsQuery, StatisticsRow};

use super::filters::{authorise, image, ordered_span};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::pagination::ListExtent;
use crate::reply::{self, CsvExport, Reply};
use crate::router::Route;

/// The response header that is set if a report is incomplete, because some data was not read or has a gap.
pub(super) const INCOMPLETE: HeaderName = HeaderName::from_static(INCOMPLETE_HEADER);

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_USAGE, usage)]
}

impl CsvExport for Vec<Usage> {
    fn export(&self) -> String {
        let number = |number: Option<u64>| number.map(|number| number.to_string()).unwrap_or_default();
        let mut text = "day,registry_id,upstream_id,image,tag,who,pulls,hits,bytes,last_pulled_at,name\r\n".to_owned();
        for row in self {
            text += &csv::line(&[
                &row.day.as_deref().unwrap_or_default(),
                &number(row.registry_id),
                &number(row.upstream_id),
                &row.image.as_deref().unwrap_or_default(),
                &row.tag.as_deref().unwrap_or_default(),
                &row.who.as_deref().unwrap_or_default(),
                &row.pulls,
                &row.hits,
                &row.bytes,
                &row.last_pulled_at,
                &row.name.as_deref().unwrap_or_default(),
            ]);
        }
        text
    }
}

async fn usage(call: ReportCall, query: UsageQuery) -> Result<Reply<Vec<Usage>>, ApiError> {
    let configuration = call.configuration_for_page().await?;
    let group = call.listed_group(&configuration, query.group_id.as_ref())?;
    authorise(&call, &configuration, query.registry_id, None)?;
    let (from, to) = ordered_span(&call, query.from.as_deref(), query.to.as_deref())?;

    let is_csv = query.format == Some(UsageFormat::Csv);
    let mut page = call.page;
    let has_field = |wanted: &str| call.fields.iter().any(|name| name == wanted);
    if is_csv && !has_field("per_page") {
        page.per_page = limits::STATISTICS_PER_PAGE_MAX;
    }

    let keeps = |field| query.group_by.is_none_or(|group_by| group_by == field);
    let by_day = keeps(UsageGrouping::Day);
    let snapshot = call.snapshot();
    let image = image(&call, query.image.as_deref())?;
    let statistics_query = StatisticsQuery {
        resolution: if by_day { Resolution::Day } else { Resolution::Total },
        group,
        registry: query.registry_id.map(RegistryId),
        upstreams: upstreams_of(&snapshot, image.as_ref().and_then(|filter| filter.host.as_ref())),
        image: image.as_ref().map(|filter| filter.as_str().to_owned()),
        by_registry: keeps(UsageGrouping::Image),
        by_upstream: keeps(UsageGrouping::Image),
        by_image: keeps(UsageGrouping::Image),
        by_account: keeps(UsageGrouping::Who),
        most_pulled_first: !by_day,
        offset: page.page.saturating_sub(1).saturating_mul(page.per_page),
        limit: page.per_page,
        ..StatisticsQuery::total(Series::Images, from, to)
    };

    let has_gaps = !call.common.completeness.of_counts(from..to).await.gaps.is_empty();
    if is_csv && !has_field("per_page") && !has_field("page") {
        return Ok(export(&call, &statistics_query, by_day).await?.with(incomplete_if(has_gaps)));
    }

    let StatisticsPage { rows, has_next, is_cut, .. } =
        call.services.statistics.read_page(call.caller.group, &statistics_query).await?;
    let rows = named(rows, by_day, &snapshot);

    let reply = if is_csv { Reply::csv(&rows) } else { Reply::json(&rows)? };
    let pagination = page.headers(ListExtent { has_next, total: None }, &call.base, &call.uri);
    Ok(reply.with(pagination).with(incomplete_if(is_cut || has_gaps)))
}

/// The upstreams whose statistics a host selects. An empty list selects all.
fn upstreams_of(snapshot: &Snapshot, host: Option<&FilterHost>) -> Vec<UpstreamId> {
    const NO_UPSTREAM: UpstreamId = UpstreamId(u64::MAX);
    match host {
        None => Vec::new(),
        Some(FilterHost::Upstream(host)) => {
            snapshot.upstreams().filter(|view| *view.host == **host).map(|view| view.upstream.id).collect()
        }
        Some(FilterHost::Other(_)) => vec![NO_UPSTREAM],
    }
}

/// Streams all rows as CSV.
async fn export(call: &ReportCall, query: &StatisticsQuery, has_day: bool) -> Result<Reply<Vec<Usage>>, ApiError> {
    let statistics = Arc::clone(&call.services.statistics);
    let mut report = statistics.report(call.caller.group, query).await?;
    let first = report.next_page(&statistics, limits::STATISTICS_PER_PAGE_MAX).await?;

    let is_marked_as_cut = first.is_cut;
    let others = stream::try_unfold((report, statistics), move |(mut report, statistics)| async move {
        let page = report.next_page(&statistics, limits::STATISTICS_PER_PAGE_MAX).await;
        let page = page.map_err(|_| "the metadata is unavailable".to_owned())?;
        if page.is_cut && !is_marked_as_cut {
            return Err("one day has too many rows; export each registry or group on its own".to_owned());
        }
        Ok((!page.rows.is_empty()).then_some((page.rows, (report, statistics))))
    });

    let snapshot = call.snapshot();
    let pages = stream::iter([Ok(first.rows)]).chain(others).map(move |rows| Ok(named(rows?, has_day, &snapshot)));
    Ok(reply::export::csv_pages(pages.boxed(), call.until_end()).with(incomplete_if(is_marked_as_cut)))
}

pub(super) fn incomplete_if(is_incomplete: bool) -> HeaderMap {
    is_incomplete.then(|| (INCOMPLETE, HeaderValue::from_static("true"))).into_iter().collect()
}

fn named(rows: Vec<StatisticsRow>, has_day: bool, snapshot: &Snapshot) -> Vec<Usage> {
    let full_name = |row: &Usage| {
        let view = snapshot.registries.get(&RegistryId(row.registry_id?))?.upstream(UpstreamId(row.upstream_id?))?;
        Some(format!("{}/{}", view.host, row.image.as_ref()?))
    };
    let with_name = |row: Usage| Usage { name: full_name(&row).or(row.image.clone()), ..row };
    rows.into_iter().map(|row| with_name(Usage::new(row, has_day))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_what_spreadsheets_read() {
        let mut row = Usage::new(StatisticsRow::default(), false);
        row.who = Some("token:a \"b\", c".to_owned());
        row.image = Some("library/python".to_owned());
        row.tag = Some("=1".to_owned());
        let line = ",,,library/python,'=1,\"token:a \"\"b\"\", c\",0,0,0,1970-01-01T00:00:00.000Z,\r\n";
        assert_eq!(vec![row].export().split_once("\r\n").unwrap().1, line);
    }
}
