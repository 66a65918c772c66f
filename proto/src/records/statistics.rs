//! Statistics: counts of pulls and upstream requests, their labels, and the query that sums them.
//!
//! The types are generated from `statistics.proto`, which describes their fields. This file adds their arithmetic.

use std::collections::BTreeMap;

use crate::day::Day;
use crate::limits;
pub use crate::pb::meta::v1::{
    Counts, HalfHourCounts, LostGateway, PullerCount, PullersPage, PullersQuery, RecalledImage, Resolution, RowCount,
    Series, StatisticsPage, StatisticsQuery, StatisticsRow, WeekCounts,
};
use crate::time::Timestamp;

const HALF_HOUR_MS: u64 = 30 * 60 * 1000;
pub const HALF_HOURS_PER_DAY: u8 = 48;

/// The digest in the row of a request that was refused before its digest was known.
pub const UNKNOWN_DIGEST: &str = "sha256:0000000000000000000000000000000000000000000000000000000000000000";

/// Longest account name, in characters. Most are project paths.
const ACCOUNT_NAME_MAX: usize = 128;

/// Half hours since 1970-01-01, UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HalfHour(pub u64);

impl HalfHour {
    pub fn of(at: Timestamp) -> Self {
        Self(at.0 / HALF_HOUR_MS)
    }

    /// The half hour with this index in a day.
    pub fn in_day(day: Day, index: u8) -> Self {
        Self(Self::of(day.start()).0 + u64::from(index))
    }

    pub fn start(self) -> Timestamp {
        Timestamp(self.0.saturating_mul(HALF_HOUR_MS))
    }

    pub fn day(self) -> Day {
        Day::of(self.start())
    }

    /// The index of this half hour within its day, from 0 to 47.
    pub fn index(self) -> u8 {
        (self.0 % u64::from(HALF_HOURS_PER_DAY)) as u8
    }
}

/// Builds the label under which an account appears in the statistics, such as `token:ci`.
///
/// The name may come from a CI job, so it is not trusted. It is truncated, and its control characters are replaced,
/// because they could corrupt a database key or a terminal's output.
pub fn account_label(kind: &str, name: &str) -> String {
    let separator = if name.is_empty() { "" } else { ":" };
    let chars = [kind, separator, name].into_iter().flat_map(str::chars).take(ACCOUNT_NAME_MAX);
    chars.map(|char| if char.is_control() { ' ' } else { char }).collect()
}

impl Counts {
    /// The sums that are stored by half hour, in the order of their protobuf numbers.
    fn sums(&mut self) -> [&mut u64; 13] {
        [
            &mut self.pulls,
            &mut self.hits,
            &mut self.failed_pulls,
            &mut self.refused_pulls,
            &mut self.served_bytes,
            &mut self.downloaded_bytes,
            &mut self.download_micros,
            &mut self.upstream_requests,
            &mut self.upstream_faults,
            &mut self.paused_requests,
            &mut self.response_micros,
            &mut self.manifest_downloads,
            &mut self.lookups,
        ]
    }

    pub fn add(&mut self, mut other: Self) {
        self.last_pulled_at = self.last_pulled_at.max(other.last_pulled_at);
        self.first_pulled_at =
            [self.first_pulled_at, other.first_pulled_at].into_iter().filter(|at| *at > 0).min().unwrap_or(0);
        self.client_downloads = self.client_downloads.saturating_add(other.client_downloads);

        for (sum, count) in self.sums().into_iter().zip(other.sums()) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// The number of pulls behind one account's lookups and downloads in one repository. A pull is a lookup, a download,
    /// or one of each, so every download is paired with a lookup while there is one left.
    pub fn distinct_pulls(&self) -> u64 {
        self.lookups.max(self.client_downloads)
    }

    pub fn is_zero(&self) -> bool {
        *self == Self::default()
    }

    /// Bytes served to clients minus bytes downloaded from upstreams. Negative if more was downloaded than pulled, as
    /// when images are fetched in advance.
    pub fn saved_bytes(&self) -> i64 {
        let signed = |bytes| i64::try_from(bytes).unwrap_or(i64::MAX);
        signed(self.served_bytes) - signed(self.downloaded_bytes)
    }
}

impl HalfHourCounts {
    /// Packs one day's statistics, which are counted per half hour, into one list of numbers. For each half hour, the
    /// list has its index, a bit mask of its non-zero counts, and then those counts. `last_pulled_at` is left out.
    pub fn pack(half_hours: BTreeMap<u8, Counts>) -> Self {
        let mut numbers = Vec::new();
        for (index, mut counts) in half_hours {
            let counts = counts.sums().map(|count| *count);
            let mask = counts.iter().rev().fold(0, |mask, count| (mask << 1) | u64::from(*count > 0));
            numbers.extend([index.into(), mask]);
            numbers.extend(counts.into_iter().filter(|count| *count > 0));
        }
        Self { numbers }
    }

