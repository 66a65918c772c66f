//! Statistics: counts of pulls and upstream requests, their labels, and the query that sums them.

use std::collections::BTreeMap;

use crate::configuration::registry::{GroupId, RegionId, RegistryId, UpstreamId};
use crate::day::Day;
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
use crate::limits;
pub use crate::pb::meta::v1::{HalfHourCounts, Resolution, RowCount, ScanTotals, Series};
use crate::time::Timestamp;

const HALF_HOUR_MS: u64 = 30 * 60 * 1000;
pub const HALF_HOURS_PER_DAY: u8 = 48;

/// The digest in the row of a request that was refused before its digest was known.
pub const UNKNOWN_DIGEST: Digest = Digest::Sha256([0; 32]);

/// Takes the place of the rule in the row of a direct pull. As after a refusal, Roadstead has not served the image, so it
/// does not count as in use. This text is stored, and no rule has it.
pub const DIRECT_PULL: &str = "direct";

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

/// What was counted in one period for one set of labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Counts {
    /// Defined in `docs/reference/audit.md`. Gateways report `lookups` and `client_downloads` instead, from which the
    /// state machine counts the pulls.
    pub pulls: u64,
    /// Pulls whose first request was served without asking an upstream.
    pub hits: u64,
    /// Failed pulls, other than those in `refused_pulls`.
    pub failed_pulls: u64,
    /// Client requests that a rule refused.
    pub refused_pulls: u64,
    /// Bytes of manifests and blobs that clients received, including by a redirect to the object store.
    pub served_bytes: u64,
    /// Bytes of manifests and blobs that upstreams sent.
    pub downloaded_bytes: u64,
    /// How long the gateway waited for `downloaded_bytes` and their response headers.
    pub download_micros: u64,
    /// Requests for manifests, blobs and lists. Sign-ins and redirects are part of their request.
    pub upstream_requests: u64,
    /// Requests without a usable response, and downloads that broke off.
    pub upstream_faults: u64,
    /// Requests that were not sent, because the upstream was paused after faults.
    pub paused_requests: u64,
    /// The time until the response headers or the fault, summed over `upstream_requests`.
    pub response_micros: u64,
    /// Manifests other than indexes that upstreams sent. They count against Docker Hub's pull limit.
    pub manifest_downloads: u64,
    /// How often clients resolved a tag or checked a digest, whether or not a download followed. Only in the series of
    /// images and digests.
    pub lookups: u64,
    /// How often clients downloaded the manifest of an image. Only in the series of images, and in that of digests,
    /// where an index counts too.
    pub client_downloads: u64,
    /// The time of the first answered request. Only in the series of digests.
    pub first_pulled_at: Option<Timestamp>,
    /// The time of the last answered request. Only in the series of images and digests.
    pub last_pulled_at: Option<Timestamp>,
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
        self.first_pulled_at = match (self.first_pulled_at, other.first_pulled_at) {
            (Some(own), Some(other)) => Some(own.min(other)),
            (own, other) => own.or(other),
        };
        self.client_downloads = self.client_downloads.saturating_add(other.client_downloads);

        for (sum, count) in self.sums().into_iter().zip(other.sums()) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// Takes back what [`Self::add`] has added, except for the times.
    pub fn subtract(&mut self, mut other: Self) {
        self.client_downloads = self.client_downloads.saturating_sub(other.client_downloads);
        for (sum, count) in self.sums().into_iter().zip(other.sums()) {
            *sum = sum.saturating_sub(*count);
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

/// The counts of one week for one set of labels.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WeekCounts {
    /// The counts of each day, from the first day of the week until the last one that has any.
    pub days: Vec<Counts>,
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

/// Counts with their labels, as a gateway reports them or a query sums them.
///
/// A label is `None` if the series does not have it, if a query has summed over it, or if the day's limit on rows was
/// reached.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct StatisticsRow {
    /// The start of the period. The series of digests has no periods, and ignores it.
    pub start: Timestamp,
    pub series: Series,
    /// The group of the registry. Ignored in a command.
    pub group: Option<GroupId>,
    pub registry: Option<RegistryId>,
    /// Also `None` for a request that failed before an upstream delivered anything.
    pub upstream: Option<UpstreamId>,
    pub repository: Option<RepositoryName>,
    /// Also `None` for blobs, and for pulls by digest.
    pub tag: Option<Tag>,
    /// `token:ci`, `job:group/project`, `anonymous` or `background`.
    pub account: Option<String>,
    /// The text of the rule that refused the requests. Its position would change when rules are reordered.
    pub rule: Option<String>,
    /// Only in the series of digests, where a row without one reports that the gateway has lost pulls.
    pub digest: Option<Digest>,
    /// Only in the series of digests. See [`PullerKey::host`].
    pub host: Option<String>,
    pub counts: Counts,
    /// Only in a command: the counts were reported before, and are now subtracted. A pull is counted with its manifest,
    /// and may then fail at a layer. The series of digests is never corrected.
    pub is_withdrawn: bool,
}

impl StatisticsRow {
    /// The `rule` of a row in the series of refused images that counts direct pulls from `host`. Such a row has no upstream
    /// that would tell the host.
    pub fn rule_of_direct_pulls(host: &str) -> String {
        format!("{DIRECT_PULL} {host}")
    }

    /// The inverse of [`Self::rule_of_direct_pulls`].
    pub fn host_of_direct_pulls(&self) -> Option<&str> {
        self.rule.as_deref()?.strip_prefix(DIRECT_PULL)?.strip_prefix(' ')
    }
}

/// Sums the half hours of a series that overlap a time span. A day whose half hours are not stored counts as a whole.
///
/// Each `by_` field groups the sums by a label, like `GROUP BY` in SQL. Sums are always grouped by rule.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StatisticsQuery {
    pub from: Timestamp,
    /// The end of the time span, exclusive.
    pub to: Timestamp,
    pub series: Series,
    pub resolution: Resolution,

    pub group: Option<GroupId>,
    pub registry: Option<RegistryId>,
    /// Empty for all upstreams.
    pub upstreams: Vec<UpstreamId>,
    /// The text of an `ImageFilter`. An invalid one selects nothing.
    pub image: Option<String>,
    /// Unlike `image`, this keeps the node from reading the rows of other repositories.
    pub repository: Option<RepositoryName>,

    pub by_group: bool,
    pub by_registry: bool,
    pub by_upstream: bool,
    /// Groups the sums by repository and tag.
    pub by_image: bool,
    pub by_account: bool,

    /// Orders the sums of a period by their pulls instead of their labels.
    pub most_pulled_first: bool,
    /// The number of sums to skip.
    pub offset: u64,
    /// The most sums to return. The node lowers it to [`limits::STATISTICS_SUMS_MAX`].
    pub limit: u64,
    /// If set, the node sums only the next slice of the stored rows, which bounds its work. Empty for the first slice,
    /// and otherwise the `next_slice` of the previous one. Several slices may have sums with the same labels.
    pub slice: Option<Vec<u8>>,
}

