//! The company's recalls, holds, pins and cooldowns count in the other groups, from the first command of version 0.3.

use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::rule::{GroupRules, Rule};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::tag_history::HISTORY_MAX;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::time::DAY;
use roadstead_state::configuration::size_limit::configuration_size;
use roadstead_state::read;

use crate::state_fixture::{StateFixture, tag};

const COMPANY: GroupId = GroupId::COMPANY;
const SHOP: GroupId = GroupId(2);
const ROOMY: u64 = 1 << 20;

/// The company has an upstream for `common.example`, and the group `shop` one for `private.example`.
struct Groups {
    state: StateFixture,
    common: UpstreamId,
    private: UpstreamId,
}

impl Groups {
    fn of_version_0_2() -> Self {
        let mut state = StateFixture::new();
        let [common, private] = [("default", "common"), ("shop", "private")].map(|(group, host)| {
            let registry = state.registry(group, "all");
            state.upstream(registry, host)
        });
        Self { state, common, private }
    }

    fn new() -> Self {
        let mut groups = Self::of_version_0_2();
        groups.state.propose(Command::DeriveSources).unwrap();
        groups
    }

    /// Applies a command as the API sends it, with this much room for each group.
    fn change(&mut self, per_group: u64, command: Command) {
        let within = Command::Within {
            quota: ConfigurationQuota { per_group, total: 16 * ROOMY },
            open_shared_upstreams: false,
            if_unchanged_since: None,
            remembers_removals: true,
            keeps_cooldowns: true,
            searched_max: None,
            command: Box::new(command),
        };
        self.state.propose(within).unwrap();
    }

    /// The open holds, each with the only group that it covers.
    fn held(&self) -> Vec<(String, Option<GroupId>)> {
        let holds = self.state.configuration().holds.into_iter().filter(|hold| hold.is_open());
        holds.map(|hold| (hold.name.to_string(), hold.only_in)).collect()
    }

    fn is_platform_recalled(&self, group: GroupId, name: &str) -> bool {
        let mut decisions = self.state.configuration().decisions.into_iter();
        decisions.any(|decision| decision.digest == Digest::sha256(b"platform") && decision.recalls_in(group, name))
    }

    fn size_of(&self, group: GroupId) -> u64 {
        configuration_size(&self.state.rows, group).unwrap().group
    }
}

fn decide(add: Vec<DigestDecision>) -> Command {
    Command::ChangeDecisions { group: Some(COMPANY), add, remove: vec![], hold: vec![], removes_only_local: false }
}

fn recall() -> Command {
    decide(vec![DigestDecision { starts_holds: true, ..DigestDecision::new(DecisionKind::Recalled, bad()) }])
}

fn undo(removes_only_local: bool) -> Command {
    Command::ChangeDecisions {
        group: Some(COMPANY),
        add: vec![],
        remove: vec![bad()],
        hold: vec![],
        removes_only_local,
    }
}

fn bad() -> Digest {
    Digest::sha256(b"bad")
}

fn rules(text: &str) -> GroupRules {
    GroupRules::new(vec![text.parse::<Rule>().unwrap()]).unwrap()
}

fn add_rule(group: GroupId, text: &str) -> Command {
    Command::ChangeRules { group, rules: rules(text), unpinned: GroupRules::default(), if_rules: GroupRules::default() }
}

fn unpin(group: GroupId, text: &str) -> Command {
    Command::ChangeRules { group, rules: GroupRules::default(), unpinned: rules(text), if_rules: GroupRules::default() }
}

#[test]
fn the_companys_recall_reaches_a_private_repository_and_takes_the_room_of_its_group() {
    for is_cached in [true, false] {
        let mut groups = Groups::new();
        let private = tag(groups.private, "secret", "1");
        let before = groups.size_of(SHOP);

        if is_cached {
            groups.state.pull_index(&private, b"bad", &[b"platform"]);
        }
        groups.change(ROOMY, recall());
        if !is_cached {
            groups.state.pull_index(&private, b"bad", &[b"platform"]);
        }

        assert_eq!(groups.held(), [("private.example/secret".to_owned(), Some(SHOP))]);
        assert!(groups.is_platform_recalled(SHOP, "private.example/secret"));
        assert!(!groups.is_platform_recalled(COMPANY, "private.example/secret"));
        assert!(groups.size_of(SHOP) > before + 200);

        groups.change(ROOMY, undo(false));
        assert_eq!((groups.held(), groups.state.configuration().decisions), (vec![], vec![]));
    }
}

