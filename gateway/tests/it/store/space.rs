//! The object store stays within its budget, and deletes what is no longer needed, but nothing that is being read.

use std::path::Path;
use std::sync::Arc;

use futures::StreamExt as _;
use roadstead_base::config::StorageLimit;
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::object::{EvictObjects, StorageQuery};
use roadstead_proto::configuration::registry::{LinkId, RegionId, UpstreamId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_storage::testing::sample::Sample;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Kind};

use crate::support::gateway::{GatewayFixture, StoreKind, blob, client, eventually, manifest, pause_time};

const PURGE: Command = Command::PurgeUpstream(UpstreamId(1));

impl GatewayFixture {
    /// Sizes of the stored objects.
    fn stored(&self) -> Vec<u64> {
        let folder = self.folder.path().join("blobs/sha256");
        let files = std::fs::read_dir(Path::new(&folder)).into_iter().flatten();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).collect()
    }

    /// Pulls an image as docker does. Returns whether a request to the upstream was needed.
    pub(super) async fn pull_image(&self, tag: &str, image: &Image) -> bool {
        self.pull_from("a", tag, image).await
    }

    async fn pull_from(&self, repository: &str, tag: &str, image: &Image) -> bool {
        let before = self.upstream().counters().of(Kind::BlobGet);
        assert_eq!(self.get(&manifest(repository, tag)).await.digest(), image.digest());
        for layer in image.layers() {
            assert_eq!(self.get(&blob(repository, layer.digest())).await.digest(), layer.digest());
        }
        self.upstream().counters().of(Kind::BlobGet) > before
    }

    async fn live_objects(&self) -> u64 {
        let query = StorageQuery { region: RegionId::default_region(), after: Revision(0) };
        self.meta.query(&query, Consistency::Local).await.unwrap().usage.live_objects
    }
}

#[tokio::test]
async fn a_purge_frees_the_space() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[300_000]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.pull_image("x", &image).await;
    eventually("the image is stored", async || gateway.stored().len() >= 2).await;
    gateway.meta.propose(PURGE).await.unwrap();
    eventually("its objects are deleted", async || gateway.stored().is_empty()).await;
}

#[tokio::test]
async fn a_purge_of_an_upstream_without_a_registry_frees_the_space() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[300_000]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.pull_image("x", &image).await;
    eventually("the image is recorded", async || gateway.live_objects().await == 2).await;
    gateway.meta.propose(Command::Unlink(LinkId(1))).await.unwrap();
    gateway.restart().await;
    eventually("the store is checked", async || gateway.metrics().await.contains("roadstead_store_objects")).await;
    gateway.meta.propose(PURGE).await.unwrap();
    eventually("its objects are deleted", async || gateway.stored().is_empty()).await;
}

#[tokio::test]
async fn a_damaged_object_of_a_full_store_is_stored_again() {
    let mut gateway = GatewayFixture::start().await;
    gateway.storage.protected_images = vec!["group default **".parse().unwrap()];
    gateway.storage.limit = StorageLimit::Budget(4_000_000);
    gateway.restart().await;

    let image = Image::builder(1).layers(&[1_300_000, 1_300_001, 1_300_002]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.pull_image("x", &image).await;
    eventually("the image is recorded", async || gateway.live_objects().await == 4).await;

    let folder = gateway.folder.path().join("blobs/sha256");
    let files = || std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path());
    let damaged = files().find(|path| path.metadata().unwrap().len() == 1_300_001).unwrap();
    // The memory tier still has the right bytes.
    gateway.stop().await;
    std::fs::write(&damaged, vec![0; 1_300_001]).unwrap();
    gateway.start_again().await;
    eventually("the limit is known", async || gateway.metrics().await.contains("store_limit_bytes 4000000")).await;

    assert!(gateway.pull_image("x", &image).await, "the layer is fetched again");
    eventually("it is stored", async || !damaged.exists() && gateway.stored().contains(&1_300_001)).await;
}

#[tokio::test]
async fn an_object_is_deleted_only_after_it_has_been_read() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(2).layers(&[40_000_000]).build();
    let layer = &image.layers()[0];
    gateway.upstream().push("a", "x", &image);
    gateway.pull_image("x", &image).await;
    let query = StorageQuery { region: RegionId::default_region(), after: Revision(0) };
    let live = async || gateway.meta.query(&query, Consistency::Local).await.unwrap().usage.live_objects;
    eventually("manifest and layer are recorded", async || live().await == 2).await;
    let second = gateway.second_gateway().await;

    // This client takes the beginning and then pauses.
    let response = client().get(second.url(&blob("a", layer.digest()))).send().await.unwrap();
    assert_eq!(response.headers()["cache-status"], "roadstead; hit");
    let mut body = response.bytes_stream();
    let mut received = body.next().await.unwrap().unwrap().to_vec();

    gateway.meta.propose(PURGE).await.unwrap();
    eventually("the other objects are deleted", async || gateway.stored().len() == 2).await;

    while let Some(piece) = body.next().await {
        received.extend_from_slice(&piece.unwrap());
    }
    assert_eq!(roadstead_proto::image::digest::Digest::sha256(&received).to_string(), layer.digest());
    eventually("the layer is deleted", async || gateway.stored().is_empty()).await;
}

