//! Reports on past pulls: the adoption of hardened images, and which pulls a proposed rule would have affected.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{Stream, StreamExt as _};
use roadstead_api::{
    Adoption, AdoptionQuery, DeniedImage, Puller, RuleTrial, RuleTrialQuery, Time, UsageFormat, csv, v1,
};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, Registry};
use roadstead_proto::configuration::rule::{Effect, Rule, RulesError};
use roadstead_proto::day::Day;
use roadstead_proto::records::checks::CHECKS_KEPT;
use roadstead_proto::records::statistics::{PullersQuery, Series, StatisticsQuery};
use roadstead_proto::text::counted;

use super::pullers::pullers;
use crate::adoption::report::AdoptionReport;
use crate::adoption::rules;
use crate::adoption::weeks::{self, WEEK_DAYS, WeekOfPulls};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::report_cache::{ComputedReport, CountSource};
use crate::router::Route;
use crate::rules::completion::RuleCheck;
use crate::rules::trial::RuleTrialReport;
use crate::v1::policy::rules::check_registry;

const WEEKS_DEFAULT: u32 = 4;
const WEEKS_MAX: u32 = 53;
/// How many statistics queries one report runs concurrently. Each query covers one week.
const QUERIES_AT_ONCE: usize = 4;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::with(v1::TRY_RULE, try_rule),
        Route::with(v1::TRY_GROUP_RULE, try_group_rule),
        Route::with(v1::SHOW_ADOPTION, show),
    ]
}

async fn show(call: ReportCall, query: AdoptionQuery) -> Result<Reply, ApiError> {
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
    let count = || count(call.clone(), configuration, group, registry, days);
    let key = (group, registry, days);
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
    registry: Option<u64>,
    days: u32,
) -> Result<ComputedReport<Adoption>, ApiError> {
    call.common.snapshots.wait_for(configuration.revision).await;
    let mut report = AdoptionReport::new(&call.services.hardened_tags, &configuration, &call.snapshot(), group);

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
    rules::add(&mut adoption, &call.snapshot(), call.now()).await;
    let principals: usize = adoption.images.iter().map(|image| 1 + image.principals.len()).sum();
    let rows = principals + (1 + adoption.teams.len()) * adoption.weeks.len();
    Ok(ComputedReport { is_provisional: adoption.unchecked_images > 0, result: Arc::new(adoption), rows_read, rows })
}

async fn try_rule(call: ReportCall, query: RuleTrialQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let upstream = call.upstream(&configuration, call.id())?;
    let group = (!call.is_admin()).then_some(upstream.group);
    let report = RuleTrialReport::new(&configuration, &upstream, &parse_rule(&query)?);
    let trial = run_trial(&call, &query, group, report).await?;
    Reply::json(&RuleTrial { has_other_groups: group.is_some() && configuration.is_shared(&upstream), ..trial })
}

async fn try_group_rule(call: ReportCall, query: RuleTrialQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration)?;
    let rule = parse_rule(&query)?;
    check_registry(&configuration, group.id, &rule)?;

    call.common.snapshots.wait_for(configuration.revision).await;
    let snapshot = call.snapshot();
    let holds_in = |registry_row: &&Registry| {
        registry_row.group == group.id && rule.registry.as_ref().is_none_or(|only| *only == registry_row.name)
    };
    let registries = configuration
        .registries
        .iter()
        .filter(holds_in)
        .filter_map(|registry_row| snapshot.registries.get(&registry_row.id));
    let check = RuleCheck { call: &call, snapshot: &snapshot, registries: registries.collect() };
    let rule = check.complete(rule).await?;

    let unchecked = unchecked_tags(&call, &configuration, group.id, &rule).await?;
    let report = RuleTrialReport::of_group(&configuration, &group, &rule, unchecked, call.now());
    let mut trial = run_trial(&call, &query, Some(group.id), report).await?;
    trial.doubts.extend(check.doubts(&rule, &trial.refused).await);

    if trial.images > 0 && rule.is_in_force(call.now()) {
        trial.doubts.extend(images_refused(&rule, &trial));
        trial.doubts.extend(images_held(&call, &configuration, &group, &rule, &trial).await);
    }
    Reply::json(&trial)
}

