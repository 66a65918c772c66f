//! Stored objects: when they are retired, in which order they are evicted, and whether the space in use is right.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use roadstead_proto::cache::entry::{BlobLocation, ContentKind, EntryRef, ObjectKey, Touch};
use roadstead_proto::cache::object::{
    EvictObjects, Evicted, GroupUsage, ObjectsQuery, Retired, SizedObject, StorageQuery, StorageView, StoreUsage,
    StoredObject,
};
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::epoch::{FencingToken, Revision};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record;
use roadstead_state::read;
use roadstead_state::rows::Rows;
use roadstead_state::table::{
    CONTENT_ACCESS, EVICTION_ORDER, GROUP_USAGE, Key, LOCATIONS, OBJECTS, REFERENCES, Table, TableId, Value,
    eviction_key,
};

use crate::state_fixture::{StateFixture, anonymous_upstream, by_digest, tag};

pub(crate) const HOUR: u64 = 3_600_000;

/// Metadata with one upstream.
fn with_one_upstream() -> (StateFixture, UpstreamId) {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "registry");
    let upstream = state.upstream(registry, "a");
    (state, upstream)
}

impl StateFixture {
    pub(crate) fn storage(&self) -> StorageView {
        let query = StorageQuery { region: RegionId::default_region(), after: Revision(0) };
        read::storage(&self.rows, &query).unwrap()
    }

    fn retired(&self) -> Vec<Digest> {
        self.storage().retired.iter().map(|retired| retired.object.digest).collect()
    }

    pub(crate) fn live(&self) -> BTreeSet<Digest> {
        let rows = LOCATIONS.scan(&self.rows, (), None, usize::MAX).unwrap();
        rows.iter().map(|row| row.key().unwrap().0).collect()
    }

    /// Evicts with other protected images than before.
    pub(crate) fn evict_fully(&mut self, live_bytes: u64, protected: &[&str]) {
        while !self.eviction(EvictObjects { forget_protected: true, ..eviction() }).is_complete {}
        while !self.evict(live_bytes, protected).is_complete {}
    }

    pub(crate) fn evict(&mut self, live_bytes: u64, protected: &[&str]) -> Evicted {
        let protected = protected.iter().map(|pattern| pattern.parse().unwrap()).collect();
        self.eviction(EvictObjects { live_bytes, protected, ..eviction() })
    }

    pub(crate) fn eviction(&mut self, eviction: EvictObjects) -> Evicted {
        let divided_bytes = eviction.live_bytes;
        match self.propose(Command::EvictObjects(EvictObjects { divided_bytes, ..eviction })) {
            Ok(Outcome::Evicted(evicted)) => evicted,
            other => panic!("expected an eviction, got {other:?}"),
        }
    }

    pub(crate) fn use_entry(&mut self, entry: &EntryRef, downloads: u64) {
        let touches =
            vec![Touch { entry: entry.clone(), group: self.group(entry), downloads, downloaded_at: self.now }];
        self.propose(Command::RecordUsage { region: self.region(), touches }).unwrap();
    }

    fn drop_invalidated(&mut self) {
        while !matches!(
            self.propose(Command::DropInvalidated),
            Ok(Outcome::InvalidatedDropped { is_complete: true, .. })
        ) {}
    }

    /// Pulls an image with one layer, and returns its manifest and its layer.
    pub(crate) fn pull_image(
        &mut self,
        upstream: UpstreamId,
        repository: &str,
        manifest: &[u8],
        layer: &[u8],
    ) -> (EntryRef, EntryRef) {
        let layer_entry = by_digest(upstream, repository, layer);
        let tag = tag(upstream, repository, "1.0");
        self.pull_manifest(&tag, manifest, ContentKind::Manifest, &[layer]);
        self.pull(&layer_entry, layer, ContentKind::Blob);
        (tag, layer_entry)
    }
}

/// An eviction of all objects.
pub(crate) fn eviction() -> EvictObjects {
    EvictObjects {
        region: RegionId::default_region(),
        live_bytes: 0,
        protected: Vec::new(),
        forget_protected: false,
        divided_bytes: 0,
    }
}

pub(crate) fn digests<const N: usize>(contents: [&[u8]; N]) -> Vec<Digest> {
    contents.into_iter().map(Digest::sha256).collect()
}