impl StatisticsQuery {
    /// A query for the grand total of one kind of statistic (`series`) in the time range `from..to`, over all groups.
    pub fn total(series: Series, from: Timestamp, to: Timestamp) -> Self {
        Self { series, from, to, limit: limits::STATISTICS_SUMS_MAX, ..Self::default() }
    }

    /// Whether the query selects images or groups by them.
    pub fn concerns_images(&self) -> bool {
        self.by_image || self.image.is_some() || self.repository.is_some()
    }

    /// Whether the query can be answered from the daily rows, without reading the rows by half hour.
    pub fn reads_days(&self) -> bool {
        self.series.has_days() && matches!(self.resolution, Resolution::Day | Resolution::Total)
    }
}

/// The answer to a [`StatisticsQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StatisticsPage {
    /// The newest period first. Periods without counts are left out.
    pub rows: Vec<StatisticsRow>,
    /// Whether counts may be missing. Either the query reached its row limit before the oldest days, or it selects
    /// particular images and some pulls were recorded without their image.
    pub is_cut: bool,
    /// Whether more sums follow.
    pub has_next: bool,
    /// Set if the query has asked for a slice, and another one follows.
    pub next_slice: Option<Vec<u8>>,
}

/// The labels of a row in the series of digests: who has asked for which digest, and under which name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PullerKey {
    pub group: GroupId,
    pub repository: RepositoryName,
    /// A refusal may have [`UNKNOWN_DIGEST`].
    pub digest: Digest,
    /// `None` if the requests were answered before an upstream was chosen.
    pub upstream: Option<UpstreamId>,
    /// The start of the image's full name at the time of the requests. The upstream may have another host now, or be gone.
    /// `None` without an upstream, and in the rows that version 0.1 has stored.
    pub host: Option<String>,
    /// As in [`StatisticsRow`], except that an anonymous client is followed by its address.
    pub account: String,
    /// `None` for pulls by digest.
    pub tag: Option<Tag>,
    /// The text of the rule that refused the requests.
    pub rule: Option<String>,
}

