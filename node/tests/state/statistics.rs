//! Statistics by half hour and by day.

use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::statistics::Series::{self, Accounts, Totals};
use roadstead_proto::records::statistics::{Counts, HalfHour, Resolution, StatisticsQuery, StatisticsRow};
use roadstead_proto::time::Timestamp;
use roadstead_state::read;
use roadstead_state::rows::Rows as _;
use roadstead_state::table::TableId;

use crate::state_fixture::StateFixture;

const TODAY: Day = Day(20_784);
const YESTERDAY: Day = Day(20_783);
const GROUP_ROWS_MAX: u64 = limits::SERIES_ROWS_MAX / 2;

/// Registry 1 in group 1, and registry 2 in group 2.
fn with_registries() -> StateFixture {
    let mut state = StateFixture::new();
    state.registry("1", "ours");
    state.registry("2", "theirs");
    state.now = TODAY.start();
    state
}

fn at(day: Day, index: u8) -> Timestamp {
    HalfHour::in_day(day, index).start()
}

fn pulls(at: Timestamp, registry: u64, upstream: u64, pulls: u64) -> StatisticsRow {
    let counts = Counts { pulls, ..Counts::default() };
    StatisticsRow {
        start: at,
        registry: Some(RegistryId(registry)),
        upstream: Some(UpstreamId(upstream)),
        counts,
        ..StatisticsRow::default()
    }
}

fn of_account(row: StatisticsRow, account: impl ToString) -> StatisticsRow {
    StatisticsRow { series: Accounts, account: Some(account.to_string()), ..row }
}

pub(crate) fn ever(series: Series, resolution: Resolution) -> StatisticsQuery {
    let total = StatisticsQuery::total(series, Timestamp(0), Timestamp(u64::MAX));
    StatisticsQuery { resolution, ..total }
}

impl StateFixture {
    pub(crate) fn report(&mut self, rows: impl IntoIterator<Item = StatisticsRow>) {
        let applied = self.apply(Command::RecordStatistics(rows.into_iter().collect()));
        assert_eq!((applied.outcome, applied.changes), (Ok(Outcome::Done), vec![]), "gateways are not notified");
    }

    pub(crate) fn rows_in(&self, table: TableId) -> usize {
        self.rows.scan(table, &[], None, usize::MAX).unwrap().len()
    }

    fn sums(&self, query: &StatisticsQuery) -> Vec<StatisticsRow> {
        let page = read::statistics(&self.rows, query).unwrap();
        assert!(!page.is_cut && !page.has_next);
        page.rows
    }

    /// The oldest period first.
    fn pulls_by_period(&self, query: &StatisticsQuery) -> Vec<(Timestamp, u64)> {
        self.sums(query).iter().rev().map(|sum| (sum.start, sum.counts.pulls)).collect()
    }

    fn pull_sums(&self, query: &StatisticsQuery) -> Vec<u64> {
        self.sums(query).iter().map(|sum| sum.counts.pulls).collect()
    }
}

#[test]
fn traffic_is_summed_by_half_hour_hour_day_and_time_span() {
    let mut state = with_registries();
    state.report([pulls(at(TODAY, 1), 1, 1, 8), pulls(at(YESTERDAY, 47), 1, 1, 2)]);
    state.report([pulls(at(YESTERDAY, 46), 1, 1, 1), pulls(at(YESTERDAY, 47), 1, 1, 4)]);
    for (step, expected) in [
        (Resolution::HalfHour, vec![(at(YESTERDAY, 46), 1), (at(YESTERDAY, 47), 6), (at(TODAY, 1), 8)]),
        (Resolution::Hour, vec![(at(YESTERDAY, 46), 7), (at(TODAY, 0), 8)]),
        (Resolution::Day, vec![(at(YESTERDAY, 0), 7), (at(TODAY, 0), 8)]),
        (Resolution::Total, vec![(Timestamp(0), 15)]),
    ] {
        assert_eq!(state.pulls_by_period(&ever(Totals, step)), expected, "{step:?}");
    }
}

#[test]
fn a_time_span_includes_the_half_hours_that_it_overlaps() {
    let mut state = with_registries();
    state.report(
        [(YESTERDAY, 46, 1), (YESTERDAY, 47, 2), (TODAY, 0, 4)]
            .map(|(day, index, count)| pulls(at(day, index), 1, 1, count)),
    );
    let total = |from, to| state.pull_sums(&StatisticsQuery::total(Totals, from, to));
    assert_eq!(total(at(YESTERDAY, 47), at(TODAY, 0)), [2]);
    assert_eq!(total(Timestamp(at(YESTERDAY, 47).0 - 1), Timestamp(at(TODAY, 0).0 + 1)), [7]);
    assert!(total(at(TODAY, 0), at(TODAY, 0)).is_empty());
}

