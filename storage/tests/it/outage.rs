//! "Not found", "access denied" and "unavailable" are separate errors.

use std::fs;
use std::sync::Arc;

use futures::TryStreamExt as _;
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt as _};
use roadstead_storage::blob::{BlobStore, ListedObject, ListingScope};
use roadstead_storage::error::{StorageError, StorageErrorKind};
use roadstead_storage::object::{ObjectTier, ObjectTierOptions};
use roadstead_storage::testing::faulty::{FaultKind, Op, When};
use roadstead_storage::testing::sample::{Sample, checksum_keys};
use tempfile::TempDir;

use crate::stores::{faulty_stack, options, tier_at, tier_over};

async fn kinds(store: &dyn BlobStore, sample: &Sample) -> Vec<Option<StorageErrorKind>> {
    fn kind<T>(result: Result<T, StorageError>) -> Option<StorageErrorKind> {
        result.err().map(|error| error.kind())
    }
    vec![
        kind(store.stat(&sample.key).await),
        kind(store.get(&sample.key, sample.size(), 0..1).await),
        kind(store.get(&sample.key, sample.size(), 0..0).await),
        kind(store.put(&sample.key, sample.body()).await),
        kind(store.delete(&sample.key).await),
        kind(store.list(ListingScope::All).try_collect::<Vec<ListedObject>>().await),
        kind(store.list(ListingScope::Digest(sample.key.digest)).try_collect::<Vec<ListedObject>>().await),
        kind(store.probe().await),
    ]
}

#[tokio::test]
async fn an_outage_is_unavailable_for_every_operation() {
    let (faulty, store) = faulty_stack().await;
    for len in [100, 5 << 20] {
        let sample = Sample::new(len, 1);
        sample.put(&*store).await;
        faulty.fail_everything();
        assert_eq!(kinds(&*store, &sample).await, [Some(StorageErrorKind::Unavailable); 8]);
        faulty.heal();
        assert!(sample.read(&*store).await.unwrap() == sample.bytes);
    }
}

#[tokio::test]
async fn a_store_for_reading_can_be_opened_before_it_exists() {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let sample = Sample::new(5 << 20, 1);
    let reader = ObjectTier::for_reading(Arc::clone(&objects), &checksum_keys(), options());
    let error = sample.read(&reader).await.unwrap_err();
    assert_eq!(error.kind(), StorageErrorKind::Unavailable, "without a marker it is unknown whether the object exists");
    let owner = tier_over(Arc::clone(&objects)).await;
    sample.put(&owner).await;
    assert!(sample.read(&reader).await.unwrap() == sample.bytes);
    let other = Sample::new(100, 2);
    assert_eq!(other.read(&reader).await.unwrap_err().kind(), StorageErrorKind::NotFound);
}

#[tokio::test]
async fn memory_serves_reads_during_an_outage() {
    let (faulty, store) = faulty_stack().await;
    let warm = Sample::new(9 << 20, 1);
    let cold = Sample::new(9 << 20, 2);
    warm.put(&*store).await;
    cold.put(&*store).await;
    warm.read(&*store).await.unwrap();
    faulty.fail_everything();
    assert!(warm.read(&*store).await.unwrap() == warm.bytes);
    assert_eq!(cold.read(&*store).await.unwrap_err().kind(), StorageErrorKind::Unavailable);
}

/// With `NotFound`, every pull would go to the upstream.
#[tokio::test]
async fn a_missing_directory_is_an_outage_and_not_an_empty_cache() {
    let dir = TempDir::new().unwrap();
    let root = dir.path().join("store");
    let tier = tier_at(&root).await;
    let sample = Sample::new(5 << 20, 1);
    let missing = Sample::new(10, 2);
    sample.put(&tier).await;
    assert_eq!(tier.stat(&missing.key).await.unwrap_err().kind(), StorageErrorKind::NotFound);

    // The state after a disk is unmounted: the mount point exists and is empty.
    let moved = dir.path().join("moved");
    fs::rename(&root, &moved).unwrap();
    fs::create_dir(&root).unwrap();
    let error = Some(StorageErrorKind::Unavailable);
    let mut found = kinds(&tier, &sample).await;
    // A put creates the folders that it needs. The delete then finds and removes its object.
    assert_eq!(found.remove(3), None);
    assert_eq!(found.remove(3), None);
    assert_eq!(found, [error; 6]);
    assert_eq!(tier.delete(&sample.key).await.unwrap_err().kind(), StorageErrorKind::Unavailable);

    fs::remove_dir_all(&root).unwrap();
    fs::rename(&moved, &root).unwrap();
    assert!(sample.read(&tier).await.unwrap() == sample.bytes, "the object is readable again");
}

