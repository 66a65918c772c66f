//! The rows that lead from a manifest to its tags and indexes, and from a name to the tag that it gets.

use roadstead_proto::cache::entry::{ContentKind, EntryRef, Route, TagKey};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::records::facts::FactsQuery;
use roadstead_state::read;
use roadstead_state::table::TableId;

use crate::state_fixture::{StateFixture, by_digest, tag};

fn with_upstream() -> (StateFixture, UpstreamId) {
    let mut state = StateFixture::new();
    let registry = state.registry("1", "ci");
    let upstream = state.upstream(registry, "a");
    (state, upstream)
}

/// The digests through which tags of `app` have led to a manifest.
fn tagged_as(state: &StateFixture, upstream: UpstreamId, manifest: &[u8]) -> Vec<Digest> {
    let query = FactsQuery {
        group: state.upstream_row(upstream).group,
        name: FullName::from_stored("a/app"),
        upstreams: vec![upstream],
        repository: "app".parse().unwrap(),
        digests: vec![Digest::sha256(manifest)],
        with_lineage: true,
        with_platforms: false,
    };
    let found = read::facts::search(&state.rows, &query, state.revision).unwrap().facts;
    found.iter().filter(|facts| !facts.tags.is_empty()).map(|facts| facts.digest).collect()
}

#[test]
fn the_parents_of_a_manifest_are_removed_with_their_index_or_tag() {
    let (mut state, upstream) = with_upstream();
    let image = tag(upstream, "app", "1");
    state.pull_index(&image, b"old index", &[b"platform"]);
    state.pull_index(&image, b"new index", &[b"platform"]);
    assert_eq!(state.rows_in(TableId::Parents), 4);
    assert_eq!(tagged_as(&state, upstream, b"platform").len(), 2);

    state.propose(Command::PurgeEntry(by_digest(upstream, "app", b"old index"))).unwrap();
    assert_eq!(tagged_as(&state, upstream, b"platform"), [Digest::sha256(b"new index")]);
    state.propose(Command::PurgeEntry(by_digest(upstream, "app", b"new index"))).unwrap();
    assert_eq!(state.rows_in(TableId::Parents), 2, "the history of the tag still has both indexes");
    state.propose(Command::PurgeEntry(image)).unwrap();
    assert_eq!(state.rows_in(TableId::Parents), 0);
}

#[test]
fn a_digest_that_leaves_the_history_of_a_tag_loses_that_parent() {
    let (mut state, upstream) = with_upstream();
    let image = tag(upstream, "app", "1");
    for number in 0..60_u8 {
        state.pull(&image, &[number], ContentKind::Manifest);
    }
    let row = read::tag_entry(&state.rows, upstream, &image.repository, &"1".parse().unwrap()).unwrap().unwrap();
    assert!(row.history.len() < 60);
    assert_eq!(state.rows_in(TableId::Parents), row.history.len());
}

#[test]
fn a_route_remembers_the_tag_that_the_name_got_before() {
    let mut state = StateFixture::new();
    let registry = state.registry("1", "ci");
    let [own, hub] = ["own", "hub"].map(|host| state.upstream(registry, host));
    let (private, official) = (tag(own, "app", "1"), tag(hub, "library/app", "1"));
    state.pull(&private, b"private", ContentKind::Manifest);
    state.pull(&official, b"official", ContentKind::Manifest);
    let key = TagKey { registry, repository: "app".parse().unwrap(), tag: "1".parse().unwrap() };
    let mut record = |served: &EntryRef| {
        let route = Route { served: served.clone(), previous: None, not_here: Vec::new(), routing: state.revision };
        state.propose(Command::RecordRoute(key.clone(), route)).unwrap();
        let stored = read::route(&state.rows, &key).unwrap().unwrap();
        (stored.served, stored.previous)
    };

    assert_eq!(record(&official), (official.clone(), None));
    let taken_over = (private.clone(), Some(official));
    assert_eq!(record(&private), taken_over);
    assert_eq!(record(&private), taken_over, "the same answer again forgets nothing");
    assert_eq!(record(&tag(hub, "app", "1")), taken_over, "a route to a tag that is not cached is ignored");
}