#[test]
fn an_object_is_retired_with_the_last_entry_that_refers_to_it() {
    let (mut state, upstream) = with_one_upstream();
    let first = by_digest(upstream, "a", b"layer");
    let second = by_digest(upstream, "b", b"layer");
    state.pull(&first, b"layer", ContentKind::Blob);
    state.pull(&second, b"layer", ContentKind::Blob);
    // The second download wrote an object that is not needed.
    let usage =
        StoreUsage { live_objects: 1, live_bytes: 5, retired_objects: 1, retired_bytes: 5, evicted_until: None };
    assert_eq!(state.storage().usage, usage);
    state.propose(Command::PurgeEntry(first)).unwrap();
    assert_eq!((state.live().len(), state.retired().len()), (1, 1), "another repository still has it");
    state.propose(Command::PurgeEntry(second)).unwrap();
    assert_eq!((state.live().len(), state.retired().len()), (0, 2));
}

#[test]
fn the_objects_of_a_repository_are_paged_across_upstreams_and_name_who_shares_them() {
    let (mut state, hub) = with_one_upstream();
    let registry = state.registry("1", "other");
    let quay = state.upstream(registry, "quay.io");
    let layers: Vec<_> = (0..600).map(|number| format!("layer {number}").into_bytes()).collect();
    for (layer, upstream) in layers.iter().zip([hub, quay].into_iter().cycle()) {
        state.pull(&by_digest(upstream, "app", layer), layer, ContentKind::Blob);
    }
    for layer in [&layers[0][..], b"not a layer of app"] {
        state.pull(&by_digest(hub, "app/worker", layer), layer, ContentKind::Blob);
    }

    let query = ObjectsQuery { repository: Some("app".parse().unwrap()), ..ObjectsQuery::all(state.region()) };
    let first = read::objects(&state.rows, &query).unwrap();
    let second = read::objects(&state.rows, &ObjectsQuery { after: first.next, ..query }).unwrap();

    assert_eq!((first.objects.len(), second.objects.len(), second.next), (500, 100, None));
    let objects = [first.objects, second.objects].concat();
    assert_eq!(objects.iter().map(|found| found.object.digest).collect::<BTreeSet<_>>().len(), 600);
    assert_eq!(objects.iter().filter(|found| found.references.len() == 2).count(), 1);
}

#[test]
fn a_deleted_tag_takes_the_content_along_that_no_other_image_has() {
    let (mut state, upstream) = with_one_upstream();
    let layers: [&[u8]; 2] = [b"own layer", b"common layer"];
    for layer in layers {
        state.pull(&by_digest(upstream, "a", layer), layer, ContentKind::Blob);
    }
    state.pull_manifest(&tag(upstream, "a", "1"), b"manifest 1", ContentKind::Manifest, &layers);
    state.pull_manifest(&tag(upstream, "a", "1.0"), b"manifest 1", ContentKind::Manifest, &layers);
    state.pull_manifest(&tag(upstream, "a", "2"), b"manifest 2", ContentKind::Manifest, &layers[1..]);
    state.propose(Command::PurgeEntry(tag(upstream, "a", "1"))).unwrap();
    assert_eq!(state.live().len(), 4, "another tag refers to the same image");
    state.propose(Command::PurgeEntry(tag(upstream, "a", "1.0"))).unwrap();
    assert_eq!(state.live(), digests([&b"manifest 2"[..], b"common layer"]).into_iter().collect());
    state.propose(Command::PurgeEntry(by_digest(upstream, "a", b"manifest 2"))).unwrap();
    assert_eq!(state.live(), BTreeSet::new());
}

#[test]
fn a_deleted_image_of_an_index_takes_its_layers_along_and_invalidated_tags_keep_nothing() {
    let (mut state, upstream) = with_one_upstream();
    let pull = |state: &mut StateFixture, index: &str| {
        state.pull(&by_digest(upstream, "a", b"layer"), b"layer", ContentKind::Blob);
        state.pull_manifest(&by_digest(upstream, "a", b"amd64"), b"amd64", ContentKind::Manifest, &[b"layer"]);
        state.pull_manifest(&tag(upstream, "a", index), b"index", ContentKind::Manifest, &[b"amd64"]);
    };
    pull(&mut state, "3");
    state.propose(Command::PurgeEntry(by_digest(upstream, "a", b"amd64"))).unwrap();
    assert_eq!(state.live(), digests([b"index"]).into_iter().collect());
    state.propose(Command::PurgeUpstream(upstream)).unwrap();
    state.drop_invalidated();
    pull(&mut state, "3.20");
    state.propose(Command::PurgeEntry(tag(upstream, "a", "3.20"))).unwrap();
    assert_eq!(state.live(), BTreeSet::new());
}

