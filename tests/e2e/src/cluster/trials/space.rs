//! The bucket has less room than the images that are pulled, and loses and damages objects.

use std::io::{Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use roadstead_proto::cache::object::{ObjectsQuery, StorageQuery};
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use tokio_util::sync::CancellationToken;

use super::{in_short_and_long, measured};
use crate::cluster::cluster_fixture::{ClusterFixture, THREE, TIMEOUT, Topology};
use crate::cluster::upstream::Image;
use roadstead_testkit::wait_until;

/// A tenth of the images.
const BUDGET: u64 = 30_000_000;
const IMAGES: u64 = 100;
const CLIENTS: u64 = 6;
const UPSTREAM: u64 = 20_000_000;

fn objects(bucket: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(bucket.join("sha256")).into_iter().flatten();
    files.filter_map(|file| Some(file.ok()?.path())).collect()
}

/// Deletes, truncates or damages an object behind the back of the gateways.
fn harm(bucket: &Path, random: &mut StdRng) {
    let Some(path) = objects(bucket).choose(random).cloned() else { return };
    // The object may be gone by now, and must not come back.
    let Ok(mut file) = std::fs::OpenOptions::new().write(true).open(&path) else { return };
    let at = random.random_range(0..file.metadata().map_or(1, |found| found.len().max(1)));
    match random.random_range(0..3) {
        0 => drop(std::fs::remove_file(&path)),
        1 => drop(file.set_len(at)),
        _ => drop(file.seek(SeekFrom::Start(at)).and_then(|_| file.write_all(b"x"))),
    }
}

impl ClusterFixture {
    /// Pulls an image and checks every byte.
    async fn pull_and_check(&self, image: &Image) {
        let blobs = image.blobs.iter().map(|blob| (image.blob_at(self.balancer, blob), blob.digest.clone()));
        let manifest = image.blob_at(self.balancer, &image.blobs[0]);
        let manifest = manifest.split_once("/blobs/").unwrap().0.to_owned() + "/manifests/" + &image.digest;
        for (url, digest) in [(manifest, image.digest.clone())].into_iter().chain(blobs) {
            let answer = self.request(&url).await;
            let status = answer.status();
            let body = answer.bytes().await.unwrap_or_else(|error| panic!("{url} was cut: {error}"));
            assert_eq!((status.as_u16(), Digest::sha256(&body).to_string()), (200, digest), "{url}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_within_its_budget_serves_ten_times_as_much() {
    let mut cluster = ClusterFixture::start(Topology { nodes: 1, gateways: 2, ..THREE }).await;
    cluster.restart_gateways_with(&format!("--storage-budget={BUDGET}")).await;
    let mut images = Vec::new();
    for seed in 0..IMAGES {
        let name = format!("library/image{seed}:1");
        images.push(cluster.upstream.create_image(&name, seed, &[2_000_000, 900_000, 100_000], false).await);
    }
    cluster.upstream.bandwidth(Some(UPSTREAM)).await;

    let cluster = &cluster;
    let images = &images;
    let bucket = cluster.sandbox.path("s3/trials");
    let largest = AtomicU64::new(0);
    let done = CancellationToken::new();
    let watch = async {
        while !done.is_cancelled() {
            let sizes = objects(&bucket).into_iter().filter_map(|path| Some(path.metadata().ok()?.len()));
            largest.fetch_max(sizes.sum(), Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };

    let first = seed();
    let seeds = in_short_and_long(10, 1_000);
    let pulls = AtomicU64::new(0);
    let work = async {
        for seed in first..first + seeds {
            let client = async |number: u64| {
                let mut random = StdRng::seed_from_u64(seed * CLIENTS + number);
                for _ in 0..3 {
                    // Few images are pulled often.
                    let popularity: f64 = random.random();
                    let image = &images[(popularity.powi(3) * IMAGES as f64) as usize];
                    match random.random_range(0..40) {
                        0 => drop(cluster.meta().propose(Command::PurgeUpstream(UpstreamId(1))).await),
                        1..=4 => harm(&bucket, &mut random),
                        _ => {
                            cluster.pull_and_check(image).await;
                            pulls.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                }
            };
            futures::future::join_all((0..CLIENTS).map(client)).await;
        }
        done.cancel();
    };
    tokio::join!(work, watch);

    let largest = largest.into_inner();
    measured!(
        "seeds {first} to {}: {} pulls, all complete; the bucket had at most {:.0} % of its budget",
        first + seeds - 1,
        pulls.into_inner(),
        largest as f64 / BUDGET as f64 * 100.0
    );
    assert!(largest < BUDGET + CLIENTS * 3_000_000, "the budget is {BUDGET}, and the bucket had {largest} bytes");

    let meta = cluster.meta();
    wait_until("bucket and metadata name the same objects", TIMEOUT, async || {
        let query = StorageQuery { region: RegionId::default_region(), after: Revision(0) };
        let retired = meta.query(&query, Consistency::Linearizable).await.unwrap().retired.len();
        let query = ObjectsQuery::all(RegionId::default_region());
        let page = meta.query(&query, Consistency::Linearizable).await.unwrap();
        assert!(page.next.is_none(), "the objects fit into one page");
        let live = page.objects.iter().map(|object| object.object.to_string().replace("sha256:", ""));
        let live: std::collections::BTreeSet<String> = live.collect();
        let stored = objects(&bucket).into_iter().filter_map(|path| path.file_name()?.to_str().map(str::to_owned));
        // Objects that were deleted behind the back of the gateways are found by the next pull or scrub.
        let mut names = stored.filter(|name| !name.ends_with(".sums"));
        retired == 0 && names.all(|name| live.contains(&name))
    })
    .await;
}

fn seed() -> u64 {
    std::env::var("ROADSTEAD_TEST_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1)
}
