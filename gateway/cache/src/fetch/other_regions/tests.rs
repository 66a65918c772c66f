//! How failures of another region's store affect a request that waits for a copy.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use roadstead_storage::blob::{ListedObject, ListingScope, ObjectStat, PutBody, SignedUrl};
use roadstead_storage::error::{Operation, Rejection};

use super::*;

const BYTES: &[u8] = b"a layer of some length";

/// Behaviour of a region's store.
#[derive(Debug, Clone, Copy)]
enum RegionBehaviour {
    Well,
    Missing,
    Refusing,
    Hanging,
    /// Sends this many bytes and then stalls.
    StoppingAfter(usize),
}

#[derive(Debug)]
struct RemoteStore {
    mood: Mutex<RegionBehaviour>,
    asked: AtomicUsize,
}

impl RemoteStore {
    fn asked(&self) -> usize {
        self.asked.load(Ordering::SeqCst)
    }

    fn becomes(&self, mood: RegionBehaviour) {
        *self.mood.lock() = mood;
    }
}

#[async_trait]
impl BlobStore for RemoteStore {
    async fn get(&self, key: &ObjectKey, _: u64, range: Range<u64>) -> Result<BlobStream, StorageError> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        let mood = *self.mood.lock();
        let bytes = &BYTES[usize::try_from(range.start).unwrap()..usize::try_from(range.end).unwrap()];
        let send = |bytes: &[u8]| futures::stream::iter([Ok(Bytes::copy_from_slice(bytes))]);
        match mood {
            RegionBehaviour::Well => Ok(send(bytes).boxed()),
            RegionBehaviour::Missing => Err(StorageError::NotFound { key: *key }),
            RegionBehaviour::Refusing => {
                Err(StorageError::Rejected { operation: Operation::Get, source: Rejection::ForeignTempFile(*key) })
            }
            RegionBehaviour::Hanging => std::future::pending().await,
            RegionBehaviour::StoppingAfter(sent) => Ok(send(&bytes[..sent]).chain(futures::stream::pending()).boxed()),
        }
    }

    async fn stat(&self, _: &ObjectKey) -> Result<ObjectStat, StorageError> {
        unreachable!("a copy is only read")
    }

    async fn put(&self, _: &ObjectKey, _: PutBody) -> Result<ObjectStat, StorageError> {
        unreachable!("another region's store is only read")
    }

    async fn delete(&self, _: &ObjectKey) -> Result<(), StorageError> {
        unreachable!("another region's store is only read")
    }

    fn list(&self, _: ListingScope) -> BoxStream<'static, Result<ListedObject, StorageError>> {
        unreachable!("a copy is only read")
    }

    async fn presign(&self, _: &ObjectKey, _: Duration) -> Result<Option<SignedUrl>, StorageError> {
        unreachable!("a copy is only read")
    }

    async fn probe(&self) -> Result<(), StorageError> {
        unreachable!("another region's store is not probed: this one goes on without")
    }
}

fn region(name: &str) -> RegionId {
    name.parse().unwrap()
}

/// Two regions, east and north, and a copy in each.
fn two(east: RegionBehaviour, north: RegionBehaviour) -> (Arc<Regions>, [Arc<RemoteStore>; 2]) {
    let far = |mood| Arc::new(RemoteStore { mood: Mutex::new(mood), asked: AtomicUsize::new(0) });
    let stores = [far(east), far(north)];
    let by_name = ["east", "north"].into_iter().zip(&stores);
    let by_name = by_name.map(|(name, store)| (region(name), Arc::clone(store) as Arc<dyn BlobStore>)).collect();
    let metrics = CacheMetrics::new(&Telemetry::new().unwrap().meter());
    (Arc::new(Regions::new(by_name, metrics)), stores)
}

fn copy(name: &str, token: u64) -> (RegionId, BlobLocation) {
    let key = ObjectKey { digest: Digest::sha256(BYTES), token: FencingToken(token) };
    (region(name), BlobLocation { key, size: BYTES.len() as u64, stored_at: Timestamp(0) })
}

fn copies() -> [(RegionId, BlobLocation); 2] {
    [copy("east", 1), copy("north", 2)]
}

