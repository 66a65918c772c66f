//! A disk that has stalled, and a bucket that is far too slow.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use roadstead_storage::local_files::disk::Stall;
use roadstead_storage::object::SLOW_BUCKET_REMEMBERED;
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, StoreKind, blob, eventually, pause_time, read};

const KIB: usize = 1024;

async fn start(store_kind: StoreKind) -> ApiFixture {
    ApiFixture::over(GatewayFixture::start().await.with_store(store_kind).await).await
}

/// Pushes an image with layers of these sizes to the upstream, and returns their digests.
fn push(gateway: &GatewayFixture, sizes: &[u64]) -> Vec<String> {
    let image = Image::builder(1).layers(sizes).build();
    gateway.upstream().push("a", "x", &image);
    image.layers().iter().map(|layer| layer.digest().to_owned()).collect()
}

async fn pull(gateway: &GatewayFixture, layer: &str) {
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
}

async fn stall_disk(gateway: &GatewayFixture) -> Stall {
    gateway.disk.as_ref().unwrap().disk().stall().await
}

/// The summaries of the items about storage that need attention.
async fn storage_items(api: &ApiFixture) -> Vec<Value> {
    let attention = api.admin().get("/api/v1/attention").await.body;
    let items = attention["items"].as_array().unwrap().iter();
    items.filter(|item| item["kind"] == "storage_unavailable").map(|item| item["summary"].clone()).collect()
}

#[tokio::test]
async fn a_gateway_serves_without_its_stalled_disk_and_says_so() {
    let api = start(StoreKind::BucketAndDisk(FaultyStore::in_memory())).await;
    let gateway = &api.gateway;
    let layers = push(gateway, &[9_000_000]);

    let stall = stall_disk(gateway).await;
    pull(gateway, &layers[0]).await;
    assert_eq!(storage_items(&api).await, ["The disk of gateway `test` has stalled."]);
    let readiness = gateway.get_url(&format!("{}/readyz", gateway.base())).await;
    assert!(readiness.body.starts_with(b"ready\nthe disk has stalled"), "{:?}", readiness.body);

    drop(stall);
    assert!(storage_items(&api).await.is_empty());
    let has_record = async || api.gateway.spooled_audit_lines().contains(&layers[0]);
    eventually("the audit record of the pull has waited for the disk", has_record).await;
}

#[tokio::test]
async fn a_client_that_reads_a_download_from_the_disk_continues_when_the_disk_stalls() {
    let gateway = GatewayFixture::start().await.with_store(StoreKind::BucketAndDisk(FaultyStore::in_memory())).await;
    let layers = push(&gateway, &[30_000_000]);
    let path = blob("a", &layers[0]);
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 25_000_000 }).on(Kind::BlobGet).times(1)]);

    // The first client reads nothing yet, so it falls far behind the bytes that are in memory.
    let behind = gateway.begin(&path).await;
    let mut ahead = gateway.begin(&path).await;
    let mut received = 0;
    while received < 24_000_000 {
        received += ahead.chunk().await.unwrap().unwrap().len();
    }

    let _stall = stall_disk(&gateway).await;
    assert_eq!(digest_of(&read(behind).await.unwrap()), layers[0]);
    gateway.upstream().release();
    assert_eq!(received + read(ahead).await.unwrap().len(), 30_000_000);
}

/// A gateway with stored layers, and its bucket, which sends each response at `bytes_per_second`.
async fn with_bucket_speed(bytes_per_second: usize, sizes: &[u64]) -> (ApiFixture, Arc<FaultyStore>, Vec<String>) {
    pause_time();
    let bucket = FaultyStore::in_memory();
    let api = start(StoreKind::Bucket(Arc::clone(&bucket))).await;
    let layers = push(&api.gateway, sizes);
    for layer in &layers {
        pull(&api.gateway, layer).await;
        api.gateway.settle(layer).await;
    }

    bucket.fail_at(Op::Get, "sha256", When::Always, FaultKind::Speed(bytes_per_second));
    (api, bucket, layers)
}

