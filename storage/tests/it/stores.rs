//! The stores that the tests use.

use std::path::Path;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use object_store::ObjectStore;
use object_store::memory::InMemory;
use opentelemetry::metrics::{Meter, MeterProvider as _, NoopMeterProvider};
use roadstead_storage::blob::BlobStore;
use roadstead_storage::config::Config;
use roadstead_storage::memory_tier::{ReadMemory, TieredStore};
use roadstead_storage::object::{ObjectTier, ObjectTierOptions};
use roadstead_storage::testing::faulty::FaultyStore;
use roadstead_storage::testing::open;
use roadstead_storage::testing::sample::checksum_keys;
use roadstead_storage::testing::suite::Subject;
use tempfile::TempDir;

pub(crate) const MIB: u64 = 1 << 20;

pub(crate) fn meter() -> Meter {
    NoopMeterProvider::new().meter("test")
}

pub(crate) fn options() -> ObjectTierOptions {
    ObjectTierOptions::local(8 * MIB, MIB)
}

/// The object tier alone over a directory.
pub(crate) async fn tier_at(path: &Path) -> ObjectTier {
    ObjectTier::open_local(path, &checksum_keys(), options()).await.unwrap()
}

/// The object tier alone over any object store.
pub(crate) async fn tier_over(store: Arc<dyn ObjectStore>) -> ObjectTier {
    ObjectTier::open(store, None, &checksum_keys(), options()).await.unwrap()
}

/// A memory tier over `slow`.
pub(crate) fn tiered(slow: Arc<dyn BlobStore>, memory_bytes: u64, reader_bytes: u64) -> Arc<TieredStore> {
    Arc::new(TieredStore::new(slow, Arc::default(), None, ReadMemory { memory_bytes, reader_bytes }, &meter()))
}

/// The part size is 5 MiB, so that three chunks exceed one part.
pub(crate) fn cloud_options() -> ObjectTierOptions {
    ObjectTierOptions { part_bytes: 5 << 20, ..ObjectTierOptions::cloud(32 * MIB, MIB) }
}

/// The object tier alone over a bucket that keeps the parts of abandoned uploads.
pub(crate) async fn tier_over_bucket() -> (Arc<FaultyStore>, ObjectTier) {
    let bucket = FaultyStore::in_memory_bucket();
    let tier =
        ObjectTier::open(Arc::clone(&bucket) as _, Some(Arc::clone(&bucket) as _), &checksum_keys(), cloud_options())
            .await
            .unwrap();
    (bucket, tier)
}

pub(crate) fn local() -> BoxFuture<'static, Subject> {
    async {
        let dir = TempDir::new().unwrap();
        let tier = tier_at(dir.path()).await;
        Subject { store: Arc::new(tier), resources: Box::new(dir) }
    }
    .boxed()
}

pub(crate) fn uploads_by_id() -> BoxFuture<'static, Subject> {
    async {
        let (_, tier) = tier_over_bucket().await;
        Subject { store: Arc::new(tier), resources: Box::new(()) }
    }
    .boxed()
}

/// The stack of stores that production uses.
pub(crate) fn whole_stack() -> BoxFuture<'static, Subject> {
    async {
        let dir = TempDir::new().unwrap();
        let store = open(&Config::local(dir.path()), &checksum_keys(), &meter()).await.unwrap().store;
        Subject { store, resources: Box::new(dir) }
    }
    .boxed()
}

/// A stack whose memory tier has no capacity.
pub(crate) fn stack_without_memory() -> BoxFuture<'static, Subject> {
    async {
        let dir = TempDir::new().unwrap();
        let config = Config { memory_bytes: 0, ..Config::local(dir.path()) };
        Subject { store: open(&config, &checksum_keys(), &meter()).await.unwrap().store, resources: Box::new(dir) }
    }
    .boxed()
}

/// Every memory budget is smaller than a chunk: all reads go by blocks, and all results are copies.
pub(crate) fn starved_stack() -> BoxFuture<'static, Subject> {
    async {
        let tier = tier_over(Arc::new(InMemory::new())).await;
        Subject { store: tiered(Arc::new(tier), 0, MIB / 4), resources: Box::new(()) }
    }
    .boxed()
}

/// The whole stack over an object store with injected faults.
pub(crate) async fn faulty_stack() -> (Arc<FaultyStore>, Arc<dyn BlobStore>) {
    let faulty = FaultyStore::in_memory();
    let store = faulty.stack(&Config { memory_bytes: 64 * MIB, ..Config::local("unused") }, &meter()).await.store;
    (faulty, store)
}