/// Reads the copy. Returns its bytes and whether it was complete.
async fn taken(copy: RegionCopy) -> (Vec<u8>, bool) {
    let mut all = Vec::new();
    let mut bytes = copy.bytes;
    while let Some(piece) = bytes.next().await {
        match piece {
            Ok(piece) => all.extend_from_slice(&piece),
            Err(_) => return (all, false),
        }
    }
    (all, true)
}

#[tokio::test(start_paused = true)]
async fn the_first_that_has_it_is_read_from_where_the_rest_begins() {
    let (regions, [east, north]) = two(RegionBehaviour::Well, RegionBehaviour::Well);
    let opened = regions.open(&copies(), 8).await.unwrap();
    assert_eq!(taken(opened).await, (BYTES[8..].to_vec(), true));
    assert_eq!((east.asked(), north.asked()), (1, 0));
    assert_eq!(regions.read(&copies()).await.as_deref(), Some(BYTES));
}

#[tokio::test(start_paused = true)]
async fn a_region_that_this_gateway_cannot_read_is_passed_over() {
    let (regions, _) = two(RegionBehaviour::Well, RegionBehaviour::Well);
    assert!(regions.open(&[copy("south", 3)], 0).await.is_none());
    assert!(!regions.may_have(&[copy("south", 3)]));
    assert!(regions.may_have(&[copy("south", 3), copy("east", 1)]));
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_is_missing_says_nothing_of_its_region() {
    let (regions, [east, north]) = two(RegionBehaviour::Missing, RegionBehaviour::Well);
    let opened = regions.open(&copies(), 0).await.unwrap();
    assert_eq!(opened.location, copies()[1].1);
    east.becomes(RegionBehaviour::Well);
    assert_eq!(regions.open(&copies(), 0).await.unwrap().location, copies()[1].1, "that copy is not asked for again");
    assert_eq!((east.asked(), north.asked()), (1, 2));
    assert_eq!(regions.open(&[copy("east", 9)], 0).await.unwrap().location, copy("east", 9).1);
}

#[tokio::test(start_paused = true)]
async fn a_region_that_hangs_costs_one_reader_a_moment_and_the_next_ones_nothing() {
    let (regions, [east, _]) = two(RegionBehaviour::Hanging, RegionBehaviour::Well);
    let began = Instant::now();
    assert!(regions.open(&[copy("east", 1)], 0).await.is_none());
    assert!(began.elapsed() >= limits::UPSTREAM_STALE_DEADLINE);
    assert!(!regions.may_have(&[copy("east", 1)]));
    east.becomes(RegionBehaviour::Well);
    for _ in 0..3 {
        assert_eq!(regions.open(&copies(), 0).await.unwrap().location, copies()[1].1);
    }
    assert_eq!(east.asked(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_region_is_asked_again_after_a_while() {
    let (regions, [east, _]) = two(RegionBehaviour::Hanging, RegionBehaviour::Well);
    assert!(regions.open(&[copy("east", 1)], 0).await.is_none());
    east.becomes(RegionBehaviour::Well);
    tokio::time::sleep(limits::BUCKET_RETRY_PAUSE).await;
    assert_eq!(regions.open(&copies(), 0).await.unwrap().location, copies()[0].1);
}

#[tokio::test(start_paused = true)]
async fn a_region_that_refuses_is_away_too() {
    let (regions, [east, _]) = two(RegionBehaviour::Refusing, RegionBehaviour::Well);
    for _ in 0..3 {
        assert_eq!(regions.open(&copies(), 0).await.unwrap().location, copies()[1].1);
    }
    assert_eq!(east.asked(), 1);
}

#[tokio::test(start_paused = true)]
async fn however_many_hang_they_share_one_patience() {
    let (regions, _) = two(RegionBehaviour::Hanging, RegionBehaviour::Hanging);
    let began = Instant::now();
    assert!(regions.open(&copies(), 0).await.is_none());
    assert!(began.elapsed() < limits::UPSTREAM_STALE_DEADLINE * 2, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_stands_still_breaks_off_with_what_came() {
    let (regions, [east, _]) = two(RegionBehaviour::StoppingAfter(5), RegionBehaviour::Hanging);
    let opened = regions.open(&[copy("east", 1)], 0).await.unwrap();
    assert_eq!(taken(opened).await, (BYTES[..5].to_vec(), false));
    assert!(regions.open(&[copy("east", 1)], 5).await.is_none(), "the region is left alone");
    assert_eq!(east.asked(), 1);
    assert!(regions.read(&copies()).await.is_none());
}
