//! The part of the live page that updates replace. It depends only on the activity and the time zone, because visitors share it.

use askama::Template;
use roadstead_api::{ACTIVITY_ROWS_MAX, Activity, Download, LatestPull, PullCounts, UpstreamActivity, v1};

use crate::api::Api;
use crate::components::{Bar, Chart, ImageName, Series, Sign, State};
use crate::error::Result;
use crate::format::{self, LocalClock, count, counted, percent};

#[derive(Template)]
#[template(path = "live/view.html")]
pub struct View {
    activity: Activity,
    clock: LocalClock,
}

impl askama::filters::HtmlSafe for View {}

impl View {
    pub async fn read(api: &Api, clock: LocalClock) -> Result<Self> {
        Ok(Self { activity: api.call(v1::SHOW_ACTIVITY).await?, clock })
    }

    /// `None` without any pull.
    fn chart(&self) -> Option<Chart> {
        let Activity { history, last_minute, .. } = &self.activity;
        let minutes: Vec<&PullCounts> = history.iter().map(|point| &point.counts).chain([last_minute]).collect();
        if minutes.iter().all(|counts| counts.pulls + counts.failed_pulls == 0) {
            return None;
        }
        let times = history.iter().map(|point| {
            let time = self.clock.format(format::timestamp(&point.until), "%H:%M:%S");
            (time[..5].to_owned(), time)
        });
        let mut times: Vec<(String, String)> = times.collect();
        times.push((times.last().map(|(label, _)| label.clone()).unwrap_or_default(), "now".to_owned()));
        let series = |name, fill, line, value: fn(&PullCounts) -> u64| Series {
            name,
            fill,
            line,
            values: minutes.iter().map(|counts| value(counts) as f64).collect(),
        };
        let most = minutes.iter().map(|counts| counts.pulls).max().unwrap_or_default();
        Some(Chart {
            title: "Pulls a minute".to_owned(),
            summary: format!(
                "At most {} a minute in the last 15 minutes. In the last one, {} were answered and {} failed.",
                counted(most, "pull"),
                count(last_minute.pulls),
                count(last_minute.failed_pulls)
            ),
            height: 160.0,
            times,
            series: vec![
                series("answered", "f-accent-soft", "l-accent", |counts| counts.pulls),
                series("asked an upstream", "f-ink", "", |counts| counts.pulls.saturating_sub(counts.hits)),
                series("failed", "f-bad", "", |counts| counts.failed_pulls),
            ],
            unit: |value| count(value as u64),
        })
    }
}

fn headline(activity: &Activity) -> String {
    let PullCounts { pulls, hits, failed_pulls, refused_pulls } = activity.last_minute;
    match (pulls, failed_pulls + refused_pulls) {
        (0, 0) => "No pull in the last minute.".to_owned(),
        (0, 1) => "The only pull of the last minute failed.".to_owned(),
        (0, failed) => format!("All {} pulls of the last minute failed.", count(failed)),
        _ if hits == 0 => format!("{} a minute. None comes from the cache.", counted(pulls, "pull")),
        _ => format!("{} a minute. {} come from the cache.", counted(pulls, "pull"), percent(hits, pulls)),
    }
}

/// The line below the headline.
fn details(activity: &Activity) -> String {
    let PullCounts { pulls, failed_pulls, refused_pulls, .. } = activity.last_minute;
    let mut facts = vec![match activity.download_count {
        0 => "No download runs.".to_owned(),
        1 => "1 download runs.".to_owned(),
        downloads => format!("{} downloads run.", count(downloads)),
    }];
    if pulls > 0 && failed_pulls > 0 {
        facts.push(format!("{} failed in the last minute.", counted(failed_pulls, "pull")));
    }
    if refused_pulls > 0 {
        facts.push(format!("Rules refused {}.", counted(refused_pulls, "pull")));
    }
    if let Some(UpstreamActivity { name, failure: Some(failure), .. }) = activity.upstreams.first() {
        let problem = if failure.refuses_credentials { "refuses our password" } else { "failed its last request" };
        facts.push(format!("“{name}” {problem}."));
    }
    facts.join(" ")
}

fn bar(download: &Download) -> Option<Bar> {
    download.total_bytes.map(|total| Bar::of_total(total, &[(download.received_bytes, "f-accent")]))
}

fn progress(download: &Download) -> String {
    let received = format::bytes(download.received_bytes);
    download.total_bytes.map_or_else(|| received.clone(), |total| format!("{received} of {}", format::bytes(total)))
}

/// The mean since the download was requested.
fn speed(download: &Download) -> String {
    format!("{}/s", format::bytes(download.received_bytes.saturating_mul(1000) / download.duration_ms.max(1)))
}

fn duration(milliseconds: &u64) -> String {
    match milliseconds {
        0 => "<\u{a0}1\u{a0}ms".to_owned(),
        _ => format::seconds(*milliseconds as f64 / 1000.0),
    }
}

fn upstream_state(upstream: &UpstreamActivity) -> State {
    match &upstream.failure {
        Some(failure) if failure.refuses_credentials => State::new(Sign::Bad, "refuses us"),
        Some(_) => State::new(Sign::Bad, "fails"),
        None if upstream.is_near_pull_limit => State::new(Sign::Warn, "few pulls left"),
        None if upstream.pulls > 0 => State::new(Sign::Well, "answers"),
        None => State::new(Sign::Well, "no faults"),
    }
}

fn failure(pull: &LatestPull) -> Option<State> {
    match pull.status {
        _ if pull.is_refused => Some(State::new(Sign::Warn, "refused")),
        404 => Some(State::new(Sign::Warn, "not found")),
        status if status >= 400 || pull.error.is_some() => Some(State::new(Sign::Bad, "failed")),
        _ => None,
    }
}

/// Where a successful pull got its manifest.
fn origin(pull: &LatestPull) -> &str {
    match (pull.cache.as_str(), &pull.upstream) {
        ("miss" | "collapsed", Some(upstream)) => upstream,
        ("revalidated", _) => "cache, checked",
        ("stale", _) => "cache, stale",
        _ => "cache",
    }
}

fn linked_image(pull: &LatestPull) -> ImageName {
    ImageName::new(&pull.image).linked(Some(pull.registry_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headline_has_the_pulls_of_the_last_minute() {
        for ([pulls, hits, failed_pulls, refused_pulls], download_count, expected) in [
            ([0, 0, 0, 0], 0, "No pull in the last minute. No download runs."),
            ([0, 0, 1, 0], 0, "The only pull of the last minute failed. No download runs."),
            ([0, 0, 2, 1], 0, "All 3 pulls of the last minute failed. No download runs. Rules refused 1 pull."),
            ([1, 0, 0, 0], 1, "1 pull a minute. None comes from the cache. 1 download runs."),
            (
                [296, 281, 13, 0],
                4,
                "296 pulls a minute. 95\u{a0}% come from the cache. 4 downloads run. 13 pulls failed in the last minute.",
            ),
        ] {
            let last_minute = PullCounts { pulls, hits, failed_pulls, refused_pulls };
            let activity = Activity { last_minute, download_count, ..Activity::default() };
            assert_eq!(format!("{} {}", headline(&activity), details(&activity)), expected);
        }
    }
}
