//! Reports on past pulls: the adoption of hardened images (AD1), and the trial of a rule (RU3, RU5).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{Stream, StreamExt as _};
use roadstead_api::{Adoption, AdoptionQuery, RuleTrialQuery, UsageFormat, v1};
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::rule::Rule;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::day::Day;
use roadstead_proto::records::statistics::{Series, StatisticsQuery};

use super::usage::quoted;
use crate::adoption::report::AdoptionReport;
use crate::adoption::rule_trial::RuleTrialReport;
use crate::adoption::rules;
use crate::adoption::weeks::{self, WEEK_DAYS, WeekOfPulls};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::report_cache::{Count, CountSource};
use crate::router::Route;
use crate::v1::listed_group;

const WEEKS_DEFAULT: u32 = 4;
const WEEKS_MAX: u32 = 53;
/// Weeks that one report reads at the same time.
const QUERIES_AT_ONCE: usize = 4;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::with(v1::TRY_RULE, try_rule),
        Route::with(v1::TRY_REGISTRY_RULE, try_registry_rule),
        Route::with(v1::SHOW_ADOPTION, show),
    ]
}

async fn show(call: ReportCall, query: AdoptionQuery) -> Result<Reply, ApiError> {
    // Read before the configuration, so that a report from an older one is not kept as current.
    let source = CountSource { changes: call.common.changes.load(Ordering::Relaxed), entries: Vec::new() };
    let configuration = call.configuration().await?;
    let mut group = listed_group(&call, &configuration, query.group_id.as_ref())?;
    let registry = query.registry_id.map(|id| call.registry(&configuration, id)).transpose()?;
    if registry.as_ref().is_some_and(|registry| *group.get_or_insert(registry.group) != registry.group) {
        return Err(ApiError::NotFound);
    }
    let registry = registry.map(|registry| registry.id);
    let days = within("weeks", query.weeks, WEEKS_DEFAULT, WEEKS_MAX)? * WEEK_DAYS;
    let count = || count(call.clone(), configuration, group, registry, days);
    let key = (group, query.registry_id, days);
    let adoption = call.services.adoption_reports.get(key, source, call.caller.group, count, call.until_end()).await?;
    if query.format == Some(UsageFormat::Csv) {
        return Ok(Reply::text(csv(&adoption).into_bytes(), "text/csv; charset=utf-8"));
    }
    Reply::json(&*adoption)
}

async fn count(
    call: ReportCall,
    configuration: Configuration,
    group: Option<GroupId>,
    registry: Option<RegistryId>,
    days: u32,
) -> Result<Count<Adoption>, ApiError> {
    call.common.snapshots.wait_for(configuration.revision).await;
    let mut report =
        AdoptionReport::new(&call.services.hardened_tags, &configuration, &call.common.snapshots.current(), group);
    let mut weeks = read_weeks(&call, Series::Images, group, registry, days).await;
    let mut rows_read = 0;
    while let Some(week) = weeks.next().await {
        let week = week?;
        rows_read += week.pulls.len();
        report.add(week).await;
    }
    let mut refused = read_weeks(&call, Series::RefusedImages, group, registry, days).await.enumerate();
    while let Some((position, week)) = refused.next().await {
        let week = week?;
        rows_read += week.pulls.len();
        report.add_refused(position, week).await;
    }
    let mut adoption = report.finish();
    rules::add(&mut adoption, &call.common.snapshots.current(), call.common.clock.now()).await;
    let principals: usize = adoption.images.iter().map(|image| 1 + image.principals.len()).sum();
    let rows = principals + (1 + adoption.teams.len()) * adoption.weeks.len();
    Ok(Count { is_provisional: adoption.unchecked_images > 0, result: Arc::new(adoption), rows_read, rows })
}

async fn try_rule(call: ReportCall, query: RuleTrialQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let upstream = call.upstream(&configuration, call.id())?;
    let rule: Rule = query.rule.parse().map_err(|error| ApiError::field("rule", error))?;
    let days = within("days", query.days, WEEKS_DEFAULT * WEEK_DAYS, WEEKS_MAX * WEEK_DAYS)?;
    let report = RuleTrialReport::new(&upstream, rule).map_err(|error| ApiError::field("rules", error))?;
    let group = (call.caller.role != Role::Admin).then_some(upstream.group);
    let is_of_other_group = |id| {
        configuration
            .registries
            .iter()
            .any(|registry| registry.id == id && group.is_some_and(|own| own != registry.group))
    };
    let has_other_groups =
        configuration.links.iter().any(|link| link.upstream == upstream.id && is_of_other_group(link.registry));
    Reply::json(&with_pulls(&call, report, group, None, days).await?.finish(days, has_other_groups))
}

