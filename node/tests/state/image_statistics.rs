//! The series of the statistics that has repositories, tags and accounts.

use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::{
    Counts, Resolution, Series, StatisticsPage, StatisticsQuery, StatisticsRow,
};
use roadstead_proto::time::Timestamp;
use roadstead_state::read;
use roadstead_state::table::TableId;

use crate::state_fixture::StateFixture;
use crate::statistics::ever;

const ONE: RegistryId = RegistryId(1);
const TWO: RegistryId = RegistryId(2);
const TODAY: Day = Day(20_784);
/// The rows that the first group has room for after [`StateFixture::crowd`].
const FREE_ROWS: u64 = 100;

/// Metadata with registries 1 and 2 on a certain day.
fn with_registries() -> StateFixture {
    let mut state = StateFixture::new();
    state.registry("1", "hub");
    state.registry("1", "quay");
    state.now = TODAY.start();
    state.migrate_records();
    state
}

/// `image` is `repository` or `repository:tag`.
pub(crate) fn pulled(day: Day, registry: RegistryId, image: &str, account: &str, pulls: u64) -> StatisticsRow {
    let (repository, tag) = image.split_once(':').unwrap_or((image, ""));
    StatisticsRow {
        start: day.start(),
        series: Series::Images,
        registry: Some(registry),
        upstream: Some(UpstreamId(7)),
        repository: repository.parse().ok(),
        tag: tag.parse().ok(),
        account: Some(account.to_owned()),
        counts: Counts {
            pulls,
            hits: 1,
            served_bytes: 10 * pulls,
            last_pulled_at: Some(Timestamp(pulls)),
            ..Counts::default()
        },
        ..StatisticsRow::default()
    }
}

/// One pull of each of many repositories.
fn one_pull_each(registry: RegistryId, from: u64, to: u64) -> Vec<StatisticsRow> {
    (from..to).map(|number| pulled(TODAY, registry, &format!("a/n{number}"), "ci", 1)).collect()
}

fn by_day() -> StatisticsQuery {
    ever(Series::Images, Resolution::Day)
}

fn most_pulled() -> StatisticsQuery {
    StatisticsQuery { most_pulled_first: true, ..ever(Series::Images, Resolution::Total) }
}

fn everything() -> StatisticsQuery {
    StatisticsQuery { by_registry: true, by_upstream: true, by_image: true, by_account: true, limit: 100, ..by_day() }
}

impl StateFixture {
    /// Lets a test reach the limit quickly.
    fn crowd(&mut self) {
        self.pretend_records(limits::RECORDS_PER_GROUP - FREE_ROWS);
    }

    fn usage(&self, query: &StatisticsQuery) -> StatisticsPage {
        read::statistics(&self.rows, query).unwrap()
    }

    /// Every row as a line of text.
    fn lines(&self, query: &StatisticsQuery) -> Vec<String> {
        self.usage(query).rows.iter().map(line).collect()
    }
}

fn line(row: &StatisticsRow) -> String {
    let day = (row.start.0 / Day(1).start().0).checked_sub(20_000);
    let numbers =
        [day, row.registry.map(|id| id.0)].map(|number| number.map(|number| number.to_string()).unwrap_or_default());
    let repository = row.repository.as_ref().map(ToString::to_string).unwrap_or_default();
    let image = match &row.tag {
        Some(tag) => format!("{repository}:{tag}"),
        None => repository,
    };
    let account = row.account.clone().unwrap_or_default();
    let labels = [&numbers[0], &numbers[1], &image, &account].map(|text| if text.is_empty() { "-" } else { text });
    format!("{} {}", labels.join(" "), row.counts.pulls)
}

#[test]
fn reported_pulls_are_added_up() {
    let mut state = with_registries();
    let first = pulled(TODAY, ONE, "library/python:3.11", "ci", 3);
    state.report(vec![first.clone(), pulled(TODAY, ONE, "library/python:3.11", "dev", 1), first.clone()]);
    state.report(vec![pulled(TODAY, ONE, "library/python:3.11", "ci", 2)]);
    let page = state.usage(&everything());
    let counts =
        Counts { pulls: 8, hits: 3, served_bytes: 80, last_pulled_at: Some(Timestamp(3)), ..Counts::default() };
    let row = StatisticsRow { counts, ..first };
    assert_eq!((page.rows.len(), &page.rows[0], page.has_next, page.is_cut), (2, &row, false, false));
}

