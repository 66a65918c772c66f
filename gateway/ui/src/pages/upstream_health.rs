//! The state of an upstream now and in the last 24 hours, and the table of such states.

use askama::Template;
use roadstead_api::{
    FullUpstream, PullLimit, TrafficFilter, TrafficGrouping, TrafficPeriod, TrafficQuery, TrafficStep, v1,
};
use roadstead_proto::time::DAY;

use crate::components::{Bar, FailureTimeline, Sign, State};
use crate::format::{self, LocalClock, count, counted, timestamp};
use crate::visit::Visit;

pub const HALF_HOUR_MS: u64 = 1_800_000;

pub struct UpstreamHealth {
    pub upstream: FullUpstream,
    pub state: State,
    pub strip: FailureTimeline,
    /// The upstream's mean response time as text, or a dash if it is unknown.
    pub answers_in: String,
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
        upstreams.into_iter().map(|upstream| Self::new(upstream, &periods, visit.clock)).collect()
    }

    fn new(upstream: FullUpstream, periods: &[TrafficPeriod], clock: LocalClock) -> Self {
        let half_hour = clock.now.0 / HALF_HOUR_MS;
        let own: Vec<_> =
            periods.iter().filter(|period| period.owner.upstream_id == Some(upstream.common.id)).collect();
        let mark = |period: &&TrafficPeriod| {
            let index = (timestamp(&period.start).0 / HALF_HOUR_MS + 47).checked_sub(half_hour)?;
            let is_outage = period.paused_requests > 0 || period.upstream_faults * 2 > period.upstream_requests;
            if !is_outage && period.upstream_faults == 0 {
                return None;
            }
            Some((index.min(47), if is_outage { "f-bad" } else { "f-warn" }))
        };

        let requests: u64 = own.iter().map(|period| period.upstream_requests).sum();
        let faults: u64 = own.iter().map(|period| period.upstream_faults).sum();
        let waited =
            own.iter().filter_map(|period| Some(period.mean_response_seconds? * period.upstream_requests as f64));
        let state = match (&upstream.failure, &upstream.pull_limit) {
            (Some(failure), _) if failure.refuses_credentials => State::new(Sign::Bad, "refuses our password"),
            (Some(_), _) => State::new(Sign::Bad, "fails"),
            (None, Some(limit)) if limit.remaining == 0 => State::new(Sign::Warn, "no pulls left"),
            (None, Some(limit)) if limit.is_low => {
                State::new(Sign::Warn, format!("{} left", counted(limit.remaining, "pull")))
            }
            _ if requests == 0 => State::new(Sign::Waiting, "not asked"),
            _ if faults >= requests => State::new(Sign::Waiting, "failed earlier"),
            _ => State::new(Sign::Well, "answers"),
        };

        let answers_in =
            if requests == 0 { "–".to_owned() } else { format::seconds(waited.sum::<f64>() / requests as f64) };
        Self {
            state,
            strip: FailureTimeline { faults: own.iter().filter_map(mark).collect() },
            answers_in,
            manifest_downloads: own.iter().map(|period| period.manifest_downloads).sum(),
            pulls_left: upstream.pull_limit.as_ref().map(|limit| PullsLeft::new(limit, clock)),
            upstream,
        }
    }

    pub fn host(&self) -> &str {
        let url = &self.upstream.common.url;
        url.strip_prefix("https://").unwrap_or(url).trim_end_matches('/')
    }
}

/// Shows how many pulls an upstream's rate limit still allows, as a bar and in numbers.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% if let Some(bar) = bar %}{{ bar }}{% endif %}<span{% if is_low %} class="warn"{% endif %}>{{ numbers }} until {{ until }}</span>"#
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
    pub fn new(limit: &PullLimit, clock: LocalClock) -> Self {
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
