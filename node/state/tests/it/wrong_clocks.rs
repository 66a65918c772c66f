//! Times that a clock which was ahead has left in the metadata.

use std::time::Duration;

use roadstead_proto::configuration::cleanup_policy::CleanupSettings;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;

use crate::world::World;

const NOW: Timestamp = Timestamp(1_800_000_000_000);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
const BEGIN_CLEANUP: Command = Command::BeginCleanup { group: GroupId(1), keep: None };

/// A group whose cleanup policy was created while the clock showed `shown`.
fn with_policy_from(shown: Timestamp) -> World {
    let mut world = World { now: shown, ..World::new() };
    world.registry("1", "hub");
    let settings = CleanupSettings { enabled: true, ..CleanupSettings::default() };
    world.propose(Command::CreateCleanupPolicy { group: GroupId(1), settings }).unwrap();
    world
}

#[test]
fn new_rows_get_the_right_time_as_soon_as_the_clock_is_corrected() {
    let mut world = with_policy_from(NOW.after(YEAR));
    world.now = NOW;
    world.registry("1", "later");
    assert_eq!(world.configuration().registries.last().unwrap().created_at, NOW);
}

#[test]
fn a_cleanup_that_a_wrong_clock_has_scheduled_is_due() {
    assert_eq!(with_policy_from(NOW).propose(BEGIN_CLEANUP), Err(Refusal::Changed));
    let mut world = with_policy_from(NOW.after(YEAR));
    world.now = NOW;
    world.propose(BEGIN_CLEANUP).unwrap();
}

#[test]
fn a_cleanup_that_was_abandoned_in_the_future_is_taken_over() {
    let mut world = with_policy_from(NOW);
    world.now = NOW.after(YEAR);
    world.propose(BEGIN_CLEANUP).unwrap();
    world.now = NOW;
    assert!(world.configuration().cleanup_policies[0].may_begin(NOW));
    world.propose(BEGIN_CLEANUP).unwrap();
}