async fn try_registry_rule(call: ReportCall, query: RuleTrialQuery) -> Result<Reply, ApiError> {
    let registry = call.registry(&call.configuration().await?, call.id())?;
    let rule: Rule = query.rule.parse().map_err(|error| ApiError::field("rule", error))?;
    let days = within("days", query.days, WEEKS_DEFAULT * WEEK_DAYS, WEEKS_MAX * WEEK_DAYS)?;
    let report = RuleTrialReport::of_registry(&registry, rule, call.common.clock.now());
    let report = report.map_err(|error| ApiError::field("rules", error))?;
    Reply::json(&with_pulls(&call, report, Some(registry.group), Some(registry.id), days).await?.finish(days, false))
}

async fn with_pulls(
    call: &ReportCall,
    mut report: RuleTrialReport,
    group: Option<GroupId>,
    registry: Option<RegistryId>,
    days: u32,
) -> Result<RuleTrialReport, ApiError> {
    let _slot = call.services.usage_reports.take(&call.caller.group).await;
    let mut weeks = read_weeks(call, Series::Images, group, registry, days).await;
    while let Some(week) = weeks.next().await {
        report.add(week?).await;
    }
    Ok(report)
}

fn within(name: &'static str, number: Option<u64>, default: u32, most: u32) -> Result<u32, ApiError> {
    let number = u32::try_from(number.unwrap_or(default.into())).ok().filter(|number| (1..=most).contains(number));
    number.ok_or_else(|| ApiError::field(name, format_args!("must be 1 to {most}")))
}

/// The pulls of the last days, the newest week first. One query per week stays within the limit on scanned rows.
pub(super) async fn read_weeks(
    call: &ReportCall,
    series: Series,
    group: Option<GroupId>,
    registry: Option<RegistryId>,
    days: u32,
) -> impl Stream<Item = Result<WeekOfPulls, ApiError>> + Unpin {
    let statistics = &call.services.statistics;
    statistics.flush().await;
    let read_week = move |(from, to): (Day, Day)| async move {
        let query = StatisticsQuery {
            group: group.map(|group| group.0),
            registry: registry.map(|registry| registry.0),
            by_group: true,
            by_registry: true,
            by_upstream: true,
            by_image: true,
            by_account: true,
            most_pulled_first: true,
            ..StatisticsQuery::total(series, from.start(), to.after(1).start())
        };
        Ok(WeekOfPulls::new(from, to, statistics.read(call.caller.group, &query).await?))
    };
    let weeks = weeks::weeks(Day::of(call.common.clock.now()), days);
    futures::stream::iter(weeks).map(read_week).buffered(QUERIES_AT_ONCE).boxed()
}

fn csv(adoption: &Adoption) -> String {
    let mut text = "group_id,upstream_id,image,tag,counterpart_upstream_id,counterpart_image,counterpart_tag,team,principal,pulls,\
                    last_pulled_at,refused,registry_id,counterpart_is_newer,rule,rule_from\r\n"
        .to_owned();
    for image in &adoption.images {
        for one in &image.principals {
            let fields = [
                image.group_id.to_string(),
                image.upstream_id.to_string(),
                image.image.clone(),
                image.tag.clone().unwrap_or_default(),
                image.counterpart.upstream_id.to_string(),
                image.counterpart.image.clone(),
                image.counterpart.tag.clone(),
                // A job chooses the name of its project, and spreadsheets evaluate a cell that begins with one of these.
                quoted(one.team.trim_start_matches(['=', '+', '-', '@', ' '])),
                quoted(&one.principal),
                one.pulls.to_string(),
                one.last_pulled_at.to_string(),
                one.refused.to_string(),
                image.registry_id.to_string(),
                image.counterpart.is_newer.to_string(),
                one.rule.as_ref().map(|rule| rule.effect.to_string()).unwrap_or_default(),
                one.rule.as_ref().and_then(|rule| Some(rule.from.as_ref()?.to_string())).unwrap_or_default(),
            ];
            text.push_str(&fields.join(","));
            text.push_str("\r\n");
        }
    }
    text
}
