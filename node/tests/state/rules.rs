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
fn listed(state: &StateFixture, id: GroupId) -> Vec<String> {
    let group = state.configuration().groups.into_iter().find(|group| group.id == id).unwrap();
    group.rules.to_vec().iter().map(ToString::to_string).collect()
}

#[test]
fn a_pin_is_a_row_of_its_own_and_stays_until_it_is_named() {
    let mut state = StateFixture::new();
    state.registry("1", "ci");
    let (one, two, moved) = (pin("1", b"a"), pin("2", b"a"), pin("1", b"b"));
    state.propose(change_rules(FIRST, &[], &[&two, "warn **", &one], &[])).unwrap();
    assert_eq!(listed(&state, FIRST), ["warn **", &one, &two]);
    assert_eq!(state.rows_in(TableId::Pins), 2);

    state.propose(change_rules(FIRST, &["warn **"], &["deny **", &moved], &[&one])).unwrap();
    assert_eq!(listed(&state, FIRST), ["deny **", &moved, &two]);
    state.propose(change_rules(FIRST, &["deny **"], &[], &[&two])).unwrap();
    assert_eq!(listed(&state, FIRST), [moved]);
    assert_eq!(state.rows_in(TableId::Pins), 1);
}

#[test]
fn a_refused_change_leaves_rules_and_pins_alone() {
    let mut state = StateFixture::new();
    state.registry("1", "ci");
    let (old, new) = (pin("1", b"a"), pin("2", b"a"));
    state.propose(change_rules(FIRST, &[], &["warn **", &old], &[])).unwrap();
    let change = |group, before: &[&str]| change_rules(group, before, &["warn **", &new], &[&old]);
    let full = ConfigurationQuota { per_group: 0, total: limits::CONFIGURATION_MAX };

    state.assert_refused(change(FIRST, &[]), Refusal::Changed);
    state.assert_refused(change(SECOND, &[]), Refusal::NoGroup(SECOND));
    state.assert_refused(change(FIRST, &["warn **"]).within(full), Refusal::GroupFull(0));
    state.propose(change_rules(FIRST, &["warn **"], &["warn **"], &[&old]).within(full)).unwrap();
}

#[test]
fn pins_are_deleted_with_their_group() {
    let mut state = StateFixture::new();
    state.registry("1", "ci");
    let registry = state.registry("2", "ci");
    let pinned = pin("1", b"a");
    for group in [FIRST, SECOND] {
        state.propose(change_rules(group, &[], &[&pinned], &[])).unwrap();
    }
    state.propose(Command::DeleteRegistry(registry)).unwrap();
    assert_eq!(state.rows_in(TableId::Pins), 2);
    state.propose(Command::DeleteGroup(SECOND)).unwrap();
    assert_eq!((state.rows_in(TableId::Pins), listed(&state, FIRST)), (1, vec![pinned]));
}

#[test]
fn a_rule_for_one_registry_follows_its_new_name_and_is_deleted_with_it() {
    let mut state = StateFixture::new();
    let registry = state.registry("1", "ci");
    state.registry("1", "fleet");
    state.registry("2", "ci");
    state.propose(change_rules(FIRST, &[], &["deny ** in ci", "warn ** in fleet", "warn **"], &[])).unwrap();
    state.propose(change_rules(SECOND, &[], &["deny ** in ci"], &[])).unwrap();

    let rename = UpdateRegistry { name: Some("jobs".parse().unwrap()), ..UpdateRegistry::of(registry) };
    state.propose(Command::UpdateRegistry(rename)).unwrap();
    assert_eq!(listed(&state, FIRST), ["deny ** in jobs", "warn ** in fleet", "warn **"]);
    state.propose(Command::DeleteRegistry(registry)).unwrap();
    assert_eq!(listed(&state, FIRST), ["warn ** in fleet", "warn **"]);
    assert_eq!(listed(&state, SECOND), ["deny ** in ci"], "that is another registry");
}