#[test]
fn no_command_removes_thousands_of_rows() {
    let (mut state, upstream) = with_one_upstream();
    let layers: Vec<Vec<u8>> = (0..800_u32).map(|number| number.to_be_bytes().to_vec()).collect();
    let layers: Vec<&[u8]> = layers.iter().map(Vec::as_slice).collect();
    let pull = |state: &mut StateFixture| {
        for image in 0..6_u8 {
            let tag = tag(upstream, "a", &image.to_string());
            state.pull_manifest(&tag, &[image], ContentKind::Manifest, &layers);
        }
        state.now.0 += HOUR;
    };

    pull(&mut state);
    let mut steps = 1;
    while !state.evict(0, &[]).is_complete {
        steps += 1;
    }
    assert!(steps >= 4 && state.live().is_empty(), "{steps} steps");

    pull(&mut state);
    state.propose(Command::PurgeUpstream(upstream)).unwrap();
    let mut steps = 1;
    while !matches!(state.propose(Command::DropInvalidated), Ok(Outcome::InvalidatedDropped { is_complete: true, .. }))
    {
        steps += 1;
    }
    assert!(steps >= 4 && state.live().is_empty(), "{steps} steps");
}

#[test]
fn a_layer_of_more_than_a_thousand_repositories_is_evicted_with_all_its_entries_or_protected() {
    let (mut state, upstream) = with_one_upstream();
    for number in 0..1100 {
        state.pull(&by_digest(upstream, &format!("repository{number:04}"), b"base"), b"base", ContentKind::Blob);
    }
    state.now.0 += HOUR;
    state.evict_fully(0, &["repository1099"]);
    assert_eq!(state.live().len(), 1);
    state.now.0 += HOUR;
    state.evict_fully(0, &[]);
    assert_eq!(state.live(), BTreeSet::new());
    assert_eq!(state.rows.scan(TableId::ContentAccess, &[], None, usize::MAX).unwrap(), []);
}

#[test]
fn images_are_evicted_although_a_clock_was_ahead_for_a_moment() {
    let (mut state, upstream) = with_one_upstream();
    state.now.0 += 1000 * HOUR;
    state.pull_image(upstream, "a", b"manifest 1", b"layer 1");
    state.now.0 -= 900 * HOUR;
    state.pull_image(upstream, "b", b"manifest 2", b"layer 2");
    state.evict_fully(0, &[]);
    assert_eq!(state.live(), BTreeSet::new());
}

#[test]
fn a_purge_of_an_upstream_retires_its_objects() {
    let (mut state, upstream) = with_one_upstream();
    state.pull_image(upstream, "a", b"manifest", b"layer");
    state.propose(Command::PurgeUpstream(upstream)).unwrap();
    let again = by_digest(upstream, "a", b"new");
    state.pull(&again, b"new", ContentKind::Blob);
    state.drop_invalidated();
    assert_eq!(state.live(), digests([b"new"]).into_iter().collect());
    assert_eq!(state.retired().len(), 2);
    assert!(state.paths(upstream, None)[0].contains("blobs"), "entries of the new epoch stay");
    state.propose(Command::DeleteUpstream(upstream)).unwrap();
    state.drop_invalidated();
    assert_eq!(state.live(), BTreeSet::new());
}

#[test]
fn images_that_were_not_used_for_longest_are_evicted_first_and_as_a_whole() {
    let (mut state, upstream) = with_one_upstream();
    let (old, _) = state.pull_image(upstream, "old", b"manifest 1", b"layer 1");
    state.now.0 += HOUR;
    state.pull_image(upstream, "new", b"manifest 2", b"layer 2");
    state.now.0 += HOUR;
    // A client that has the image only checks its tag. The whole image counts as used.
    state.use_entry(&old, 0);
    state.now.0 += HOUR;
    let all = state.storage().usage.live_bytes;
    let evicted = state.evict(all - 1, &[]);
    assert_eq!((evicted.objects, state.live()), (2, digests([b"manifest 1", b"layer 1"]).into_iter().collect()));
    assert_eq!(state.paths(upstream, Some("new")), ["new/manifests/1.0"], "entries without content are not listed");
    assert_eq!(state.evict(all, &[]), Evicted { is_complete: true, ..Evicted::default() });
}

