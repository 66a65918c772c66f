//! Registries, upstreams and links: the effects of each command of the management API.

use roadstead_proto::configuration::registry::{GroupId, GroupRef, LinkId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::OwnedImages;
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::upstream::{CredentialId, Credentials, UpstreamSettings};
use roadstead_proto::error::ErrorCode;
use roadstead_proto::metadata::command::{Command, CreateRegistry, UpdateRegistry};
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;

use crate::state_fixture::{
    MANY, StateFixture, anonymous_upstream, create_registry, create_upstream, upstream_with_account,
};

const MISSING: u64 = 99;

fn rename(id: RegistryId, name: &str) -> Command {
    Command::UpdateRegistry(UpdateRegistry { name: Some(name.parse().unwrap()), ..UpdateRegistry::of(id) })
}

#[test]
fn a_group_number_is_used_as_its_id_and_a_path_gets_the_next_free_id() {
    let mut state = StateFixture::new();
    let mut create = |group: &str| match state.propose(create_registry(group, "hub")) {
        Ok(Outcome::RegistryCreated { group, .. }) => group.0,
        other => panic!("expected a registry, got {other:?}"),
    };
    assert_eq!(create("default"), 1);
    assert_eq!(create("785414"), 785_414);
    assert_eq!(create("3"), 3);
    assert_eq!(create("platform/ci"), 2);
    assert_eq!(create("platform/web"), 4, "3 is taken");
    let groups = state.configuration().groups;
    let named: Vec<_> = groups.iter().map(|group| (group.id.0, group.path.as_str())).collect();
    let expected = [(1, "default"), (2, "platform/ci"), (3, "3"), (4, "platform/web"), (785_414, "785414")];
    assert_eq!(named, expected);
}

#[test]
fn a_missing_group_is_refused_unless_create_group_is_set() {
    let mut state = StateFixture::new();
    let create = |group: &str, name: &str| {
        let Command::CreateRegistry(create) = create_registry(group, name) else { unreachable!() };
        Command::CreateRegistry(CreateRegistry { create_group: false, ..create })
    };
    state.assert_refused(create("default", "a"), Refusal::NoGroupPath);
    state.assert_refused(create("7", "a"), Refusal::NoGroup(GroupId(7)));
    state.registry("default", "a");
    let outcome = |registry| Ok(Outcome::RegistryCreated { registry: RegistryId(registry), group: GroupId(1) });
    assert_eq!(state.propose(create("default", "b")), outcome(2));
    assert_eq!(state.propose(create("1", "c")), outcome(3));
    assert_eq!(state.configuration().groups.len(), 1);
}

#[test]
fn a_new_group_never_gets_the_id_of_a_deleted_one() {
    let mut state = StateFixture::new();
    state.registry("default", "a");
    for number in [2, u64::MAX >> 1] {
        let registry = state.registry(&number.to_string(), "a");
        state.propose(Command::DeleteRegistry(registry)).unwrap();
        state.propose(Command::DeleteGroup(GroupId(number))).unwrap();
    }
    let create = Command::CreateGroup("team".parse().unwrap());
    assert_eq!(state.propose(create.clone()), Ok(Outcome::GroupCreated(GroupId(3))));
    state.propose(Command::DeleteGroup(GroupId(3))).unwrap();
    assert_eq!(state.propose(create), Ok(Outcome::GroupCreated(GroupId(4))));
}

#[test]
fn a_refused_registry_creates_no_group() {
    let mut state = StateFixture::new();
    let Command::CreateRegistry(create) = create_registry("new", "a") else { unreachable!() };
    state.assert_refused(
        Command::CreateRegistry(CreateRegistry { at_most: 0, ..create }),
        Refusal::TooManyRegistries(0),
    );
    assert_eq!(state.configuration().groups, []);
}

#[test]
fn a_created_registry_has_the_requested_settings() {
    let mut state = StateFixture::new();
    let created = state.apply(Command::CreateRegistry(CreateRegistry {
        group: GroupRef::Id(GroupId(5)),
        create_group: true,
        name: "hub".parse().unwrap(),
        description: Some("all of it".parse().unwrap()),
        at_most: 1,
        auto_upstreams: false,
    }));
    assert_eq!(created.changes[0].kind, Changed::Configuration);
    let row = state.registry_row(RegistryId(1));
    assert_eq!((row.group, row.name.as_str(), row.description.as_deref()), (GroupId(5), "hub", Some("all of it")));
    assert_eq!((row.created_at, row.updated_at), (state.now, state.now));
    assert!(!row.anonymous_pull, "a pull requires a token by default");
}

#[test]
fn a_name_is_unique_within_its_group() {
    let mut state = StateFixture::new();
    let first = state.registry("default", "hub");
    let second = state.registry("default", "Hub");
    state.registry("other", "hub");
    state.assert_refused(create_registry("default", "hub"), Refusal::NameTaken);
    state.assert_refused(rename(second, "hub"), Refusal::NameTaken);
    assert_eq!(state.propose(rename(first, "hub")), Ok(Outcome::Done), "a registry can keep its name");
    state.propose(Command::DeleteRegistry(first)).unwrap();
    assert_eq!(state.propose(rename(second, "hub")), Ok(Outcome::Done), "the name is free again");
    assert_eq!(Refusal::NameTaken.field(), Some("name"));
}

#[test]
fn the_number_of_registries_of_a_group_is_limited() {
    let mut state = StateFixture::new();
    state.registry("default", "a");
    state.registry("other", "b");
    let Command::CreateRegistry(create) = create_registry("default", "c") else { unreachable!() };
    let limited = |at_most| Command::CreateRegistry(CreateRegistry { at_most, ..create.clone() });
    state.assert_refused(limited(1), Refusal::TooManyRegistries(1));
    assert!(state.propose(limited(2)).is_ok(), "registries of other groups do not count");
}

#[test]
fn an_update_changes_only_the_given_fields() {
    let mut state = StateFixture::new();
    let id = state.registry("default", "a");
    let before = state.registry_row(id);
    state.now = Timestamp(2_000);
    let unchanged = UpdateRegistry::of(id);
    let applied = state.apply(Command::UpdateRegistry(unchanged.clone()));
    assert_eq!((applied.outcome, applied.changes), (Ok(Outcome::Done), vec![]));
    assert_eq!(state.registry_row(id), before);

    let described = UpdateRegistry { description: Some(Some("text".parse().unwrap())), ..unchanged.clone() };
    state.propose(Command::UpdateRegistry(described)).unwrap();
    let row = state.registry_row(id);
    assert_eq!((row.name.as_str(), row.description.as_deref(), row.updated_at), ("a", Some("text"), state.now));
    assert_eq!((row.created_at, row.routing), (before.created_at, before.routing), "routes stay valid");

    state.propose(Command::UpdateRegistry(UpdateRegistry { anonymous_pull: Some(true), ..unchanged.clone() })).unwrap();
    assert!(state.registry_row(id).anonymous_pull);
    state.propose(rename(id, "b")).unwrap();
    state.propose(Command::UpdateRegistry(UpdateRegistry { description: Some(None), ..unchanged })).unwrap();
    let row = state.registry_row(id);
    assert_eq!((row.name.as_str(), row.description, row.anonymous_pull), ("b", None, true));
}

/// Registries 1 and 2 of one group. The first uses upstreams 1 to 3, the second uses upstreams 4 and 3.
fn shared() -> (StateFixture, RegistryId, RegistryId) {
    let mut state = StateFixture::new();
    let one = state.registry("default", "one");
    let two = state.registry("default", "two");
    for host in ["a", "b", "c"] {
        state.upstream(one, host);
    }
    state.upstream(two, "d");
    state.link(two, UpstreamId(3));
    (state, one, two)
}

fn upstreams(state: &StateFixture) -> Vec<u64> {
    state.configuration().upstreams.iter().map(|upstream| upstream.id.0).collect()
}

#[test]
fn deleting_a_registry_deletes_the_upstreams_that_only_it_uses() {
    let (mut state, one, two) = shared();
    let before = state.registry_row(two);
    state.propose(Command::DeleteRegistry(one)).unwrap();
    assert_eq!(upstreams(&state), [3, 4]);
    assert_eq!(state.order(one), []);
    assert_eq!(state.order(two), [UpstreamId(4), UpstreamId(3)]);
    assert_eq!(state.registry_row(two), before);
    state.assert_refused(Command::DeleteRegistry(one), Refusal::NoRegistry(one));
    let next = state.registry("default", "one");
    assert_eq!(next, RegistryId(3), "ids are never reused");
}

#[test]
fn purging_a_registry_invalidates_the_upstreams_that_only_it_uses() {
    let (mut state, one, two) = shared();
    let epochs = |state: &StateFixture| -> Vec<u64> {
        state.configuration().upstreams.iter().map(|upstream| upstream.epoch.0).collect()
    };
    let before = epochs(&state);
    let routing = state.registry_row(one).routing;
    state.propose(Command::PurgeRegistry(one)).unwrap();
    let now = state.revision.0;
    assert_eq!(epochs(&state), [now, now, before[2], before[3]]);
    assert_eq!(state.registry_row(one).routing, routing, "routes stay valid");

    let (mut state, _, two_again) = shared();
    assert_eq!(two, two_again);
    state.propose(Command::Unlink(state.link_of(two, UpstreamId(4)))).unwrap();
    let applied = state.apply(Command::PurgeRegistry(two));
    assert_eq!((applied.outcome, applied.changes), (Ok(Outcome::Done), vec![]), "all of its upstreams are shared");
}

#[test]
fn a_new_upstream_gets_the_last_position() {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "hub");
    let routing = state.registry_row(registry).routing;
    let created = |upstream, position| {
        Ok(Outcome::UpstreamCreated { upstream: UpstreamId(upstream), link: LinkId(upstream), position })
    };
    assert_eq!(state.propose(create_upstream(registry, anonymous_upstream("a"))), created(1, 1));
    assert_eq!(state.propose(create_upstream(registry, anonymous_upstream("b"))), created(2, 2));
    assert!(state.registry_row(registry).routing > routing);
    assert_eq!(state.order(registry), [UpstreamId(1), UpstreamId(2)]);
    let row = state.upstream_row(UpstreamId(2));
    assert_eq!((row.group, row.created_at, row.settings), (GroupId(1), state.now, anonymous_upstream("b")));
    let third = |at_most| Command::CreateUpstream { registry, settings: anonymous_upstream("c"), at_most };
    state.assert_refused(third(2), Refusal::TooManyUpstreams(2));
    assert!(state.propose(third(3)).is_ok());
}

