//! Splits the time span of a report into weeks, and holds the pulls of each week.

use std::cmp::Reverse;
use std::collections::HashMap;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use roadstead_api::PullerCounts;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::day::Day;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::records::statistics::{Counts, Series, StatisticsQuery, StatisticsRow};
use roadstead_records::statistics::Statistics;

pub const WEEK_DAYS: u32 = 7;
/// The number of weeks that are read at the same time.
const QUERIES_AT_ONCE: usize = 2;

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
    /// Empty in a week that has been rolled up. The counts are then those of all accounts.
    pub account: String,
    pub counts: Counts,
}

/// The pulls of all images from one upstream by one account.
#[derive(Debug)]
pub struct AccountTotal {
    pub group: GroupId,
    pub upstream: UpstreamId,
    pub account: String,
    pub pulls: u64,
}

/// Remembers the team of each account. Finding it takes up to a thousand patterns, and an account has many rows.
pub(crate) struct TeamCache<'a> {
    configuration: &'a Configuration,
    teams: HashMap<GroupId, HashMap<String, String>>,
}

impl<'a> TeamCache<'a> {
    pub(crate) fn new(configuration: &'a Configuration) -> Self {
        Self { configuration, teams: HashMap::new() }
    }

    pub(crate) fn of(&mut self, group: GroupId, account: &str) -> String {
        let teams = self.teams.entry(group).or_default();
        if let Some(team) = teams.get(account) {
            return team.clone();
        }

        let team = self.configuration.team(group, account);
        teams.insert(account.to_owned(), team.clone());
        team
    }
}

/// The pulls of at most seven days.
#[derive(Debug, Default)]
pub struct WeekOfPulls {
    pub from: Day,
    /// The last day of the week (inclusive).
    pub to: Day,
    /// The served pulls or the refused requests, depending on which statistics were queried.
    pub pulls: Vec<AccountPulls>,
    /// The same pulls by account, if the week has been rolled up. Otherwise this is empty.
    pub account_totals: Vec<AccountTotal>,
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
    pub(crate) registry: Option<RegistryId>,
    pub(crate) repository: Option<&'a RepositoryName>,
}

/// Reads the pulls of the last `days` days for a caller of the group `caller`, the newest week first. They include those
/// that this gateway has just served.
pub(crate) async fn read<'a>(
    statistics: &'a Statistics,
    caller: GroupId,
    series: Series,
    filter: PullFilter<'a>,
    today: Day,
    days: u32,
) -> BoxStream<'a, Result<WeekOfPulls, MetaError>> {
    statistics.flush().await;

    let read_week = move |(from, to): (Day, Day)| async move {
        let is_rolled_up = series == Series::Images && from < today.before(limits::IMAGE_DETAILS_KEPT_DAYS);
        let query = StatisticsQuery {
            group: filter.group,
            registry: filter.registry,
            repository: filter.repository.cloned(),
            by_group: true,
            by_registry: true,
            by_upstream: true,
            by_image: true,
            by_account: !is_rolled_up,
            ..StatisticsQuery::total(series, from.start(), to.after(1).start())
        };

        let mut week = WeekOfPulls { from, to, is_complete: true, ..WeekOfPulls::default() };
        let has_all_images = statistics.read_slices(caller, &query, |rows| week.add_pulls(rows)).await?;
        week.is_complete &= has_all_images;
        // If a report reaches one of its limits, it leaves out the least pulled images.
        week.pulls.sort_by_cached_key(|pulls| Reverse(pulls.counts.pulls));

        if is_rolled_up {
            let query = StatisticsQuery { by_image: false, by_account: true, ..query };
            let has_all_accounts = statistics.read_slices(caller, &query, |rows| week.add_totals(rows)).await?;
            week.is_complete &= has_all_accounts;
        }
        Ok(week)
    };
    futures::stream::iter(weeks(today, days)).map(read_week).buffered(QUERIES_AT_ONCE).boxed()
}

impl WeekOfPulls {
    /// Adds statistics rows that are grouped by group, registry, upstream and image, and perhaps by account.
    fn add_pulls(&mut self, mut rows: Vec<StatisticsRow>) {
        rows.retain(|row| requests(row.counts) > 0 || row.counts.lookups > 0);
        self.is_complete &= rows.iter().all(|row| row.repository.is_some());

        let of_account = |row: StatisticsRow| {
            let image =
                PulledImage { group: row.group?, upstream: row.upstream?, repository: row.repository?, tag: row.tag };
            Some(AccountPulls {
                image,
                registry: row.registry?,
                counts: row.counts,
                account: row.account.unwrap_or_default(),
            })
        };
        self.pulls.extend(rows.into_iter().filter_map(of_account));
    }

    /// Adds statistics rows that are grouped by group, upstream and account.
    fn add_totals(&mut self, rows: Vec<StatisticsRow>) {
        for row in rows.into_iter().filter(|row| row.counts.pulls > 0) {
            let (Some(group), Some(upstream), Some(account)) = (row.group, row.upstream, row.account) else {
                self.is_complete = false;
                continue;
            };
            self.account_totals.push(AccountTotal { group, upstream, account, pulls: row.counts.pulls });
        }
    }
}

/// The number of served pulls plus the number of refused ones.
pub(super) fn requests(counts: Counts) -> u64 {
    counts.pulls.saturating_add(counts.refused_pulls)
}

pub(crate) fn puller_counts(team: String, account: &str, counts: Counts) -> PullerCounts {
    PullerCounts {
        who: account.to_owned(),
        team,
        pulls: counts.pulls,
        refused: counts.refused_pulls,
        last_pulled_at: counts.last_pulled_at.unwrap_or_default().into(),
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
    fn a_week_is_incomplete_if_pulls_were_recorded_without_their_labels() {
        let overflow = StatisticsRow { counts: Counts { pulls: 1, ..Counts::default() }, ..Default::default() };
        for add in [WeekOfPulls::add_pulls, WeekOfPulls::add_totals] {
            let mut week = WeekOfPulls { is_complete: true, ..WeekOfPulls::default() };
            add(&mut week, vec![overflow.clone()]);
            assert!(!week.is_complete);
        }
    }
}
