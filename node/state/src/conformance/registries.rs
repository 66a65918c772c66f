//! Registries, upstreams and links. The crate's unit tests cover every rule; these checks cover that changes are stored and
//! returned completely.

use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, GroupRef, RegistryId, UpstreamId};
use roadstead_proto::metadata::command::{Command, CreateRegistry, UpdateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{Leases, MetaError, MetaStore};

use super::helpers::*;

fn create(group: GroupRef, name: &str) -> Command {
    Command::CreateRegistry(CreateRegistry {
        group,
        create_group: true,
        name: name.parse().expect("a name"),
        description: Some("of the suite".parse().expect("a description")),
        at_most: 10,
        auto_upstreams: false,
    })
}

async fn configuration<S: MetaStore>(store: &S) -> Configuration {
    store.configuration(Consistency::Linearizable).await.expect("the configuration")
}

async fn order<S: MetaStore>(store: &S, registry: u64) -> Vec<(u64, u32)> {
    let links = configuration(store).await.links.into_iter().filter(|link| link.registry.0 == registry);
    links.map(|link| (link.upstream.0, link.position)).collect()
}

pub(super) async fn a_registry_is_created_and_changed<S: MetaStore + Leases>(store: &S) {
    let registry = RegistryId(1);
    let group = GroupId(785_414);
    let created = store.propose(create(GroupRef::Id(group), "hub")).await;
    assert_eq!(created, Ok(Outcome::RegistryCreated { registry, group }));
    let again = store.propose(create(GroupRef::Id(group), "hub")).await;
    assert_eq!(again, Err(MetaError::Refused(Refusal::NameTaken)));
    let by_path = store.propose(create("a/b".parse().expect("a group"), "hub")).await;
    assert_eq!(by_path, Ok(Outcome::RegistryCreated { registry: RegistryId(2), group: GroupId(1) }));
    let update = UpdateRegistry { description: Some(None), anonymous_pull: Some(true), ..UpdateRegistry::of(registry) };
    assert_eq!(store.propose(Command::UpdateRegistry(update)).await, Ok(Outcome::Done));
    let rows = configuration(store).await;
    let [first, second] = &rows.registries[..] else { panic!("expected two registries, got {:?}", rows.registries) };
    assert_eq!((first.name.as_str(), first.description.as_deref(), first.anonymous_pull), ("hub", None, true));
    assert_eq!((second.group, second.description.as_deref()), (GroupId(1), Some("of the suite")));
    let paths: Vec<_> = rows.groups.iter().map(|group| (group.id.0, group.path.as_str())).collect();
    assert_eq!(paths, [(1, "a/b"), (785_414, "785414")]);
}

pub(super) async fn link_positions_have_no_gaps<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let registry = RegistryId(1);
    let settings = settings("c", "https://c.example");
    let third = Command::CreateUpstream { registry, settings, at_most: 3 };
    let outcome = store.propose(third.clone()).await;
    let Ok(Outcome::UpstreamCreated { upstream: UpstreamId(3), link, position: 3 }) = outcome else {
        panic!("expected the third upstream, got {outcome:?}");
    };
    assert_eq!(store.propose(third).await, Err(MetaError::Refused(Refusal::DuplicateUpstream(UpstreamId(3)))));
    let moved = store.propose(Command::MoveLink { id: link, position: 1 }).await;
    assert_eq!(moved, Ok(Outcome::Linked { link, position: 1 }));
    assert_eq!(order(store, 1).await, [(3, 1), (1, 2), (2, 3)]);

    store.propose(create(GroupRef::Id(GroupId(1)), "other")).await.expect("created");
    let shared = Command::Link { registry: RegistryId(2), upstream: UpstreamId(1), at_most: 1, across_groups: false };
    assert!(matches!(store.propose(shared.clone()).await, Ok(Outcome::Linked { position: 1, .. })));
    assert_eq!(store.propose(shared).await, Err(MetaError::Refused(Refusal::AlreadyLinked)));
    assert_eq!(store.propose(Command::Unlink(link)).await, Ok(Outcome::Done));
    assert_eq!(order(store, 1).await, [(1, 1), (2, 2)]);
    assert_eq!(store.propose(Command::DeleteUpstream(UpstreamId(1))).await, Ok(Outcome::Done));
    assert_eq!((order(store, 1).await, order(store, 2).await), (vec![(2, 1)], vec![]));
}

pub(super) async fn deleting_a_registry_deletes_the_upstreams_that_only_it_uses<S: MetaStore + Leases>(store: &S) {
    let session = prepared(store).await;
    store.propose(create(GroupRef::Id(GroupId(1)), "other")).await.expect("created");
    let shared = Command::Link { registry: RegistryId(2), upstream: UpstreamId(2), at_most: 9, across_groups: false };
    store.propose(shared).await.expect("linked");
    for upstream in [1, 2] {
        download(store, session, &blob(upstream, "library/x")).await;
    }
    let epoch = upstream(store, 2).await.epoch;
    store.propose(Command::PurgeRegistry(RegistryId(1))).await.expect("purged");
    assert!(!has_content_access(store, &blob(1, "library/x")).await);
    assert!(has_content_access(store, &blob(2, "library/x")).await, "registry 2 uses it too");
    let request = request(store, session, &blob(1, "library/x")).await;
    store.propose(Command::DeleteRegistry(RegistryId(1))).await.expect("deleted");
    let remaining: Vec<_> = configuration(store).await.upstreams.iter().map(|upstream| upstream.id.0).collect();
    assert_eq!((remaining, upstream(store, 2).await.epoch), (vec![2], epoch));
    assert!(content(store, &blob(1, "library/x")).await.upstreams.is_empty());
    assert_eq!(store.acquire(request).await, Err(MetaError::Refused(Refusal::NoUpstream(UpstreamId(1)))));
}

pub(super) async fn a_change_based_on_an_outdated_read_is_refused<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let read = upstream(store, 1).await;
    let change = |name: &str| {
        let mut settings = read.settings.clone();
        settings.name = name.to_owned();
        Command::UpdateUpstream { id: read.id, settings, if_updated_at: Some(read.updated_at) }
    };
    assert_eq!(store.propose(change("first")).await, Ok(Outcome::Done));
    assert_eq!(store.propose(change("second")).await, Err(MetaError::Refused(Refusal::Changed)));
    assert_eq!(upstream(store, 1).await.settings.name, "first");
}
