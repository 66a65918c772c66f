//! Values over time, as SVG.
//!
//! The outer element has no `viewBox`, so text and grid keep their size at every width. Only the curves are stretched.

use std::fmt::Write as _;

use askama::Template;

const TOP: f64 = 20.0;
const BOTTOM: f64 = 22.0;
/// The number of labels that the time axis aims for. Phones show every second label.
const TIME_LABELS: usize = 7;

/// One data series, drawn as an area on top of the preceding series.
pub struct Series {
    pub name: &'static str,
    /// The CSS class that colours the area, such as `f-accent-soft`.
    pub fill: &'static str,
    /// The CSS class of the line along the top of the area, such as `l-accent`. Empty for no line.
    pub line: &'static str,
    /// One value for each entry of the chart's `times`.
    pub values: Vec<f64>,
}

/// A chart with its heading and key.
#[derive(Template)]
#[template(path = "components/chart.html")]
pub struct Chart {
    pub title: String,
    /// A sentence that summarises the chart with its numbers, for screen readers.
    pub summary: String,
    pub height: f64,
    /// For each data point: its label on the time axis, and its time in the tooltip.
    pub times: Vec<(String, String)>,
    pub series: Vec<Series>,
    /// Formats a value of the chart as text with its unit.
    pub unit: fn(f64) -> String,
}

html_safe!(Chart);

impl Chart {
    fn axis(&self) -> f64 {
        self.height - BOTTOM
    }

    /// The value at the upper grid line, which no curve exceeds.
    fn ceiling(&self) -> f64 {
        let peak = self.series.iter().flat_map(|series| &series.values).copied().fold(2.0, f64::max);
        2.0 * grid_step(peak)
    }

    /// The vertical position and the label of each of the two horizontal grid lines.
    fn grid(&self) -> Vec<(String, String)> {
        let ceiling = self.ceiling();
        let middle = f64::midpoint(TOP, self.axis());
        vec![(format!("{middle:.1}"), (self.unit)(ceiling / 2.0)), (format!("{TOP:.1}"), (self.unit)(ceiling))]
    }

    fn curve(&self, series: &Series) -> String {
        let ceiling = self.ceiling();
        let last = series.values.len().saturating_sub(1).max(1) as f64;

        let mut path = String::new();
        for (index, value) in series.values.iter().enumerate() {
            let command = if index == 0 { 'M' } else { 'L' };
            let _ = write!(path, "{command}{:.1} {:.1}", index as f64 / last * 1000.0, 100.0 - value / ceiling * 100.0);
        }
        path
    }

    /// The position in per cent and the text of each label on the time axis. If consecutive data points have the same
    /// label, only the first one shows it.
    fn time_labels(&self) -> Vec<(f64, &str)> {
        let last = self.times.len().saturating_sub(1).max(1) as f64;
        let min_distance = 100.0 / (TIME_LABELS + 1) as f64;

        let mut labels: Vec<(f64, &str)> = Vec::new();
        let mut previous_label = None;
        for (index, (label, _)) in self.times.iter().enumerate() {
            if previous_label == Some(label) {
                continue;
            }
            previous_label = Some(label);

            let position = index as f64 / last * 100.0;
            if labels.last().is_none_or(|(previous, _)| position - previous >= min_distance) {
                labels.push((position, label.as_str()));
            }
        }
        labels
    }

    /// The tooltip texts for `page.js`: one line for each data point, with its time and values separated by `|`.
    fn readouts(&self) -> String {
        let mut lines = Vec::new();
        for (index, (_, time)) in self.times.iter().enumerate() {
            let mut line = time.clone();
            for value in self.series.iter().filter_map(|series| series.values.get(index)) {
                line.push('|');
                line.push_str(&(self.unit)(*value));
            }
            lines.push(line);
        }
        lines.join("\n")
    }
}

/// The distance between grid lines: the smallest round number that is at least half of `peak`.
fn grid_step(peak: f64) -> f64 {
    let magnitude = 10_f64.powf((peak / 2.0).log10().floor());
    (peak / 2.0 / magnitude).ceil() * magnitude
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_axis_ends_at_a_round_number_that_covers_the_peak() {
        for (peak, labels) in [
            (0.0, ["1", "2"]),
            (19.0, ["10", "20"]),
            (100.0, ["50", "100"]),
            (390.0, ["200", "400"]),
            (401.0, ["300", "600"]),
        ] {
            let chart = Chart {
                title: String::new(),
                summary: String::new(),
                height: 100.0,
                times: Vec::new(),
                series: vec![Series { name: "", fill: "", line: "", values: vec![0.0, peak] }],
                unit: |value| format!("{value:.0}"),
            };

            let shown: Vec<String> = chart.grid().into_iter().map(|(_, label)| label).collect();
            assert_eq!(shown, labels, "{peak}");
        }
    }
}