#[test]
fn duplicate_upstreams_are_refused_within_a_group() {
    let mut state = StateFixture::new();
    let one = state.registry("default", "one");
    let two = state.registry("default", "two");
    let other = state.registry("other", "hub");
    state.upstream(one, "a");
    state.propose(create_upstream(one, upstream_with_account("a", 1, 1))).unwrap();
    // Duplicates are defined by URL, user name, password and owned names, independent of the registry, the encryption
    // and other settings.
    let duplicate = |id: u64| Refusal::DuplicateUpstream(UpstreamId(id));
    state.assert_refused(create_upstream(two, anonymous_upstream("a")), duplicate(1));
    state.assert_refused(create_upstream(two, upstream_with_account("a", 1, 9)), duplicate(2));
    let mut renamed = anonymous_upstream("a");
    renamed.name = "another".to_owned();
    renamed.url = "https://a.example:443/v2/".parse().unwrap();
    state.assert_refused(create_upstream(two, renamed), duplicate(1));
    assert!(state.propose(create_upstream(two, upstream_with_account("a", 2, 1))).is_ok(), "another account");
    assert!(state.propose(create_upstream(other, anonymous_upstream("a"))).is_ok(), "another group");
    let mut owner = anonymous_upstream("a");
    owner.owns = OwnedImages::parse(&["team/**"]).unwrap();
    let Ok(Outcome::UpstreamCreated { upstream: id, .. }) = state.propose(create_upstream(two, owner.clone())) else {
        panic!("an upstream that owns other names is no duplicate")
    };
    state.assert_refused(create_upstream(one, owner), duplicate(id.0));
    let disowned = Command::UpdateUpstream { id, settings: anonymous_upstream("a"), if_updated_at: None };
    state.assert_refused(disowned, duplicate(1));
    assert_eq!(duplicate(1).field(), Some("group"));
    assert_eq!(duplicate(1).to_string(), "already has an upstream with the same credentials");

    let b = state.upstream(two, "b");
    let change = |settings| Command::UpdateUpstream { id: b, settings, if_updated_at: None };
    state.assert_refused(change(anonymous_upstream("a")), duplicate(1));
    assert!(state.propose(change(anonymous_upstream("c"))).is_ok());
    let mut renamed = anonymous_upstream("c");
    renamed.name = "c of mine".to_owned();
    assert!(state.propose(change(renamed)).is_ok(), "an upstream is no duplicate of itself");
}

