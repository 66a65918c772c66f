//! What killed processes leave in a store that stays in use.

use std::fs::{self, File};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_storage::blob::BlobStore as _;
use roadstead_storage::object::{ObjectTier, ObjectTierOptions};
use roadstead_storage::testing::sample::checksum_keys;

const HOUR: Duration = Duration::from_secs(3600);
const MEMORY: u64 = 64 << 20;

#[tokio::test]
async fn old_uncommitted_files_and_empty_days_are_removed_from_a_directory() {
    let directory = tempfile::tempdir().unwrap();
    let store = ObjectTier::open_local(directory.path(), &checksum_keys(), ObjectTierOptions::local(MEMORY, MEMORY))
        .await
        .unwrap();
    let path = |name: &str| directory.path().join(name);
    let kept = ["sha256/ab.1", "audit/2026-01-02/pulls-00/a.gz"];
    let left = ["sha256/ab.2#0", "audit/2026-01-02/pulls-00/b.gz#1"];
    for day in ["audit/2026-01-01", "audit/2026-01-02/changes-00", "audit/2026-01-02/pulls-00"] {
        fs::create_dir_all(path(day)).unwrap();
    }
    for name in kept.into_iter().chain(left) {
        File::create(path(name)).unwrap().set_modified(SystemTime::now() - 2 * HOUR).unwrap();
    }
    let empty = ["audit/2026-01-01", "audit/2026-01-02/changes-00"];
    for folder in empty {
        File::open(path(folder)).unwrap().set_modified(SystemTime::now() - 2 * HOUR).unwrap();
    }
    File::create(path("sha256/running.3#0")).unwrap();

    store.abort_uploads(SystemClock.now().before(HOUR)).await.unwrap();
    assert_eq!(left.map(|name| path(name).exists()), [false; 2]);
    assert_eq!(empty.map(|name| path(name).exists()), [false; 2]);
    assert!(kept.iter().all(|name| path(name).exists()) && path("sha256/running.3#0").exists());
}

#[tokio::test]
async fn old_probes_of_a_start_are_removed_from_a_bucket() {
    let bucket = Arc::new(InMemory::new());
    let probe = "roadstead-trials/00ff/created".into();
    let store = ObjectTier::open(bucket.clone(), None, &checksum_keys(), ObjectTierOptions::cloud(MEMORY, MEMORY))
        .await
        .unwrap();
    bucket.put(&probe, "probe".into()).await.unwrap();
    store.abort_uploads(SystemClock.now().before(HOUR)).await.unwrap();
    assert!(bucket.head(&probe).await.is_ok());
    store.abort_uploads(SystemClock.now().after(HOUR)).await.unwrap();
    assert!(bucket.head(&probe).await.is_err());
}
