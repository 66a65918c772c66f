//! Reports on past pulls: the adoption of hardened images (AD1), and what a rule would have refused (RU3).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{Stream, StreamExt as _};
use roadstead_proto::clock::Clock as _;
use roadstead_proto::domain::configuration::Configuration;
use roadstead_proto::domain::daily::Day;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::principal::Role;
use roadstead_proto::domain::query::{Grouping, UsageQuery};
use roadstead_proto::domain::registry::{GroupId, RegistryId};
use roadstead_proto::domain::rule::Rule;

use super::audit::{answered, quoted};
use super::listed_group;
use crate::adoption::pulls::{self, WEEK_DAYS, WeekOfPulls};
use crate::adoption::report::AdoptionReport;
use crate::adoption::rule_trial::RuleTrialReport;
use crate::api::{Adoption, AdoptionQuery, RuleTrial, RuleTrialQuery, UsageFormat};
use crate::manage::endpoint::Endpoint;
use crate::manage::error::ApiError;
use crate::manage::kept_counts::{Count, CountSource};
use crate::manage::reply::Reply;
use crate::manage::request::Call;
use crate::manage::serve::Route;

const WEEKS_DEFAULT: u32 = 4;
const WEEKS_MAX: u32 = 53;
/// Weeks that one report reads at the same time.
const QUERIES_AT_ONCE: usize = 4;

pub(super) fn routes() -> Vec<Route> {
    let adoption = Endpoint::get("AD1", "/api/v1/adoption", "Show how many pulls use hardened images");
    let adoption = Endpoint { media_types: &["application/json", "text/csv"], ..adoption };
    let trial = Endpoint::get("RU3", "/api/v1/upstreams/{id}/rules/trial", "Show what a rule would have refused");
    vec![
        Route::with(adoption.may_miss().answers::<Adoption>(), show),
        Route::with(trial.answers::<RuleTrial>(), try_rule),
    ]
}

async fn show(call: Call, query: AdoptionQuery) -> Result<Reply, ApiError> {
    // Read before the configuration, so that a report from an older one is not kept as current.
    let source = CountSource { changes: call.manage.changes.load(Ordering::Relaxed), entries: Vec::new() };
    let configuration = call.configuration().await?;
    let mut group = listed_group(&call, &configuration, query.group_id.as_ref())?;
    let registries = match query.registry_id {
        Some(id) => {
            let registry = call.registry(&configuration, id)?;
            if *group.get_or_insert(registry.group) != registry.group {
                return Err(ApiError::NotFound);
            }
            Some(vec![registry.id])
        }
        None => registries_of(&configuration, group),
    };
    let days = within("weeks", query.weeks, WEEKS_DEFAULT, WEEKS_MAX)? * WEEK_DAYS;
    let count = || count(call.clone(), configuration, group, registries, days);
    let key = (group, query.registry_id, days);
    let adoption = call.manage.adoption_reports.get(key, source, call.caller.group, count, call.until_end()).await?;
    if query.format == Some(UsageFormat::Csv) {
        return Ok(Reply::text(csv(&adoption).into_bytes(), "text/csv; charset=utf-8"));
    }
    Reply::json(&*adoption)
}

async fn count(
    call: Call,
    configuration: Configuration,
    group: Option<GroupId>,
    registries: Option<Vec<RegistryId>>,
    days: u32,
) -> Result<Count<Adoption>, ApiError> {
    let manage = &call.manage;
    manage.snapshots.wait_for(configuration.revision).await;
    let mut report = AdoptionReport::new(&manage.hardened_tags, &configuration, &manage.snapshots.current(), group);
    let mut weeks = read_weeks(&call, &configuration, registries, days).await;
    let mut rows_read = 0;
    while let Some(week) = weeks.next().await {
        let week = week?;
        rows_read += week.pulls.len();
        report.add(week).await;
    }
    let adoption = report.finish();
    let principals: usize = adoption.images.iter().map(|image| 1 + image.principals.len()).sum();
    let rows = principals + (1 + adoption.teams.len()) * adoption.weeks.len();
    Ok(Count { is_provisional: adoption.unchecked_images > 0, result: Arc::new(adoption), rows_read, rows })
}

async fn try_rule(call: Call, query: RuleTrialQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let upstream = call.upstream(&configuration, call.id())?;
    let rule: Rule = query.rule.parse().map_err(|error| ApiError::field("rule", error))?;
    let days = within("days", query.days, WEEKS_DEFAULT * WEEK_DAYS, WEEKS_MAX * WEEK_DAYS)?;
    let mut report = RuleTrialReport::new(&upstream, rule).map_err(|error| ApiError::field("rules", error))?;
    let registries = registries_of(&configuration, (call.caller.role != Role::Admin).then_some(upstream.group));
    let has_other_groups = registries.as_ref().is_some_and(|own| {
        configuration.links.iter().any(|link| link.upstream == upstream.id && !own.contains(&link.registry))
    });
    let _slot = call.manage.usage_reports.take(&call.caller.group).await;
    let mut weeks = read_weeks(&call, &configuration, registries, days).await;
    while let Some(week) = weeks.next().await {
        report.add(week?);
    }
    Reply::json(&report.finish(days, has_other_groups))
}

fn within(name: &'static str, number: Option<u64>, default: u32, most: u32) -> Result<u32, ApiError> {
    let number = u32::try_from(number.unwrap_or(default.into())).ok().filter(|number| (1..=most).contains(number));
    number.ok_or_else(|| ApiError::field(name, format_args!("must be 1 to {most}")))
}

/// `None` stands for all groups, and for all registries.
pub(super) fn registries_of(configuration: &Configuration, group: Option<GroupId>) -> Option<Vec<RegistryId>> {
    let group = group?;
    Some(
        configuration
            .registries
            .iter()
            .filter(|registry| registry.group == group)
            .map(|registry| registry.id)
            .collect(),
    )
}

/// The pulls of the last days, the newest week first. One query per week stays within the limit on scanned rows.
pub(super) async fn read_weeks<'a>(
    call: &'a Call,
    configuration: &'a Configuration,
    registries: Option<Vec<RegistryId>>,
    days: u32,
) -> impl Stream<Item = Result<WeekOfPulls, ApiError>> + Unpin + 'a {
    call.manage.daily_usage.flush(&call.manage.meta).await;
    let today = Day::of(call.manage.clock.now());
    let query = |(from, to): (Day, Day)| UsageQuery {
        from,
        to,
        registries: registries.clone(),
        image: None,
        group_by: Some(Grouping::ImageAndPrincipal),
        page: 1,
        per_page: limits::USAGE_SUMS_MAX,
    };
    let weeks = pulls::weeks(today, days).into_iter().map(|week| read_week(call, configuration, query(week)));
    futures::stream::iter(weeks.collect::<Vec<_>>()).buffered(QUERIES_AT_ONCE).boxed()
}

async fn read_week(call: &Call, configuration: &Configuration, query: UsageQuery) -> Result<WeekOfPulls, ApiError> {
    let page = answered(call, &query).await?;
    let group_of = |id| {
        let at = configuration.registries.binary_search_by_key(&id, |registry| registry.id).ok()?;
        Some(configuration.registries[at].group)
    };
    Ok(WeekOfPulls::new(query.from, query.to, page, group_of))
}

fn csv(adoption: &Adoption) -> String {
    let mut text = "group_id,upstream_id,image,tag,counterpart_upstream_id,counterpart_image,counterpart_tag,team,principal,pulls,\
                    last_pulled_at\r\n"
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
            ];
            text.push_str(&fields.join(","));
            text.push_str("\r\n");
        }
    }
    text
}
