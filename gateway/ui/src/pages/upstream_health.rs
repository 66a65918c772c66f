//! The state of an upstream now and in the last 24 hours.

use roadstead_gateway::api::{FullUpstream, Traffic, TrafficPeriod};

use crate::components::{Sign, State, Strip};
use crate::fields::Fields;
use crate::format::{self, DAY, timestamp};
use crate::visit::Visit;

const HALF_HOUR_MS: u64 = 1_800_000;

pub struct UpstreamHealth {
    pub upstream: FullUpstream,
    pub state: State,
    pub strip: Strip,
    /// The mean time until a response, or a dash.
    pub answers_in: String,
    pub manifest_downloads: u64,
}

impl UpstreamHealth {
    /// Without statistics, the states are still known.
    pub async fn of(visit: &Visit, upstreams: Vec<FullUpstream>) -> Vec<Self> {
        let query = Fields::default().with("step", "half_hour").with("group_by", "upstream");
        let traffic =
            visit.api.get::<Traffic>(&query.with("from", visit.clock.before(DAY)).link("/api/v1/traffic")).await;
        let periods = traffic.map(|traffic| traffic.periods).unwrap_or_default();
        upstreams.into_iter().map(|upstream| Self::new(upstream, &periods, visit.clock.now.0 / HALF_HOUR_MS)).collect()
    }

    fn new(upstream: FullUpstream, periods: &[TrafficPeriod], half_hour: u64) -> Self {
        let own: Vec<_> =
            periods.iter().filter(|period| period.owner.upstream_id == Some(upstream.common.id)).collect();
        let mark = |period: &&TrafficPeriod| {
            let index = (timestamp(&period.start).0 / HALF_HOUR_MS + 47).checked_sub(half_hour)?;
            let is_outage = period.paused_requests > 0 || period.upstream_faults * 2 > period.upstream_requests;
            (is_outage || period.upstream_faults > 0)
                .then_some((index.min(47), if is_outage { "f-bad" } else { "f-warn" }))
        };
        let requests: u64 = own.iter().map(|period| period.upstream_requests).sum();
        let waited =
            own.iter().filter_map(|period| Some(period.mean_response_seconds? * period.upstream_requests as f64));
        let state = match &upstream.failure {
            Some(failure) if failure.refuses_credentials => State::new(Sign::Bad, "refuses our password"),
            Some(_) => State::new(Sign::Bad, "fails"),
            None if requests == 0 => State::new(Sign::Waiting, "not asked"),
            None => State::new(Sign::Well, "answers"),
        };
        Self {
            state,
            strip: Strip { faults: own.iter().filter_map(mark).collect() },
            answers_in: if requests == 0 {
                "–".to_owned()
            } else {
                format::seconds(waited.sum::<f64>() / requests as f64)
            },
            manifest_downloads: own.iter().map(|period| period.manifest_downloads).sum(),
            upstream,
        }
    }

    pub fn host(&self) -> &str {
        let url = &self.upstream.common.url;
        url.strip_prefix("https://").unwrap_or(url).trim_end_matches('/')
    }
}