#[test]
fn a_change_based_on_an_outdated_read_is_refused() {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "hub");
    let id = state.upstream(registry, "a");
    let read = state.upstream_row(id).updated_at;
    let change = |name: &str, if_updated_at| {
        let mut settings = anonymous_upstream("a");
        settings.name = name.to_owned();
        Command::UpdateUpstream { id, settings, if_updated_at: Some(if_updated_at) }
    };
    // No time passes between the two changes.
    assert_eq!(state.propose(change("first", read)), Ok(Outcome::Done));
    state.assert_refused(change("second", read), Refusal::Changed);
    let again = state.upstream_row(id).updated_at;
    assert_eq!(state.propose(change("second", again)), Ok(Outcome::Done));
    assert_eq!(state.upstream_row(id).settings.name, "second");
}

#[test]
fn an_account_is_recognised_by_the_id_under_a_former_key() {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "hub");
    state.propose(create_upstream(registry, upstream_with_account("a", 1, 1))).unwrap();
    let before = state.upstream_row(UpstreamId(1));
    // The user name and password are unchanged, but encrypted with a new key.
    let mut again = upstream_with_account("a", 2, 2);
    state.propose(create_upstream(registry, again.clone())).unwrap();
    state.propose(Command::DeleteUpstream(UpstreamId(2))).unwrap();
    again.credentials.as_mut().unwrap().former_ids = vec![CredentialId([1; 16])];
    state.assert_refused(create_upstream(registry, again.clone()), Refusal::DuplicateUpstream(before.id));
    let update = Command::UpdateUpstream { id: before.id, settings: again, if_updated_at: None };
    state.propose(update).unwrap();
    let after = state.upstream_row(before.id);
    assert_eq!((after.epoch, after.settings.source().credential), (before.epoch, CredentialId([2; 16])));
}

