//! The reported use of a limit agrees with the point at which the state machine enforces it.

use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::records::allowances::{Allowance, GroupAllowances};
use roadstead_proto::records::statistics::StatisticsRow;
use roadstead_state::configuration::size_limit::configuration_size;
use roadstead_state::read;

use crate::image_statistics::pulled;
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
fn the_records_of_a_group_are_at_100_percent_when_its_statistics_lose_images() {
    let (mut state, one, two) = two_groups();
    state.migrate_records();
    state.pretend_records(limits::RECORDS_PER_GROUP - 10);

    state.report(one_pull_each(two, 20));
    state.report(one_pull_each(one, 20));

    let max = limits::RECORDS_PER_GROUP;
    assert_eq!(of_first_group(&state).records, Allowance { used: max, max });
    assert_eq!(of_first_group(&state).other_statistics.percent(), 0);
}

#[test]
fn rows_of_statistics_count_as_records_until_they_are_swept_whichever_release_has_stored_them() {
    let (mut state, one, _) = two_groups();
    state.report(one_pull_each(one, 3));
    state.migrate_records();
    state.report(one_pull_each(one, 5));
    assert_eq!(state.records(), 5 + 5 + 1, "each image has a daily and a weekly row, and the account a weekly one");

    state.sweep_after_days(limits::IMAGE_DETAILS_KEPT_DAYS + 1);
    assert_eq!(state.records(), 5 + 1);

    state.sweep_after_days(limits::STATISTICS_KEPT_DAYS);
    assert_eq!(state.records(), 0);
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