    /// The inverse of [`Self::pack`]; `None` if the numbers are malformed.
    pub fn unpack(&self) -> Option<Vec<(u8, Counts)>> {
        let mut numbers = self.numbers.iter().copied();
        let mut half_hours = Vec::with_capacity(HALF_HOURS_PER_DAY.into());
        while let Some(index) = numbers.next() {
            let index = u8::try_from(index).ok().filter(|index| *index < HALF_HOURS_PER_DAY)?;
            let mask = numbers.next()?;

            let mut counts = Counts::default();
            for (bit, count) in counts.sums().into_iter().enumerate() {
                if (mask >> bit) & 1 == 1 {
                    *count = numbers.next()?;
                }
            }
            half_hours.push((index, counts));
        }

        Some(half_hours)
    }
}

impl Series {
    /// Whether this kind of statistic is stored as daily sums. Those are kept for [`limits::STATISTICS_KEPT_DAYS`],
    /// or [`limits::IMAGE_DETAILS_KEPT_DAYS`] in the series of images.
    pub fn has_days(self) -> bool {
        matches!(self, Self::Totals | Self::Images | Self::RefusedImages)
    }

    /// Whether this kind of statistic is stored as half-hourly sums. Those are kept for
    /// [`limits::HALF_HOURS_KEPT_DAYS`].
    pub fn has_half_hours(self) -> bool {
        matches!(self, Self::Totals | Self::Accounts | Self::Rules)
    }
}

impl StatisticsRow {
    pub fn counts(&self) -> Counts {
        self.counts.unwrap_or_default()
    }

    /// Whether a row of the series of digests counts refused requests instead of served ones.
    pub fn is_refusal(&self) -> bool {
        !self.rule.is_empty()
    }
}

impl StatisticsQuery {
    /// A query for the grand total of one kind of statistic (`series`) in the time range `from..to`, over all groups.
    pub fn total(series: Series, from: Timestamp, to: Timestamp) -> Self {
        Self { series: series.into(), from: from.0, to: to.0, limit: limits::STATISTICS_SUMS_MAX, ..Self::default() }
    }

    /// Whether the query selects images or groups by them.
    pub fn concerns_images(&self) -> bool {
        self.by_image || self.image.is_some() || self.repository.is_some()
    }

    /// Whether the query can be answered from the daily rows, without reading the rows by half hour.
    pub fn reads_days(&self) -> bool {
        self.series().has_days() && matches!(self.resolution(), Resolution::Day | Resolution::Total)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn counts() -> impl Strategy<Value = Counts> {
        vec(prop_oneof![Just(0), any::<u64>()], 13).prop_map(|numbers| {
            let mut counts = Counts::default();
            for (count, number) in counts.sums().into_iter().zip(numbers) {
                *count = number;
            }
            counts
        })
    }

    #[test]
    fn the_label_of_an_account_is_one_short_line() {
        assert_eq!(account_label("anonymous", ""), "anonymous");
        assert_eq!(account_label("job", "a\nb\0c"), "job:a b c");
        assert_eq!(account_label("job", &"ä".repeat(500)).chars().count(), ACCOUNT_NAME_MAX);
    }

    #[test]
    fn malformed_half_hours_are_rejected() {
        let unpack = |numbers: &[u64]| HalfHourCounts { numbers: numbers.to_vec() }.unpack();
        assert!(unpack(&[0, 1, 5, 47, 0]).is_some());
        for numbers in [&[0][..], &[0, 1], &[48, 0], &[256, 0]] {
            assert_eq!(unpack(numbers), None, "{numbers:?}");
        }
    }

    proptest! {
        #[test]
        fn half_hours_survive_a_round_trip(half_hours in btree_map(0..HALF_HOURS_PER_DAY, counts(), 0..6)) {
            prop_assert_eq!(HalfHourCounts::pack(half_hours.clone()).unpack(), Some(half_hours.into_iter().collect()));
        }
    }
}