/// The sentence for a rule that refuses images in use which it does not name.
fn images_refused(rule: &Rule, trial: &RuleTrial) -> Option<String> {
    if rule.check.is_some() {
        return Some(format!(
            "The check is missing for {} in use, whose pulls would be refused at once. With `from DATE`, workers check them first.",
            counted(trial.images, "image")
        ));
    }
    if rule.effect != Effect::Deny || !rule.image.as_str().contains('*') {
        return None;
    }

    let example = trial.refused.first()?;
    Some(refusal(trial.images, &example.image))
}

fn refusal(images: u64, example: &str) -> String {
    let images = counted(images, "image");
    format!("It would refuse {images} in use at once, such as {example}. With `from DATE`, it warns until then.")
}

/// The full names and tags whose last pulled digest has not passed the check of a rule.
async fn unchecked_tags(
    call: &ReportCall,
    configuration: &Configuration,
    group: GroupId,
    rule: &Rule,
) -> Result<HashSet<(String, Option<String>)>, ApiError> {
    let Some(check) = &rule.check else { return Ok(HashSet::new()) };
    let passes = configuration
        .verdicts
        .iter()
        .filter(|verdict| verdict.group == Some(group) && verdict.check.as_ref() == Some(check));
    let passes: HashSet<_> =
        passes.map(|verdict| (verdict.name.clone().unwrap_or_default(), verdict.digest.to_string())).collect();

    let is_unchecked = |last: &Puller| !passes.contains(&(last.name.clone(), last.digest.clone()));
    let pulled = pulls_by_tag(call, configuration, group).await?.into_iter();
    Ok(pulled.filter(|(_, pulls)| pulls.last().is_some_and(is_unchecked)).map(|(image, _)| image).collect())
}

/// Names the images in use that a new cooldown would hold, because clients first got them within its delay. A strict
/// cooldown refuses a name that has no older image. Otherwise the tag goes back to an earlier image, if it has one.
async fn images_held(
    call: &ReportCall,
    configuration: &Configuration,
    group: &Group,
    rule: &Rule,
    trial: &RuleTrial,
) -> Vec<String> {
    let Some(delay) = rule.delay else { return Vec::new() };
    let as_long = group.rules.filtered(|old| old.has_subject_of(rule) && old.delay >= rule.delay).to_vec();
    let begins_to_refuse = rule.strict && !as_long.iter().any(|old| old.strict);

    let pulled = pulls_by_tag(call, configuration, group.id).await.unwrap_or_default();
    let (mut refused, mut set_back) = (BTreeSet::new(), BTreeSet::new());
    for DeniedImage { image, tag, .. } in &trial.refused {
        let Some(pulls @ [.., last]) = pulled.get(&(image.clone(), tag.clone())).map(Vec::as_slice) else { continue };
        let is_new = |time: &_| *time >= call.now().before(delay);

        let first_pull = |puller: &Puller| Time::parse(puller.first_at.as_str());
        let first_of_last = pulls.iter().filter(|puller| puller.digest == last.digest).filter_map(first_pull).min();
        let first_of_others = pulls.iter().filter(|puller| puller.digest != last.digest).filter_map(first_pull).min();
        let Some(first_of_last) = first_of_last.filter(is_new) else { continue };

        let name = match tag {
            Some(tag) => format!("{image}:{tag}"),
            None => format!("{image}@{}", last.digest),
        };
        if begins_to_refuse && (tag.is_none() || first_of_others.as_ref().is_none_or(is_new)) {
            refused.insert(name);
        } else if as_long.is_empty() && tag.is_some() && first_of_others.is_some_and(|other| other <= first_of_last) {
            set_back.insert(name);
        }
    }

    let refused = refused.first().map(|example| refusal(refused.len() as u64, example));
    let set_back = set_back.first().map(|example| {
        let tags = counted(set_back.len() as u64, "tag");
        format!("It would set {tags} back to an earlier image at once, such as {example}.")
    });
    refused.into_iter().chain(set_back).collect()
}