#[test]
fn pulls_beyond_the_limit_of_a_group_are_added_to_one_row_per_registry() {
    let mut state = with_registries();
    state.crowd();

    // Each image takes a daily and a weekly row, and the account takes one more.
    state.report(one_pull_each(ONE, 0, FREE_ROWS / 2 + 5));
    state.report(one_pull_each(TWO, 0, 3));
    state.report(one_pull_each(ONE, 2, 4));

    assert_eq!(
        state.rows_in(TableId::StatisticsByDay) as u64,
        FREE_ROWS / 2 + 2 + 2,
        "with two overflow rows and two row counts"
    );
    let common_row = |registry| StatisticsQuery { registry: Some(RegistryId(registry)), limit: 1, ..everything() };
    assert_eq!(state.lines(&common_row(1)), ["784 1 - - 5"], "the pulls without a row of their own");
    assert_eq!(state.lines(&common_row(2)), ["784 2 - - 3"]);
    let third = StatisticsQuery { image: Some("a/n3".to_owned()), limit: 1, ..everything() };
    assert_eq!(state.lines(&third), ["784 1 a/n3 ci 2"], "existing rows are still updated");
}

#[test]
fn a_query_for_one_image_is_marked_as_cut_on_a_day_that_reached_the_limit() {
    let mut state = with_registries();
    let name = "a/n30";
    state.report(vec![pulled(TODAY.after(1), ONE, name, "ci", 1)]);
    state.crowd();
    state.report(one_pull_each(ONE, 0, FREE_ROWS));

    let by_filter = StatisticsQuery { image: Some(name.to_owned()), ..everything() };
    let by_repository = StatisticsQuery { repository: name.parse().ok(), ..everything() };
    for query in [by_filter, by_repository] {
        assert_eq!(state.lines(&query), ["785 1 a/n30 ci 1", "784 1 a/n30 ci 1"]);
        assert!(state.usage(&query).is_cut);
        assert!(!state.usage(&StatisticsQuery { from: TODAY.after(1).start(), ..query }).is_cut);
    }
}

#[test]
fn a_group_at_its_limit_takes_no_room_from_another() {
    let mut state = with_registries();
    let other = state.registry("2", "hub");
    state.crowd();

    state.report(one_pull_each(ONE, 0, FREE_ROWS));
    state.report(one_pull_each(other, 0, 1000));

    let query = StatisticsQuery { registry: Some(other), limit: 2000, ..everything() };
    let found = state.usage(&query).rows;
    assert_eq!(
        (found.len(), found.iter().all(|row| row.repository.is_some())),
        (1000, true),
        "each pull has its own row"
    );
}

#[test]
fn reports_for_missing_registries_are_ignored_and_future_days_are_limited() {
    let mut state = with_registries();
    state.report(vec![pulled(TODAY, RegistryId(9), "a/b", "ci", 1)]);
    assert_eq!(state.rows_in(TableId::StatisticsByDay), 0);
    state.report(vec![pulled(TODAY.after(9_999), ONE, "a/b", "ci", 1)]);
    assert_eq!(state.lines(&everything()), ["784 1 a/b ci 1"], "a day in the far future is recorded as today");
}

/// Three days, two registries.
fn with_usage() -> StateFixture {
    let mut state = with_registries();
    state.report(vec![
        pulled(TODAY.before(2), ONE, "library/python:3.11", "ci", 1),
        pulled(TODAY.before(1), TWO, "library/python:3.11", "dev", 2),
        pulled(TODAY.before(1), ONE, "library/python:3.11-slim", "ci", 4),
        pulled(TODAY, ONE, "library/ruby", "ci", 8),
        pulled(TODAY, ONE, "library/python:3.11", "dev", 16),
    ]);
    state
}

#[test]
fn rows_start_with_the_newest_day_and_pages_are_consistent() {
    let state = with_usage();
    let all = [
        "784 1 library/python:3.11 dev 16",
        "784 1 library/ruby ci 8",
        "783 1 library/python:3.11-slim ci 4",
        "783 2 library/python:3.11 dev 2",
        "782 1 library/python:3.11 ci 1",
    ];

    assert_eq!(state.lines(&everything()), all);
    for per_page in 1..=6_u64 {
        let page = |page: u64| {
            state.usage(&StatisticsQuery { offset: (page - 1) * per_page, limit: per_page, ..everything() })
        };
        let pages = (all.len() as u64).div_ceil(per_page);
        let listed: Vec<_> = (1..=pages).flat_map(|number| page(number).rows).map(|row| line(&row)).collect();
        assert_eq!(listed, all, "{per_page}");
        assert!((1..=pages).all(|number| page(number).has_next == (number < pages)), "{per_page}");
    }
}

