//! Memory stays within its limit for any number of stalled readers, and they do not block other readers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::memory::InMemory;
use roadstead_storage::blob::{BlobStore as _, BlobStream};
use roadstead_storage::memory_tier::TieredStore;
use roadstead_storage::testing::BLOCK;
use roadstead_storage::testing::sample::{Sample, collect};
use tempfile::TempDir;

use crate::stores::{MIB, tier_at, tier_over, tiered};

const CHUNK: u64 = 4 * MIB;
const MEMORY: u64 = 16 * MIB;
const READERS: u64 = 32 * MIB;
const BLOB: u64 = 24 * CHUNK;
/// The range of each reader. It is larger than a block, so that a reader needs several items.
const RANGE: u64 = 320 * 1024;

/// A stalled reader: it has taken one item and does not poll for the next.
struct StalledReader {
    at: u64,
    item: Bytes,
    stream: BlobStream,
}

async fn store_with_blob() -> (TempDir, Arc<TieredStore>, Sample) {
    let dir = TempDir::new().unwrap();
    let store = tiered(Arc::new(tier_at(dir.path()).await), MEMORY, READERS);
    let sample = Sample::new(BLOB as usize, 1);
    sample.put(&*store).await;
    (dir, store, sample)
}

/// Opens readers across the blob; each has taken one item.
async fn stalled_readers(store: &TieredStore, sample: &Sample, count: u64) -> Vec<StalledReader> {
    let mut readers = Vec::new();
    for number in 0..count {
        let at = number * 7919 * 4099 % BLOB;
        let mut stream = store.get(&sample.key, BLOB, at..BLOB.min(at + RANGE)).await.unwrap();
        let item = stream.try_next().await.unwrap().unwrap();
        readers.push(StalledReader { at, item, stream });
        assert!(store.bytes_in_memory() <= MEMORY + READERS, "{number} readers: {}", store.bytes_in_memory());
    }
    readers
}

/// The memory that returned items keep alive, computed without the store: a block each, or a copy.
fn retained(readers: &[StalledReader]) -> (u64, u64) {
    let (blocks, copies): (Vec<u64>, _) =
        readers.iter().map(|reader| reader.item.len() as u64).partition(|len| *len > 32 * 1024);
    (blocks.len() as u64 * BLOCK as u64, copies.iter().sum())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_hundred_stalled_readers_stay_within_the_configured_memory() {
    let (_dir, store, sample) = store_with_blob().await;
    let readers = stalled_readers(&store, &sample, 500).await;
    let (blocks, copies) = retained(&readers);
    assert!(blocks <= READERS && copies <= 500 * 32 * 1024, "{blocks} bytes of blocks, {copies} of copies");
    // Every reader can continue where it stopped, and then all memory is released.
    for StalledReader { at, item, stream } in readers {
        let rest = collect(stream).await.unwrap();
        let from = at as usize;
        let to = BLOB.min(at + RANGE) as usize;
        assert!([&*item, &*rest].concat() == sample.bytes[from..to], "reader at {at}");
    }
    assert!(store.bytes_in_memory() <= MEMORY);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_readers_do_not_block_others() {
    let (_dir, store, sample) = store_with_blob().await;
    let stalled = stalled_readers(&store, &sample, 500).await;
    let other = Sample::new(3 * CHUNK as usize, 2);
    other.put(&*store).await;
    assert!(other.read(&*store).await.unwrap() == other.bytes, "from the store");
    assert!(other.read(&*store).await.unwrap() == other.bytes, "from memory");
    drop(stalled);
    // The tasks that read ahead for them end in the background.
    let released = async {
        while store.bytes_in_memory() > MEMORY {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), released).await.expect("the memory is released");
}

/// Items outlive their stream and still count.
#[tokio::test]
async fn returned_items_are_counted_until_they_are_dropped() {
    let (_dir, store, sample) = store_with_blob().await;
    let items: Vec<Bytes> = {
        let stream = store.get(&sample.key, BLOB, 0..CHUNK).await.unwrap();
        stream.try_collect().await.unwrap()
    };
    let used = store.bytes_in_memory();
    assert!(used >= 2 * CHUNK, "the chunk counts for the memory tier and for the consumer: {used}");
    drop(items);
    assert_eq!(store.bytes_in_memory(), used - CHUNK);
}

#[tokio::test(start_paused = true)]
async fn paused_readers_give_back_the_memory_for_reading_ahead() {
    let store = tiered(Arc::new(tier_over(Arc::new(InMemory::new())).await), 0, 2 * READERS);
    let sample = Sample::new(4 * CHUNK as usize, 1);
    sample.put(&*store).await;

    let mut paused = Vec::new();
    // Readers may hold four chunks. Each of these pauses in a chunk that was read ahead.
    for _ in 0..4 {
        let mut stream = store.get(&sample.key, sample.size(), CHUNK - 1..2 * CHUNK).await.unwrap();
        stream.try_next().await.unwrap();
        paused.push(stream);
    }
    let holders = stalled_readers_at_start(&store, &sample, 4).await;
    for stream in &mut paused {
        stream.try_next().await.unwrap();
    }

    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(store.bytes_in_memory(), 4 * CHUNK);

    drop(holders);
    for stream in paused {
        assert!(sample.bytes[..2 * CHUNK as usize].ends_with(&collect(stream).await.unwrap()));
    }
}

async fn stalled_readers_at_start(store: &TieredStore, sample: &Sample, count: usize) -> Vec<BlobStream> {
    let mut readers = Vec::new();
    for _ in 0..count {
        let mut stream = store.get(&sample.key, sample.size(), 0..CHUNK).await.unwrap();
        stream.try_next().await.unwrap();
        readers.push(stream);
    }
    readers
}
