//! The rules of a group, and its pins.

use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_state::table::TableId;

use crate::state_fixture::StateFixture;

const FIRST: GroupId = GroupId(1);
const SECOND: GroupId = GroupId(2);

/// The command that replaces the rules `before` with `after`, which may also add pins.
pub(crate) fn change_rules(group: GroupId, before: &[&str], after: &[&str], unpinned: &[&str]) -> Command {
    let parse = |texts: &[&str]| GroupRules::new(texts.iter().map(|text| text.parse().unwrap()).collect()).unwrap();
    Command::ChangeRules { group, rules: parse(after), unpinned: parse(unpinned), if_rules: parse(before) }
}

fn pin(tag: &str, content: &[u8]) -> String {
    format!("pin a.example/app:{tag} to {}", Digest::sha256(content))
}

/// The rules and pins of a group, as gateways load them.
fn listed(world: &StateFixture, id: GroupId) -> Vec<String> {
    let group = world.configuration().groups.into_iter().find(|group| group.id == id).unwrap();
    group.rules.to_vec().iter().map(ToString::to_string).collect()
}

#[test]
fn a_pin_is_a_row_of_its_own_and_stays_until_it_is_named() {
    let mut world = StateFixture::new();
    world.registry("1", "ci");
    let (one, two, moved) = (pin("1", b"a"), pin("2", b"a"), pin("1", b"b"));
    world.propose(change_rules(FIRST, &[], &[&two, "warn **", &one], &[])).unwrap();
    assert_eq!(listed(&world, FIRST), ["warn **", &one, &two]);
    assert_eq!(world.rows_in(TableId::Pins), 2);

    world.propose(change_rules(FIRST, &["warn **"], &["deny **", &moved], &[&one])).unwrap();
    assert_eq!(listed(&world, FIRST), ["deny **", &moved, &two]);
    world.propose(change_rules(FIRST, &["deny **"], &[], &[&two])).unwrap();
    assert_eq!(listed(&world, FIRST), [moved]);
    assert_eq!(world.rows_in(TableId::Pins), 1);
}

#[test]
fn a_refused_change_leaves_rules_and_pins_alone() {
    let mut world = StateFixture::new();
    world.registry("1", "ci");
    let (old, new) = (pin("1", b"a"), pin("2", b"a"));
    world.propose(change_rules(FIRST, &[], &["warn **", &old], &[])).unwrap();
    let change = |group, before: &[&str]| change_rules(group, before, &["warn **", &new], &[&old]);
    let full = ConfigurationQuota { per_group: 0, total: limits::CONFIGURATION_MAX };

    world.assert_refused(change(FIRST, &[]), Refusal::Changed);
    world.assert_refused(change(SECOND, &[]), Refusal::NoGroup(SECOND));
    world.assert_refused(change(FIRST, &["warn **"]).within(full), Refusal::GroupFull(0));
    world.propose(change_rules(FIRST, &["warn **"], &["warn **"], &[&old]).within(full)).unwrap();
}

#[test]
fn pins_are_deleted_with_their_group() {
    let mut world = StateFixture::new();
    world.registry("1", "ci");
    let registry = world.registry("2", "ci");
    let pinned = pin("1", b"a");
    for group in [FIRST, SECOND] {
        world.propose(change_rules(group, &[], &[&pinned], &[])).unwrap();
    }
    world.propose(Command::DeleteRegistry(registry)).unwrap();
    assert_eq!(world.rows_in(TableId::Pins), 2);
    world.propose(Command::DeleteGroup(SECOND)).unwrap();
    assert_eq!((world.rows_in(TableId::Pins), listed(&world, FIRST)), (1, vec![pinned]));
}

#[test]
fn a_rule_for_one_registry_follows_its_new_name_and_is_deleted_with_it() {
    let mut world = StateFixture::new();
    let registry = world.registry("1", "ci");
    world.registry("1", "fleet");
    world.registry("2", "ci");
    world.propose(change_rules(FIRST, &[], &["deny ** in ci", "warn ** in fleet", "warn **"], &[])).unwrap();
    world.propose(change_rules(SECOND, &[], &["deny ** in ci"], &[])).unwrap();

    let rename = UpdateRegistry { name: Some("jobs".parse().unwrap()), ..UpdateRegistry::of(registry) };
    world.propose(Command::UpdateRegistry(rename)).unwrap();
    assert_eq!(listed(&world, FIRST), ["deny ** in jobs", "warn ** in fleet", "warn **"]);
    world.propose(Command::DeleteRegistry(registry)).unwrap();
    assert_eq!(listed(&world, FIRST), ["warn ** in fleet", "warn **"]);
    assert_eq!(listed(&world, SECOND), ["deny ** in ci"], "that is another registry");
}
