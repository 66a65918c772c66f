//! Rule trials, which report the past pulls that a proposed rule would have affected.

use std::collections::{BTreeSet, HashMap, HashSet};

use futures::StreamExt as _;
use roadstead_api::{DeniedImage, Puller, RuleTrial, RuleTrialQuery, Time, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, Registry};
use roadstead_proto::configuration::rule::{Effect, Rule, RulesError};
use roadstead_proto::records::checks::CHECKS_KEPT;
use roadstead_proto::records::statistics::{PullersQuery, Series};
use roadstead_proto::text::counted;

use super::rules::check_registry;
use crate::adoption::weeks::WEEK_DAYS;
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::rules::completion::RuleCheck;
use crate::rules::trial::RuleTrialReport;
use crate::v1::reports::adoption::{WEEKS_DEFAULT, WEEKS_MAX, read_weeks, within};
use crate::v1::reports::pullers::pullers;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::with(v1::TRY_RULE, try_rule), Route::with(v1::TRY_GROUP_RULE, try_group_rule)]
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
