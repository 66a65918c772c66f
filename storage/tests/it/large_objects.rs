//! Objects that exceed what the smallest parts and the memory for checksums cover. Both are scaled down.

use std::sync::Arc;

use roadstead_storage::blob::BlobStore as _;
use roadstead_storage::config::Config;
use roadstead_storage::object::{ObjectTier, ObjectTierOptions};
use roadstead_storage::open::stack;
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_storage::testing::sample::{Sample, checksum_keys};

use crate::stores::{MIB, meter};

/// Stands for 8 MiB, so that 80,000 bytes stand for 78 GiB.
const PART: usize = 8;

#[tokio::test]
async fn objects_of_more_than_ten_thousand_smallest_parts_are_stored() {
    let bucket = FaultyStore::in_memory_bucket();
    let options = ObjectTierOptions { part_bytes: PART, ..ObjectTierOptions::cloud(64, MIB) };
    let tier = ObjectTier::open(Arc::clone(&bucket) as _, Some(bucket), &checksum_keys(), options).await.unwrap();
    let store = stack(tier, &Config::local("unused"), &meter()).await.store;
    for (length, is_stated) in [(80_001, true), (5_000_000, true), (524_288, false)] {
        let sample = Sample::new(length, 1);
        let stored = store.put(&sample.key, sample.body().with_size(is_stated.then_some(sample.size()))).await;
        assert_eq!(stored.unwrap().size, sample.size());
        assert!(sample.read(&*store).await.unwrap() == sample.bytes, "{length}");
    }
}

#[tokio::test]
async fn checksums_that_exceed_their_memory_are_loaded_once() {
    let bucket = FaultyStore::in_memory_bucket();
    let tier = ObjectTier::open(
        Arc::clone(&bucket) as _,
        Some(Arc::clone(&bucket) as _),
        &checksum_keys(),
        ObjectTierOptions::cloud(MIB, 100),
    )
    .await
    .unwrap();
    let sample = Sample::new(5 << 20, 1);
    sample.put(&tier).await;
    bucket.fail_at(Op::Get, ".sums", When::After(1), FaultKind::Unavailable);
    for at in [0, 4 * MIB] {
        assert!(tier.get(&sample.key, sample.size(), at..at + 1).await.is_ok(), "{at}");
    }
}