#[test]
fn a_use_counts_in_its_region_although_another_region_uses_the_image_more_often() {
    let (mut state, upstream) = with_one_upstream();
    let (image, _) = state.pull_image(upstream, "a", b"manifest", b"layer");
    let here = Some("here".parse().unwrap());
    let elsewhere = state.region.clone();
    state.region.clone_from(&here);
    state.pull_image(upstream, "a", b"manifest", b"layer");

    for _ in 0..5 {
        for (region, later) in [(&elsewhere, HOUR), (&here, HOUR / 10)] {
            state.now.0 += later;
            state.region.clone_from(region);
            state.use_entry(&image, 0);
        }
    }

    for content in [&b"manifest"[..], b"layer"] {
        let key = (&Digest::sha256(content), &state.region());
        let row = OBJECTS.get(&state.rows, key).unwrap().unwrap();
        assert_eq!(row.last_used, state.now);
    }
}

#[test]
fn a_base_layer_stays_while_an_image_of_any_repository_has_it() {
    const IMAGES: usize = 250;
    let (mut state, upstream) = with_one_upstream();
    let base = by_digest(upstream, "r000", b"base");
    let manifest = |image: usize| format!("manifest {image:03}").into_bytes();
    for image in 0..IMAGES {
        state.pull_image(upstream, &format!("r{image:03}"), &manifest(image), b"base");
        state.now.0 += 10;
    }
    state.now.0 += HOUR;

    let size = manifest(0).len() as u64;
    state.evict_fully(4 + 2 * size, &[]);
    let last = [manifest(IMAGES - 2), manifest(IMAGES - 1)];
    assert_eq!(state.live(), digests([&last[0][..], &last[1], b"base"]).into_iter().collect());
    assert_eq!(state.paths(upstream, Some("r000")), ["r000/manifests/1.0"], "evicted images have no content");

    assert!(state.propose(Command::PurgeEntry(base)).is_ok());
    for image in IMAGES - 2..IMAGES {
        state.propose(Command::PurgeEntry(tag(upstream, &format!("r{image:03}"), "1.0"))).unwrap();
    }
    assert_eq!(state.live(), BTreeSet::new(), "the layer goes with its last image");
}

#[test]
fn a_layer_goes_with_the_last_of_several_evicted_indexes() {
    let (mut state, upstream) = with_one_upstream();
    for (index, platform) in [(&b"index 1"[..], &b"platform 1"[..]), (b"index 2", b"platform 2")] {
        let digest = std::str::from_utf8(index).unwrap().replace(' ', "-");
        state.pull_manifest(&tag(upstream, "a", &digest), index, ContentKind::Manifest, &[platform]);
        state.pull_manifest(&by_digest(upstream, "a", platform), platform, ContentKind::Manifest, &[b"base"]);
        state.pull(&by_digest(upstream, "a", b"base"), b"base", ContentKind::Blob);
        state.now.0 += HOUR;
        // The whole images were used at the same time.
        state.use_entry(&tag(upstream, "a", &digest), 0);
        state.now.0 += HOUR;
    }
    state.pull_image(upstream, "b", b"manifest", b"layer");
    state.now.0 += HOUR;
    let all = state.storage().usage.live_bytes;

    // Without the layer, there is no room to make.
    let evicted = state.evict(all - 2 * (7 + 10), &[]);
    assert!(evicted.is_complete);
    assert_eq!(state.live(), digests([&b"manifest"[..], b"layer"]).into_iter().collect());
}

#[test]
fn an_evicted_image_leaves_its_layers_to_an_older_one_that_stays() {
    let (mut state, upstream) = with_one_upstream();
    state.pull_image(upstream, "old", b"manifest 1", b"base");
    state.now.0 += 10;
    state.pull_image(upstream, "new", b"manifest 2", b"base");
    state.now.0 += HOUR;
    state.evict_fully(0, &["old:1.0"]);
    assert_eq!(state.live(), digests([&b"manifest 1"[..], b"base"]).into_iter().collect());
    assert_eq!(state.paths(upstream, Some("old")).len(), 3);
}