#[test]
fn resealing_a_password_keeps_entries_and_routes() {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "hub");
    let sealed = |n: u8| SealedSecret { key_id: [n; 8], nonce: [n; 12], ciphertext: vec![n] };
    let credentials = Credentials {
        username: "u".to_owned(),
        password: sealed(1),
        id: CredentialId([1; 16]),
        former_ids: vec![],
        rotation: None,
    };
    let settings = UpstreamSettings { credentials: Some(credentials), ..anonymous_upstream("a") };
    state.propose(create_upstream(registry, settings)).unwrap();

    let before = state.upstream_row(UpstreamId(1));
    let routing = state.registry_row(registry).routing;
    let reseal = |upstream, n, if_updated_at| Command::ResealCredentials {
        upstream,
        password: sealed(n),
        id: CredentialId([n; 16]),
        if_updated_at,
    };

    assert_eq!(state.apply(reseal(before.id, 2, before.updated_at)).changes.len(), 1);
    let after = state.upstream_row(before.id);
    let credentials = after.settings.credentials.unwrap();
    assert_eq!((credentials.username.as_str(), credentials.password), ("u", sealed(2)));
    assert_eq!((credentials.id, after.epoch), (CredentialId([2; 16]), before.epoch));
    assert_eq!(state.registry_row(registry).routing, routing);

    // A change that is based on the earlier version is refused, and so is the replacement of another password.
    assert!(after.updated_at > before.updated_at);
    state.assert_refused(reseal(before.id, 3, before.updated_at), Refusal::Changed);

    // An upstream without a password has nothing to encrypt again.
    let other = state.upstream(registry, "b");
    let read = state.upstream_row(other).updated_at;
    state.assert_refused(reseal(other, 3, read), Refusal::Changed);
}

