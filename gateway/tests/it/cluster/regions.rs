//! Two regions with separate buckets and common metadata. A region copies content from the other one before it asks an
//! upstream.

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, ContentQuery, ContentView};
use roadstead_storage::blob::{BlobStore, BlobStream, ListedObject, ListingScope, ObjectStat, PutBody, SignedUrl};
use roadstead_storage::error::StorageError;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Fault, Kind};

use crate::support::gateway::{GatewayFixture, OtherGateway, blob, eventually, manifest, pause_time};

/// The state of the connection to the other region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RegionState {
    Available,
    /// The objects have been deleted.
    Missing,
    Hanging,
    /// Each response takes half a second.
    Distant,
    /// Each body has a megabyte a second, in small pieces.
    Slow,
    /// Bodies are interrupted after this many items.
    BreakingAfter(usize),
}

/// The store of another region.
struct RemoteRegion {
    store: Arc<dyn BlobStore>,
    state: Mutex<RegionState>,
    requests: AtomicUsize,
}

impl RemoteRegion {
    fn set_state(&self, state: RegionState) {
        *self.state.lock().unwrap() = state;
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

impl fmt::Debug for RemoteRegion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Far")
    }
}

#[async_trait]
impl BlobStore for RemoteRegion {
    async fn get(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream, StorageError> {
        self.requests.fetch_add(1, Ordering::SeqCst);
        let state = *self.state.lock().unwrap();
        match state {
            RegionState::Available => self.store.get(key, size, range).await,
            RegionState::Missing => Err(StorageError::NotFound { key: *key }),
            RegionState::Hanging => std::future::pending().await,
            RegionState::Distant => {
                tokio::time::sleep(Duration::from_millis(500)).await;
                self.store.get(key, size, range).await
            }
            RegionState::Slow => {
                let pieces = |item: Result<Bytes, _>| {
                    futures::stream::iter(
                        item.unwrap().chunks(16 << 10).map(Bytes::copy_from_slice).collect::<Vec<_>>(),
                    )
                };
                let slowly = |piece| tokio::time::sleep(Duration::from_millis(16)).map(|()| Ok(piece));
                Ok(self.store.get(key, size, range).await?.flat_map(pieces).then(slowly).boxed())
            }
            RegionState::BreakingAfter(items) => {
                let broken = futures::stream::iter([Err(StorageError::NotFound { key: *key })]);
                Ok(self.store.get(key, size, range).await?.take(items).chain(broken).boxed())
            }
        }
    }

    async fn stat(&self, _: &ObjectKey) -> Result<ObjectStat, StorageError> {
        panic!("a copy is only read")
    }

    async fn put(&self, _: &ObjectKey, _: PutBody) -> Result<ObjectStat, StorageError> {
        panic!("another region's bucket is never written")
    }

    async fn delete(&self, _: &ObjectKey) -> Result<(), StorageError> {
        panic!("another region's bucket is never written")
    }

    fn list(&self, _: ListingScope) -> BoxStream<'static, Result<ListedObject, StorageError>> {
        panic!("a copy is only read")
    }

    async fn presign(&self, _: &ObjectKey, _: Duration) -> Result<Option<SignedUrl>, StorageError> {
        panic!("clients are sent to their own region's bucket only")
    }

    async fn probe(&self) -> Result<(), StorageError> {
        panic!("readiness is that of the own region")
    }
}

/// A gateway in the region "west", and its connection to the home region.
async fn start_west(gateway: &GatewayFixture) -> (OtherGateway, Arc<RemoteRegion>) {
    let mut remote = None;
    let west = gateway.peer_in("west", |store| {
        let region =
            Arc::new(RemoteRegion { store, state: Mutex::new(RegionState::Available), requests: AtomicUsize::new(0) });
        remote = Some(Arc::clone(&region));
        region
    });
    let west = west.await;
    (west, remote.unwrap())
}

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[1_500_000, 40_000]).build()
}

/// Pulls an image completely through the gateway of the home region and waits until it is recorded.
async fn pulled(gateway: &GatewayFixture, repository: &str, image: &Image) {
    gateway.upstream().push(repository, "x", image);
    assert_eq!(gateway.get(&manifest(repository, "x")).await.digest(), image.digest());
    gateway.tag_recorded(repository, "x").await;
    for layer in image.layers() {
        assert_eq!(gateway.get(&blob(repository, layer.digest())).await.digest(), layer.digest());
        gateway.settle(layer.digest()).await;
    }
}