#[test]
fn a_layer_that_was_stored_before_its_manifest_is_evicted_with_it() {
    let (mut state, upstream) = with_one_upstream();
    state.pull(&by_digest(upstream, "a", b"layer"), b"layer", ContentKind::Blob);
    state.now.0 += 30_000;
    state.pull_manifest(&tag(upstream, "a", "1.0"), b"manifest", ContentKind::Manifest, &[b"layer"]);
    state.now.0 += HOUR;
    state.evict(5, &[]);
    assert_eq!(state.live(), BTreeSet::new());
}

#[test]
fn an_image_that_was_pulled_slowly_is_evicted_as_a_whole() {
    const MINUTE: u64 = 60_000;
    let (mut state, upstream) = with_one_upstream();
    let layer = |content: &[u8]| by_digest(upstream, "a", content);
    state.pull_manifest(&tag(upstream, "a", "slow"), b"slow", ContentKind::Manifest, &[b"slow layer", b"shared"]);
    state.now.0 += MINUTE;
    state.pull_manifest(&tag(upstream, "a", "fast"), b"fast", ContentKind::Manifest, &[b"fast layer", b"shared"]);
    state.pull(&layer(b"fast layer"), b"fast layer", ContentKind::Blob);
    state.now.0 += 5 * MINUTE;
    state.pull(&layer(b"slow layer"), b"slow layer", ContentKind::Blob);
    state.pull(&layer(b"shared"), b"shared", ContentKind::Blob);
    state.now.0 += HOUR;
    let all = state.storage().usage.live_bytes;
    state.evict(all - 5, &[]);
    let others = digests([b"fast", b"fast layer", b"shared"]).into_iter().collect();
    assert_eq!(state.live(), others, "the other image still needs the shared layer");
}

#[test]
fn a_signature_stays_as_long_as_its_image_is_used_or_protected() {
    for is_protected in [false, true] {
        let (mut state, upstream) = with_one_upstream();
        state.pull_image(upstream, "a", b"manifest", b"layer");
        let signature = tag(upstream, "a", &format!("sha256-{}.sig", Digest::sha256(b"manifest").hex()));
        state.pull_manifest(&signature, b"signature", ContentKind::Manifest, &[b"payload"]);
        state.pull(&by_digest(upstream, "a", b"payload"), b"payload", ContentKind::Blob);
        let signed = state.live();
        let live_bytes = state.storage().usage.live_bytes;

        state.now.0 += 2 * HOUR;
        state.pull_image(upstream, "b", b"other manifest", b"other layer");
        state.now.0 += 2 * HOUR;
        if is_protected {
            state.evict_fully(0, &["a:1.0"]);
        } else {
            state.use_entry(&tag(upstream, "a", "1.0"), 0);
            state.evict_fully(live_bytes, &[]);
        }

        assert_eq!(state.live(), signed, "protected: {is_protected}");
    }
}

#[test]
fn protected_images_are_never_evicted() {
    let (mut state, upstream) = with_one_upstream();
    state.pull_image(upstream, "base/python", b"manifest 1", b"layer 1");
    state.pull_image(upstream, "base/node", b"manifest 2", b"layer 2");
    state.pull(&by_digest(upstream, "base/node", b"untagged"), b"untagged", ContentKind::Blob);
    state.pull_image(upstream, "other", b"manifest 3", b"layer 3");
    state.now.0 += HOUR;
    state.evict_fully(0, &["*/python", "base/node:1.*"]);
    let kept = digests([b"manifest 1", b"layer 1", b"manifest 2", b"layer 2"]);
    assert_eq!(state.live(), kept.into_iter().collect());
}

#[test]
fn a_protected_image_keeps_a_layer_that_another_upstream_of_its_registry_delivered() {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "registry");
    let [first, second] = ["a", "b"].map(|host| state.upstream(registry, host));
    state.pull(&by_digest(second, "app", b"layer"), b"layer", ContentKind::Blob);
    state.pull_manifest(&tag(second, "app", "old"), b"old", ContentKind::Manifest, &[b"layer"]);
    state.pull_manifest(&tag(first, "app", "new"), b"new", ContentKind::Manifest, &[b"layer"]);
    state.now.0 += HOUR;
    state.evict_fully(0, &["app:new"]);
    assert_eq!(state.live(), digests([&b"new"[..], b"layer"]).into_iter().collect());
    state.evict_fully(0, &[]);
    assert_eq!(state.live(), BTreeSet::new());
}

