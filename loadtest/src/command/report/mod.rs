//! The results of a test. These types are the JSON report.

mod chart;
pub(super) mod format;
mod results;
mod tables;
mod title;
mod verdict;

use std::fmt;

use askama::Template;
pub(super) use results::{Cost, LoadResult};
use roadstead_loadtest::driver::scenario::Scenario;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::time::Timestamp;
use roadstead_proto::time_format;
use serde::Serialize;

#[derive(Debug, Serialize, Template)]
#[template(path = "report.html")]
pub(super) struct Report {
    title: String,
    pub(super) passed: bool,
    verdict: String,
    /// The sentences that the report prints below its pass or fail verdict: further missed thresholds, a summary, and
    /// caveats about the measurement.
    notes: Vec<String>,
    setup: Setup,
    loads: Vec<LoadResult>,
}

#[derive(Debug, Serialize)]
pub(super) struct Setup {
    version: &'static str,
    started_at: String,
    ended_at: String,
    rounds: u32,
    /// Descriptions of the machines that the tested servers ran on. `drivers` describes those that generated the load.
    servers: Vec<String>,
    drivers: Vec<String>,
    command: String,
    /// The text of the scenario file.
    scenario: String,
}

impl Setup {
    pub(super) fn new(
        started_at: Timestamp,
        rounds: u32,
        servers: Vec<String>,
        drivers: Vec<String>,
        scenario: String,
    ) -> Self {
        let [started_at, ended_at] = [started_at, SystemClock.now()].map(time_format::rfc3339);

        let mut command = "roadstead-loadtest".to_owned();
        for argument in std::env::args().skip(1) {
            let is_plain = argument.chars().all(|letter| letter.is_alphanumeric() || "-_./:=,@".contains(letter));
            command += if argument.starts_with("--") { " \\\n  " } else { " " };
            command += &if is_plain { argument } else { format!("'{}'", argument.replace('\'', r"'\''")) };
        }

        Self { version: env!("CARGO_PKG_VERSION"), started_at, ended_at, rounds, servers, drivers, command, scenario }
    }

    fn when(&self) -> String {
        format!("{}, {} to {} UTC", &self.started_at[..10], &self.started_at[11..16], &self.ended_at[11..16])
    }
}

/// The style sheet of the web interface.
const STYLE: &str = include_str!("../../../../gateway/ui/assets/style.css");

impl Report {
    pub(super) fn new(
        scenario: &Scenario,
        setup: Setup,
        mut loads: Vec<LoadResult>,
        incomplete: Option<String>,
        other_notes: Vec<String>,
    ) -> Self {
        for measurement in loads.iter_mut().flat_map(|load| &mut load.servers) {
            measurement.finish();
        }

        let mut notes: Vec<_> = incomplete.into_iter().chain(verdict::missed_thresholds(&loads)).collect();
        let passed = notes.is_empty();
        let verdict = if passed { verdict::headline(&loads) } else { format!("Failed. {}", notes.remove(0)) };

        notes.extend(verdict::without_a_cache(&loads, scenario.upstream.bandwidth.unwrap_or_default(), passed));
        notes.push(verdict::summary(&loads, passed));
        notes.extend(other_notes.into_iter().chain(verdict::driver_limit(&loads)));

        Self { title: title::title(&scenario.title, &loads), passed, verdict, notes, setup, loads }
    }

    pub(super) fn html(&self) -> askama::Result<String> {
        self.render()
    }

    fn servers(&self) -> Vec<&str> {
        self.loads[0].servers.iter().map(|measurement| measurement.server.as_str()).collect()
    }

    fn charts(&self) -> Vec<(&LoadResult, chart::Chart)> {
        self.loads.iter().filter_map(|load| Some((load, chart::Chart::new(load)?))).collect()
    }

    /// The report as plain text, for a terminal.
    pub(super) fn text(&self) -> impl fmt::Display {
        fmt::from_fn(|f| {
            tables::all(&self.loads).iter().try_for_each(|table| write!(f, "\n{table}"))?;
            writeln!(f, "\n{}. {}\n{}", self.title, self.setup.when(), self.setup.servers.join("\n"))?;
            write!(f, "\n{}\n{}", self.verdict, self.notes.join("\n"))
        })
    }
}