#[tokio::test]
async fn a_slow_reader_of_a_download_keeps_the_stored_object() {
    let gateway = GatewayFixture::start().await;
    let slow = Image::builder(3).layers(&[40_000_000]).build();
    let other = Image::builder(4).layers(&[300_000]).build();
    let layer = slow.layers()[0].digest();
    gateway.upstream().push("a", "slow", &slow);
    gateway.upstream().push("a", "other", &other);

    let response = client().get(gateway.url(&blob("a", layer))).send().await.unwrap();
    let mut body = response.bytes_stream();
    let mut received = body.next().await.unwrap().unwrap().to_vec();
    gateway.pull_image("other", &other).await;
    let query = StorageQuery { region: RegionId::default_region(), after: Revision(0) };
    let live = async || gateway.meta.query(&query, Consistency::Local).await.unwrap().usage.live_objects;
    eventually("everything is recorded", async || live().await == 3).await;

    gateway.meta.propose(PURGE).await.unwrap();
    // The layer, and its file with checksums.
    eventually("the other objects are deleted", async || gateway.stored().len() == 2).await;

    while let Some(piece) = body.next().await {
        received.extend_from_slice(&piece.unwrap());
    }
    assert_eq!(roadstead_proto::image::digest::Digest::sha256(&received).to_string(), layer);
    eventually("the layer is deleted", async || gateway.stored().is_empty()).await;
}

#[tokio::test]
async fn a_purge_of_a_full_store_does_not_pause_evictions() {
    let gateway = GatewayFixture::with_budget(4_000_000).await;
    let images: Vec<Image> = (50..80).map(|seed| Image::builder(seed).layers(&[300_000]).build()).collect();
    for (number, image) in images.iter().enumerate() {
        let tag = format!("v{number}");
        gateway.upstream().push("a", &tag, image);
        gateway.pull_image(&tag, image).await;
        gateway.clock.advance(std::time::Duration::from_secs(3600));
        if number == 12 {
            gateway.meta.propose(PURGE).await.unwrap();
        }
    }
    let last = images.last().unwrap();
    eventually("there is room for the last image", async || !gateway.pull_image("v29", last).await).await;
}

#[tokio::test]
async fn a_full_store_evicts_the_images_that_were_not_used_for_longest() {
    let gateway = GatewayFixture::with_budget(4_000_000).await;
    let images: Vec<Image> = (10..30).map(|seed| Image::builder(seed).layers(&[300_000]).build()).collect();
    for (number, image) in images.iter().enumerate() {
        let tag = format!("v{number}");
        gateway.upstream().push("a", &tag, image);
        gateway.pull_image(&tag, image).await;
        gateway.clock.advance(std::time::Duration::from_secs(3600));
        eventually("unused images are deleted", async || gateway.stored().iter().sum::<u64>() < 3_700_000).await;
    }
    // The gateway counts deleted objects until its next check.
    eventually("the last image is stored", async || !gateway.pull_image("v19", &images[19]).await).await;
    assert!(gateway.pull_image("v0", &images[0]).await, "the first image was evicted, and is fetched again");
}

#[tokio::test]
async fn the_builds_of_a_followed_tag_are_evicted_before_the_images_that_clients_have_pulled() {
    let mut gateway = GatewayFixture::with_defaults(Config::default()).await;
    gateway.storage.limit = StorageLimit::Budget(4_000_000);
    let gateway = gateway.prefetching(4).await;
    let builds: Vec<Image> = (10..30).map(|seed| Image::builder(seed).layers(&[300_000]).build()).collect();
    gateway.upstream().push("a", "main", &builds[0]);
    gateway.pull_image("main", &builds[0]).await;
    gateway.get(&blob("a", builds[0].config().digest())).await;
    gateway.all_recorded().await;

    for build in &builds[1..] {
        gateway.upstream().push("a", "main", build);
        gateway.clock.advance(std::time::Duration::from_secs(3600));
        gateway.head(&manifest("a", "main")).await;
        gateway.settle(build.layers()[0].digest()).await;
        eventually("unused images are deleted", async || gateway.stored().iter().sum::<u64>() < 3_700_000).await;
    }

    assert!(gateway.is_recorded(builds[0].layers()[0].digest()).await);
    assert!(!gateway.is_recorded(builds[1].layers()[0].digest()).await);
}

