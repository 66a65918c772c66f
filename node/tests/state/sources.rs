//! The sources of names without a host: recording them, their limit, and their derivation after an upgrade.

use roadstead_proto::cache::entry::{ContentKind, Route, TagKey};
use roadstead_proto::cache::source::{RepositorySource, SourceHost, SourceKey, SourceQuery};
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::day::Day;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_state::query;
use roadstead_state::table::{SOURCE_COUNTS, SOURCE_ORDER, SOURCES};

use crate::state_fixture::{StateFixture, by_digest, create_upstream, tag};

const NO_LIMIT: u64 = 1000;

fn key(registry: RegistryId, name: &str) -> SourceKey {
    SourceKey { registry, repository: name.parse().unwrap() }
}

fn source(host: &str, is_private: bool, day: u32) -> RepositorySource {
    let current = SourceHost { host: host.into(), upstream: UpstreamId(1) };
    RepositorySource { current, former: vec![], passed: vec![], is_private, used_on: Day(day) }
}

fn record(key: SourceKey, source: RepositorySource, replaces: Option<&str>, limit: u64) -> Command {
    Command::RecordSource { key, source, replaces: replaces.map(Into::into), limit }
}

impl StateFixture {
    fn source_row(&self, key: SourceKey) -> Option<RepositorySource> {
        match query::run(&self.rows, &AnyQuery::Source(SourceQuery(key)), self.revision) {
            Ok(AnyAnswer::Source(source)) => source,
            other => panic!("expected a source, got {other:?}"),
        }
    }

    /// The source of a name and its former sources, such as `inner.example (private), quay.io`.
    fn source(&self, registry: RegistryId, name: &str) -> String {
        let Some(source) = self.source_row(key(registry, name)) else { return "none".to_owned() };
        let current = format!("{}{}", source.current.host, if source.is_private { " (private)" } else { "" });
        source.former.iter().fold(current, |text, former| format!("{text}, {}", former.host))
    }

    fn public_upstream(&mut self, registry: RegistryId, host: &str) -> UpstreamId {
        let settings = UpstreamSettings::new(host, format!("https://{host}").parse().unwrap());
        match self.propose(create_upstream(registry, settings)) {
            Ok(Outcome::UpstreamCreated { upstream, .. }) => upstream,
            other => panic!("expected an upstream, got {other:?}"),
        }
    }

    /// Pulls a tag without a host as release 0.2 did, which recorded only its route.
    fn pull_with_route(&mut self, registry: RegistryId, upstream: UpstreamId, name: &str, version: &str) {
        let served = tag(upstream, name, version);
        self.pull(&served, version.as_bytes(), ContentKind::Manifest);

        let key = TagKey { registry, repository: served.repository.clone(), tag: version.parse().unwrap() };
        let route = Route { served, previous: None, not_here: vec![], routing: self.registry_row(registry).routing };
        self.propose(Command::RecordRoute(key, route)).unwrap();
    }

    fn derive_sources(&mut self) {
        while self.propose(Command::DeriveSources) != Ok(Outcome::SourcesDerived { is_complete: true }) {}
    }
}

#[test]
fn the_first_of_two_gateways_sets_the_source() {
    let mut state = StateFixture::new();
    let ci = state.registry("acme", "ci");

    state.propose(record(key(ci, "a/b"), source("inner.example", true, 1), None, NO_LIMIT)).unwrap();
    let second = state.apply(record(key(ci, "a/b"), source("quay.io", false, 1), None, NO_LIMIT));

    assert_eq!(state.source(ci, "a/b"), "inner.example (private), quay.io");
    let stored = state.source_row(key(ci, "a/b"));
    assert_eq!(second.changes[0].kind, Changed::Source(key(ci, "a/b"), stored));
}

#[test]
fn a_source_outlasts_the_cache() {
    let mut state = StateFixture::new();
    let ci = state.registry("acme", "ci");
    let inner = state.upstream(ci, "inner");
    state.pull_with_route(ci, inner, "a/b", "1");
    state.derive_sources();

    for purge in
        [Command::PurgeEntry(tag(inner, "a/b", "1")), Command::PurgeUpstream(inner), Command::PurgeRegistry(ci)]
    {
        state.propose(purge).unwrap();
    }

    assert_eq!(state.source(ci, "a/b"), "inner.example (private)");
}