#[test]
fn images_that_are_no_longer_protected_are_evicted_in_the_order_of_their_last_use() {
    let (mut state, upstream) = with_one_upstream();
    state.pull_image(upstream, "old", b"manifest 1", b"layer 1");
    state.now.0 += HOUR;
    state.evict_fully(0, &["**"]);
    assert_eq!(state.live().len(), 2);
    state.pull_image(upstream, "new", b"manifest 2", b"layer 2");
    state.now.0 += HOUR;
    let all = state.storage().usage.live_bytes;
    state.evict_fully(all - 1, &[]);
    assert_eq!(state.live(), digests([b"manifest 2", b"layer 2"]).into_iter().collect());
}

/// An ideal cache of the same size: images in the order of their last use.
#[derive(Default)]
struct IdealLru {
    images: Vec<(usize, u64)>,
}

impl IdealLru {
    /// Returns whether the image was stored.
    fn pull(&mut self, image: usize, size: u64, capacity: u64) -> bool {
        let stored = self.images.iter().position(|(other, _)| *other == image);
        stored.map(|at| self.images.remove(at));
        self.images.push((image, size));
        while self.images.iter().map(|(_, size)| size).sum::<u64>() > capacity {
            self.images.remove(0);
        }
        stored.is_some()
    }
}

#[test]
fn the_hit_ratio_is_close_to_that_of_an_ideal_lru_cache() {
    const IMAGES: usize = 400;
    const PULLS: u32 = 8_000;

    let (mut state, upstream) = with_one_upstream();
    let group = state.upstream_row(upstream).group;
    let layer = |image: usize| vec![b'x'; 100 + image * 37 % 900 + image];
    let size = |image: usize| layer(image).len() as u64 + 4;
    let budget = (0..IMAGES).map(size).sum::<u64>() / 10;
    let mut ideal = IdealLru::default();
    let mut hits = 0;
    let mut ideal_hits = 0;
    let mut random = 1_u64;

    for _ in 0..PULLS {
        state.now.0 += 30_000;
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        // Some images are pulled much more often than others, and the favourites change with time.
        let popularity = (random >> 33) as f64 / f64::from(1_u32 << 31);
        let favourites = (state.now.0 / HOUR) as usize;
        let image = ((popularity.powi(3) * IMAGES as f64) as usize + favourites) % IMAGES;
        let name = format!("image{image}");
        let manifest = image.to_be_bytes();
        let layer = layer(image);

        let live = |state: &StateFixture, content: &[u8]| {
            let key = (&Digest::sha256(content), &RegionId::default_region());
            LOCATIONS.get(&state.rows, key).unwrap().is_some()
        };
        let is_hit = live(&state, &manifest[4..]) && live(&state, &layer);
        hits += u32::from(is_hit);
        ideal_hits += u32::from(ideal.pull(image, size(image), budget));

        if !is_hit {
            state.pull_image(upstream, &name, &manifest[4..], &layer);
        }
        let touch = |entry| Touch { entry, group, downloads: 1, downloaded_at: state.now };
        let touches = vec![touch(tag(upstream, &name, "1.0")), touch(by_digest(upstream, &name, &layer))];
        state.propose(Command::RecordUsage { region: state.region(), touches }).unwrap();

        let mut usage = state.storage().usage;
        if usage.bytes() >= budget / 100 * 92 {
            state.evict(budget / 100 * 89, &[]);
            let objects = state.storage().retired.iter().map(|retired| (retired.revision, retired.object)).collect();
            state.propose(Command::ForgetRetired { region: RegionId::default_region(), objects }).unwrap();
            usage = state.storage().usage;
        }
        assert!(usage.bytes() <= budget);
    }

    assert!(ideal_hits > PULLS / 4 && f64::from(hits) >= 0.95 * f64::from(ideal_hits), "{hits} of {ideal_hits}");
}

#[test]
fn only_an_object_that_no_location_names_is_retired_on_request() {
    let (mut state, upstream) = with_one_upstream();
    state.pull(&by_digest(upstream, "a", b"layer"), b"layer", ContentKind::Blob);
    let region = RegionId::default_region();
    let live = state.rows.scan(TableId::Locations, &[], None, 1).unwrap().remove(0).1;
    let live = BlobLocation::decode(&live).unwrap();
    let unknown = ObjectKey { token: FencingToken(live.key.token.0 + 1), ..live.key };
    let before = state.storage();
    for (object, retired) in [(live.key, 0), (unknown, 1)] {
        let objects = vec![SizedObject { object, size: live.size }];
        state.propose(Command::RetireObjects { region: region.clone(), objects }).unwrap();
        assert_eq!(state.retired().len(), retired);
    }
    let forget = |retired: &Retired| (retired.revision, retired.object);
    let objects = state.storage().retired.iter().map(forget).collect();
    state.propose(Command::ForgetRetired { region, objects }).unwrap();
    assert_eq!(state.storage(), before);
}