impl PullerKey {
    /// Whether the row counts refused requests instead of served ones.
    pub fn is_refusal(&self) -> bool {
        self.rule.is_some()
    }

    /// Whether Roadstead has not served the requests because it has redirected them to the origin.
    pub fn is_direct(&self) -> bool {
        self.rule.as_deref() == Some(DIRECT_PULL)
    }
}

/// A row of the series of digests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullerRow {
    pub key: PullerKey,
    pub counts: Counts,
}

/// How many records one group, or all groups, have towards [`limits::RECORDS_PER_GROUP`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PullerCount {
    pub rows: u64,
    /// When a pull last went unrecorded for lack of room.
    pub dropped_at: Option<Timestamp>,
}

/// Selects one page of the rows of the series of digests. `None` or an empty list selects all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PullersQuery {
    pub group: Option<GroupId>,
    pub digests: Vec<Digest>,
    pub repositories: Vec<RepositoryName>,
    /// With `repositories`: selects the accounts that have asked for this tag, with all their rows for its digests.
    pub tag: Option<Tag>,
    /// Selects the digests whose latest scan has this finding, instead of `digests` and `repositories`. An ID matches in
    /// any case, and also with a suffix that begins with `-`, such as the name of a package.
    pub finding: Option<String>,
    pub team: Option<String>,
    /// A row is selected if the time between its first and last pull overlaps `from..to`.
    pub from: Timestamp,
    pub to: Timestamp,
    /// Further digests. Unlike `digests`, they do not lead to the clients of their indexes.
    pub recalled_too: Vec<Digest>,
    /// The first hexadecimal digits of a hash. If set, only `group` applies, and the page has only `matching_digests`.
    pub hash_prefix: Option<String>,
    /// The time for which [`PullersPage::scans`] is counted.
    pub now: Timestamp,
    /// The [`PullersPage::next`] of the previous page.
    pub after: Option<Vec<u8>>,
    /// The most pairs of an account and an image on the page. `None` for a caller that reads only one
    /// page, which is then marked as cut if another follows.
    pub limit: Option<usize>,
}

/// The answer to a [`PullersQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PullersPage {
    /// The served pulls. A platform is left out if the same account has a row for its index.
    pub rows: Vec<PullerRow>,
    /// The refusals of clients that may fall back to the origin.
    pub refusals: Vec<PullerRow>,
    /// The digests of the rows that are recalled, or that list a recalled manifest.
    pub recalled: Vec<RecalledImage>,
    /// The pulled or refused digests that start with the query's `hash_prefix`.
    pub matching_digests: Vec<Digest>,
    /// Whether the digests have too many related manifests to follow them all.
    pub is_cut: bool,
    /// See [`PullerCount::dropped_at`].
    pub dropped_at: Option<Timestamp>,
    /// Whether records of an earlier release are missing, because they have not been converted yet.
    pub is_migrating: bool,
    /// Set if the query has a `finding`.
    pub scans: Option<ScanTotals>,
    /// Set if another page follows. A node bounds its work, so even an empty page may have one.
    pub next: Option<Vec<u8>>,
}

/// A digest that a recall blocks in one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RecalledImage {
    pub group: GroupId,
    pub digest: Digest,
}

/// A gateway that did not end its session itself. It may have lost counts, and may serve an old configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostGateway {
    pub gateway: String,
    pub region: RegionId,
    /// When its session ended.
    pub at: Timestamp,
    /// Whether it has opened a session since, or an admin has declared that it is gone.
    pub is_accounted_for: bool,
    /// Whether its session was ended by a restore. It may then still be using the old nodes.
    pub is_from_before_restore: bool,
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