/// The group's recent pulls of each full name and tag, the oldest first.
async fn pulls_by_tag(
    call: &ReportCall,
    configuration: &Configuration,
    group: GroupId,
) -> Result<HashMap<(String, Option<String>), Vec<Puller>>, ApiError> {
    let from = call.now().before(CHECKS_KEPT).0;
    let search = PullersQuery { group: Some(group.0), from, to: u64::MAX, ..PullersQuery::default() };
    let mut pulled = pullers(call, configuration, &[], search).await?.pullers;
    pulled.sort_by(|a, b| a.last_at.as_str().cmp(b.last_at.as_str()));

    let mut by_tag = HashMap::<_, Vec<_>>::new();
    for puller in pulled {
        let by_digest = puller.tags.is_empty().then_some(None);
        for tag in puller.tags.iter().cloned().map(Some).chain(by_digest) {
            by_tag.entry((puller.name.clone(), tag)).or_default().push(puller.clone());
        }
    }
    Ok(by_tag)
}

fn parse_rule(query: &RuleTrialQuery) -> Result<Rule, ApiError> {
    query.rule.parse().map_err(|error| ApiError::field("rule", error))
}

/// Evaluates a proposed rule against the past pulls of a group, or of all groups, without applying it.
async fn run_trial(
    call: &ReportCall,
    query: &RuleTrialQuery,
    group: Option<GroupId>,
    report: Result<RuleTrialReport<'_>, RulesError>,
) -> Result<RuleTrial, ApiError> {
    let days = within("days", query.days, WEEKS_DEFAULT * WEEK_DAYS, WEEKS_MAX * WEEK_DAYS)?;
    let mut report = report.map_err(|error| ApiError::field("rules", error))?;

    let _slot = call.services.usage_reports.take(&call.caller.group).await;
    let mut weeks = read_weeks(call, Series::Images, group, None, days).await;
    while let Some(week) = weeks.next().await {
        report.add(week.ok()).await;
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
    registry: Option<u64>,
    days: u32,
) -> impl Stream<Item = Result<WeekOfPulls, ApiError>> + Unpin {
    let statistics = &call.services.statistics;
    statistics.flush().await;

    let read_week = move |(from, to): (Day, Day)| async move {
        let query = StatisticsQuery {
            group: group.map(|group| group.0),
            registry,
            by_group: true,
            by_registry: true,
            by_upstream: true,
            by_image: true,
            by_account: true,
            most_pulled_first: true,
            ..StatisticsQuery::total(series, from.start(), to.after(1).start())
        };
        let page = statistics.read(call.caller.group, &query).await?;
        Ok(WeekOfPulls::new(from, to, page))
    };

    let weeks = weeks::weeks(Day::of(call.now()), days);
    futures::stream::iter(weeks).map(read_week).buffered(QUERIES_AT_ONCE).boxed()
}

fn to_csv(adoption: &Adoption) -> String {
    let mut text = "group_id,upstream_id,image,tag,counterpart_upstream_id,counterpart_image,counterpart_tag,team,principal,pulls,\
                    last_pulled_at,refused,registry_id,counterpart_is_newer,rule,rule_from,name,counterpart_name\r\n"
        .to_owned();
    for image in &adoption.images {
        for puller in &image.principals {
            text += &csv::line(&[
                &image.group_id,
                &image.upstream_id,
                &image.image,
                &image.tag.as_deref().unwrap_or_default(),
                &image.counterpart.upstream_id,
                &image.counterpart.image,
                &image.counterpart.tag,
                &puller.team,
                &puller.principal,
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