#[tokio::test]
async fn images_that_are_no_longer_protected_are_evicted_after_a_restart() {
    let mut gateway = GatewayFixture::with_budget(4_000_000).await;
    gateway.storage.protected_images = vec!["group default **".parse().unwrap()];
    gateway.restart().await;

    for seed in 80..93 {
        let tag = format!("v{seed}");
        let image = Image::builder(seed).layers(&[300_000]).build();
        gateway.upstream().push("a", &tag, &image);
        gateway.pull_image(&tag, &image).await;
    }
    let query = StorageQuery { region: RegionId::default_region(), after: Revision(0) };
    let live_bytes = async || gateway.meta.query(&query, Consistency::Local).await.unwrap().usage.live_bytes;
    eventually("protected images fill the store", async || live_bytes().await > 3_700_000).await;

    // An eviction finds them protected.
    let eviction = EvictObjects {
        region: RegionId::default_region(),
        live_bytes: 0,
        protected: gateway.storage.protected_images.clone(),
        forget_protected: false,
        divided_bytes: 0,
    };
    roadstead_upkeep::store_space::evict(&*gateway.meta, Command::EvictObjects(eviction)).await.unwrap();
    assert!(live_bytes().await > 3_700_000);

    gateway.storage.protected_images.clear();
    gateway.restart().await;
    let live_bytes = async || gateway.meta.query(&query, Consistency::Local).await.unwrap().usage.live_bytes;
    eventually("they are evicted", async || live_bytes().await < 3_600_000).await;
}

#[tokio::test]
async fn warm_pulls_read_no_metadata_while_other_images_are_evicted() {
    pause_time();
    let mut gateway = GatewayFixture::start().await;
    let base = Image::builder(1).layers(&[1000]).build();
    let images: Vec<_> = (2..7).map(|seed| Image::builder(seed).base(&base).layers(&[1000]).build()).collect();
    for (number, image) in [&base].into_iter().chain(&images).enumerate() {
        gateway.upstream().push(&format!("r{number}"), "x", image);
        gateway.pull_from(&format!("r{number}"), "x", image).await;
    }

    gateway.restart().await;
    gateway.pull_from("r0", "x", &base).await;
    let reads = gateway.meta.reads_for_pulls();
    let query = StorageQuery { region: RegionId::default_region(), after: Revision(0) };

    for _ in &images {
        let stored = gateway.stored().len();
        let eviction = EvictObjects {
            region: RegionId::default_region(),
            live_bytes: gateway.meta.query(&query, Consistency::Local).await.unwrap().usage.live_bytes - 1,
            protected: vec!["r0".parse().unwrap()],
            forget_protected: false,
            divided_bytes: 0,
        };
        gateway.meta.propose(Command::EvictObjects(eviction)).await.unwrap();
        eventually("the image is deleted", async || gateway.stored().len() < stored).await;
        assert!(!gateway.pull_from("r0", "x", &base).await);
    }

    assert_eq!(gateway.meta.reads_for_pulls(), reads);
}

#[tokio::test]
async fn an_image_that_is_pulled_again_keeps_the_layer_that_it_shares() {
    let gateway = GatewayFixture::start().await;
    let first = Image::builder(60).layers(&[300_000]).build();
    let second = Image::builder(61).base(&first).layers(&[400_000]).build();
    for (repository, image) in [("a", &first), ("b", &second)] {
        gateway.upstream().push(repository, "x", image);
        gateway.pull_from(repository, "x", image).await;
        gateway.clock.advance(std::time::Duration::from_secs(3600));
    }
    eventually("both images are recorded", async || gateway.live_objects().await == 4).await;

    // Its rows are in memory now.
    gateway.pull_from("a", "x", &first).await;
    let eviction = EvictObjects {
        region: RegionId::default_region(),
        live_bytes: 0,
        protected: vec!["group default b".parse().unwrap()],
        forget_protected: false,
        divided_bytes: 0,
    };
    gateway.meta.propose(Command::EvictObjects(eviction)).await.unwrap();
    assert_eq!(gateway.live_objects().await, 3, "the second image keeps the shared layer");

    gateway.clock.advance(std::time::Duration::from_secs(3600));
    eventually("the first image is pulled again", async || {
        gateway.pull_from("a", "x", &first).await;
        gateway.live_objects().await == 4
    })
    .await;

    let upstream = UpstreamId(1);
    let deleted =
        EntryRef { upstream, repository: "b".parse().unwrap(), reference: Reference::Tag("x".parse().unwrap()) };
    gateway.meta.propose(Command::PurgeEntry(deleted)).await.unwrap();
    assert_eq!(gateway.live_objects().await, 2, "the shared layer stays");

    gateway.upstream().stop().await;
    assert!(!gateway.pull_from("a", "x", &first).await);
}

