//! Segments of the audit log, over a directory and over a store with injected faults.

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use roadstead_proto::day::Day;
use roadstead_proto::image::digest::Digest;
use roadstead_storage::blob::{BlobStore as _, ListingScope};
use roadstead_storage::config::Config;
use roadstead_storage::error::{StorageError, StorageErrorKind};
use roadstead_storage::object::{ObjectTier, SegmentError, SegmentFolder, SegmentKind, SegmentName, Segments};
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_storage::testing::open;
use roadstead_storage::testing::sample::checksum_keys;
use tempfile::TempDir;

use crate::stores::{meter, tier_at, tier_over};

const DAY: Day = Day(20_784);

fn folder(day: Day) -> SegmentFolder {
    SegmentFolder::of(SegmentKind::Pulls, day.start())
}

fn name(day: Day, file: &str) -> SegmentName {
    SegmentName::new(folder(day), file).unwrap()
}

async fn put(segments: &Segments, name: &SegmentName, text: &'static str) {
    segments.put(name, Bytes::from_static(text.as_bytes())).await.unwrap();
}

async fn files(segments: &Segments, day: Day) -> Vec<(String, u64)> {
    let found = segments.of_day(day).await.unwrap();
    found.into_iter().map(|segment| (segment.name.file().to_owned(), segment.size)).collect()
}

/// Runs the check over a directory and over memory.
async fn for_each_store(check: impl AsyncFn(ObjectTier)) {
    let directory = TempDir::new().unwrap();
    check(tier_at(directory.path()).await).await;
    check(tier_over(Arc::new(object_store::memory::InMemory::new())).await).await;
}

#[tokio::test]
async fn segments_are_listed_by_day_read_and_removed() {
    for_each_store(async |tier| {
        let segments = tier.segments();
        let first = name(DAY, "a-1.jsonl");
        let second = name(DAY, "b-1.jsonl");
        let other = name(DAY.after(1), "a-2.jsonl");
        for (name, text) in [(&second, "two\n"), (&first, "1\n"), (&other, "other\n")] {
            put(&segments, name, text).await;
        }

        assert_eq!(files(&segments, DAY).await, [("a-1.jsonl".to_owned(), 2), ("b-1.jsonl".to_owned(), 4)]);
        assert_eq!(files(&segments, DAY.after(2)).await, []);
        assert_eq!(segments.days().await.unwrap(), [DAY, DAY.after(1)]);
        assert_eq!(segments.folders(DAY).await.unwrap(), [folder(DAY)]);
        assert_eq!(segments.in_folder(folder(DAY)).await.unwrap().len(), 2);
        assert_eq!(segments.get(&second, 4).await.unwrap(), "two\n");

        put(&segments, &second, "2\n").await;
        assert_eq!(segments.get(&second, 4).await.unwrap(), "2\n", "the second put replaces the first");

        segments.delete(&first).await.unwrap();
        segments.delete(&first).await.unwrap();
        assert!(matches!(segments.get(&first, 9).await, Err(SegmentError::Missing(missing)) if missing == first));
        assert_eq!(files(&segments, DAY).await.len(), 1);
    })
    .await;
}

#[tokio::test]
async fn a_segment_above_the_limit_is_not_read() {
    for_each_store(async |tier| {
        let segments = tier.segments();
        put(&segments, &name(DAY, "a"), "12345").await;
        let read = segments.get(&name(DAY, "a"), 4).await;
        assert!(matches!(read, Err(SegmentError::Large { size: 5, limit: 4, .. })), "{read:?}");
    })
    .await;
}

#[tokio::test]
async fn segments_are_not_listed_as_objects() {
    for_each_store(async |tier| {
        let segments = tier.segments();
        let object = format!("{}.1", Digest::sha256(b"x").hex());
        put(&segments, &name(DAY, &object), "1").await;
        let blobs: Vec<_> = tier.list(ListingScope::All).try_collect().await.unwrap();
        assert_eq!(blobs, [], "not even with the name of an object");
    })
    .await;
}