#[test]
fn deleting_an_upstream_closes_the_gaps_in_all_registries() {
    let (mut state, one, two) = shared();
    let before = (state.registry_row(one).routing, state.registry_row(two).routing);
    state.propose(Command::DeleteUpstream(UpstreamId(3))).unwrap();
    assert_eq!(state.order(one), [UpstreamId(1), UpstreamId(2)]);
    assert_eq!(state.order(two), [UpstreamId(4)]);
    assert!(state.registry_row(one).routing > before.0 && state.registry_row(two).routing > before.1);
    let routing = state.registry_row(two).routing;
    state.propose(Command::DeleteUpstream(UpstreamId(1))).unwrap();
    assert_eq!(state.order(one), [UpstreamId(2)]);
    assert_eq!(state.registry_row(two).routing, routing, "this registry did not use the upstream");
    state.assert_refused(Command::DeleteUpstream(UpstreamId(1)), Refusal::NoUpstream(UpstreamId(1)));
}

#[test]
fn a_link_requires_an_unlinked_upstream_of_the_same_group() {
    let (mut state, one, two) = shared();
    let other = state.registry("other", "hub");
    let foreign = state.upstream(other, "a");
    let link = |registry, upstream| Command::Link { registry, upstream, at_most: MANY, across_groups: false };
    let missing = (RegistryId(MISSING), UpstreamId(MISSING));

    state.assert_refused(link(missing.0, foreign), Refusal::NoRegistry(missing.0));
    state.assert_refused(link(one, missing.1), Refusal::NoUpstream(missing.1));
    state.assert_refused(link(one, foreign), Refusal::OtherGroup(foreign));
    assert_eq!(
        Refusal::OtherGroup(foreign).code(),
        ErrorCode::NotFound,
        "the response does not reveal that the upstream exists"
    );

    state.assert_refused(link(two, UpstreamId(3)), Refusal::AlreadyLinked);
    assert_eq!(Refusal::AlreadyLinked.field(), Some("upstream"));
    state.assert_refused(
        Command::Link { registry: two, upstream: UpstreamId(1), at_most: 2, across_groups: false },
        Refusal::TooManyUpstreams(2),
    );

    let routing = state.registry_row(two).routing;
    assert_eq!(
        state.propose(Command::Link { registry: two, upstream: UpstreamId(1), at_most: 3, across_groups: false }),
        Ok(Outcome::Linked { link: LinkId(6 + 1), position: 3 })
    );
    assert!(state.registry_row(two).routing > routing);
}

#[test]
fn moving_a_link_shifts_the_links_in_between() {
    for (from, to, expected, position) in [
        (1, 1, [1, 2, 3, 4], 1),
        (1, 2, [2, 1, 3, 4], 2),
        (1, 4, [2, 3, 4, 1], 4),
        (4, 1, [4, 1, 2, 3], 1),
        (2, 3, [1, 3, 2, 4], 3),
        (3, 2, [1, 3, 2, 4], 2),
        (2, 5, [1, 3, 4, 2], 4),
        (4, 5, [1, 2, 3, 4], 4),
        (1, u32::MAX, [2, 3, 4, 1], 4),
    ] {
        let mut state = StateFixture::new();
        let registry = state.registry("default", "one");
        let other = state.registry("default", "two");
        for host in ["a", "b", "c", "d"] {
            state.upstream(registry, host);
        }
        for upstream in [4, 1] {
            state.link(other, UpstreamId(upstream));
        }

        let routing = state.registry_row(registry).routing;
        let before = state.registry_row(other);
        let id = state.link_of(registry, UpstreamId(from));
        let case = format!("{from} to {to}");

        let applied = state.apply(Command::MoveLink { id, position: to });
        assert_eq!(applied.outcome, Ok(Outcome::Linked { link: id, position }), "{case}");
        assert_eq!(state.order(registry), expected.map(UpstreamId), "{case}");
        let has_moved = u64::from(position) != from;
        assert_eq!(state.registry_row(registry).routing > routing, has_moved, "{case}: routes");
        assert_eq!(applied.changes.len(), usize::from(has_moved), "{case}: announced changes");
        assert_eq!(state.order(other), [4, 1].map(UpstreamId), "{case}");
        assert_eq!(state.registry_row(other), before, "{case}");

        state.assert_refused(Command::MoveLink { id, position: 0 }, Refusal::InvalidPosition);
    }
}

