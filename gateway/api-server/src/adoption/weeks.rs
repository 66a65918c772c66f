//! Splits the time span of a report into weeks, and holds the pulls of each week.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use roadstead_api::PrincipalPulls;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::day::Day;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::metadata::MetaError;
use roadstead_proto::records::statistics::{Counts, Series, StatisticsPage, StatisticsQuery, StatisticsRow};
use roadstead_proto::time::Timestamp;
use roadstead_records::statistics::Statistics;

pub const WEEK_DAYS: u32 = 7;
/// The number of weeks that are read at the same time.
const QUERIES_AT_ONCE: usize = 4;

/// An image that a group has pulled, with the upstream that it came from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PulledImage {
    pub group: GroupId,
    pub upstream: UpstreamId,
    pub repository: RepositoryName,
    /// `None` for pulls by digest.
    pub tag: Option<Tag>,
}

/// The pulls of one image by one account, through one registry.
#[derive(Debug)]
pub struct AccountPulls {
    pub image: PulledImage,
    pub registry: RegistryId,
    pub account: String,
    pub counts: Counts,
}

/// The pulls of at most seven days.
#[derive(Debug)]
pub struct WeekOfPulls {
    pub from: Day,
    /// The last day of the week (inclusive).
    pub to: Day,
    /// The served pulls or the refused requests, depending on which statistics were queried.
    pub pulls: Vec<AccountPulls>,
    /// False if the query hit a limit, or if some pulls were recorded without the name of their image.
    pub is_complete: bool,
}

/// The first and last day of each week in the last `days` days, the newest week first.
pub fn weeks(today: Day, days: u32) -> Vec<(Day, Day)> {
    let first = today.before(days.saturating_sub(1));
    let last_days = (first.0..=today.0).rev().step_by(WEEK_DAYS as usize).map(Day);
    last_days.map(|last| (last.before(WEEK_DAYS - 1).max(first), last)).collect()
}

/// Selects the pulls that are read. A field that is `None` does not restrict them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PullFilter<'a> {
    pub(crate) group: Option<GroupId>,
    pub(crate) registry: Option<u64>,
    pub(crate) repository: Option<&'a RepositoryName>,
}

/// Reads pulls for a caller of the group `caller`. They include those that this gateway has just served.
pub(crate) async fn read<'a>(
    statistics: &'a Statistics,
    caller: GroupId,
    series: Series,
    filter: PullFilter<'a>,
    weeks: Vec<(Day, Day)>,
) -> BoxStream<'a, Result<WeekOfPulls, MetaError>> {
    statistics.flush().await;

    let read_week = move |(from, to): (Day, Day)| async move {
        let query = StatisticsQuery {
            group: filter.group.map(|group| group.0),
            registry: filter.registry,
            repository: filter.repository.map(ToString::to_string),
            by_group: true,
            by_registry: true,
            by_upstream: true,
            by_image: true,
            by_account: true,
            most_pulled_first: true,
            ..StatisticsQuery::total(series, from.start(), to.after(1).start())
        };
        let page = statistics.read(caller, &query).await?;
        Ok(WeekOfPulls::new(from, to, page))
    };
    futures::stream::iter(weeks).map(read_week).buffered(QUERIES_AT_ONCE).boxed()
}

impl WeekOfPulls {
    /// Builds the week from statistics rows that are grouped by group, registry, upstream, image and account.
    pub fn new(from: Day, to: Day, page: StatisticsPage) -> Self {
        let StatisticsPage { mut rows, has_next, is_cut } = page;
        rows.retain(|row| requests(row.counts()) > 0 || row.counts().lookups > 0);
        let is_complete = !has_next && !is_cut && rows.iter().all(|row| !row.repository.is_empty());

        let parse = |row: StatisticsRow| {
            let image = PulledImage {
                group: GroupId(row.group?),
                upstream: UpstreamId(row.upstream?),
                repository: row.repository.parse().ok()?,
                tag: row.tag.parse().ok(),
            };
            Some(AccountPulls {
                image,
                registry: RegistryId(row.registry?),
                counts: row.counts(),
                account: row.account,
            })
        };
        let pulls = rows.into_iter().filter_map(parse).collect();
        Self { from, to, pulls, is_complete }
    }
}

/// The number of served pulls plus the number of refused ones.
pub(super) fn requests(counts: Counts) -> u64 {
    counts.pulls.saturating_add(counts.refused_pulls)
}

pub(crate) fn principal_pulls(team: String, account: &str, counts: Counts) -> PrincipalPulls {
    PrincipalPulls {
        principal: account.to_owned(),
        team,
        pulls: counts.pulls,
        refused: counts.refused_pulls,
        last_pulled_at: Timestamp(counts.last_pulled_at).into(),
        rule: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weeks_end_today_and_do_not_overlap() {
        for (today, days, expected) in [
            (100, 14, &[(94, 100), (87, 93)][..]),
            (100, 8, &[(94, 100), (93, 93)]),
            (100, 1, &[(100, 100)]),
            (3, 28, &[(0, 3)]),
        ] {
            let found: Vec<_> = weeks(Day(today), days).into_iter().map(|(from, to)| (from.0, to.0)).collect();
            assert_eq!(found, expected, "{today} {days}");
        }
    }

    #[test]
    fn a_week_is_incomplete_if_a_limit_was_reached() {
        let overflow = StatisticsRow { counts: Some(Counts { pulls: 1, ..Counts::default() }), ..Default::default() };
        for (page, is_complete) in [
            (StatisticsPage::default(), true),
            (StatisticsPage { has_next: true, ..StatisticsPage::default() }, false),
            (StatisticsPage { is_cut: true, ..StatisticsPage::default() }, false),
            (StatisticsPage { rows: vec![overflow], ..StatisticsPage::default() }, false),
        ] {
            assert_eq!(WeekOfPulls::new(Day(1), Day(7), page).is_complete, is_complete);
        }
    }
}