#[derive(Debug, Clone)]
enum Step {
    Pull {
        upstream: u64,
        repository: u8,
        content: u8,
    },
    PullImage {
        upstream: u64,
        repository: u8,
        content: u8,
    },
    Purge {
        upstream: u64,
        repository: u8,
        content: u8,
    },
    PurgeUpstream(u64),
    MoveUpstream(u64, bool),
    DeleteUpstream(u64),
    Use {
        upstream: u64,
        repository: u8,
        content: u8,
    },
    Prefetching(bool),
    Evict(u64),
    Retire(u8),
    Forget,
    DropInvalidated,
    /// The clock is found to be an hour ahead.
    SetClockBack,
}

fn step() -> impl Strategy<Value = Step> {
    let of = || (1_u64..4, 0_u8..2, 0_u8..4);
    prop_oneof![
        6 => of().prop_map(|(upstream, repository, content)| Step::Pull { upstream, repository, content }),
        4 => of().prop_map(|(upstream, repository, content)| Step::PullImage { upstream, repository, content }),
        2 => of().prop_map(|(upstream, repository, content)| Step::Purge { upstream, repository, content }),
        1 => (1_u64..4).prop_map(Step::PurgeUpstream),
        1 => (1_u64..4, any::<bool>()).prop_map(|(upstream, moved)| Step::MoveUpstream(upstream, moved)),
        1 => (3_u64..4).prop_map(Step::DeleteUpstream),
        4 => of().prop_map(|(upstream, repository, content)| Step::Use { upstream, repository, content }),
        1 => any::<bool>().prop_map(Step::Prefetching),
        2 => (0_u64..40).prop_map(Step::Evict),
        1 => (0_u8..4).prop_map(Step::Retire),
        1 => Just(Step::Forget),
        1 => Just(Step::DropInvalidated),
        1 => Just(Step::SetClockBack),
    ]
}

fn run(state: &mut StateFixture, step: Step) {
    let repository = |number: u8| format!("repository{number}");
    let exists =
        |state: &StateFixture, id: u64| state.configuration().upstreams.iter().any(|upstream| upstream.id.0 == id);
    let region = RegionId::default_region();
    match step {
        Step::Pull { upstream, repository: name, content } if exists(state, upstream) => {
            let entry = by_digest(UpstreamId(upstream), &repository(name), &[content]);
            state.pull(&entry, &[content], ContentKind::Blob);
        }
        Step::PullImage { upstream, repository: name, content } if exists(state, upstream) => {
            let entry = tag(UpstreamId(upstream), &repository(name), "latest");
            state.pull_manifest(&entry, &[content, content], ContentKind::Manifest, &[&[content], &[content ^ 1]]);
        }
        Step::Purge { upstream, repository: name, content } => {
            let entry = by_digest(UpstreamId(upstream), &repository(name), &[content]);
            drop(state.propose(Command::PurgeEntry(entry)));
        }
        Step::PurgeUpstream(id) => drop(state.propose(Command::PurgeUpstream(UpstreamId(id)))),
        Step::MoveUpstream(id, moved) => {
            let settings = anonymous_upstream(&format!("{}{moved}", ["a", "b", "c"][id as usize - 1]));
            drop(state.propose(Command::UpdateUpstream { id: UpstreamId(id), settings, if_updated_at: None }));
        }
        Step::DeleteUpstream(id) => drop(state.propose(Command::DeleteUpstream(UpstreamId(id)))),
        Step::Use { upstream, repository: name, content } if exists(state, upstream) => {
            state.use_entry(&tag(UpstreamId(upstream), &repository(name), "latest"), 0);
            state.use_entry(&by_digest(UpstreamId(upstream), &repository(name), &[content]), 1);
        }
        Step::Prefetching(is_prefetching) => state.is_prefetching = is_prefetching,
        Step::Evict(bytes) => drop(state.evict(bytes, &[])),
        Step::Retire(content) => {
            let key = (&Digest::sha256(&[content]), &region);
            let Some(live) = LOCATIONS.get(&state.rows, key).unwrap() else { return };
            let objects = vec![SizedObject { object: live.key, size: live.size }];
            drop(state.propose(Command::RetireObjects { region, objects }));
        }
        Step::Forget => {
            let objects = state.storage().retired.iter().map(|retired| (retired.revision, retired.object)).collect();
            drop(state.propose(Command::ForgetRetired { region, objects }));
        }
        Step::DropInvalidated => drop(state.propose(Command::DropInvalidated)),
        Step::SetClockBack => state.now = Timestamp(state.now.0.saturating_sub(HOUR)),
        Step::Pull { .. } | Step::PullImage { .. } | Step::Use { .. } => {}
    }
}

