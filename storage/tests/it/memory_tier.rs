//! Tests which reads of the memory tier reach the slow tier.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use roadstead_storage::blob::BlobStore as _;
use roadstead_storage::error::{Operation, StorageErrorKind};
use roadstead_storage::memory_tier::TieredStore;
use roadstead_storage::testing::counting::CountingStore;
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_storage::testing::gate::Gate;
use roadstead_storage::testing::sample::{Sample, collect};

use crate::stores::{MIB, tier_over, tiered};

const CHUNK: u64 = 4 * MIB;

/// Limits the time of a future, so that a failure does not hang the test.
async fn soon<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), event).await.expect("the event did not happen in time")
}

struct MemoryTierFixture {
    faulty: Arc<FaultyStore>,
    counted: Arc<CountingStore>,
    store: Arc<TieredStore>,
}

impl MemoryTierFixture {
    async fn with(memory_bytes: u64, reader_bytes: u64) -> Self {
        let faulty = FaultyStore::new(Arc::new(InMemory::new()));
        let counted = CountingStore::new(Arc::new(tier_over(Arc::clone(&faulty) as _).await));
        let store = tiered(Arc::clone(&counted) as _, memory_bytes, reader_bytes);
        Self { faulty, counted, store }
    }

    async fn stored(&self, len: u64, seed: u64) -> Sample {
        let sample = Sample::new(len as usize, seed);
        sample.put(&*self.store).await;
        sample
    }

    fn reads(&self, sample: &Sample) -> usize {
        self.counted.calls(Operation::Get, &sample.key.digest)
    }

