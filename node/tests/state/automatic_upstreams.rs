//! Upstreams that pulls create: their limits, their expiry, and what a person's changes do to them.

use std::assert_matches;
use std::time::Duration;

use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::OwnedImages;
use roadstead_proto::configuration::upstream::{AutomaticHost, AutomaticLimits, UpstreamSettings};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_state::configuration::size_limit::configuration_size;

use crate::rules::change_rules;
use crate::state_fixture::{MANY, StateFixture, anonymous_upstream, create_upstream, tag, upstream_with_account};

const LIMITS: AutomaticLimits = AutomaticLimits { per_client: 2, per_group: 3, total: 4 };
const DAY: Duration = Duration::from_hours(24);

/// The first use of the host `NAME.example` by an account.
fn first_use(registry: RegistryId, name: &str, account: &str) -> Command {
    let host = AutomaticHost::new(&format!("{name}.example").parse().unwrap()).unwrap();
    Command::CreateAutomaticUpstream { registry, settings: host.settings(account.to_owned()), limits: LIMITS }
}

impl StateFixture {
    fn creating_registry(&mut self, group: &str) -> RegistryId {
        let id = self.registry(group, "all");
        self.propose(Command::UpdateRegistry(UpdateRegistry { auto_upstreams: Some(true), ..UpdateRegistry::of(id) }))
            .unwrap();
        id
    }

    /// Each host is used by an account of its own name.
    fn automatic(&mut self, registry: RegistryId, name: &str) -> UpstreamId {
        match self.propose(first_use(registry, name, name)) {
            Ok(Outcome::UpstreamCreated { upstream, .. }) => upstream,
            other => panic!("expected an upstream, got {other:?}"),
        }
    }

    fn removed_hosts(&self, registry: RegistryId) -> Vec<String> {
        self.registry_row(registry).removed_hosts.iter().map(ToString::to_string).collect()
    }

    fn has_upstream(&self, id: UpstreamId) -> bool {
        self.configuration().upstream(id).is_some()
    }
}

#[test]
fn no_client_and_no_group_uses_up_the_limit_of_the_others() {
    let mut state = StateFixture::new();
    let (first, second) = (state.creating_registry("one"), state.creating_registry("two"));

    state.propose(first_use(first, "a", "ci")).unwrap();
    state.propose(first_use(first, "b", "ci")).unwrap();
    state.assert_refused(first_use(first, "c", "ci"), Refusal::TooManyHostsOfClient(2));
    assert_eq!(state.propose(first_use(first, "b", "ci")), Ok(Outcome::Done), "the host has its upstream");

    state.automatic(first, "c");
    state.assert_refused(first_use(first, "d", "other"), Refusal::TooManyHostsOfGroup(3));
    state.automatic(second, "d");
    state.assert_refused(first_use(second, "e", "other"), Refusal::TooManyHosts(4));
}

#[test]
fn a_first_use_is_announced_but_fails_no_examined_change_and_takes_no_room() {
    let mut state = StateFixture::new();
    let registry = state.creating_registry("one");
    let (examined, row) = (state.revision, state.registry_row(registry));
    let size = configuration_size(&state.rows, GroupId(1)).unwrap();

    let applied = state.apply(first_use(registry, "a", "ci"));

    assert_eq!(applied.changes[0].kind, Changed::Configuration);
    assert_eq!((state.registry_row(registry), configuration_size(&state.rows, GroupId(1)).unwrap()), (row, size));
    let change = Command::Within {
        quota: ConfigurationQuota { per_group: 10_000, total: 10_000 },
        open_shared_upstreams: false,
        if_unchanged_since: Some(examined),
        remembers_removals: true,
        keeps_cooldowns: true,
        searched_max: Some(1),
        command: Box::new(Command::CreateUpstream { registry, settings: anonymous_upstream("b"), at_most: 1 }),
    };
    assert_matches!(state.propose(change), Ok(Outcome::UpstreamCreated { position: 1, .. }));
}