async fn content(gateway: &GatewayFixture, region: &str, repository: &str, digest: &str) -> ContentView {
    let query = ContentQuery {
        upstreams: vec![UpstreamId(1)],
        repository: repository.parse().unwrap(),
        digest: digest.parse().unwrap(),
        region: region.parse().unwrap(),
    };
    gateway.meta.query(&query, Consistency::Local).await.unwrap()
}

async fn wait_until_recorded_in(gateway: &GatewayFixture, region: &str, digest: &str) {
    let recorded = async || content(gateway, region, "a", digest).await.location.is_some();
    eventually("the region has its own copy", recorded).await;
}

#[tokio::test]
async fn a_slow_copy_continues_in_ranges() {
    pause_time();
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[6 << 20]).build();
    let layer = image.layers()[0].digest();
    pulled(&gateway, "a", &image).await;
    let requests = gateway.upstream().counters().total();
    gateway.limits.smallest_range = Some(64 << 10);
    let (west, remote) = start_west(&gateway).await;
    remote.set_state(RegionState::Slow);
    assert_eq!(gateway.get_url(&west.url(&blob("a", layer))).await.digest(), layer);
    assert!(remote.requests() > 8, "{} requests", remote.requests());
    assert_eq!(gateway.upstream().counters().total(), requests);
}

#[tokio::test]
async fn a_region_copies_content_from_the_other_without_upstream_requests() {
    let gateway = GatewayFixture::start().await;
    let image = image(1);
    pulled(&gateway, "a", &image).await;
    let requests = gateway.upstream().counters().total();
    let (west, remote) = start_west(&gateway).await;
    let by_tag = gateway.get_url(&west.url(&manifest("a", "x"))).await;
    assert_eq!((by_tag.digest().as_str(), by_tag.header("cache-status")), (image.digest(), "roadstead; hit"));
    let before = content(&gateway, "west", "a", image.layers()[0].digest()).await;
    for layer in image.layers() {
        let copied = gateway.get_url(&west.url(&blob("a", layer.digest()))).await;
        let expected = (layer.digest(), "roadstead; hit; detail=region");
        assert_eq!((copied.digest().as_str(), copied.header("cache-status")), expected);
    }
    assert_eq!(gateway.upstream().counters().total(), requests, "the upstream was not asked");
    assert!(west.counted("roadstead_region_bytes", "source_region=\"default\"").await);
    assert!(!west.counted("roadstead_upstream_bytes", "").await, "and has sent nothing");

    // The region now has its own copies, with the existing content access.
    for digest in image.layers().iter().map(|layer| layer.digest()).chain([image.digest()]) {
        wait_until_recorded_in(&gateway, "west", digest).await;
    }
    let after = content(&gateway, "west", "a", image.layers()[0].digest()).await;
    assert_eq!(after.upstreams, before.upstreams, "a copy is no delivery: the right stays as it was");
    west.stop().await;
    let (west, alone) = start_west(&gateway).await;
    alone.set_state(RegionState::Hanging);
    gateway.upstream().set_faults([Fault::status(500, "UNKNOWN")]);
    assert_eq!(gateway.get_url(&west.url(&manifest("a", "x"))).await.digest(), image.digest());
    for layer in image.layers() {
        assert_eq!(gateway.get_url(&west.url(&blob("a", layer.digest()))).await.digest(), layer.digest());
    }
    assert_eq!((alone.requests(), gateway.upstream().counters().total()), (0, requests));
    assert!(remote.requests() >= 3);
}

#[tokio::test]
async fn concurrent_pulls_share_one_copy_of_a_manifest() {
    pause_time();
    let gateway = GatewayFixture::start().await;
    let image = image(7);
    pulled(&gateway, "a", &image).await;
    let (west, remote) = start_west(&gateway).await;
    remote.set_state(RegionState::Distant);

    let urls = ["x", "x", "x", image.digest()].map(|reference| west.url(&manifest("a", reference)));
    for answer in futures::future::join_all(urls.iter().map(|url| gateway.get_url(url))).await {
        assert_eq!(answer.digest(), image.digest());
    }
    wait_until_recorded_in(&gateway, "west", image.digest()).await;
    west.stop().await;

    let objects = std::fs::read_dir(gateway.folder.path().join("west/sha256")).unwrap();
    assert_eq!((remote.requests(), objects.count()), (1, 1));
}

