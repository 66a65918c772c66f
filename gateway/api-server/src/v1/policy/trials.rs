//! Rule trials, which report the past pulls that a proposed rule would have affected.

use std::sync::Arc;

use futures::StreamExt as _;
use roadstead_api::{Coverage, GroupName, RuleTrial, RuleTrialQuery, v1};
use roadstead_metadata::snapshot::RegistryView;
use roadstead_proto::configuration::registry::{GroupId, Registry};
use roadstead_proto::configuration::rule::{Rule, RulesError};
use roadstead_proto::limits;
use roadstead_proto::records::statistics::Series;

use super::rules::check_registry;
use crate::adoption::weeks::{PullFilter, WEEK_DAYS};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::router::Route;
use crate::rules::admission_changes::admission_changes;
use crate::rules::completion::RuleCheck;
use crate::rules::trial::{RuleTrialReport, with_rule};
use crate::rules::{company, direct_pulls, team_case};
use crate::v1::reports::adoption::{WEEKS_DEFAULT, WEEKS_MAX, coverage_of_days, read_weeks, start_of_days, within};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::TRY_FILTER, try_rule), Route::new(v1::TRY_GROUP_RULE, try_group_rule)]
}

async fn try_rule(call: ReportCall, id: u64, query: RuleTrialQuery) -> Result<RuleTrial, ApiError> {
    let configuration = call.configuration().await?;
    let upstream = call.upstream(&configuration, id)?;
    let group = (!call.is_admin()).then_some(upstream.group);
    let report = RuleTrialReport::new(&configuration, &upstream, &parse_rule(&query)?);
    let (report, days, coverage) = read_pulls(&call, &query, group, report).await?;

    // The filter also applies to the clients of other groups, about which the caller must learn nothing.
    let has_other_groups = group.is_some() && configuration.is_shared(&upstream);
    Ok(RuleTrial { has_other_groups, ..report.finish(days, coverage) })
}

async fn try_group_rule(call: ReportCall, group_name: GroupName, query: RuleTrialQuery) -> Result<RuleTrial, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?;
    let rule = parse_rule(&query)?;
    check_registry(&configuration, group.id, &rule)?;
    team_case::check_rules(&configuration, &group, &rule.teams, call.is_admin())?;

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
    let binds_other_groups = company::binds_other_groups(&configuration, &group, &rule);
    let covers_all_groups = binds_other_groups && call.is_admin();
    let inherits = |view: &&Arc<RegistryView>| {
        covers_all_groups && view.registry.group != group.id && !view.policy.is_for_some(&rule)
    };
    let inheriting =
        configuration.registries.iter().filter_map(|row| snapshot.registries.get(&row.id)).filter(inherits);
    let check = RuleCheck {
        call: &call,
        snapshot: &snapshot,
        registries: registries.collect(),
        inheriting: inheriting.collect(),
    };
    let rule = check.complete(rule).await?;

    let after = with_rule(&configuration, group.id, &rule)?;
    let proposed = after.policies();
    let report = RuleTrialReport::of_group(&configuration, &proposed, &group, &rule, call.now());
    let only_group = (!covers_all_groups).then_some(group.id);
    let (mut report, days, coverage) = read_pulls(&call, &query, only_group, Ok(report)).await?;

    let direct = direct_pulls::read(&call, only_group, start_of_days(&call, days)).await;
    report.add_direct(direct, &snapshot, &proposed, &rule, call.now()).await;

    if rule.check.is_some() {
        let affected = admission_changes(&call, &snapshot, &proposed, &rule, &report).await?;
        report.retain(|image, account| affected.contains(&(image.clone(), account.to_owned())));
    }

    let mut trial = report.finish(days, coverage);
    if binds_other_groups {
        trial.notes.extend(company::notes(&configuration, &rule, &trial.refused, call.is_admin()));
    }
    trial.notes.extend(check.dormant_pin(&rule));

    // `apply` tries the rules that it has just stored, and examining one can mean reading the images of every group.
    let mut stored = group.rules.by_precedence().iter().map(|entry| &entry.rule);
    let is_stored = stored.any(|other| other.has_subject_of(&rule) && other.to_string() == trial.rule);
    let examination = async {
        if is_stored {
            return Ok(Vec::new());
        }
        let _slot = call.services.usage_reports.take(&call.caller.group).await;
        call.examiner().hazards(&configuration, &after, &[], false).await
    };
    let (hazards, doubts) = tokio::join!(examination, check.doubts(&rule, &trial.refused));
    trial.hazards = hazards?;

    // The hazard of a replacement says all that a doubt about it would.
    if rule.replacement_name().is_none() || trial.hazards.is_empty() {
        trial.doubts.extend(doubts);
    }
    trial.doubts.extend(check.company_doubts(&configuration, &group, &rule));
    Ok(trial)
}

fn parse_rule(query: &RuleTrialQuery) -> Result<Rule, ApiError> {
    query.rule.parse().map_err(|error| ApiError::field("rule", error))
}

/// Adds the past pulls of a group, or of all groups, to a report. Also returns the number of days that they cover, and
/// what the statistics of those days lack.
async fn read_pulls<'a>(
    call: &ReportCall,
    query: &RuleTrialQuery,
    group: Option<GroupId>,
    report: Result<RuleTrialReport<'a>, RulesError>,
) -> Result<(RuleTrialReport<'a>, u32, Coverage), ApiError> {
    let days = within("days", query.days, WEEKS_DEFAULT * WEEK_DAYS, WEEKS_MAX * WEEK_DAYS)?;
    // A rule may name teams, and older statistics no longer tell which team has pulled an image.
    let days = days.min(limits::IMAGE_DETAILS_KEPT_DAYS);
    let mut report = report?;

    let _slot = call.services.usage_reports.take(&call.caller.group).await;
    let coverage = coverage_of_days(call, days).await;
    let mut weeks = read_weeks(call, Series::Images, PullFilter { group, ..PullFilter::default() }, days).await;
    while let Some(week) = weeks.next().await {
        report.add(week.ok()).await;
    }
    Ok((report, days, coverage))
}
