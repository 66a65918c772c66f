//! Eviction, purges and lookups in a repository that has a tag for every commit.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::cache::object::EvictObjects;
use roadstead_proto::configuration::cleanup_policy::{CleanupSettings, KeepDays};
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::command::{Command, Proposal};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::ImagesQuery;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::facts::FactsQuery;
use roadstead_proto::time::Timestamp;
use roadstead_state::rows::{MemoryRows, RawRow, Rows, RowsError, RowsMut};
use roadstead_state::table::TableId;
use roadstead_state::{apply, query, read};

use crate::objects::{HOUR, eviction};
use crate::rules::change_rules;
use crate::state_fixture::{StateFixture, by_digest, tag};

const GROUP: GroupId = GroupId(1);
const UPSTREAM: UpstreamId = UpstreamId(1);
const COMMITS: usize = 12_000;

/// A repository in which every commit has tagged the same image, `unchanged`. It also has the image `release`, whose
/// tag sorts last, and a dead build. All three share the layer `base`.
fn after_a_year() -> StateFixture {
    static PREPARED: LazyLock<(MemoryRows, Revision, Timestamp)> = LazyLock::new(|| {
        let mut state = StateFixture::new();
        let registry = state.registry("1", "ci");
        assert_eq!(state.upstream(registry, "a"), UPSTREAM);

        state.build("commit-0", "unchanged");
        for commit in 1..COMMITS {
            let name = tag(UPSTREAM, "app", &format!("commit-{commit}"));
            state.pull_manifest(&name, b"unchanged", ContentKind::Manifest, &[b"base", b"layer of unchanged"]);
        }
        state.build("dead", "dead");
        state.build("v1", "release");
        (state.rows.clone(), state.revision, state.now)
    });

    let (rows, revision, now) = PREPARED.clone();
    let mut state = StateFixture::new();
    (state.rows, state.revision, state.now) = (rows, revision, now);
    state
}

/// The manifests and layers of these images.
fn content_of(images: &[&str]) -> BTreeSet<Digest> {
    let contents =
        images.iter().flat_map(|image| [(*image).to_owned(), format!("layer of {image}"), "base".to_owned()]);
    contents.map(|content| Digest::sha256(content.as_bytes())).collect()
}

impl StateFixture {
    /// Pulls the tag `name`, which points to an image with the layer `base` and a layer of its own.
    fn build(&mut self, name: &str, image: &str) {
        let own = format!("layer of {image}");
        let layers = [b"base", own.as_bytes()];
        self.pull_manifest(&tag(UPSTREAM, "app", name), image.as_bytes(), ContentKind::Manifest, &layers);
        for layer in layers {
            self.pull(&by_digest(UPSTREAM, "app", layer), layer, ContentKind::Blob);
        }
        self.now.0 += HOUR;
    }

    fn add_rule(&mut self, rule: &str) {
        self.propose(change_rules(GROUP, &[], &[rule], &[])).unwrap();
    }

    /// Repeats a command until it is complete, and checks that no step reads as many rows as there are commits.
    fn run_in_small_steps(&mut self, command: &Command) {
        for _ in 0..100 {
            self.revision.0 += 1;
            let mut rows = CountedRows { rows: &mut self.rows, read: Cell::new(0) };
            let applied =
                apply(&mut rows, &Proposal { at: self.now, command: command.clone() }, self.revision).unwrap();

            assert!(rows.read.get() < COMMITS, "one command has read {} rows", rows.read.get());
            if !matches!(applied.outcome.unwrap(), Outcome::Evicted(evicted) if !evicted.is_complete) {
                assert_eq!(self.rows_in(TableId::ProtectionCursors), 0);
                return;
            }
        }
        panic!("the command makes no progress");
    }

    fn evict_all_but(&mut self, protected: &[&str]) {
        let protected = protected.iter().map(|pattern| format!("group 1 {pattern}").parse().unwrap()).collect();
        self.run_in_small_steps(&Command::EvictObjects(EvictObjects { protected, ..eviction() }));
    }
}

struct CountedRows<'a> {
    rows: &'a mut MemoryRows,
    read: Cell<usize>,
}

impl Rows for CountedRows<'_> {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.read.set(self.read.get() + 1);
        self.rows.get(table, key)
    }

    fn scan(
        &self,
        table: TableId,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<RawRow>, RowsError> {
        let found = self.rows.scan(table, prefix, after, limit)?;
        self.read.set(self.read.get() + found.len());
        Ok(found)
    }
}

impl RowsMut for CountedRows<'_> {
    fn put(&mut self, table: TableId, key: &[u8], value: &[u8]) -> Result<(), RowsError> {
        self.rows.put(table, key, value)
    }

    fn delete(&mut self, table: TableId, key: &[u8]) -> Result<(), RowsError> {
        self.rows.delete(table, key)
    }
}

