//! The size limits of the configuration.

use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::cleanup_policy::CleanupSettings;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::rule::Rules;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, CreateRegistry, CreateToken, UpdateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::wire::Record as _;
use roadstead_state::configuration::size_limit::{ConfigurationSize, configuration_size};
use roadstead_state::conformance::largest_upstream;
use roadstead_state::table::GROUPS;

use crate::access::{add_key, put_gitlab, put_provider, put_rule, sign_in_rule};
use crate::state_fixture::{
    MANY, StateFixture, anonymous_upstream, create_registry, create_upstream, upstream_with_account,
};

/// Enough for one upstream of the largest size (about 263,000 bytes) per group, and three in total.
const QUOTA: ConfigurationQuota = ConfigurationQuota { per_group: 300_000, total: 800_000 };

impl StateFixture {
    fn size(&self, group: u64) -> ConfigurationSize {
        configuration_size(&self.rows, GroupId(group)).unwrap()
    }

    fn message_size(&self) -> u64 {
        self.configuration().encode().len() as u64
    }

    /// Creates a small upstream, and returns the command that changes it to these settings.
    fn update_command(&mut self, registry: RegistryId, settings: UpstreamSettings) -> Command {
        Command::UpdateUpstream { id: self.upstream(registry, "small"), settings, if_updated_at: None }
    }
}

fn large(registry: RegistryId, host: &str) -> Command {
    create_upstream(registry, largest_upstream(host)).within(QUOTA)
}

/// Metadata with two groups, each with a registry.
fn two_groups() -> (StateFixture, RegistryId, RegistryId) {
    let mut state = StateFixture::new();
    let one = state.registry("1", "a");
    let two = state.registry("2", "a");
    (state, one, two)
}

/// Commands that add one object of every kind to the first group, except registries and upstreams.
fn one_of_each_kind() -> [Command; 5] {
    let token = CreateToken {
        check: None,
        all_groups: false,
        name: "t".parse().unwrap(),
        hash: TokenHash([1; 32]),
        group: GroupId(1),
        role: Role::Admin,
        expires_at: None,
    };
    [
        Command::CreateToken(token),
        put_provider(None, "github", MANY),
        put_rule(None, sign_in_rule(1, GroupId(1)), MANY),
        put_gitlab("https://gitlab.example", GroupId(1)),
        Command::CreateCleanupPolicy { group: GroupId(1), settings: CleanupSettings::default() },
    ]
}

#[test]
fn the_computed_size_is_slightly_above_the_message_size() {
    let mut state = StateFixture::new();
    let one = RegistryId(1);
    let two = RegistryId(2);
    let first = [
        create_registry("1", "a"),
        create_registry("2", "a"),
        create_upstream(one, upstream_with_account("a", 1, 1)),
        create_upstream(two, largest_upstream("b")),
        add_key(None),
    ];

    for command in first.into_iter().chain(one_of_each_kind()) {
        let before = (state.size(1).total, state.message_size());
        state.propose(command.clone()).unwrap();
        let growth = (state.size(1).total - before.0, state.message_size() - before.1);
        assert!(growth.0 >= growth.1, "{command:?}: computed {} for {} bytes", growth.0, growth.1);
    }

    let sum = state.size(1).total;
    let message = state.message_size();
    let rows = 14;
    assert!((message..message + 5 * rows).contains(&sum), "computed {sum} for {message} bytes");
    assert!(state.size(2).group > 200_000 && state.size(1).group < 1_000);
}

#[test]
fn every_row_counts_in_a_table_of_thousands() {
    let (mut state, ..) = two_groups();
    let before = state.size(1).total;
    let group = state.configuration().groups.remove(0);
    let row = group.encode();
    let more = 2500;
    for number in 0..more {
        GROUPS.put(&mut state.rows, GroupId(1000 + number), &group).unwrap();
    }
    let each = (state.size(1).total - before) / more;
    assert!(each >= row.len() as u64, "{each} bytes for a row of {}", row.len());
}

#[test]
fn a_full_configuration_accepts_no_new_object_of_any_kind() {
    let (mut state, registry, _) = two_groups();
    let upstream = state.upstream(registry, "a");
    let more = state.registry("1", "b");
    let link = Command::Link { registry: more, upstream, at_most: MANY, across_groups: false };
    state.propose(put_provider(None, "the rule's", MANY)).unwrap();
    let exhausted = ConfigurationQuota { per_group: limits::CONFIGURATION_MAX, total: 0 };
    for command in one_of_each_kind().into_iter().chain([link]) {
        state.assert_refused(command.clone().within(exhausted), Refusal::ConfigurationFull(0));
        state.propose(command).unwrap();
    }
}

#[test]
fn a_full_group_does_not_limit_other_groups() {
    let (mut state, one, two) = two_groups();
    let full = Refusal::GroupFull(QUOTA.per_group);
    state.propose(large(one, "a")).unwrap();
    state.assert_refused(large(one, "b"), full);
    let update = state.update_command(one, largest_upstream("c"));
    state.assert_refused(update.within(QUOTA), full);
    let description = Some(Some("d".repeat(1000).parse().unwrap()));
    let describe =
        |id| Command::UpdateRegistry(UpdateRegistry { description: description.clone(), ..UpdateRegistry::of(id) });
    let tight = ConfigurationQuota { per_group: state.size(1).group, ..QUOTA };
    state.assert_refused(describe(one).within(tight), Refusal::GroupFull(tight.per_group));
    state.assert_refused(create_registry("1", "b").within(tight), Refusal::GroupFull(tight.per_group));
    state.propose(large(two, "a")).unwrap();
    state.propose(describe(two).within(QUOTA)).unwrap();
}

#[test]
fn a_full_configuration_can_be_reduced() {
    let (mut state, registry, _) = two_groups();
    let id = match state.propose(large(registry, "a")) {
        Ok(Outcome::UpstreamCreated { upstream, .. }) => upstream,
        other => panic!("expected an upstream, got {other:?}"),
    };
    let exhausted = ConfigurationQuota { per_group: 0, total: 0 };
    let mut settings = largest_upstream("a");
    settings.rules = Rules::new(settings.rules.as_slice()[1..].to_vec()).unwrap();
    state.propose(Command::UpdateUpstream { id, settings, if_updated_at: None }.within(exhausted)).unwrap();
    state.propose(Command::DeleteUpstream(id).within(exhausted)).unwrap();
    state.assert_refused(
        create_upstream(registry, anonymous_upstream("b")).within(exhausted),
        Refusal::ConfigurationFull(0),
    );
}

#[test]
fn the_total_limit_also_applies_to_admins() {
    let (mut state, one, two) = two_groups();
    let admin_quota = ConfigurationQuota { per_group: QUOTA.total, ..QUOTA };
    let create = |registry, host| create_upstream(registry, largest_upstream(host)).within(admin_quota);
    for host in ["a", "b", "c"] {
        state.propose(create(one, host)).unwrap();
    }
    state.assert_refused(create(two, "a"), Refusal::ConfigurationFull(QUOTA.total));
    assert!(state.message_size() <= QUOTA.total);
}

#[test]
fn a_registry_that_exceeds_the_quota_creates_no_group() {
    let (mut state, ..) = two_groups();
    let Command::CreateRegistry(create) = create_registry("new", "a") else { unreachable!() };
    let exhausted = ConfigurationQuota { per_group: 0, total: limits::CONFIGURATION_MAX };
    state.assert_refused(
        Command::CreateRegistry(CreateRegistry { at_most: 9, ..create }).within(exhausted),
        Refusal::GroupFull(0),
    );
}