#[test]
fn removing_a_link_closes_the_gap_and_keeps_the_upstream() {
    let (mut state, one, two) = shared();
    let routing = state.registry_row(one).routing;
    let before = state.registry_row(two);
    let link = state.link_of(one, UpstreamId(2));
    state.propose(Command::Unlink(link)).unwrap();
    assert_eq!(state.order(one), [UpstreamId(1), UpstreamId(3)]);
    assert_eq!(upstreams(&state), [1, 2, 3, 4], "the upstream stays");
    assert!(state.registry_row(one).routing > routing);
    assert_eq!(state.registry_row(two), before);
    state.assert_refused(Command::Unlink(link), Refusal::NoLink(link));
    state.assert_refused(Command::MoveLink { id: link, position: 1 }, Refusal::NoLink(link));
    // Deleting a registry does not delete upstreams that belong to no registry.
    state.propose(Command::DeleteRegistry(one)).unwrap();
    assert_eq!(upstreams(&state), [2, 3, 4]);
}

#[test]
fn commands_for_missing_objects_are_refused() {
    let registry = RegistryId(MISSING);
    let upstream = UpstreamId(MISSING);

    for (command, refusal) in [
        (rename(registry, "x"), Refusal::NoRegistry(registry)),
        (Command::DeleteRegistry(registry), Refusal::NoRegistry(registry)),
        (Command::PurgeRegistry(registry), Refusal::NoRegistry(registry)),
        (create_upstream(registry, anonymous_upstream("a")), Refusal::NoRegistry(registry)),
        (
            Command::UpdateUpstream { id: upstream, settings: anonymous_upstream("a"), if_updated_at: None },
            Refusal::NoUpstream(upstream),
        ),
        (Command::PurgeUpstream(upstream), Refusal::NoUpstream(upstream)),
        (Command::DeleteUpstream(upstream), Refusal::NoUpstream(upstream)),
        (Command::Unlink(LinkId(MISSING)), Refusal::NoLink(LinkId(MISSING))),
    ] {
        let (mut state, ..) = shared();
        state.assert_refused(command, refusal);
        assert_eq!((refusal.code(), refusal.field()), (ErrorCode::NotFound, None), "{refusal:?}");
    }
}

#[test]
fn an_upstream_that_is_shared_with_another_group_outlives_its_registries() {
    let mut state = StateFixture::new();
    let owner = state.registry("default", "owner");
    let other = state.registry("other", "guest");
    let hub = state.upstream(owner, "hub");
    let link = Command::Link { registry: other, upstream: hub, at_most: MANY, across_groups: true };
    assert!(matches!(state.propose(link), Ok(Outcome::Linked { position: 1, .. })));
    state.propose(Command::DeleteRegistry(owner)).unwrap();
    let epoch = state.upstream_row(hub).epoch;
    state.propose(Command::PurgeRegistry(other)).unwrap();
    assert_eq!(state.upstream_row(hub).epoch, epoch, "the cache belongs to the other group");
    state.propose(Command::DeleteRegistry(other)).unwrap();
    assert_eq!(upstreams(&state), [hub.0]);
}

#[test]
fn a_prefix_can_be_released_only_after_its_registry_is_deleted() {
    let mut state = StateFixture::new();
    let registry = state.registry("1", "ci");
    let release = Command::ReleasePrefix(state.registry_row(registry).prefix.unwrap());
    state.assert_refused(release.clone(), Refusal::PrefixInUse(registry));

    state.propose(Command::DeleteRegistry(registry)).unwrap();
    assert_eq!(state.configuration().prefixes.len(), 1);
    state.propose(release).unwrap();
    assert_eq!(state.configuration().prefixes, []);
}

#[test]
fn a_link_that_is_moved_past_the_end_becomes_the_last() {
    let mut state = StateFixture::new();
    let registry = state.registry("1", "ci");
    let [first, second] = ["a", "b"].map(|host| state.upstream(registry, host));

    state.propose(Command::MoveLink { id: state.link_of(registry, first), position: 9 }).unwrap();
    assert_eq!(state.order(registry), [second, first]);
}