#[test]
fn a_pin_protects_only_its_image_and_the_old_tags_stay() {
    let mut state = after_a_year();
    state.add_rule(&format!("pin a.example/app:v1 to {}", Digest::sha256(b"release")));

    state.evict_all_but(&[]);

    assert_eq!(state.live(), content_of(&["release"]));
    assert_eq!(state.rows_in(TableId::Tags), COMMITS + 2);
}

#[test]
fn a_pattern_protects_only_the_images_of_its_tags() {
    let mut state = after_a_year();

    state.evict_all_but(&["app:v*"]);

    assert_eq!(state.live(), content_of(&["release"]));
}

#[test]
fn a_protected_tag_is_found_behind_all_other_tags_of_its_image() {
    let mut state = after_a_year();
    state.build("v0", "unchanged");

    state.evict_all_but(&["app:v0"]);

    assert_eq!(state.live(), content_of(&["unchanged"]));
}

#[test]
fn a_cooldown_protects_only_the_images_of_a_tag_that_falls_back() {
    let mut state = after_a_year();
    state.build("stable", "unchanged");
    state.add_rule("cooldown ** 3d");
    state.build("stable", "rebuilt");

    state.evict_all_but(&[]);

    assert_eq!(state.live(), content_of(&["unchanged", "rebuilt"]));
}

#[test]
fn a_cleanup_removes_the_old_builds_beside_a_pinned_image() {
    let mut state = after_a_year();
    state.add_rule(&format!("pin a.example/app:v1 to {}", Digest::sha256(b"release")));
    let settings = CleanupSettings { enabled: true, keep: KeepDays::new(1).unwrap(), ..CleanupSettings::default() };
    state.propose(Command::CreateCleanupPolicy { group: GROUP, settings }).unwrap();
    state.now.0 += 30 * 24 * HOUR;

    let (region, confirmed) = (state.region(), state.now);
    state.run_in_small_steps(&Command::EvictUnused { region, group: GROUP, protected: Vec::new(), confirmed });

    assert_eq!(state.live(), content_of(&["release"]));
}

#[test]
fn a_deleted_tag_takes_its_own_layers_along() {
    let mut state = after_a_year();

    for name in ["dead", "commit-7"] {
        state.run_in_small_steps(&Command::PurgeEntry(tag(UPSTREAM, "app", name)));
    }

    assert_eq!(state.live(), content_of(&["unchanged", "release"]));
}

#[test]
fn the_layers_of_an_index_with_many_tags_are_evicted_with_it() {
    let mut state = StateFixture::new();
    let registry = state.registry("1", "ci");
    let upstream = state.upstream(registry, "a");
    state.pull(&by_digest(upstream, "app", b"layer"), b"layer", ContentKind::Blob);
    state.pull_manifest(&by_digest(upstream, "app", b"amd64"), b"amd64", ContentKind::Manifest, &[b"layer"]);
    state.now.0 += HOUR;
    for commit in 0..2500 {
        state.pull_index(&tag(upstream, "app", &format!("commit-{commit}")), b"index", &[b"amd64"]);
    }

    state.evict_all_but(&["app:v*"]);

    assert_eq!(state.live(), BTreeSet::new());
    assert_eq!(state.rows_in(TableId::BlobParents), 0);
}

#[test]
fn the_facts_of_an_image_have_the_tag_that_a_rule_names() {
    let mut state = after_a_year();
    state.build("v0", "unchanged");
    state.add_rule("allow a.example/app:v*");

    let query = FactsQuery {
        group: GROUP,
        name: FullName::from_stored("a.example/app"),
        upstreams: vec![UPSTREAM],
        repository: "app".parse().unwrap(),
        digests: vec![Digest::sha256(b"unchanged")],
        with_lineage: true,
        with_platforms: false,
    };
    let facts = read::facts::search(&state.rows, &query, state.revision).unwrap().facts.remove(0);

    assert_eq!((facts.tags.len(), facts.tags[100].as_str()), (101, "v0"));
}

#[test]
fn a_recall_lists_the_tags_that_have_moved_and_says_that_there_are_more() {
    let mut state = after_a_year();
    state.build("latest", "release");
    state.build("latest", "unchanged");

    let related = |image: &[u8]| {
        let question = ImagesQuery { group: Some(GROUP), digests: vec![Digest::sha256(image)] };
        let answer = query::run(&state.rows, &AnyQuery::Images(question), state.revision).unwrap();
        let AnyAnswer::Images(view) = answer else { panic!("{answer:?}") };
        (view.tags[0].entry.clone(), view.tags.len(), view.has_more_tags)
    };

    let latest = tag(UPSTREAM, "app", "latest");
    assert_eq!(related(b"unchanged"), (latest.clone(), 200, true));
    assert_eq!(related(b"release"), (latest, 2, false));
}