#[tokio::test]
async fn a_copy_requires_content_access() {
    let gateway = GatewayFixture::start().await;
    let image = image(2);
    pulled(&gateway, "a", &image).await;
    let (west, remote) = start_west(&gateway).await;
    let layer = image.layers()[0].digest();
    let stolen = gateway.get_url(&west.url(&blob("b", layer))).await;
    assert_eq!((stolen.status.as_u16(), remote.requests()), (404, 0), "another repository asks the upstream itself");
    assert!(content(&gateway, "west", "b", layer).await.location.is_none());
}

#[tokio::test]
async fn content_is_copied_while_the_upstream_is_down() {
    let gateway = GatewayFixture::start().await;
    let image = image(3);
    pulled(&gateway, "a", &image).await;
    let (west, _) = start_west(&gateway).await;
    gateway.upstream().set_faults([Fault::status(500, "UNKNOWN")]);
    for other in Image::builder(33).layers(&[10, 11, 12, 13, 14, 15]).build().layers() {
        let failed = gateway.get_url(&west.url(&blob("a", other.digest()))).await;
        assert!(failed.status.is_server_error());
    }
    assert!(west.counted("roadstead_upstream_breaker", "circuit=\"blobs\"").await, "it is failing");
    for layer in image.layers() {
        assert_eq!(gateway.get_url(&west.url(&blob("a", layer.digest()))).await.digest(), layer.digest());
    }
    gateway.clock.advance(Duration::from_secs(24 * 3600));
    let stale = gateway.get_url(&west.url(&manifest("a", "x"))).await;
    assert_eq!((stale.status.as_u16(), stale.digest().as_str()), (200, image.digest()));
}

#[tokio::test]
async fn a_hanging_region_delays_only_one_pull() {
    pause_time();
    let gateway = GatewayFixture::start().await;
    let image = image(4);
    pulled(&gateway, "a", &image).await;
    let (west, remote) = start_west(&gateway).await;
    remote.set_state(RegionState::Hanging);
    for layer in image.layers() {
        let answer = gateway.get_url(&west.url(&blob("a", layer.digest()))).await;
        assert_eq!(
            (answer.digest().as_str(), answer.header("cache-status")),
            (layer.digest(), "roadstead; fwd=uri-miss; fwd-status=200")
        );
    }
    assert_eq!(remote.requests(), 1, "only the first one waits");
    assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 4);
    assert!(west.counted("roadstead_region_copies_total", "outcome=\"away\"").await);
}

#[tokio::test]
async fn a_missing_or_interrupted_copy_is_completed_from_the_upstream() {
    for (state, ranged) in [(RegionState::Missing, 0), (RegionState::BreakingAfter(2), 1)] {
        let gateway = GatewayFixture::start().await;
        let image = image(5);
        pulled(&gateway, "a", &image).await;
        let (west, remote) = start_west(&gateway).await;
        remote.set_state(state);
        let layer = image.layers()[0].digest();
        assert_eq!(gateway.get_url(&west.url(&blob("a", layer))).await.digest(), layer, "{state:?}");
        let counters = gateway.upstream().counters();
        assert_eq!((counters.blob_gets(layer), counters.ranged()), (2, ranged), "{state:?}: the rest, and no more");
        wait_until_recorded_in(&gateway, "west", layer).await;
        remote.set_state(RegionState::Available);
        let other = image.layers()[1].digest();
        assert_eq!(gateway.get_url(&west.url(&blob("a", other))).await.digest(), other);
        assert_eq!(gateway.upstream().counters().blob_gets(other), 1, "the region is there all the same");
    }
}

#[tokio::test]
async fn each_region_works_without_the_other() {
    let gateway = GatewayFixture::start().await;
    let (west, remote) = start_west(&gateway).await;
    remote.set_state(RegionState::Hanging);
    let image = image(6);
    gateway.upstream().push("a", "x", &image);
    assert_eq!(gateway.get_url(&west.url(&manifest("a", "x"))).await.digest(), image.digest());
    for layer in image.layers() {
        assert_eq!(gateway.get_url(&west.url(&blob("a", layer.digest()))).await.digest(), layer.digest());
        wait_until_recorded_in(&gateway, "west", layer.digest()).await;
    }
    assert_eq!(remote.requests(), 0, "there is nothing to copy");
    // The other region has no access to this bucket, and asks the upstream.
    assert_eq!(gateway.get(&blob("a", image.layers()[0].digest())).await.digest(), image.layers()[0].digest());
    assert_eq!(gateway.upstream().counters().blob_gets(image.layers()[0].digest()), 2);
}