    /// Holds reads of the object, but not of its checksums.
    fn hold_reads(&self, sample: &Sample, when: When) -> Gate {
        let gate = Gate::default();
        let open = Gate::default();
        open.open();
        self.faulty.fail_at(Op::Get, ".sums", When::Always, FaultKind::Held(open));
        self.faulty.fail_at(Op::Get, &sample.key.digest.hex(), when, FaultKind::Held(gate.clone()));
        gate
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_readers_of_an_uncached_chunk_share_one_read() {
    for len in [1000, CHUNK, 2 * CHUNK] {
        let tier = MemoryTierFixture::with(64 * MIB, 64 * MIB).await;
        let sample = tier.stored(len, 1).await;
        let gate = tier.hold_reads(&sample, When::Always);

        let readers: Vec<_> = (0..64)
            .map(|_| {
                let store = Arc::clone(&tier.store);
                let sample = sample.clone();
                tokio::spawn(async move {
                    let range = 0..sample.size().min(CHUNK);
                    collect(store.get(&sample.key, sample.size(), range).await.unwrap()).await.unwrap()
                })
            })
            .collect();
        gate.arrival().await;
        for _ in 0..1000 {
            tokio::task::yield_now().await;
        }
        gate.open();

        for reader in readers {
            assert!(reader.await.unwrap() == sample.bytes[..len.min(CHUNK) as usize]);
        }
        assert_eq!(tier.reads(&sample), 1, "{len} bytes");
    }
}

/// The first reader loads the chunk for all others. The load must continue if that reader is dropped.
#[tokio::test]
async fn a_load_continues_when_its_first_reader_is_dropped() {
    let tier = MemoryTierFixture::with(64 * MIB, 64 * MIB).await;
    let sample = tier.stored(2 * CHUNK, 1).await;
    let gate = tier.hold_reads(&sample, When::Always);
    let first = tier.store.get(&sample.key, sample.size(), 0..1);
    tokio::select! {
        _ = first => panic!("the read is held"),
        () = gate.arrival() => {}
    }
    let store = Arc::clone(&tier.store);
    let key = sample.key;
    let size = sample.size();
    let second = tokio::spawn(async move { collect(store.get(&key, size, 0..CHUNK).await.unwrap()).await.unwrap() });
    gate.open();
    assert!(second.await.unwrap() == sample.bytes[..CHUNK as usize]);
    assert_eq!(tier.reads(&sample), 1);
}

#[tokio::test]
async fn a_failed_load_is_reported_to_all_waiting_readers_and_not_cached() {
    let tier = MemoryTierFixture::with(64 * MIB, 64 * MIB).await;
    let sample = tier.stored(2 * CHUNK, 1).await;
    let gate = Gate::default();
    tier.faulty.fail_at(Op::Get, ".sums", When::Once, FaultKind::Held(gate.clone()));
    tier.faulty.fail(Op::Get, When::Once, FaultKind::Unavailable);

    let readers: Vec<_> = (0..8)
        .map(|_| {
            let store = Arc::clone(&tier.store);
            let key = sample.key;
            let size = sample.size();
            tokio::spawn(async move { store.get(&key, size, 0..1).await.err().unwrap() })
        })
        .collect();
    // The read of the object has failed and that of its checksums is held, so the load has not ended yet.
    gate.arrival().await;
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    gate.open();

    for reader in readers {
        assert_eq!(reader.await.unwrap().kind(), StorageErrorKind::Unavailable);
    }
    assert_eq!(tier.reads(&sample), 1);
    assert!(sample.read(&*tier.store).await.unwrap() == sample.bytes);
}

#[tokio::test(start_paused = true)]
async fn a_read_loads_each_chunk_of_its_range_once() {
    let tier = MemoryTierFixture::with(64 * MIB, 64 * MIB).await;
    let sample = tier.stored(5 * CHUNK, 1).await;
    for (range, expected) in [
        (CHUNK + 5..CHUNK + 6, 1),
        (CHUNK..2 * CHUNK, 1),
        (2 * CHUNK - 1..2 * CHUNK + 1, 2),
        (0..1, 3),
        (0..5 * CHUNK, 5),
        (0..5 * CHUNK, 5),
    ] {
        let stream = tier.store.get(&sample.key, sample.size(), range.clone()).await.unwrap();
        assert!(collect(stream).await.unwrap() == sample.bytes[range.start as usize..range.end as usize]);
        assert_eq!(tier.reads(&sample), expected, "{range:?}");
    }
}

#[tokio::test]
async fn a_read_from_memory_copies_nothing() {
    let tier = MemoryTierFixture::with(64 * MIB, 128 * MIB).await;

    for len in [100, CHUNK, 3 * CHUNK] {
        let sample = tier.stored(len, len).await;
        sample.read(&*tier.store).await.unwrap();
        let reads = tier.reads(&sample);

        let mut reads_from_memory = Vec::new();
        for _ in 0..2 {
            let stream = tier.store.get(&sample.key, sample.size(), 0..sample.size()).await.unwrap();
            // Kept until both are compared: otherwise a copy could be allocated at the address of the other one.
            reads_from_memory.push(stream.try_collect::<Vec<_>>().await.unwrap());
        }

        let addresses = |items: &[bytes::Bytes]| items.iter().map(|item| item.as_ptr()).collect::<Vec<_>>();
        assert_eq!(
            addresses(&reads_from_memory[0]),
            addresses(&reads_from_memory[1]),
            "both reads returned the same memory"
        );
        assert_eq!(tier.reads(&sample), reads);
    }
}

#[tokio::test(start_paused = true)]
async fn the_chunks_after_the_first_are_read_side_by_side() {
    let tier = MemoryTierFixture::with(64 * MIB, 64 * MIB).await;
    let sample = tier.stored(5 * CHUNK, 1).await;
    let gate = tier.hold_reads(&sample, When::After(1));
    let mut stream = tier.store.get(&sample.key, sample.size(), 0..sample.size()).await.unwrap();
    for _ in 0..4 {
        soon(gate.arrival()).await;
    }
    // The whole first chunk is delivered while the others are held.
    for _ in 0..16 {
        stream.try_next().await.unwrap().unwrap();
    }
    assert_eq!((tier.reads(&sample), gate.arrived()), (5, 0));
    gate.open();
    assert_eq!(stream.try_fold(0, |sum, item| async move { Ok(sum + item.len()) }).await.unwrap() as u64, 4 * CHUNK);
    assert_eq!(tier.reads(&sample), 5);
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_stalls_loses_what_was_read_ahead() {
    let tier = MemoryTierFixture::with(0, 64 * MIB).await;
    let sample = tier.stored(3 * CHUNK, 1).await;
    let stream = tier.store.get(&sample.key, sample.size(), 0..sample.size()).await.unwrap();
    assert!(tier.store.bytes_in_memory() >= 3 * CHUNK);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(tier.store.bytes_in_memory() < 2 * CHUNK);
    assert!(collect(stream).await.unwrap() == sample.bytes);
}

#[tokio::test]
async fn a_read_ahead_ends_with_its_reader() {
    let tier = MemoryTierFixture::with(0, 64 * MIB).await;
    let sample = tier.stored(3 * CHUNK, 1).await;
    let gate = tier.hold_reads(&sample, When::After(1));
    let stream = tier.store.get(&sample.key, sample.size(), 0..sample.size()).await.unwrap();
    soon(gate.arrival()).await;
    drop(stream);
    soon(gate.departure()).await;
    assert_eq!(tier.store.bytes_in_memory(), 0);
}

#[tokio::test]
async fn a_range_within_one_chunk_reads_nothing_ahead() {
    let tier = MemoryTierFixture::with(64 * MIB, 64 * MIB).await;
    let sample = tier.stored(3 * CHUNK, 1).await;
    let stream = tier.store.get(&sample.key, sample.size(), 0..CHUNK).await.unwrap();
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    collect(stream).await.unwrap();
    assert_eq!(tier.reads(&sample), 1);
}

#[tokio::test(start_paused = true)]
async fn a_sequential_read_without_a_memory_tier_reads_each_chunk_once() {
    let tier = MemoryTierFixture::with(0, 64 * MIB).await;
    let sample = tier.stored(4 * CHUNK + 1, 1).await;
    for round in 1..=2 {
        assert!(sample.read(&*tier.store).await.unwrap() == sample.bytes);
        assert_eq!(tier.reads(&sample), 5 * round);
    }
    assert_eq!(tier.store.bytes_in_memory(), 0);
}

/// A reader whose chunks are not cached reads only what it returns, not sixteen times as much.
#[tokio::test]
async fn a_read_without_memory_for_a_chunk_reads_blocks() {
    // Four MiB for held chunks and as much for returned items: while one chunk is held, the next reader cannot hold
    // another.
    let tier = MemoryTierFixture::with(0, 16 * MIB).await;
    let first = tier.stored(3 * CHUNK, 1).await;
    let second = tier.stored(3 * CHUNK, 2).await;
    let mut holder = tier.store.get(&first.key, first.size(), 0..CHUNK).await.unwrap();
    holder.try_next().await.unwrap().unwrap();
    assert!(second.read(&*tier.store).await.unwrap() == second.bytes);
    assert_eq!(tier.counted.requested_bytes(&second.key.digest), second.size());
    assert_eq!(tier.reads(&second) as u64, second.size().div_ceil(256 * 1024));
    assert_eq!(
        holder.try_fold(0, |sum, item| async move { Ok(sum + item.len()) }).await.unwrap(),
        (CHUNK - 256 * 1024) as usize
    );
    assert_eq!(tier.reads(&first), 1);
}

#[tokio::test]
async fn memory_use_stays_within_its_limit() {
    let tier = MemoryTierFixture::with(16 * MIB, 32 * MIB).await;
    for seed in 0..12 {
        let sample = tier.stored(2 * CHUNK, seed).await;
        let mut stream = tier.store.get(&sample.key, sample.size(), 0..sample.size()).await.unwrap();
        while stream.next().await.is_some() {
            assert!(tier.store.bytes_in_memory() <= 48 * MIB);
        }
        drop(stream);
        assert!(tier.store.bytes_in_memory() <= 16 * MIB);
    }
}

/// A single read of a large blob does not evict frequently used objects. (moka tracks frequency only once it is half
/// full, so the frequently used objects must take more than half.)
#[tokio::test]
async fn one_pass_over_a_large_blob_does_not_evict_popular_chunks() {
    let tier = MemoryTierFixture::with(16 * MIB + 65_536, 64 * MIB).await;
    let hot = tier.stored(3 * CHUNK, 1).await;
    for _ in 0..20 {
        hot.read(&*tier.store).await.unwrap();
    }
    let large = tier.stored(10 * CHUNK, 2).await;
    large.read(&*tier.store).await.unwrap();
    let before = tier.reads(&hot);
    hot.read(&*tier.store).await.unwrap();
    assert_eq!(tier.reads(&hot), before);
}

#[tokio::test]
async fn a_delete_removes_chunks_of_objects_that_the_store_has_lost() {
    let tier = MemoryTierFixture::with(64 * MIB, 64 * MIB).await;
    let sample = tier.stored(2 * CHUNK, 1).await;
    sample.read(&*tier.store).await.unwrap();
    tier.counted.delete(&sample.key).await.unwrap();
    assert!(sample.read(&*tier.store).await.is_ok(), "memory still has the chunks");
    tier.store.delete(&sample.key).await.unwrap();
    assert_eq!(sample.read(&*tier.store).await.unwrap_err().kind(), StorageErrorKind::NotFound);
}