fn downloads(api: &ApiFixture, layer: &str) -> u64 {
    api.gateway.upstream().counters().blob_gets(layer)
}

#[tokio::test]
async fn layers_come_from_the_upstream_while_the_bucket_is_too_slow() {
    let (api, bucket, layers) = with_bucket_speed(20 * KIB, &[2_000_000, 5_000_000]).await;
    let objects = bucket.objects().await;

    for (layer, seconds_max) in layers.iter().zip([20, 10]) {
        let began = Instant::now();
        let response = api.gateway.begin(&blob("a", layer)).await;
        assert!(began.elapsed() < Duration::from_secs(seconds_max), "{:?}", began.elapsed());
        assert_eq!(digest_of(&read(response).await.unwrap()), *layer);
        assert_eq!(downloads(&api, layer), 2);
    }
    assert_eq!(storage_items(&api).await, ["The object store is too slow for gateway `test`."]);

    bucket.heal();
    pull(&api.gateway, &layers[0]).await;
    assert_eq!(downloads(&api, &layers[0]), 2, "the bucket is used again at once");
    sleep(SLOW_BUCKET_REMEMBERED).await;
    assert!(storage_items(&api).await.is_empty());
    assert_eq!(bucket.objects().await, objects, "nothing was stored again");
}

#[tokio::test]
async fn a_response_continues_from_the_upstream_when_the_bucket_becomes_too_slow() {
    let (api, bucket, layers) = with_bucket_speed(20 * KIB, &[6_000_000]).await;
    bucket.heal();
    // The checksums and the first chunk arrive at full speed.
    bucket.fail_at(Op::Get, "sha256", When::After(2), FaultKind::Speed(20 * KIB));

    pull(&api.gateway, &layers[0]).await;
    assert_eq!(downloads(&api, &layers[0]), 2);
}

#[tokio::test]
async fn the_slow_bucket_is_used_if_the_upstream_fails_too() {
    let (api, _, layers) = with_bucket_speed(100 * KIB, &[1_500_000, 1_500_001, 1_500_002]).await;
    let unavailable = Fault::status(503, "UNAVAILABLE").on(Kind::BlobGet);
    let deleted = Fault::status(404, "BLOB_UNKNOWN").on(Kind::BlobGet);
    let breaks_off = Fault::new(Effect::Truncate { after: 500_000 }).on(Kind::BlobGet).times(1);

    let failures = [vec![breaks_off, deleted.clone().skip(1)], vec![deleted], vec![unavailable]];
    for (layer, faults) in layers.iter().zip(failures) {
        api.gateway.upstream().set_faults(faults);
        pull(&api.gateway, layer).await;
        assert!(downloads(&api, layer) > 1, "the upstream was tried");
    }
}

#[tokio::test]
async fn a_busy_link_sends_nobody_to_the_upstream() {
    // Each of these reads would be too slow on its own.
    let sizes: Vec<u64> = (1_200_000..).take(8).collect();
    let (api, _, layers) = with_bucket_speed(100 * KIB, &sizes).await;

    join_all(layers.iter().map(|layer| pull(&api.gateway, layer))).await;
    assert!(layers.iter().all(|layer| downloads(&api, layer) == 1));
    assert!(storage_items(&api).await.is_empty());
}

#[tokio::test]
async fn a_slow_client_is_not_sent_to_the_upstream() {
    let (api, _, layers) = with_bucket_speed(2000 * KIB, &[12_000_000]).await;

    let response = api.gateway.begin(&blob("a", &layers[0])).await;
    // The client reads nothing for longer than a slow bucket is tolerated. The clock is paused, so this takes no time.
    sleep(Duration::from_secs(45)).await;
    assert_eq!(digest_of(&read(response).await.unwrap()), layers[0]);
    assert_eq!(downloads(&api, &layers[0]), 1);
}
