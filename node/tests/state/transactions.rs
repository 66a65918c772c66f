//! Transactions, which are applied whole or not at all, and the limit on the upstreams that a registry searches.

use std::sync::Arc;

use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::DRY_RUN_IDS;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_state::draft::Draft;

use crate::state_fixture::{MANY, StateFixture, anonymous_upstream, create_registry, create_upstream};

const QUOTA: ConfigurationQuota = ConfigurationQuota { per_group: 2_000, total: 10_000 };
const SEARCHED_MAX: usize = 2;
const GROUP: GroupId = GroupId(1);
const FIRST_NEW: u64 = DRY_RUN_IDS + 1;

fn limited(command: Command) -> Command {
    Command::Within {
        quota: QUOTA,
        open_shared_upstreams: false,
        if_unchanged_since: None,
        remembers_removals: true,
        keeps_cooldowns: true,
        searched_max: Some(SEARCHED_MAX),
        command: Box::new(command),
    }
}

fn transaction(commands: impl IntoIterator<Item = Command>) -> Command {
    limited(Command::Transaction(commands.into_iter().collect()))
}

fn unlinked(settings: UpstreamSettings) -> Command {
    Command::CreateUnlinkedUpstream { group: GROUP, settings }
}

fn update(id: UpstreamId, settings: UpstreamSettings) -> Command {
    Command::UpdateUpstream { id, settings, if_updated_at: None }
}

fn list(registry: RegistryId, upstreams: &[UpstreamId]) -> Command {
    Command::ReplaceLinks { registry, upstreams: upstreams.to_vec(), at_most: MANY, across_groups: true }
}

fn prefix(id: RegistryId, prefix: &str) -> Command {
    Command::UpdateRegistry(UpdateRegistry { prefix: Some(Some(prefix.parse().unwrap())), ..UpdateRegistry::of(id) })
}

fn open(id: RegistryId, anonymous_pull: bool) -> Command {
    Command::UpdateRegistry(UpdateRegistry { anonymous_pull: Some(anonymous_pull), ..UpdateRegistry::of(id) })
}

fn host_only(host: &str) -> UpstreamSettings {
    UpstreamSettings { host_only: true, ..anonymous_upstream(host) }
}

/// The registry `ci`, which searches the upstreams `a` and `b`.
fn full_registry() -> (StateFixture, RegistryId, [UpstreamId; 2]) {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "ci");
    let upstreams = ["a", "b"].map(|host| state.upstream(registry, host));
    (state, registry, upstreams)
}

#[test]
fn later_commands_refer_to_new_objects_by_the_ids_of_a_dry_run() {
    let (mut state, _, [a, _]) = full_registry();

    let applied = state.apply(transaction([
        Command::CreateGroup("shop".parse().unwrap()),
        create_registry("shop", "new"),
        Command::CreateUnlinkedUpstream { group: GroupId(FIRST_NEW), settings: anonymous_upstream("c") },
        list(RegistryId(FIRST_NEW), &[UpstreamId(FIRST_NEW), a]),
    ]));

    assert!(matches!(&applied.outcome, Ok(Outcome::Committed(outcomes)) if outcomes.len() == 4), "{applied:?}");
    assert_eq!(applied.changes.len(), 1, "gateways reload the configuration once");
    assert_eq!(state.order(RegistryId(2)), [UpstreamId(3), a]);
    assert_eq!(state.upstream_row(UpstreamId(3)).group, GroupId(2));
    assert!(state.registry_row(RegistryId(2)).prefix.is_some());
}

#[test]
fn a_refused_transaction_changes_nothing() {
    let (mut state, registry, [a, b]) = full_registry();
    let other = state.registry("other", "theirs");
    let new = UpstreamId(FIRST_NEW);
    let large = |host| unlinked(UpstreamSettings { description: Some("x".repeat(1000)), ..anonymous_upstream(host) });

    for (last, refusal) in [
        (vec![Command::DeleteUpstream(UpstreamId(9))], Refusal::NoUpstream(UpstreamId(9))),
        (vec![list(registry, &[a, b, new])], Refusal::TooManyUpstreams(SEARCHED_MAX)),
        (vec![unlinked(anonymous_upstream("a"))], Refusal::DuplicateUpstream(a)),
        (vec![create_registry("default", "ci")], Refusal::NameTaken),
        (vec![prefix(other, "ci")], Refusal::PrefixInUse(registry)),
        (vec![open(other, true), list(other, &[a])], Refusal::OpensSharedUpstream(a)),
        (vec![large("d"), large("e")], Refusal::GroupFull(QUOTA.per_group)),
    ] {
        let first = unlinked(anonymous_upstream("c"));
        state.assert_refused(transaction([first].into_iter().chain(last)), refusal);
    }
}

#[test]
fn only_the_result_of_a_transaction_has_to_be_valid() {
    let (mut state, registry, [a, b]) = full_registry();
    let second = state.registry("default", "second");
    let other = state.registry("other", "theirs");
    state.propose(open(other, true)).unwrap();

    let swaps = [
        update(a, anonymous_upstream("b")),
        update(b, anonymous_upstream("a")),
        prefix(registry, "second"),
        prefix(second, "ci"),
        unlinked(anonymous_upstream("c")),
        list(registry, &[a, b, UpstreamId(FIRST_NEW)]),
        update(b, host_only("a")),
        list(other, &[a]),
        open(other, false),
    ];
    state.propose(transaction(swaps)).unwrap();

    assert_eq!(state.upstream_row(a).settings.name, "b");
    assert_eq!(state.registry_row(second).prefix, Some("ci".parse().unwrap()));
    assert_eq!(state.order(registry).len(), 3);
}

#[test]
fn only_searched_upstreams_count_towards_the_limit_of_a_registry() {
    let (mut state, registry, [a, b]) = full_registry();
    let other = state.registry("other", "theirs");
    let theirs = state.upstream(other, "theirs");
    let share = Command::Link { registry, upstream: theirs, at_most: MANY, across_groups: true };
    let too_many = Refusal::TooManyUpstreams(SEARCHED_MAX);

    for command in [create_upstream(registry, anonymous_upstream("c")), share.clone(), list(registry, &[a, b, theirs])]
    {
        state.assert_refused(limited(command), too_many);
    }

    state.propose(limited(create_upstream(registry, host_only("c")))).unwrap();
    state.propose(limited(update(theirs, host_only("theirs")))).unwrap();
    state.propose(limited(share)).unwrap();
    state.assert_refused(limited(update(theirs, anonymous_upstream("theirs"))), too_many);
}

#[test]
fn a_draft_has_the_configuration_that_the_transaction_will_have() {
    let (mut state, registry, [a, b]) = full_registry();
    let second = state.registry("default", "second");
    state.link(second, a);
    let commands =
        [list(registry, &[b, a]), update(a, host_only("c")), prefix(second, "new-one"), Command::DeleteUpstream(b)];

    let mut draft = Draft::of_transaction(Arc::new(state.configuration()), state.now).unwrap();
    for command in &commands {
        draft.apply(command).unwrap().unwrap();
    }
    draft.finish(QUOTA, SEARCHED_MAX, false).unwrap().unwrap();
    state.propose(transaction(commands)).unwrap();

    let (drafted, stored) = (draft.configuration(), state.configuration());
    assert_eq!(
        (&drafted.registries, &drafted.upstreams, &drafted.links),
        (&stored.registries, &stored.upstreams, &stored.links)
    );
}
