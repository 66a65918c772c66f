//! An upstream's current status and its last 24 hours of traffic, and the table that lists them.

use askama::Template;
use roadstead_api::{
    AttentionQuery, FullUpstream, PullLimit, TrafficFilter, TrafficGrouping, TrafficPeriod, TrafficQuery, TrafficStep,
    v1,
};
use roadstead_proto::time::{DAY, HOUR};

use crate::components::{Bar, FailureTimeline, Sign, State};
use crate::format::{self, LocalClock, count, counted, timestamp};
use crate::visit::Visit;

pub const HALF_HOUR_MS: u64 = 1_800_000;

/// The index of the current half hour in a [`FailureTimeline`], which has 48 slots.
const CURRENT_SLOT: u64 = 47;

pub struct UpstreamHealth {
    pub upstream: FullUpstream,
    pub state: State,
    pub timeline: FailureTimeline,
    /// The upstream's mean response time as text, or a dash if it is unknown.
    pub latency: String,
    pub manifest_downloads: u64,
    pub pulls_left: Option<PullsLeft>,
}

impl UpstreamHealth {
    /// The health of each upstream. If the traffic statistics cannot be read, current failures and pull limits are
    /// still shown.
    pub async fn of(visit: &Visit, upstreams: Vec<FullUpstream>) -> Vec<Self> {
        let query = TrafficQuery::new(TrafficFilter::since(visit.clock.before(DAY)), TrafficStep::HalfHour);
        let query = TrafficQuery { group_by: Some(TrafficGrouping::Upstream), ..query };
        let traffic = visit.api.call(v1::SHOW_TRAFFIC.fields(&query)).await;
        let periods = traffic.map(|traffic| traffic.periods).unwrap_or_default();
        let is_unconfirmed = is_unconfirmed_since_restart(visit, &periods).await;
        upstreams.into_iter().map(|upstream| Self::new(upstream, &periods, is_unconfirmed, &visit.clock)).collect()
    }

    fn new(upstream: FullUpstream, periods: &[TrafficPeriod], is_unconfirmed: bool, clock: &LocalClock) -> Self {
        let periods: Vec<&TrafficPeriod> =
            periods.iter().filter(|period| period.owner.upstream_id == Some(upstream.common.id)).collect();

        Self {
            state: current_state(&upstream, &periods, is_unconfirmed),
            timeline: failure_timeline(&periods, clock),
            latency: mean_latency(&periods),
            manifest_downloads: periods.iter().map(|period| period.manifest_downloads).sum(),
            pulls_left: upstream.pull_limit.as_ref().map(|limit| PullsLeft::new(limit, clock)),
            upstream,
        }
    }

    pub fn host(&self) -> &str {
        let url = &self.upstream.common.url;
        url.strip_prefix("https://").unwrap_or(url).trim_end_matches('/')
    }
}

/// Whether an upstream has had faults, and the gateway has served no pull since its recent start. It then does not know
/// which upstreams are still failing.
async fn is_unconfirmed_since_restart(visit: &Visit, periods: &[TrafficPeriod]) -> bool {
    let recent = visit.clock.now.before(HOUR);
    if !periods.iter().any(|period| period.upstream_faults > 0 && timestamp(&period.start) >= recent) {
        return false;
    }

    let attention = visit.api.call(v1::SHOW_ATTENTION.fields(&AttentionQuery::default())).await;
    attention.is_ok_and(|attention| attention.pulls.has_just_started && attention.pulls.served == 0)
}

