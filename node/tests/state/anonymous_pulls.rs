//! A registry that allows anonymous pulls uses no upstream of another group, unless an admin decided that.

use proptest::prelude::*;
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::{LinkId, RegistryId, UpstreamId};
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;

use crate::state_fixture::{
    MANY, StateFixture, anonymous_upstream, create_registry, create_upstream, upstream_with_account,
};

const QUOTA: ConfigurationQuota = ConfigurationQuota { per_group: 1 << 20, total: 1 << 20 };

fn open(id: RegistryId, anonymous_pull: bool) -> Command {
    Command::UpdateRegistry(UpdateRegistry { anonymous_pull: Some(anonymous_pull), ..UpdateRegistry::of(id) })
}

fn share(registry: RegistryId, upstream: UpstreamId) -> Command {
    Command::Link { registry, upstream, at_most: MANY, across_groups: true }
}

/// A command that an admin confirmed.
fn confirmed(command: Command) -> Command {
    Command::Within {
        quota: QUOTA,
        open_shared_upstreams: true,
        if_unchanged_since: None,
        remembers_removals: true,
        keeps_cooldowns: true,
        searched_max: None,
        command: Box::new(command),
    }
}

/// A registry of a group, and an upstream of another one.
fn two_groups() -> (StateFixture, RegistryId, UpstreamId) {
    let mut state = StateFixture::new();
    let owner = state.registry("owners", "images");
    let other = state.registry("others", "images");
    let upstream = state.upstream(owner, "hub");
    (state, other, upstream)
}

#[test]
fn neither_order_of_sharing_and_opening_gives_images_to_clients_without_a_token() {
    let (mut state, registry, upstream) = two_groups();
    state.propose(open(registry, true).within(QUOTA)).unwrap();
    state.assert_refused(share(registry, upstream).within(QUOTA), Refusal::OpensSharedUpstream(upstream));

    state.propose(open(registry, false).within(QUOTA)).unwrap();
    state.propose(share(registry, upstream).within(QUOTA)).unwrap();
    state.assert_refused(open(registry, true).within(QUOTA), Refusal::OpensSharedUpstream(upstream));
}

#[test]
fn an_admin_can_decide_it_for_the_address_and_account_of_that_time() {
    let (mut state, registry, upstream) = two_groups();
    state.propose(open(registry, true).within(QUOTA)).unwrap();
    assert!(matches!(state.propose(confirmed(share(registry, upstream))), Ok(Outcome::Linked { .. })));
    let update = |settings| Command::UpdateUpstream { id: upstream, settings, if_updated_at: None }.within(QUOTA);
    for settings in [anonymous_upstream("internal"), upstream_with_account("hub", 1, 1)] {
        state.assert_refused(update(settings), Refusal::OpenElsewhere(registry));
    }
    state.propose(open(registry, false).within(QUOTA)).unwrap();
    state.propose(update(upstream_with_account("hub", 1, 1))).unwrap();
    state.propose(confirmed(open(registry, true))).unwrap();
    state.propose(update(upstream_with_account("hub", 2, 2))).unwrap();
}

fn command() -> impl Strategy<Value = Command> {
    let registry = (1..5_u64).prop_map(RegistryId);
    let upstream = (1..6_u64).prop_map(UpstreamId);
    let settings = ("[ab]", any::<bool>()).prop_map(|(host, has_account)| {
        if has_account { upstream_with_account(&host, 1, 1) } else { anonymous_upstream(&host) }
    });
    prop_oneof![
        ("group[12]", "[ab]").prop_map(|(group, name)| create_registry(&group, &name)),
        (registry.clone(), any::<bool>()).prop_map(|(id, anonymous_pull)| open(id, anonymous_pull)),
        (registry.clone(), settings.clone()).prop_map(|(registry, settings)| create_upstream(registry, settings)),
        (upstream.clone(), settings).prop_map(|(id, settings)| Command::UpdateUpstream {
            id,
            settings,
            if_updated_at: None
        }),
        (registry.clone(), upstream.clone()).prop_map(|(registry, upstream)| share(registry, upstream)),
        (1..9_u64, 1..4_u32).prop_map(|(id, position)| Command::MoveLink { id: LinkId(id), position }),
        (1..9_u64).prop_map(|id| Command::Unlink(LinkId(id))),
        upstream.prop_map(Command::DeleteUpstream),
        registry.prop_map(Command::DeleteRegistry),
    ]
}

proptest! {
    #[test]
    fn no_sequence_of_commands_opens_an_upstream_of_another_group(commands in prop::collection::vec(command(), 1..40)) {
        let mut state = StateFixture::new();
        for group in ["group1", "group2"] {
            let registry = state.registry(group, "first");
            state.upstream(registry, "first");
        }
        for command in commands {
            let _ = state.propose(command.clone().within(QUOTA));
            let configuration = state.configuration();
            for link in &configuration.links {
                let registry = configuration.registries.iter().find(|registry| registry.id == link.registry).unwrap();
                let upstream = configuration.upstreams.iter().find(|upstream| upstream.id == link.upstream).unwrap();
                prop_assert!(!registry.anonymous_pull || registry.group == upstream.group, "{command:?}");
            }
        }
    }
}
