//! Reports on past pulls: the adoption of hardened images, and which pulls a proposed rule would have affected.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{Stream, StreamExt as _};
use roadstead_api::{Adoption, AdoptionQuery, RuleTrial, RuleTrialQuery, UsageFormat, csv, v1};
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::rule::{Rule, RulesError};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::day::Day;
use roadstead_proto::records::statistics::{Series, StatisticsQuery};

use crate::adoption::report::AdoptionReport;
use crate::adoption::rules;
use crate::adoption::weeks::{self, WEEK_DAYS, WeekOfPulls};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::report_cache::{Count, CountSource};
use crate::router::Route;
use crate::rule_trial::RuleTrialReport;
use crate::v1::listed_group;

const WEEKS_DEFAULT: u32 = 4;
const WEEKS_MAX: u32 = 53;
/// How many statistics queries one report runs concurrently. Each query covers one week.
const QUERIES_AT_ONCE: usize = 4;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::with(v1::TRY_RULE, try_rule),
        Route::with(v1::TRY_REGISTRY_RULE, try_registry_rule),
        Route::with(v1::SHOW_ADOPTION, show),
    ]
}

async fn show(call: ReportCall, query: AdoptionQuery) -> Result<Reply, ApiError> {
    // The cached report is labelled with the number of configuration changes so far. That number must be read before
    // the configuration. Otherwise a change between the two reads would make an outdated report look current.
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
        return Ok(Reply::new(to_csv(&adoption), csv::MEDIA_TYPE));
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
    let group = (call.caller.role != Role::Admin).then_some(upstream.group);
    let trial = run_trial(&call, query, group, None, |rule| RuleTrialReport::new(&upstream, rule)).await?;
    Reply::json(&RuleTrial { has_other_groups: group.is_some() && configuration.is_shared(&upstream), ..trial })
}

async fn try_registry_rule(call: ReportCall, query: RuleTrialQuery) -> Result<Reply, ApiError> {
    let registry = call.registry_in_path().await?;
    let start = |rule| RuleTrialReport::of_registry(&registry, rule, call.common.clock.now());
    Reply::json(&run_trial(&call, query, Some(registry.group), Some(registry.id), start).await?)
}

/// Evaluates the proposed rule in `query` against the past pulls of a group or a registry, without applying it.
async fn run_trial(
    call: &ReportCall,
    query: RuleTrialQuery,
    group: Option<GroupId>,
    registry: Option<RegistryId>,
    start: impl FnOnce(Rule) -> Result<RuleTrialReport, RulesError>,
) -> Result<RuleTrial, ApiError> {
    let rule: Rule = query.rule.parse().map_err(|error| ApiError::field("rule", error))?;
    let days = within("days", query.days, WEEKS_DEFAULT * WEEK_DAYS, WEEKS_MAX * WEEK_DAYS)?;
    let mut report = start(rule).map_err(|error| ApiError::field("rules", error))?;
    let _slot = call.services.usage_reports.take(&call.caller.group).await;
    let mut weeks = read_weeks(call, Series::Images, group, registry, days).await;
    while let Some(week) = weeks.next().await {
        report.add(week?).await;
    }
    Ok(report.finish(days))
}

fn within(name: &'static str, number: Option<u64>, default: u32, most: u32) -> Result<u32, ApiError> {
    let number = u32::try_from(number.unwrap_or(default.into())).ok().filter(|number| (1..=most).contains(number));
    number.ok_or_else(|| ApiError::field(name, format_args!("must be 1 to {most}")))
}

/// Reads the pulls of the last `days` days, the newest week first. Each week is a separate query, so that no query
/// exceeds the limit on scanned rows.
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

fn to_csv(adoption: &Adoption) -> String {
    let mut text = "group_id,upstream_id,image,tag,counterpart_upstream_id,counterpart_image,counterpart_tag,team,principal,pulls,\
                    last_pulled_at,refused,registry_id,counterpart_is_newer,rule,rule_from\r\n"
        .to_owned();
    for image in &adoption.images {
        for one in &image.principals {
            text += &csv::line(&[
                &image.group_id,
                &image.upstream_id,
                &image.image,
                &image.tag.as_deref().unwrap_or_default(),
                &image.counterpart.upstream_id,
                &image.counterpart.image,
                &image.counterpart.tag,
                &one.team,
                &one.principal,
                &one.pulls,
                &one.last_pulled_at,
                &one.refused,
                &image.registry_id,
                &image.counterpart.is_newer,
                &one.rule.as_ref().map(|rule| rule.effect.to_string()).unwrap_or_default(),
                &one.rule.as_ref().and_then(|rule| Some(rule.from.as_ref()?.to_string())).unwrap_or_default(),
            ]);
        }
    }
    text
}