#[test]
fn a_query_filters_by_day_registry_and_image() {
    let state = with_usage();
    let days = StatisticsQuery { from: TODAY.before(1).start(), to: TODAY.start(), ..everything() };
    assert_eq!(state.lines(&days), ["783 1 library/python:3.11-slim ci 4", "783 2 library/python:3.11 dev 2"]);
    let two = StatisticsQuery { registry: Some(RegistryId(2)), ..everything() };
    assert_eq!(state.lines(&two), ["783 2 library/python:3.11 dev 2"]);
    assert_eq!(state.lines(&StatisticsQuery { registry: Some(RegistryId(9)), ..everything() }), [""; 0]);
    let image = StatisticsQuery { image: Some("python:3.11".to_owned()), from: TODAY.start(), ..everything() };
    assert_eq!(state.lines(&image), ["784 1 library/python:3.11 dev 16"]);
    assert_eq!(
        state.lines(&StatisticsQuery { from: TODAY.after(1).start(), to: Timestamp(0), ..everything() }),
        [""; 0]
    );
}

#[test]
fn rows_are_added_up_by_image_day_or_account() {
    let state = with_usage();

    let by_account = StatisticsQuery { by_account: true, ..most_pulled() };
    assert_eq!(
        state.lines(&StatisticsQuery { by_registry: true, by_image: true, ..most_pulled() }),
        [
            "- 1 library/python:3.11 - 17",
            "- 1 library/ruby - 8",
            "- 1 library/python:3.11-slim - 4",
            "- 2 library/python:3.11 - 2",
        ]
    );
    assert_eq!(state.lines(&by_day()), ["784 - - - 24", "783 - - - 6", "782 - - - 1"]);
    assert_eq!(state.lines(&by_account), ["- - - dev 18", "- - - ci 13"]);
    let accounts = StatisticsQuery { image: Some("python:3.11".to_owned()), ..by_account };
    assert_eq!(state.lines(&accounts), ["- - - dev 18", "- - - ci 1"], "the accounts that pulled the image");

    let second = StatisticsQuery { offset: 1, limit: 1, ..by_day() };
    let page = state.usage(&second);
    assert_eq!((page.rows.iter().map(line).collect::<Vec<_>>(), page.has_next), (vec!["783 - - - 6".to_owned()], true));

    let counts = state.usage(&by_day()).rows[1].counts;
    assert_eq!(
        counts,
        Counts { pulls: 6, hits: 2, served_bytes: 60, last_pulled_at: Some(Timestamp(4)), ..Counts::default() }
    );
}

#[test]
fn rows_are_added_up_over_days() {
    let mut state = with_registries();
    state.report(vec![
        pulled(TODAY, ONE, "library/python:3.11", "ci", 1),
        pulled(TODAY.before(1), ONE, "library/python:3.11", "ci", 8),
        pulled(TODAY, ONE, "library/python:3.11", "dev", 2),
        pulled(TODAY, TWO, "library/python:3.11", "dev", 2),
        pulled(TODAY, ONE, "library/ruby", "ci", 4),
    ]);

    let query = StatisticsQuery { by_registry: true, by_image: true, by_account: true, ..most_pulled() };
    let ruby = "- 1 library/ruby ci 4";
    assert_eq!(
        state.lines(&query),
        ["- 1 library/python:3.11 ci 9", ruby, "- 1 library/python:3.11 dev 2", "- 2 library/python:3.11 dev 2"]
    );
    assert_eq!(state.lines(&StatisticsQuery { image: Some("ruby".to_owned()), ..query.clone() }), [ruby]);

    let first = state.usage(&StatisticsQuery { limit: 1, ..query });
    let counts =
        Counts { pulls: 9, hits: 2, served_bytes: 90, last_pulled_at: Some(Timestamp(8)), ..Counts::default() };
    assert_eq!((first.rows[0].counts, first.has_next), (counts, true));
}

#[test]
fn a_query_examines_a_limited_number_of_rows() {
    let mut state = with_registries();
    let rows_per_day = limits::IMAGE_SCAN_MAX / 2;
    for (day, rows) in [(0, rows_per_day), (1, rows_per_day), (2, 2)] {
        state.report((0..rows).map(|number| pulled(TODAY.before(day), ONE, &format!("a/n{number}"), "ci", 1)));
    }
    let days = state.usage(&StatisticsQuery { image: Some("a/n0".to_owned()), ..everything() });
    assert_eq!((days.rows.len(), days.is_cut), (2, true));
    let first = state.usage(&everything());
    assert_eq!(
        (first.rows.len(), first.has_next, first.is_cut),
        (100, true, false),
        "a complete page is not marked as cut"
    );
}