/// All keys and values of a table.
fn all_rows<K: Key, V: Value>(state: &StateFixture, table: Table<K, V>) -> impl Iterator<Item = (K, V)> {
    let rows = table.scan(&state.rows, (), None, usize::MAX).unwrap();
    rows.into_iter().map(|row| (row.key().unwrap(), row.value().unwrap()))
}

/// Checks the invariants that `stored/objects.rs` states, by comparing all rows.
fn check(state: &StateFixture) -> Result<(), TestCaseError> {
    let accesses: BTreeSet<_> = all_rows(state, CONTENT_ACCESS).map(|(key, _)| key).collect();
    let references: BTreeSet<_> =
        all_rows(state, REFERENCES).map(|((digest, upstream, repository), _)| (upstream, repository, digest)).collect();
    prop_assert_eq!(&accesses, &references, "each content access has a reference");

    let configuration = state.configuration();
    for (entry @ (id, ..), access) in all_rows(state, CONTENT_ACCESS) {
        let upstream = configuration.upstreams.iter().find(|upstream| upstream.id == id);
        prop_assert_eq!(
            upstream.map(|upstream| upstream.epoch),
            Some(access.upstream_epoch),
            "{:?} is invalidated",
            entry
        );
    }

    let referenced: BTreeSet<_> = accesses.iter().map(|(.., digest)| *digest).collect();
    let mut objects = BTreeMap::new();
    let mut order = BTreeSet::new();
    let mut usage = StoreUsage::default();
    let mut groups: BTreeMap<_, GroupUsage> = BTreeMap::new();
    for ((digest, region), object) in all_rows(state, OBJECTS) {
        let of_group = groups.entry((region.clone(), object.group)).or_default();
        of_group.bytes += object.size;
        of_group.unread_bytes += if object.is_unread { object.size } else { 0 };
        let unprotected = StoredObject { protected_position: None, ..object };
        order.insert(EVICTION_ORDER.key_bytes(eviction_key(&region, &digest, &unprotected)));
        objects.insert(digest, object);
        usage.live_objects += 1;
        usage.live_bytes += object.size;
    }

    prop_assert_eq!(&objects.keys().copied().collect::<BTreeSet<_>>(), &state.live(), "each location has an object");
    let order_rows = all_rows(state, EVICTION_ORDER);
    prop_assert_eq!(&order, &order_rows.map(|(key, _)| EVICTION_ORDER.key_bytes(key)).collect());
    let group_rows = all_rows(state, GROUP_USAGE).collect();
    prop_assert_eq!(&groups, &group_rows, "the space that a group takes is the sum of its objects");
    prop_assert!(state.live().is_subset(&referenced), "an object without references is retired");

    let retired = state.storage().retired;
    prop_assert!(retired.iter().all(|retired| !retired.is_live), "a live object is retired");
    usage.retired_objects = retired.len() as u64;
    usage.retired_bytes = retired.iter().map(|retired| retired.size).sum();
    usage.evicted_until = state.storage().usage.evicted_until;
    prop_assert_eq!(state.storage().usage, usage, "the space in use is the sum of the rows");
    Ok(())
}

proptest! {
    // These cases are slow, so only a quarter of the configured number runs.
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases.div_ceil(4)))]

    #[test]
    fn the_tables_of_objects_agree_after_any_commands(
        steps in proptest::collection::vec(step(), 0..60),
    ) {
        let mut state = StateFixture::new();
        for (host, group) in [("a", "group"), ("b", "group"), ("c", "other")] {
            let registry = state.registry(group, host);
            state.upstream(registry, host);
        }
        for step in steps {
            state.now = Timestamp(state.now.0 + 120_000);
            run(&mut state, step);
        }
        state.drop_invalidated();
        check(&state)?;
    }
}
