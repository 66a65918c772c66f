//! The reported use of a limit agrees with the point at which the state machine enforces it.

use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::records::allowances::{Allowance, GroupAllowances};
use roadstead_proto::records::statistics::{Series, StatisticsRow};
use roadstead_state::configuration::size_limit::configuration_size;
use roadstead_state::read;

use crate::image_statistics::{FREE_ROWS, pulled};
use crate::state_fixture::StateFixture;

const TODAY: Day = Day(20_784);

/// The groups 1 and 2, each with a registry.
fn two_groups() -> (StateFixture, RegistryId, RegistryId) {
    let mut state = StateFixture::new();
    let one = state.registry("1", "hub");
    let two = state.registry("2", "hub");
    state.now = TODAY.start();
    (state, one, two)
}

fn of_first_group(state: &StateFixture) -> GroupAllowances {
    read::allowances::of_all_groups(&state.rows).unwrap().groups.remove(0)
}

fn one_pull_each(registry: RegistryId, repositories: u64) -> Vec<StatisticsRow> {
    (0..repositories).map(|number| pulled(TODAY, registry, &format!("a/n{number}"), "ci", 1)).collect()
}

#[test]
fn the_image_statistics_are_at_100_percent_when_rows_are_merged_and_for_the_next_day() {
    let (mut state, one, two) = two_groups();
    state.crowd();
    state.report(one_pull_each(two, 2000));
    state.report(one_pull_each(one, FREE_ROWS));

    let max = (FREE_ROWS - 2000) / 2;
    assert_eq!(of_first_group(&state).image_statistics, Allowance { used: max, max });
    assert_eq!(of_first_group(&state).other_statistics.percent(), 0);

    for (days_later, percent) in [(1, 100), (7, 0)] {
        state.now = TODAY.after(days_later).start();
        state.report(one_pull_each(one, 0));
        assert_eq!(of_first_group(&state).image_statistics.percent(), percent);
    }
}

#[test]
fn the_records_of_who_pulled_are_measured_against_the_limit_of_anonymous_clients() {
    let (mut state, one, two) = two_groups();
    let served = |registry: RegistryId| StatisticsRow {
        series: Series::Digests,
        digest: format!("sha256:{:064x}", 1).parse().ok(),
        ..pulled(TODAY, registry, "app:1", "token:ci", 1)
    };
    state.report([served(one), served(two)]);

    let max = (limits::PULLER_ROWS_MAX - 1) / 3;
    assert_eq!(of_first_group(&state).pullers, Allowance { used: 1, max });
}

#[test]
fn the_configuration_is_measured_as_its_limit_measures_it() {
    let (state, _, _) = two_groups();
    let size = configuration_size(&state.rows, GroupId(1)).unwrap();
    assert!(0 < size.group && size.group < size.total, "{size:?}");

    let allowances = read::allowances::of_all_groups(&state.rows).unwrap();
    assert_eq!(allowances.configuration, Allowance { used: size.total, max: limits::CONFIGURATION_MAX });
    assert_eq!(allowances.groups[0].configuration.used, size.group);
}
