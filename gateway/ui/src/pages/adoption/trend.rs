//! The chart of the weekly share of pulls that use hardened images.

use roadstead_api::{Adoption, AdoptionCounts, AdoptionWeek};
use roadstead_proto::value_text;

use crate::components::{Chart, Series};
use crate::format::{percent, share};

/// If the chart has more weeks than this, its time axis is labelled with months instead of dates.
const DATED_WEEKS_MAX: usize = 10;

/// Returns `None` unless at least two weeks have pulls. Weeks without pulls are left out, because they have no
/// percentages.
pub fn chart(adoption: &Adoption) -> Option<Chart> {
    let weeks: Vec<&AdoptionWeek> = adoption.weeks.iter().filter(|week| week.counts.pulls > 0).collect();
    let [first, .., last] = weeks[..] else { return None };

    let axis = if weeks.len() > DATED_WEEKS_MAX { "%B" } else { "%-d %b" };
    let times = weeks.iter().map(|week| (day(&week.to, axis), format!("Week ending {}", day(&week.to, "%-d %B"))));
    let series = |name, fill, line, part: fn(&AdoptionCounts) -> u64| {
        let values = weeks.iter().map(|week| 100.0 * share(part(&week.counts), week.counts.pulls));
        Series { name, fill, line, values: values.collect() }
    };
    let [before, now] = [first, last].map(|week| percent(week.counts.hardened_pulls, week.counts.pulls));
    let could = percent(last.counts.replaceable_pulls, last.counts.pulls);

    Some(Chart {
        title: "Share of pulls by week".to_owned(),
        summary: format!(
            "Hardened images made up {before} of pulls in the week ending {}, and {now} in the latest week. Another \
             {could} could switch to a hardened image.",
            day(&first.to, "%-d %B"),
        ),
        height: 232.0,
        times: times.collect(),
        series: vec![
            series("All pulls", "f-line", "", |counts| counts.pulls),
            series("Hardened or could switch", "f-warn-soft", "l-warn", |counts| {
                counts.hardened_pulls + counts.replaceable_pulls
            }),
            series("Hardened", "f-accent", "", |counts| counts.hardened_pulls),
        ],
        unit: |value| format!("{value:.0}\u{a0}%"),
    })
}

/// Formats a date of the adoption report. These dates are in UTC, and are not converted to the browser's time zone.
fn day(date: &str, pattern: &str) -> String {
    match value_text::time(date) {
        Some(start) => start.to_utc().strftime(pattern).to_string(),
        None => date.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_trend_needs_two_weeks_with_pulls() {
        let week = |to: &str, pulls, hardened_pulls, replaceable_pulls| AdoptionWeek {
            from: String::new(),
            to: to.to_owned(),
            counts: AdoptionCounts { pulls, hardened_pulls, replaceable_pulls },
        };
        let mut adoption =
            Adoption { weeks: vec![week("2026-11-30", 0, 0, 0), week("2026-12-07", 4, 1, 2)], ..Adoption::default() };
        assert!(chart(&adoption).is_none());

        adoption.weeks.push(week("2026-12-14", 8, 4, 4));
        let chart = chart(&adoption).unwrap();
        assert_eq!(chart.times[0], ("7 Dec".to_owned(), "Week ending 7 December".to_owned()));
        let values: Vec<_> = chart.series.into_iter().map(|series| series.values).collect();
        assert_eq!(values, [[100.0, 100.0], [75.0, 100.0], [25.0, 50.0]]);
    }
}