#[test]
fn traffic_is_filtered_and_divided_by_group_registry_and_upstream() {
    let mut state = with_registries();
    let now = state.now;
    let mut faulty = pulls(now, 1, 2, 2);
    faulty.counts.paused_requests = 1;
    state.report([pulls(now, 1, 1, 1), faulty, pulls(now, 2, 1, 4), pulls(now, 99, 1, 8)]);
    let all = || ever(Totals, Resolution::Total);
    for (query, expected) in [
        (all(), vec![7]),
        (StatisticsQuery { by_group: true, ..all() }, vec![3, 4]),
        (StatisticsQuery { by_upstream: true, ..all() }, vec![5, 2]),
        (StatisticsQuery { group: Some(GroupId(2)), ..all() }, vec![4]),
        (StatisticsQuery { registry: Some(RegistryId(1)), ..all() }, vec![3]),
        (StatisticsQuery { upstreams: vec![UpstreamId(1)], ..all() }, vec![5]),
        (StatisticsQuery { group: Some(GroupId(2)), registry: Some(RegistryId(1)), ..all() }, vec![]),
    ] {
        assert_eq!(state.pull_sums(&query), expected, "{query:?}");
    }
}

#[test]
fn a_group_beyond_its_rows_loses_only_detail_and_leaves_rows_to_others() {
    let mut state = with_registries();
    let now = state.now;
    state.report((0..GROUP_ROWS_MAX + 3).map(|account| of_account(pulls(now, 1, 1, 1), account)));
    state.report([of_account(pulls(now, 2, 1, 1), "other")]);
    state.report((1..=GROUP_ROWS_MAX + 5).map(|upstream| pulls(now, 1, upstream, 1)));

    let accounts =
        state.sums(&StatisticsQuery { by_upstream: true, by_account: true, ..ever(Accounts, Resolution::Total) });
    assert_eq!(accounts.len() as u64, GROUP_ROWS_MAX + 2);
    assert_eq!(
        (accounts[0].upstream, accounts[0].account.as_deref(), accounts[0].counts.pulls),
        (Some(UpstreamId(1)), None, 3)
    );
    assert!(accounts.iter().any(|sum| sum.account.as_deref() == Some("other")));
    let totals = state.sums(&StatisticsQuery { by_upstream: true, ..ever(Totals, Resolution::Total) });
    assert_eq!((totals.len() as u64, totals[0].upstream, totals[0].counts.pulls), (GROUP_ROWS_MAX + 1, None, 5));
}

#[test]
fn a_large_answer_keeps_the_newest_periods() {
    let mut state = with_registries();
    for day in [YESTERDAY, TODAY] {
        state.report((1..=120).flat_map(|upstream| (0..48).map(move |index| pulls(at(day, index), 1, upstream, 1))));
    }
    let result = read::statistics(
        &state.rows,
        &StatisticsQuery { by_upstream: true, limit: 10_000, ..ever(Totals, Resolution::HalfHour) },
    )
    .unwrap();
    assert_eq!((result.has_next, result.rows.len()), (true, 10_000));
    assert_eq!(result.rows[0].start, at(TODAY, 47));
}

#[test]
fn half_hours_are_kept_for_40_days_and_days_for_400() {
    let mut state = with_registries();
    let report = pulls(at(TODAY, 10), 1, 1, 1);
    state.report([report.clone(), of_account(report, "ci")]);
    state.sweep_after_days(40);
    assert_eq!(state.pull_sums(&ever(Totals, Resolution::Hour)), [1]);
    state.sweep_after_days(1);
    assert_eq!(state.rows_in(TableId::StatisticsByHalfHour), 0);
    state.sweep_after_days(359);
    assert_eq!(
        state.pull_sums(&StatisticsQuery::total(Totals, at(TODAY, 20), state.now)),
        [1],
        "an old day counts as a whole"
    );
    state.sweep_after_days(1);
    assert_eq!(state.rows_in(TableId::StatisticsByDay), 0);
}

#[test]
fn traffic_of_a_gateway_whose_clock_is_far_ahead_counts_now() {
    let mut state = with_registries();
    state.report([pulls(at(TODAY.after(2), 5), 1, 1, 1)]);
    assert_eq!(state.pulls_by_period(&ever(Totals, Resolution::HalfHour)), [(state.now, 1)]);
}

#[test]
fn a_withdrawn_pull_is_subtracted_from_every_sum() {
    let mut state = with_registries();
    let pull = StatisticsRow {
        series: Series::Images,
        repository: "app".parse().ok(),
        tag: "1".parse().ok(),
        account: Some("token:ci".to_owned()),
        counts: Counts { hits: 1, lookups: 1, client_downloads: 1, ..Counts::default() },
        ..pulls(at(TODAY, 0), 1, 1, 0)
    };
    let withdrawn = StatisticsRow { is_withdrawn: true, ..pull.clone() };
    state.report([pull.clone(), pull]);

    // The last one takes back a pull that was never counted.
    for expected in [1, 0, 0] {
        state.report([withdrawn.clone()]);

        let by_account = StatisticsQuery { by_image: true, by_account: true, ..ever(Series::Images, Resolution::Day) };
        let by_image = StatisticsQuery { by_account: false, ..by_account.clone() };
        for query in [ever(Totals, Resolution::Day), ever(Totals, Resolution::HalfHour), by_image, by_account] {
            assert_eq!(state.pull_sums(&query).iter().sum::<u64>(), expected, "{query:?}");
        }
    }
}
