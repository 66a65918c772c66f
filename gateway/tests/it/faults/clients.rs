//! The effects of clients on a download.

use std::time::Duration;

use futures::StreamExt as _;
use reqwest::{Method, StatusCode};
use roadstead_base::config::Timeouts;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, blob, eventually, read};

const SIZE: u64 = 9_000_000;

async fn cold(gateway: &GatewayFixture, faults: impl IntoIterator<Item = Fault>) -> String {
    let image = Image::builder(1).layers(&[SIZE]).build();
    gateway.upstream().push("a/b", "x", &image);
    gateway.upstream().set_faults(faults);
    image.layers()[0].digest().to_owned()
}

fn hang(after: u64) -> Fault {
    Fault::new(Effect::Hang { after }).on(Kind::BlobGet)
}

/// Checks the number of upstream requests and that no temporary file is left.
async fn ends_with(mut gateway: GatewayFixture, layer: &str, gets: u64, stored: bool) {
    gateway.stop().await;
    assert_eq!((gateway.upstream().counters().blob_gets(layer), gateway.is_recorded(layer).await), (gets, stored));
    let left: Vec<String> = gateway.files().into_iter().filter(|file| file.contains('#')).collect();
    assert!(left.is_empty(), "{left:?}");
}

/// The download continues, and the layer is stored.
#[tokio::test]
async fn the_only_client_disconnects() {
    let gateway = GatewayFixture::start().await;
    let layer = cold(&gateway, [hang(5_000_000)]).await;
    let mut leaving = gateway.begin(&blob("a/b", &layer)).await;
    leaving.chunk().await.unwrap().unwrap();
    drop(leaving);
    gateway.upstream().release();
    gateway.settle(&layer).await;
    ends_with(gateway, &layer, 1, true).await;
}

/// One client stops reading while another pulls. Both get every byte from one download.
#[tokio::test]
async fn a_client_stalls() {
    let gateway = GatewayFixture::start().await;
    let layer = cold(&gateway, []).await;
    let standing = gateway.begin(&blob("a/b", &layer)).await;
    assert_eq!(gateway.get(&blob("a/b", &layer)).await.digest(), layer);
    assert_eq!(digest_of(&read(standing).await.unwrap()), layer);
    ends_with(gateway, &layer, 1, true).await;
}

/// Sixteen concurrent ranges share one download, and each is sent as soon as its bytes arrive.
#[tokio::test]
async fn ranges_of_an_uncached_blob() {
    let gateway = GatewayFixture::start().await;
    let layer = cold(&gateway, [hang(5_000_000)]).await;
    let whole = Image::builder(1).layers(&[SIZE]).build();
    let whole = whole.layers()[0].content();

    let ranges: Vec<u64> = (0..16).map(|n| n * 560_000).collect();
    let pulled = futures::stream::iter(ranges).map(|from| {
        let gateway = &gateway;
        let path = blob("a/b", &layer);
        async move {
            let range = format!("bytes={from}-{}", from + 99_999);
            (from, gateway.request(Method::GET, &path, &[("range", &range)]).await)
        }
    });
    let mut pulled = pulled.buffer_unordered(16);

    let mut seen = 0;
    while let Some((from, answer)) = pulled.next().await {
        assert_eq!(answer.status, StatusCode::PARTIAL_CONTENT);
        assert!(answer.body == whole.read(from, 100_000), "{from}");
        seen += 1;
        // Ranges before the stalled offset are answered while the download hangs, the others after its release.
        if seen == 8 {
            gateway.upstream().release();
        }
    }
    assert_eq!(seen, 16);

    drop(pulled);
    gateway.settle(&layer).await;
    ends_with(gateway, &layer, 1, true).await;
}

#[tokio::test]
async fn a_head_of_an_uncached_blob() {
    let gateway = GatewayFixture::start().await;
    let layer = cold(&gateway, []).await;
    let head = gateway.head(&blob("a/b", &layer)).await;
    assert_eq!((head.status, head.header("content-length")), (StatusCode::OK, "9000000"));
    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::BlobHead), counters.bytes_of(&layer)), (1, 0));
    ends_with(gateway, &layer, 0, false).await;
}

#[tokio::test]
async fn sixty_four_clients_with_full_disks() {
    let gateway = GatewayFixture::start().await.with_full_disk().await;
    let layer = cold(&gateway, [hang(1_000_000)]).await;
    let mut bodies = Vec::new();
    for _ in 0..64 {
        bodies.push(gateway.begin(&blob("a/b", &layer)).await);
    }
    gateway.upstream().release();
    let digests = futures::future::join_all(bodies.into_iter().map(async |body| digest_of(&read(body).await.unwrap())));
    assert!(digests.await.iter().all(|digest| *digest == layer));
    ends_with(gateway, &layer, 1, false).await;
}

async fn with_full_disk(standstill: Duration) -> GatewayFixture {
    let timeouts = Timeouts { standstill, ..Timeouts::default() };
    GatewayFixture::start().await.with_timeouts(timeouts, Duration::from_secs(20)).await.with_full_disk().await
}

/// The client that stops reading is cut off after the stall timeout, and the other gets every byte.
#[tokio::test]
async fn a_client_stalls_with_full_disks() {
    // Long enough that the reading client does not count as stalled on a busy machine.
    let gateway = with_full_disk(Duration::from_secs(5)).await;
    let image = Image::builder(2).layers(&[60_000_000]).build();
    gateway.upstream().push("a/b", "x", &image);
    let layer = image.layers()[0].digest().to_owned();
    gateway.upstream().set_faults([hang(1_000_000)]);
    let standing = gateway.begin(&blob("a/b", &layer)).await;
    let reading = gateway.begin(&blob("a/b", &layer)).await;
    gateway.upstream().release();
    assert_eq!(digest_of(&read(reading).await.unwrap()), layer);
    assert!(read(standing).await.is_err(), "what it did not take in time is gone");
    ends_with(gateway, &layer, 1, false).await;
}

/// The late client gets every byte, from a second download.
#[tokio::test]
async fn a_client_arrives_late_with_full_disks() {
    let gateway = GatewayFixture::start().await.with_full_disk().await;
    let layer = cold(&gateway, [hang(8_500_000).times(1)]).await;
    let mut first = gateway.begin(&blob("a/b", &layer)).await;
    let mut came = Vec::new();
    while came.len() < 8_000_000 {
        came.extend_from_slice(&first.chunk().await.unwrap().unwrap());
    }
    assert_eq!(gateway.get(&blob("a/b", &layer)).await.digest(), layer, "the late one has a download of its own");
    gateway.upstream().release();
    came.extend(read(first).await.unwrap());
    assert_eq!(digest_of(&came), layer);
    ends_with(gateway, &layer, 2, false).await;
}

/// The download is cancelled.
#[tokio::test]
async fn the_only_client_disconnects_with_full_disks() {
    let gateway = with_full_disk(Duration::from_secs(2)).await;
    let layer = cold(&gateway, [hang(5_000_000)]).await;
    let mut leaving = gateway.begin(&blob("a/b", &layer)).await;
    leaving.chunk().await.unwrap().unwrap();
    drop(leaving);
    gateway.upstream().release();
    eventually("the download is given up", async || {
        gateway.metrics().await.contains("roadstead_downloads_total{outcome=\"spool\"")
    })
    .await;
    ends_with(gateway, &layer, 1, false).await;
}