#[test]
fn a_lookup_and_a_download_are_one_pull_of_the_tag_whichever_is_reported_first() {
    let reported = |image, account, lookups, client_downloads| StatisticsRow {
        counts: Counts { lookups, client_downloads, last_pulled_at: Some(Timestamp(1)), ..Counts::default() },
        ..pulled(TODAY, ONE, image, account, 0)
    };

    // The expected pulls are those by digest, of the two tags, and of another account.
    for (lookups, downloads, expected) in [
        ([3, 0], 3, [0, 3, 0, 9]),
        ([2, 1], 4, [1, 2, 1, 9]),
        ([100, 1], 3, [0, 100, 1, 9]),
        ([100, 100], 4, [0, 100, 100, 9]),
        ([1, 1], 0, [0, 1, 1, 9]),
    ] {
        let mut rows = [
            reported("app", "ci", 0, downloads),
            reported("app:1", "ci", lookups[0], 0),
            reported("app:2", "ci", lookups[1], 0),
            reported("app:1", "dev", 9, 0),
        ];
        for _ in 0..2 {
            rows.reverse();
            let mut state = with_registries();
            state.report(rows.clone());

            let pulls: Vec<_> = state.usage(&everything()).rows.iter().map(|row| row.counts.pulls).collect();
            assert_eq!(pulls, expected, "{rows:?}");
            let totals = state.usage(&ever(Series::Totals, Resolution::HalfHour));
            assert_eq!(totals.rows[0].counts.pulls, expected.iter().sum::<u64>(), "{rows:?}");
        }
    }
}

#[test]
fn a_query_for_one_repository_finds_its_rows_in_every_registry_and_no_others() {
    let mut state = with_registries();
    let images = ["a:1", "app:1", "app:2", "app/worker:1", "apple:1"];
    state.report(
        [ONE, TWO].into_iter().flat_map(|registry| images.map(|image| pulled(TODAY, registry, image, "ci", 1))),
    );

    let rows = state.usage(&StatisticsQuery { repository: "app".parse().ok(), ..everything() }).rows;

    let found: Vec<_> = rows.iter().map(line).collect();
    assert_eq!(found, ["784 1 app:1 ci 1", "784 1 app:2 ci 1", "784 2 app:1 ci 1", "784 2 app:2 ci 1"]);
}

#[test]
fn older_days_keep_their_sums_by_image_and_by_account() {
    let mut state = with_usage();
    let by_image = StatisticsQuery { by_image: true, ..by_day() };
    let by_account = StatisticsQuery { by_account: true, ..by_day() };
    let before = [state.lines(&by_image), state.lines(&by_account)];

    state.sweep_after_days(limits::IMAGE_DETAILS_KEPT_DAYS);

    assert_eq!([state.lines(&by_image), state.lines(&by_account)], before);
    assert_eq!(state.rows_in(TableId::StatisticsByDay), 2 + 2, "the last day, and its two row counts");
    assert_eq!(
        state.lines(&everything()),
        [
            "784 1 library/python:3.11 dev 16",
            "784 1 library/ruby ci 8",
            "783 1 library/python:3.11-slim - 4",
            "783 2 library/python:3.11 - 2",
            "782 1 library/python:3.11 - 1",
        ]
    );
}

#[test]
fn slices_add_up_to_the_whole_answer_and_keep_the_tags_of_an_account_together() {
    let mut state = with_registries();
    for (days_ago, accounts) in [(0, 3000), (1, 4000), (40, 10)] {
        for account in 0..accounts {
            // The download is reported first, so only the query gives its pull to a tag.
            let reports = [("app", 0, 1), ("app:1", 1, 0), ("app:2", 1, 1), ("other:1", 1, 1)];
            state.report(reports.map(|(image, lookups, client_downloads)| StatisticsRow {
                counts: Counts { lookups, client_downloads, ..Counts::default() },
                ..pulled(TODAY.before(days_ago), ONE, image, &account.to_string(), 0)
            }));
        }
    }

    for repository in [None, "app".parse().ok()] {
        let mut query = StatisticsQuery { repository, limit: limits::STATISTICS_SUMS_MAX, ..everything() };
        let mut whole = state.lines(&query);

        let mut slices = Vec::new();
        query.slice = Some(Vec::new());
        while query.slice.is_some() {
            let page = state.usage(&query);
            slices.push(page.rows.iter().map(line).collect::<Vec<_>>());
            query.slice = page.next_slice;
        }

        let mut joined = slices.concat();
        joined.sort();
        whole.sort();
        assert!(slices.len() > 1 && joined == whole, "{} slices", slices.len());
    }
}
