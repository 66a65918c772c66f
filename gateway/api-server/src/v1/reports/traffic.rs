//! Reports on traffic over time, savings, the use of upstreams' pull limits, and pulls that rules have refused.
//!
//! A group sees the traffic of its own registries, including their traffic to upstreams of other groups. About other
//! groups it sees only one number for each upstream that it owns: how many manifests they downloaded from it in total.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_access::authorization::RuleRefusal;
use roadstead_api::{
    ManifestDownloads, PullLimitUse, Refusals, RefusedPulls, Savings, SavingsQuery, Traffic, TrafficFilter,
    TrafficGrouping, TrafficPeriod, TrafficQuery, TrafficSpan, TrafficStep, v1,
};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::records::statistics::{HalfHour, Resolution, Series, StatisticsQuery, StatisticsRow};

use super::{filters, savings};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::router::Route;
use crate::v1::settings::upstreams::used_by;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::SHOW_TRAFFIC, over_time),
        Route::new(v1::SHOW_SAVINGS, saved),
        Route::new(v1::SHOW_PULL_LIMIT_USE, pull_limit),
        Route::new(v1::SHOW_REFUSALS, refusals),
    ]
}

async fn over_time(call: ReportCall, query: TrafficQuery) -> Result<Traffic, ApiError> {
    let configuration = call.configuration().await?;
    let selected = totals_query(&call, &configuration, &query.filter).await?;
    let query = StatisticsQuery {
        resolution: Resolution::from(query.step.unwrap_or(TrafficStep::Day)),
        by_group: matches!(query.group_by, Some(TrafficGrouping::Group | TrafficGrouping::Registry)),
        by_registry: query.group_by == Some(TrafficGrouping::Registry),
        by_upstream: query.group_by == Some(TrafficGrouping::Upstream),
        ..selected
    };
    let (span, mut sums) = read_statistics(&call, &query).await?;
    sums.sort_by_key(|sum| sum.start);
    Ok(Traffic { span, periods: sums.iter().map(TrafficPeriod::from).collect() })
}

async fn saved(call: ReportCall, query: SavingsQuery) -> Result<Savings, ApiError> {
    let configuration = call.configuration().await?;
    let selected = totals_query(&call, &configuration, &query.filter).await?;
    let (span, sums) = read_statistics(&call, &selected).await?;
    let price_per_gb = query.price_per_gb;
    let (total, parts) = savings::calculate(&sums, query.group_by, price_per_gb);
    Ok(Savings { span, price_per_gb, total, parts })
}

async fn pull_limit(call: ReportCall, filter: TrafficFilter) -> Result<PullLimitUse, ApiError> {
    let configuration = call.configuration().await?;
    let selected = totals_query(&call, &configuration, &filter).await?;
    let mut totals = StatisticsQuery { by_registry: false, ..selected };
    if filter.from.is_none() {
        totals.from = totals.to.before(pull_limit_window(&call, &filter));
    }

    let by_account = StatisticsQuery { series: Series::Accounts, by_account: true, ..totals.clone() };
    let (mut span, sums) = read_statistics(&call, &by_account).await?;
    let account = |sum: StatisticsRow| ManifestDownloads {
        upstream_id: sum.upstream.map(|id| id.0),
        group_id: sum.group.map(|id| id.0),
        manifest_downloads: sum.counts.manifest_downloads,
        who: sum.account,
    };
    let mut accounts: Vec<_> = sums.into_iter().map(account).collect();

    if let (Some(owner), None) = (totals.group, totals.registry) {
        let (of_all, sums) = read_statistics(&call, &StatisticsQuery { group: None, ..totals }).await?;
        span.is_complete &= of_all.is_complete;
        accounts.extend(downloads_by_other_groups(&sums, owner, &configuration));
    }

    accounts.sort_by_key(|account| Reverse(account.manifest_downloads));
    Ok(PullLimitUse { span, accounts })
}

/// The time window in which the selected upstreams count pulls. If they report different ones, it is the longest.
fn pull_limit_window(call: &ReportCall, filter: &TrafficFilter) -> Duration {
    let snapshot = call.snapshot();
    let registries = snapshot.registries.values().filter(|view| {
        call.caller.can_see(view.registry.group) && filter.registry_id.is_none_or(|id| id == view.registry.id.0)
    });
    let upstreams = registries.flat_map(|view| &view.upstreams);
    let selected = upstreams.filter(|view| filter.upstream_id.is_none_or(|id| id == view.upstream.id.0));

    let windows = selected.filter_map(|view| Some(call.services.client.rate_budget(view)?.ttl));
    windows.max().unwrap_or(limits::RATE_WINDOW_DEFAULT)
}