#[test]
fn a_forgotten_source_is_not_brought_back_by_a_late_renewal() {
    let mut state = StateFixture::new();
    let ci = state.registry("acme", "ci");
    state.propose(record(key(ci, "a/b"), source("quay.io", false, 1), None, NO_LIMIT)).unwrap();
    let routing = state.registry_row(ci).routing;

    state.propose(Command::ForgetSources { registry: ci, repositories: vec!["a/b".parse().unwrap()] }).unwrap();
    state.propose(record(key(ci, "a/b"), source("quay.io", false, 2), Some("quay.io"), NO_LIMIT)).unwrap();

    assert_eq!(state.source(ci, "a/b"), "none");
    assert!(state.registry_row(ci).routing > routing, "the next pull searches at once");
}

#[test]
fn at_the_limit_the_public_name_that_was_used_least_recently_goes() {
    let mut state = StateFixture::new();
    let ci = state.registry("acme", "ci");

    for (name, is_private, day) in [("private", true, 1), ("recent", false, 3), ("old", false, 2), ("new", false, 4)] {
        state.propose(record(key(ci, name), source("host", is_private, day), None, 3)).unwrap();
    }

    let sources = ["private", "recent", "old", "new"].map(|name| state.source(ci, name));
    assert_eq!(sources, ["host (private)", "host", "none", "host"]);
}

#[test]
fn the_sources_of_a_deleted_registry_are_swept() {
    let mut state = StateFixture::new();
    let (deleted, kept) = (state.registry("acme", "ci"), state.registry("acme", "release"));
    for registry in [deleted, kept] {
        state.propose(record(key(registry, "a/b"), source("quay.io", false, 1), None, NO_LIMIT)).unwrap();
    }

    state.propose(Command::DeleteRegistry(deleted)).unwrap();
    // The daily pass over all tables comes first.
    for _ in 0..2 {
        state.sweep_after_days(0);
    }

    assert_eq!(state.source(kept, "a/b"), "quay.io");
    assert_eq!(SOURCES.scan(&state.rows, (), None, 10).unwrap().len(), 1);
    assert_eq!(SOURCE_ORDER.scan(&state.rows, (), None, 10).unwrap().len(), 1);
    assert_eq!(SOURCE_COUNTS.scan(&state.rows, (), None, 10).unwrap().len(), 1);
}

#[test]
fn sources_are_derived_from_routes_and_from_private_entries() {
    let mut state = StateFixture::new();
    let ci = state.registry("acme", "ci");
    let (quay, inner) = (state.public_upstream(ci, "quay.io"), state.upstream(ci, "inner"));
    state.pull_with_route(ci, quay, "public/app", "1");
    state.pull_with_route(ci, inner, "taken/over", "1");
    state.pull_with_route(ci, quay, "taken/over", "2");
    state.pull(&by_digest(inner, "by/digest", b"private"), b"private", ContentKind::Manifest);
    state.pull(&tag(quay, "with/host", "1"), b"public", ContentKind::Manifest);
    let sources = |state: &StateFixture| {
        ["public/app", "taken/over", "by/digest", "with/host"].map(|name| state.source(ci, name))
    };
    let expected = ["quay.io", "inner.example (private), quay.io", "inner.example (private)", "none"];

    assert_eq!(sources(&state), expected, "while the derivation has not reached them");
    state.derive_sources();
    assert_eq!(sources(&state), expected);

    state.pull(&tag(inner, "later/with-host", "1"), b"later", ContentKind::Manifest);
    assert_eq!(state.source(ci, "later/with-host"), "none");
}

#[test]
fn the_derivation_covers_more_names_than_one_command() {
    let mut state = StateFixture::new();
    let registries = [state.registry("acme", "ci"), state.registry("acme", "release")];
    for registry in registries {
        let inner = state.upstream(registry, &format!("inner-{registry}"));
        for number in 0..130 {
            state.pull_with_route(registry, inner, &format!("team/app-{number}"), "1");
        }
    }

    state.derive_sources();

    let counts = registries.map(|registry| SOURCE_COUNTS.get(&state.rows, registry).unwrap().unwrap().sources);
    assert_eq!(counts, [130, 130]);
}