#[test]
fn a_host_whose_upstream_a_person_has_removed_gets_none() {
    let mut state = StateFixture::new();
    let registry = state.creating_registry("one");
    let [deleted, unlinked, dropped] = ["a", "b", "c"].map(|name| state.upstream(registry, name));
    let automatic = state.automatic(registry, "d");
    let list = |upstreams| Command::ReplaceLinks { registry, upstreams, at_most: MANY, across_groups: false };

    state.propose(Command::DeleteUpstream(deleted)).unwrap();
    state.propose(Command::Unlink(state.link_of(registry, unlinked))).unwrap();
    state.propose(Command::Transaction(vec![list(Vec::new())])).unwrap();
    assert!(state.has_upstream(automatic), "it is no part of the list");
    state.propose(Command::DeleteUpstream(automatic)).unwrap();

    assert_eq!(state.removed_hosts(registry), ["a.example", "b.example", "c.example", "d.example"]);
    state.assert_refused(first_use(registry, "a", "ci"), Refusal::Changed);

    state.propose(list(vec![dropped])).unwrap();
    let restore = UpdateRegistry { restored_host: "a.example".parse().ok(), ..UpdateRegistry::of(registry) };
    state.propose(Command::UpdateRegistry(restore)).unwrap();
    assert_eq!(state.removed_hosts(registry), ["b.example", "d.example"]);
    state.automatic(registry, "a");
}

#[test]
fn the_upstream_of_a_person_replaces_the_automatic_one_unless_it_owns_names() {
    let mut state = StateFixture::new();
    let registry = state.creating_registry("one");
    let automatic = state.automatic(registry, "a");
    let owner = UpstreamSettings { owns: OwnedImages::parse(&["team/**"]).unwrap(), ..anonymous_upstream("a") };

    state.propose(create_upstream(registry, owner)).unwrap();
    assert!(state.has_upstream(automatic));

    state.propose(create_upstream(registry, upstream_with_account("a", 1, 1))).unwrap();
    assert!(!state.has_upstream(automatic));
    assert_eq!((state.order(registry).len(), state.removed_hosts(registry).len()), (2, 0));
    assert_eq!(state.propose(first_use(registry, "a", "ci")), Ok(Outcome::Done));
}

#[test]
fn an_automatic_upstream_that_a_person_changes_or_creates_again_keeps_its_cache() {
    let mut state = StateFixture::new();
    let (registry, other) = (state.creating_registry("one"), state.registry("one", "other"));
    let [changed, created] = ["a", "b"].map(|name| state.automatic(registry, name));
    let epochs = [changed, created].map(|id| state.upstream_row(id).epoch);
    let link = Command::Link { registry: other, upstream: changed, at_most: MANY, across_groups: false };
    state.assert_refused(link.clone(), Refusal::AutomaticUpstream(changed));

    let settings = UpstreamSettings { ttl: DAY, ..state.upstream_row(changed).settings };
    state.propose(Command::UpdateUpstream { id: changed, settings, if_updated_at: None }).unwrap();
    assert_eq!(state.upstream(registry, "b"), created);

    assert_eq!(state.order(registry), [changed, created]);
    assert_eq!([changed, created].map(|id| state.upstream_row(id).epoch), epochs);
    state.propose(link).unwrap();
}

#[test]
fn only_an_upstream_that_nothing_needs_expires() {
    let mut state = StateFixture::new();
    let (registry, other) = (state.creating_registry("one"), state.creating_registry("two"));
    let [used, pinned, protected] = ["a", "b", "c"].map(|name| state.automatic(registry, name));
    let unused = state.automatic(other, "d");
    for upstream in [used, pinned, protected, unused] {
        state.pull(&tag(upstream, "app", "1"), b"manifest", ContentKind::Manifest);
        state.use_entry(&tag(upstream, "app", "1"), 1);
    }
    let pin = format!("pin b.example/app:1 to {}", Digest::sha256(b"manifest"));
    state.propose(change_rules(GroupId(1), &[], &[&pin], &[])).unwrap();
    state.now = state.now.after(100 * DAY);
    state.use_entry(&tag(used, "app", "1"), 0);

    let (unused_since, patterns) =
        (state.now.before(90 * DAY), vec![format!("upstream {protected} app").parse().unwrap()]);
    for id in [used, pinned, protected, unused] {
        let expire = Command::ExpireAutomaticUpstream { id, unused_since, protected: patterns.clone() };
        assert_eq!(state.propose(expire), Ok(Outcome::UpstreamExpired(id == unused)), "{id}");
    }

    assert_eq!(state.order(other), []);
    state.automatic(other, "d");
}

#[test]
fn a_registry_takes_its_automatic_upstreams_with_it() {
    let mut state = StateFixture::new();
    let registry = state.creating_registry("one");
    state.automatic(registry, "a");

    state.propose(Command::DeleteRegistry(registry)).unwrap();

    assert!(state.configuration().upstreams.is_empty() && state.configuration().links.is_empty());
}