/// For each upstream of the group `owner`, adds up the manifests that other groups have downloaded from it.
fn downloads_by_other_groups(
    sums: &[StatisticsRow],
    owner: GroupId,
    configuration: &Configuration,
) -> Vec<ManifestDownloads> {
    let owned = configuration.upstreams.iter().filter(|upstream| upstream.group == owner);
    let mut downloads: BTreeMap<UpstreamId, u64> = owned.map(|upstream| (upstream.id, 0)).collect();
    for sum in sums.iter().filter(|sum| sum.group != Some(owner)) {
        if let Some(count) = sum.upstream.and_then(|upstream| downloads.get_mut(&upstream)) {
            *count = count.saturating_add(sum.counts.manifest_downloads);
        }
    }

    let unnamed = |(upstream, manifest_downloads): (UpstreamId, u64)| ManifestDownloads {
        upstream_id: Some(upstream.0),
        group_id: None,
        who: None,
        manifest_downloads,
    };
    downloads.into_iter().filter(|(_, count)| *count > 0).map(unnamed).collect()
}

async fn refusals(call: ReportCall, filter: TrafficFilter) -> Result<Refusals, ApiError> {
    let configuration = call.configuration().await?;
    let selected = totals_query(&call, &configuration, &filter).await?;
    let (span, sums) = read_statistics(&call, &StatisticsQuery { series: Series::Rules, ..selected }).await?;
    let refused = |sum: StatisticsRow| RefusedPulls {
        owner: (&sum).into(),
        refused_pulls: sum.counts.refused_pulls,
        group_rule: sum.rule.as_deref().and_then(RuleRefusal::group_rule).map(str::to_owned),
        rule: sum.rule,
    };
    let mut rules: Vec<_> = sums.into_iter().map(refused).collect();
    rules.sort_by_key(|rule| Reverse(rule.refused_pulls));
    Ok(Refusals { span, rules })
}

/// Builds the statistics query for traffic totals by registry and upstream. The query applies `filter`, and covers only
/// data that the caller may see.
async fn totals_query(
    call: &ReportCall,
    configuration: &Configuration,
    filter: &TrafficFilter,
) -> Result<StatisticsQuery, ApiError> {
    let group = call.listed_group(configuration, filter.group_id.as_ref())?;
    let unshared =
        filter.upstream_id.filter(|id| !used_by(configuration, call.caller.group).contains(&UpstreamId(*id)));
    filters::authorise(call, configuration, filter.registry_id, unshared)?;

    let (from, to) = filters::span(call, filter.from.as_deref(), filter.to.as_deref())?;
    if filter.from.is_some() && from >= to {
        return Err(ApiError::field("from", "must be before the end of the time range"));
    }

    call.services.statistics.flush().await;
    Ok(StatisticsQuery {
        group,
        registry: filter.registry_id.map(RegistryId),
        upstreams: Vec::from_iter(filter.upstream_id.map(UpstreamId)),
        by_group: true,
        by_registry: true,
        by_upstream: true,
        limit: limits::STATISTICS_PER_PAGE_MAX,
        ..StatisticsQuery::total(Series::Totals, from, to)
    })
}

async fn read_statistics(
    call: &ReportCall,
    query: &StatisticsQuery,
) -> Result<(TrafficSpan, Vec<StatisticsRow>), MetaError> {
    let page = call.services.statistics.read(call.caller.group, query).await?;
    // The reported time span is limited to the period for which statistics are kept.
    let kept_days = if query.reads_days() { limits::STATISTICS_KEPT_DAYS } else { limits::HALF_HOURS_KEPT_DAYS };
    let oldest = Day::of(call.now()).before(kept_days).start();
    let to = query.to;
    let from = HalfHour::of(query.from.max(oldest).min(to)).start();
    Ok((TrafficSpan { from: from.into(), to: to.into(), is_complete: !page.is_cut && !page.has_next }, page.rows))
}