#[tokio::test]
async fn the_unfinished_upload_of_a_dead_gateway_is_aborted() {
    let bucket = FaultyStore::in_memory_bucket();
    let config = roadstead_storage::config::Config::local("unused");
    let store = bucket.stack(&config, &Telemetry::new().unwrap().meter()).await.store;
    Sample::new(3 << 20, 1).put_until_killed(store).await;
    assert_eq!(bucket.running_uploads(), 1);
    let mut gateway = GatewayFixture::start().await;
    gateway.storage.unknown_after = std::time::Duration::from_millis(200);
    // The bucket has the real time.
    gateway.clock.advance(std::time::UNIX_EPOCH.elapsed().unwrap() + std::time::Duration::from_secs(3600));
    let _gateway = gateway.with_store(StoreKind::Bucket(Arc::clone(&bucket))).await;
    eventually("the upload is aborted", async || bucket.running_uploads() == 0).await;
}

#[tokio::test]
async fn the_remains_of_a_dead_gateway_and_damaged_objects_are_found() {
    let mut gateway = GatewayFixture::start().await;
    gateway.storage.unknown_after = std::time::Duration::from_millis(200);
    // The files have real times.
    gateway.clock.advance(std::time::UNIX_EPOCH.elapsed().unwrap() + std::time::Duration::from_secs(3600));
    gateway.restart().await;

    let image = Image::builder(40).layers(&[300_000]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.pull_image("x", &image).await;
    eventually("the image is stored", async || gateway.stored().len() == 2).await;

    let folder = gateway.folder.path().join("blobs/sha256");
    std::fs::write(folder.join(format!("{}.77", "ab".repeat(32))), b"remains").unwrap();
    eventually("the unknown object is deleted", async || !gateway.stored().contains(&7)).await;

    let layer = image.layers()[0].digest().replace("sha256:", "");
    let is_layer = |name: &str| name.starts_with(&layer);
    let files = || std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path());
    let stored = files().find(|path| is_layer(path.file_name().unwrap().to_str().unwrap())).unwrap();
    // The memory tier still has the right bytes.
    gateway.stop().await;
    std::fs::write(&stored, vec![0; 300_000]).unwrap();
    gateway.start_again().await;

    let fetches = || gateway.upstream().counters().blob_gets(image.layers()[0].digest());
    eventually("the damaged object is deleted and fetched again", async || !stored.exists() && fetches() == 2).await;
    assert!(!gateway.pull_image("x", &image).await, "the pull needs no upstream");
}

#[tokio::test]
async fn a_manifest_that_the_store_has_refused_is_stored_later() {
    let bucket = FaultyStore::in_memory_bucket();
    let mut gateway = GatewayFixture::start().await.with_store(StoreKind::Bucket(Arc::clone(&bucket))).await;
    let image = Image::builder(41).layers(&[300_000]).build();
    gateway.upstream().push("a", "x", &image);
    bucket.fail(Op::Put, When::Always, FaultKind::Unavailable);
    gateway.get(&manifest("a", "x")).await;
    bucket.heal();
    let query = StorageQuery { region: RegionId::default_region(), after: Revision(0) };
    let live = async || gateway.meta.query(&query, Consistency::Local).await.unwrap().usage.live_objects;
    eventually("the manifest is recorded", async || live().await == 1).await;
    gateway.restart().await;
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
}

#[tokio::test]
async fn a_response_with_several_parts_is_complete_although_one_is_damaged() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(42).layers(&[30_000_000]).build();
    let layer = image.layers()[0].digest();
    gateway.upstream().push("a", "x", &image);
    gateway.pull_image("x", &image).await;
    eventually("the image is stored", async || gateway.stored().len() == 3).await;
    gateway.stop().await;
    let folder = gateway.folder.path().join("blobs/sha256");
    let path = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    let path = path.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &[0; 100], 20_000_000).unwrap();
    gateway.start_again().await;
    let range = [("range", "bytes=0-9,20000000-20000099")];
    let answer = gateway.request(reqwest::Method::GET, &blob("a", layer), &range).await;
    assert_eq!((answer.status.as_u16(), answer.header("content-length")), (206, &*answer.body.len().to_string()));
}
