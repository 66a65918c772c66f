//! The report on the adoption of hardened images.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{Stream, StreamExt as _};
use http::HeaderValue;
use roadstead_api::{Adoption, AdoptionQuery, Coverage, UsageFormat, csv, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::day::Day;
use roadstead_proto::records::marks::ONGOING;
use roadstead_proto::records::statistics::Series;
use roadstead_proto::time::Timestamp;

use super::usage::INCOMPLETE;
use crate::adoption::report::AdoptionReport;
use crate::adoption::rules;
use crate::adoption::weeks::{self, PullFilter, WEEK_DAYS, WeekOfPulls};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::reply::{CsvExport, Reply};
use crate::report_cache::{ComputedReport, CountSource};
use crate::router::Route;

pub(crate) const WEEKS_DEFAULT: u32 = 4;
pub(crate) const WEEKS_MAX: u32 = 53;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_ADOPTION, show)]
}

async fn show(call: ReportCall, query: AdoptionQuery) -> Result<Reply<Adoption>, ApiError> {
    // The cached report is labelled with the number of configuration changes so far. That number must be read before
    // the configuration. Otherwise a change between the two reads would make an outdated report look current.
    let source = CountSource { changes: call.common.changes.load(Ordering::Relaxed), entries: Vec::new() };
    let configuration = call.configuration().await?;
    let mut group = call.listed_group(&configuration, query.group_id.as_ref())?;
    let registry = query.registry_id;
    if let Some(id) = registry {
        let owner = call.registry(&configuration, id)?.group;
        if *group.get_or_insert(owner) != owner {
            return Err(ApiError::NotFound);
        }
    }

    let days = within("weeks", query.weeks, WEEKS_DEFAULT, WEEKS_MAX)? * WEEK_DAYS;
    let count = || compute_report(call.clone(), configuration, group, registry, days);
    let key = (group, registry, days);
    let adoption = call.services.adoption_reports.get(key, source, call.caller.group, count, call.until_end()).await?;

    if query.format != Some(UsageFormat::Csv) {
        return Reply::json(&*adoption);
    }

    // An image whose counterpart is still unknown has no lines, so that also makes the export incomplete.
    let reply = Reply::csv(&*adoption);
    if adoption.is_conclusive() && adoption.coverage.gaps.is_empty() {
        return Ok(reply);
    }
    Ok(reply.with([(INCOMPLETE, HeaderValue::from_static("true"))].into_iter().collect()))
}

async fn compute_report(
    call: ReportCall,
    configuration: Arc<Configuration>,
    group: Option<GroupId>,
    registry: Option<u64>,
    days: u32,
) -> Result<ComputedReport<Adoption>, ApiError> {
    call.common.snapshots.wait_for(configuration.revision).await;
    let mut report = AdoptionReport::new(&call.services.hardened_tags, &configuration, &call.snapshot(), group);

    let coverage = coverage_of_days(&call, days).await;
    let filter = PullFilter { group, registry: registry.map(RegistryId), repository: None };
    let mut weeks = read_weeks(&call, Series::Images, filter, days).await;
    let mut rows_read = 0;
    while let Some(week) = weeks.next().await {
        let week = week?;
        rows_read += week.pulls.len();
        report.add(week).await;
    }

    let mut refused = read_weeks(&call, Series::RefusedImages, filter, days).await.enumerate();
    while let Some((position, week)) = refused.next().await {
        let week = week?;
        rows_read += week.pulls.len();
        report.add_refused(position, week).await;
    }

    let mut adoption = Adoption { coverage, ..report.finish() };
    rules::add(&mut adoption, &call.snapshot(), call.now()).await;
    let pullers: usize = adoption.images.iter().map(|image| 1 + image.pullers.len()).sum();
    let rows = pullers + (1 + adoption.teams.len()) * adoption.weeks.len();
    Ok(ComputedReport { is_provisional: adoption.unchecked_images > 0, result: Arc::new(adoption), rows_read, rows })
}

pub(crate) fn within(name: &'static str, number: Option<u64>, default: u32, most: u32) -> Result<u32, ApiError> {
    let number = u32::try_from(number.unwrap_or(default.into())).ok().filter(|number| (1..=most).contains(number));
    number.ok_or_else(|| ApiError::field(name, format_args!("must be 1 to {most}")))
}

/// When the last `days` days have begun. Today is one of them.
pub(crate) fn start_of_days(call: &ReportCall, days: u32) -> Timestamp {
    Day::of(call.now()).before(days.saturating_sub(1)).start()
}

/// What the statistics of the last `days` days lack. Call it before reading them.
pub(crate) async fn coverage_of_days(call: &ReportCall, days: u32) -> Coverage {
    Coverage::from(&call.common.completeness.of_counts(start_of_days(call, days)..ONGOING).await)
}

/// Reads the pulls of the last `days` days, the newest week first.
pub(crate) async fn read_weeks<'a>(
    call: &'a ReportCall,
    series: Series,
    filter: PullFilter<'a>,
    days: u32,
) -> impl Stream<Item = Result<WeekOfPulls, ApiError>> + Unpin {
    let today = Day::of(call.now());
    let read = weeks::read(&call.services.statistics, call.caller.group, series, filter, today, days).await;
    read.map(|week| week.map_err(ApiError::from))
}

impl CsvExport for Adoption {
    fn export(&self) -> String {
        let mut text =
            "group_id,upstream_id,image,tag,counterpart_upstream_id,counterpart_image,counterpart_tag,team,who,pulls,\
                    last_pulled_at,refused,registry_id,counterpart_is_newer,rule,rule_from,name,counterpart_name\r\n"
                .to_owned();
        for image in &self.images {
            for puller in &image.pullers {
                text += &csv::line(&[
                    &image.group_id,
                    &image.upstream_id,
                    &image.image,
                    &csv::name(image.tag.as_deref().unwrap_or_default()),
                    &image.counterpart.upstream_id,
                    &image.counterpart.image,
                    &csv::name(&image.counterpart.tag),
                    &csv::name(&puller.team),
                    &puller.who,
                    &puller.pulls,
                    &puller.last_pulled_at,
                    &puller.refused,
                    &image.registry_id,
                    &image.counterpart.is_newer,
                    &puller.rule.as_ref().map(|rule| rule.effect.to_string()).unwrap_or_default(),
                    &puller.rule.as_ref().and_then(|rule| Some(rule.from.as_ref()?.to_string())).unwrap_or_default(),
                    &image.name,
                    &image.counterpart.name,
                ]);
            }
        }
        text
    }
}