#[tokio::test]
async fn a_bucket_that_was_emptied_is_an_outage() {
    let bucket = Arc::new(InMemory::new());
    let tier = tier_over(Arc::clone(&bucket) as _).await;
    let sample = Sample::new(10, 1);
    assert_eq!(tier.stat(&sample.key).await.unwrap_err().kind(), StorageErrorKind::NotFound);
    bucket.delete(&"roadstead-store".into()).await.unwrap();
    assert_eq!(tier.stat(&sample.key).await.unwrap_err().kind(), StorageErrorKind::Unavailable);
}

#[tokio::test]
async fn a_refusal_is_not_an_outage_and_not_a_miss() {
    let (faulty, store) = faulty_stack().await;
    let sample = Sample::new(100, 1);
    sample.put(&*store).await;
    for op in [Op::Head, Op::Get, Op::Put, Op::Delete] {
        faulty.fail(op, When::Always, FaultKind::Refused);
    }
    let error = store.get(&sample.key, 100, 0..1).await.err().unwrap();
    assert_eq!((error.kind(), error.is_miss()), (StorageErrorKind::Rejected, false));
    assert_eq!(store.stat(&sample.key).await.unwrap_err().kind(), StorageErrorKind::Rejected);
    assert_eq!(store.put(&sample.key, sample.body()).await.unwrap_err().kind(), StorageErrorKind::Rejected);
    assert_eq!(store.probe().await.unwrap_err().kind(), StorageErrorKind::Rejected);
}

#[tokio::test]
async fn a_probe_requires_reads_and_writes() {
    let (faulty, store) = faulty_stack().await;
    for op in [Op::Head, Op::Put] {
        faulty.fail(op, When::Always, FaultKind::Unavailable);
        assert_eq!(store.probe().await.unwrap_err().kind(), StorageErrorKind::Unavailable, "{op:?}");
        faulty.heal();
        store.probe().await.unwrap();
    }
}

#[tokio::test]
async fn a_store_with_another_format_is_not_opened() {
    for (marker, advice) in [
        ("roadstead-store 1\n", "start with an empty data directory and an empty bucket"),
        ("roadstead-store 3\n", "upgrade Roadstead"),
        ("", "choose another bucket"),
        ("another file", "choose another bucket"),
    ] {
        let bucket = Arc::new(InMemory::new());
        bucket.put(&"roadstead-store".into(), marker.into()).await.unwrap();
        let error = ObjectTier::open(Arc::clone(&bucket) as _, None, &checksum_keys(), options()).await.unwrap_err();
        assert!(error.to_string().contains(advice), "{error}");
        let objects: Vec<_> = bucket.list(None).try_collect().await.unwrap();
        assert_eq!(objects.len(), 1, "nothing was written to it");
    }
}

#[tokio::test]
async fn a_full_disk_refuses_writes_and_serves_reads() {
    let folder = TempDir::new().unwrap();
    let stored = Sample::new(2 << 20, 1);
    let refused = Sample::new(2 << 20, 2);
    {
        let store = tier_at(folder.path()).await;
        stored.put(&store).await;
    }

    let full = ObjectTierOptions { min_free_bytes: u64::MAX, ..options() };
    let store = ObjectTier::open_local(folder.path(), &checksum_keys(), full).await.unwrap();
    assert!(stored.read(&store).await.unwrap() == stored.bytes);

    for (operation, error) in [
        ("put", store.put(&refused.key, refused.body()).await.unwrap_err()),
        ("create_temp_file", store.create_temp_file(&refused.key).await.unwrap_err()),
    ] {
        assert_eq!(error.kind(), StorageErrorKind::Rejected, "{operation}");
        let reason = std::error::Error::source(&error).and_then(|cause| cause.source()).unwrap().to_string();
        assert!(reason.contains("min_free_space"), "{operation}: {reason}");
    }

    store.probe().await.expect("the store is ready, because stored objects can be read");
    let listed: Vec<ListedObject> = store.list(ListingScope::Digest(refused.key.digest)).try_collect().await.unwrap();
    assert!(listed.is_empty(), "a refused body leaves nothing: {listed:?}");
}
