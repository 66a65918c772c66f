//! A chart of the median and the slowest pull of each second, for each server. It shows no 99th percentile, because a
//! second often has too few pulls for one.
//!
//! The plot is 1000 units wide and 100 high.

use super::format::millis;
use super::results::{LoadResult, Measurement, Point};

const POINTS_MAX: usize = 200;
/// The latency axis is linear while the ratio of its highest to its lowest latency is below this value, and logarithmic
/// otherwise.
const LINEAR_UP_TO: f64 = 30.0;
/// The CSS classes of each server's lines. The first server is drawn in the accent colour.
const LINE_CLASSES: [&str; 3] = ["l-accent", "l-dim", "l-ink dash"];

pub(super) struct Chart {
    pub(super) label: String,
    /// The SVG paths of the chart in drawing order, each as its CSS classes and its `d` attribute.
    pub(super) paths: Vec<(&'static str, String)>,
    /// The horizontal grid lines: the distance from the top in pixels, and the label.
    pub(super) grid: Vec<(String, String)>,
    /// The markers for timed actions in the test scenario, such as an outage. Each has its distance from the left in
    /// per cent, and its name.
    pub(super) events: Vec<(f64, String)>,
    pub(super) end: String,
}

pub(super) fn line_class(server: &usize) -> &'static str {
    LINE_CLASSES.get(*server).unwrap_or(&"l-dim dash")
}

/// Reduces the timeline to at most `POINTS_MAX` points, each with its x coordinate. A point that merges several seconds
/// has the weighted mean of their medians, and their slowest pull.
fn condensed(measurement: &Measurement, seconds: usize) -> Vec<(f64, Point)> {
    let step = seconds.div_ceil(POINTS_MAX);
    let point = |(index, part): (usize, &[Point])| {
        let completed = part.iter().map(|point| point.completed).sum::<u64>();
        let p50_ms =
            part.iter().map(|point| point.p50_ms * point.completed as f64).sum::<f64>() / completed.max(1) as f64;
        let max_ms = part.iter().map(|point| point.max_ms).fold(0.0, f64::max);
        let x = 1000.0 * (index * step) as f64 / (seconds - 1).max(1) as f64;
        (x, Point { completed, failed: part.iter().map(|point| point.failed).sum(), p50_ms, max_ms })
    };
    measurement.timeline.chunks(step).enumerate().map(point).collect()
}

impl Chart {
    /// Builds the latency chart of one load (a group of simulated clients). Returns `None` if there are too few data
    /// points to draw a line.
    pub(super) fn new(result: &LoadResult) -> Option<Self> {
        let seconds = result.servers.iter().map(|server| server.timeline.len()).max()?.max(1);
        let servers: Vec<_> = result.servers.iter().map(|server| condensed(server, seconds)).collect();
        let measured = |points: &[(f64, Point)]| {
            points.iter().copied().filter(|(_, point)| point.completed > 0).collect::<Vec<_>>()
        };
        let all: Vec<_> = servers.iter().flat_map(|points| measured(points)).map(|(_, point)| point).collect();
        let points_needed = if result.load.time.is_some() { 3 } else { 10 };
        if measured(&servers[0]).len() < points_needed {
            return None;
        }

        let low = all.iter().map(|point| point.p50_ms).fold(f64::MAX, f64::min).max(0.001) / 1.5;
        let high = all.iter().map(|point| point.max_ms).fold(0.002, f64::max);
        let is_linear = high / low < LINEAR_UP_TO;
        let y = |time: f64| 100.0 - 100.0 * if is_linear { time / high } else { (time.max(low) / low).log(high / low) };
        let power = 10_f64.powf(high.log10().floor());
        let top = if is_linear { (high / power).floor() * power } else { power };
        let marks = if is_linear { [top, top / 2.0] } else { [top, 10_f64.powf(low.log10().ceil())] };

        let mut paths = Vec::new();
        for (server, points) in servers.iter().enumerate().rev() {
            let line = |time: fn(&Point) -> f64| {
                measured(points).iter().map(|(x, point)| format!("{x:.1} {:.1}", y(time(point)))).collect::<Vec<_>>()
            };
            let (mut median, tail) = (line(|point| point.p50_ms), line(|point| point.max_ms));
            paths.extend(
                [&median, &tail]
                    .into_iter()
                    .filter(|line| !line.is_empty())
                    .map(|line| (line_class(&server), format!("M{}", line.join("L")))),
            );
            if server == 0 {
                median.reverse();
                paths.insert(0, ("f-accent-soft", format!("M{}L{}Z", tail.join("L"), median.join("L"))));
                paths.push((
                    "l-bad",
                    points
                        .iter()
                        .filter(|(_, point)| point.failed > 0)
                        .map(|(x, _)| format!("M{x:.1} 90V100"))
                        .collect(),
                ));
            }
        }

        let sentence = |server: &Measurement| {
            let latency = server.latency_ms?;
            Some(format!(" {}: median {}, slowest {}.", server.server, millis(latency.p50), millis(latency.max)))
        };
        let events =
            result.load.events.iter().filter(|event| !event.name.is_empty() && event.at.0.as_secs() < seconds as u64);
        Some(Self {
            label: format!("{}.{}", result.load.name, result.servers.iter().filter_map(sentence).collect::<String>()),
            paths,
            grid: marks.map(|time| (format!("{:.1}", 18.0 + 1.1 * y(time)), millis(time))).into(),
            events: events
                .map(|event| ((100.0 * event.at.0.as_secs_f64() / seconds as f64).round(), event.name.clone()))
                .collect(),
            end: if seconds < 120 { format!("{seconds}\u{a0}s") } else { format!("{}\u{a0}min", (seconds + 30) / 60) },
        })
    }
}