/// A year of segments has half a million names. A list of all objects must not iterate over them.
#[tokio::test]
async fn a_list_of_all_objects_does_not_list_segments() {
    let store = FaultyStore::in_memory();
    let tier = tier_over(Arc::clone(&store) as _).await;
    put(&tier.segments(), &name(DAY, "a"), "1").await;
    // A list of the whole store has no path, a list of a folder has the path of the folder.
    store.fail_at(Op::List, "audit", When::Always, FaultKind::Unavailable);
    let listed: Vec<_> = tier.list(ListingScope::All).try_collect().await.unwrap();
    assert_eq!(listed, []);
    assert!(store.listed().iter().all(|path| path == "sha256" || path == "sha512"), "{:?}", store.listed());
}

#[tokio::test]
async fn other_files_in_the_folder_are_ignored() {
    let store = FaultyStore::in_memory();
    let segments = tier_over(Arc::clone(&store) as _).await.segments();
    put(&segments, &name(DAY, "a"), "1").await;
    for path in ["audit/2026-11-27/pulls-00/b c", "audit/2026-11-27/pulls-24/d", "audit/2026-11-27/e"] {
        store.put(&path.into(), "x".into()).await.unwrap();
    }
    store.put(&"audit/yesterday/f".into(), "x".into()).await.unwrap();
    assert_eq!(files(&segments, DAY).await, [("a".to_owned(), 1)]);
    assert_eq!(segments.days().await.unwrap(), [DAY]);
}

#[tokio::test]
async fn an_outage_and_a_refusal_are_different_errors() {
    let store = FaultyStore::in_memory();
    let segments = tier_over(Arc::clone(&store) as _).await.segments();
    let first = name(DAY, "a");
    let kind = |error: StorageError| error.kind();
    store.fail(Op::Put, When::Once, FaultKind::Unavailable);
    store.fail(Op::Put, When::Once, FaultKind::Refused);
    assert_eq!(segments.put(&first, Bytes::new()).await.map_err(kind), Err(StorageErrorKind::Unavailable));
    assert_eq!(segments.put(&first, Bytes::new()).await.map_err(kind), Err(StorageErrorKind::Rejected));
    store.fail_everything();
    assert_eq!(segments.of_day(DAY).await.map_err(kind), Err(StorageErrorKind::Unavailable));
    assert!(matches!(segments.get(&first, 9).await, Err(SegmentError::Store(_))));
    store.heal();
    // A store without its marker is not the store that was opened, so an empty result would be wrong.
    store.delete(&"roadstead-store".into()).await.unwrap();
    assert_eq!(segments.of_day(DAY).await.map_err(kind), Err(StorageErrorKind::Unavailable));
    assert!(matches!(segments.get(&first, 9).await, Err(SegmentError::Store(_))));
}

#[tokio::test]
async fn segments_survive_a_restart_at_their_documented_path() {
    let directory = TempDir::new().unwrap();
    let config = Config { min_free_bytes: 0, ..Config::local(directory.path()) };
    let opened = open(&config, &checksum_keys(), &meter()).await.unwrap();
    put(&opened.segments, &name(DAY, "gw-1.jsonl"), "{}\n").await;
    drop(opened);
    assert_eq!(std::fs::read(directory.path().join("audit/2026-11-27/pulls-00/gw-1.jsonl")).unwrap(), b"{}\n");
    let segments = open(&config, &checksum_keys(), &meter()).await.unwrap().segments;
    assert_eq!(files(&segments, DAY).await, [("gw-1.jsonl".to_owned(), 3)]);
}

#[test]
fn names_have_a_limited_character_set() {
    for file in ["a", "gw-1.example-0001-2.jsonl", "A_b", &"x".repeat(200)] {
        assert_eq!(name(DAY, file).to_string(), format!("2026-11-27/pulls-00/{file}"));
    }
    for file in ["", ".", "..", ".a", "a/b", "a b", "a#1", "ä", "a\0", "a%2f", &"x".repeat(201)] {
        assert_eq!(SegmentName::new(folder(DAY), file), None, "{file:?}");
    }
}