#[test]
fn a_recall_of_version_0_2_stays_in_its_group_until_a_later_gateway_repeats_it() {
    let mut groups = Groups::of_version_0_2();
    groups.state.pull_index(&tag(groups.private, "secret", "1"), b"bad", &[b"platform"]);

    groups.state.propose(recall()).unwrap();
    assert_eq!(groups.held(), []);

    groups.change(ROOMY, recall());
    assert_eq!(groups.held().len(), 1);
}

#[test]
fn a_group_without_room_does_not_keep_the_company_from_holding_its_own_repository() {
    let mut groups = Groups::new();
    groups.state.pull_index(&tag(groups.common, "app", "1"), b"bad", &[b"platform"]);
    for number in 0..15 {
        groups.state.pull_index(&tag(groups.private, &format!("copy{number}"), "1"), b"bad", &[b"platform"]);
    }
    let is_incomplete = |groups: &Groups| groups.state.configuration().decisions.iter().any(|row| row.is_incomplete);

    groups.change(900, recall());
    assert_eq!(groups.held(), [("common.example/app".to_owned(), None)]);
    assert!(groups.is_platform_recalled(SHOP, "common.example/app") && is_incomplete(&groups));

    let of_company = groups.size_of(COMPANY);
    groups.change(ROOMY, recall());
    assert_eq!((groups.held().len(), is_incomplete(&groups)), (16, false));
    assert!(groups.size_of(COMPANY) <= of_company);
}

#[test]
fn a_local_release_is_stored_and_undone_beside_the_one_for_all_groups() {
    let mut groups = Groups::new();
    for only_in in [None, Some(COMPANY)] {
        let name = Some(FullName::from_stored("common.example/app"));
        let release = DigestDecision { name, only_in, ..DigestDecision::new(DecisionKind::Released, bad()) };
        groups.change(ROOMY, decide(vec![release]));
    }
    let limits = |groups: &Groups| Vec::from_iter(groups.state.configuration().decisions.iter().map(|row| row.only_in));
    assert_eq!(limits(&groups), [None, Some(COMPANY)]);

    groups.change(ROOMY, undo(true));
    assert_eq!(limits(&groups), [None]);
}

#[test]
fn the_companys_pin_protects_its_image_at_the_upstream_of_another_group() {
    for (mut groups, is_protected) in [(Groups::new(), true), (Groups::of_version_0_2(), false)] {
        let entry = tag(groups.private, "app", "1");
        let pinned = Digest::sha256(b"pinned");
        groups.state.propose(add_rule(COMPANY, &format!("pin private.example/app:1 to {pinned}"))).unwrap();
        groups.state.pull(&entry, b"pinned", ContentKind::Manifest);
        groups.state.pull(&tag(groups.private, "other", "1"), b"other", ContentKind::Manifest);

        groups.state.evict_fully(0, &[]);
        assert_eq!(Vec::from_iter(groups.state.live()), Vec::from_iter(is_protected.then_some(pinned)));
    }
}

#[test]
fn the_companys_cooldown_keeps_the_served_image_in_a_long_history_of_another_group() {
    let mut groups = Groups::new();
    groups.state.propose(add_rule(COMPANY, "cooldown ** 30d")).unwrap();
    let entry = tag(groups.private, "app", "1");
    for content in [b"oldest", b"served"] {
        groups.state.pull(&entry, content, ContentKind::Manifest);
        groups.state.now = groups.state.now.after(40 * DAY);
        groups.state.pull(&entry, content, ContentKind::Manifest);
    }

    for number in 0..=HISTORY_MAX {
        groups.state.now = groups.state.now.after(DAY / 24);
        groups.state.pull(&entry, &number.to_be_bytes(), ContentKind::Manifest);
    }

    let row = read::tag_entry(&groups.state.rows, entry.upstream, &entry.repository, &"1".parse().unwrap());
    assert!(row.unwrap().unwrap().history.iter().any(|seen| seen.digest == Digest::sha256(b"served")));
}

#[test]
fn a_hold_of_the_company_remembers_the_pins_of_both_groups() {
    let mut groups = Groups::new();
    groups.state.pull_index(&tag(groups.private, "app", "1"), b"bad", &[]);
    let pin = format!("pin private.example/app:1 to {}", Digest::sha256(b"good"));
    for group in [COMPANY, SHOP] {
        groups.change(ROOMY, add_rule(group, &pin));
    }
    groups.change(ROOMY, recall());

    for group in [COMPANY, SHOP] {
        groups.change(ROOMY, unpin(group, &pin));
    }

    let former_pins = groups.state.configuration().holds.remove(0).former_pins;
    assert_eq!(Vec::from_iter(former_pins.iter().map(|pin| pin.group)), [COMPANY, SHOP]);
}