/// An ongoing failure or a low pull limit takes precedence over the traffic statistics.
fn current_state(upstream: &FullUpstream, periods: &[&TrafficPeriod], is_unconfirmed: bool) -> State {
    let requests: u64 = periods.iter().map(|period| period.upstream_requests).sum();
    let faults: u64 = periods.iter().map(|period| period.upstream_faults).sum();
    let has_pulls = periods.iter().any(|period| period.pulls > 0);
    let latest = periods.iter().max_by_key(|period| timestamp(&period.start));
    let may_be_failing = is_unconfirmed && latest.is_some_and(|period| period.upstream_faults > 0);

    match (&upstream.failure, &upstream.pull_limit) {
        (Some(failure), _) if failure.refuses_credentials => State::new(Sign::Bad, "Credentials rejected"),
        (Some(_), _) => State::new(Sign::Bad, "Failing"),
        (None, Some(limit)) if limit.remaining == 0 => State::new(Sign::Warn, "Pull limit reached"),
        (None, Some(limit)) if limit.is_low => {
            State::new(Sign::Warn, format!("{} left", counted(limit.remaining, "pull")))
        }
        // This is common for a shared upstream, because another group's requests may keep the cache fresh.
        _ if requests == 0 && has_pulls => State::new(Sign::Dot, "Served from cache"),
        _ if requests == 0 => State::new(Sign::Waiting, "No requests"),
        _ if faults >= requests || may_be_failing => State::new(Sign::Waiting, "Failed earlier"),
        _ => State::new(Sign::Well, "Healthy"),
    }
}

/// Marks each half hour with requests. It counts as an outage if requests were paused or more than half of them failed.
fn failure_timeline(periods: &[&TrafficPeriod], clock: &LocalClock) -> FailureTimeline {
    let current_half_hour = clock.now.0 / HALF_HOUR_MS;

    let mut bars = Vec::new();
    for period in periods {
        let half_hour = timestamp(&period.start).0 / HALF_HOUR_MS;
        let age = current_half_hour.saturating_sub(half_hour);
        let Some(slot) = CURRENT_SLOT.checked_sub(age) else { continue };

        let is_outage = period.paused_requests > 0 || period.upstream_faults * 2 > period.upstream_requests;
        if is_outage {
            bars.push((slot, "f-bad"));
        } else if period.upstream_faults > 0 {
            bars.push((slot, "f-warn"));
        } else if period.upstream_requests > 0 {
            bars.push((slot, FailureTimeline::HEALTHY));
        }
    }
    FailureTimeline { bars }
}

/// Formats the mean response time, weighting each period by its number of requests.
fn mean_latency(periods: &[&TrafficPeriod]) -> String {
    let requests: u64 = periods.iter().map(|period| period.upstream_requests).sum();
    if requests == 0 {
        return "–".to_owned();
    }

    let total_seconds: f64 =
        periods.iter().filter_map(|period| Some(period.mean_response_seconds? * period.upstream_requests as f64)).sum();
    format::seconds(total_seconds / requests as f64)
}

/// Shows how many pulls an upstream's rate limit still allows, as a bar and in numbers.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% if let Some(bar) = bar %}{{ bar }}{% endif %}<span{% if is_low %} class="warn"{% endif %}>{{ numbers }}, resets at {{ until }}</span>"#
)]
pub struct PullsLeft {
    bar: Option<Bar>,
    is_low: bool,
    numbers: String,
    /// The time of day at which the upstream's rate limit resets. It has no date, because the limit's window lasts at
    /// most 24 hours.
    pub until: String,
}

html_safe!(PullsLeft);

impl PullsLeft {
    pub fn new(limit: &PullLimit, clock: &LocalClock) -> Self {
        let fill = if limit.is_low { "f-warn" } else { "f-accent" };
        let remaining = count(limit.remaining);
        let numbers = match limit.limit {
            Some(total) => format!("{remaining} of {}", count(total)),
            None => remaining,
        };

        Self {
            bar: limit.limit.map(|total| Bar::of_total(total, &[(limit.remaining, fill)])),
            is_low: limit.is_low,
            numbers,
            until: clock.format(timestamp(&limit.until), "%H:%M"),
        }
    }
}

#[derive(Template)]
#[template(path = "upstreams/table.html")]
pub struct UpstreamTable {
    pub rows: Vec<UpstreamHealth>,
}

html_safe!(UpstreamTable);

impl UpstreamTable {
    fn has_limits(&self) -> bool {
        self.rows.iter().any(|health| health.pulls_left.is_some())
    }
}
