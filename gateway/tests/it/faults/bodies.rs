//! Bodies that are interrupted, wrong or stalled. These tests cover the download protocol.

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{self, Effect, Fault, Kind, Redirect};

use crate::support::gateway::{GatewayFixture, blob, manifest, read};

#[tokio::test]
async fn a_corrupt_body_never_ends_cleanly_and_is_not_stored() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[1_000_000, 1_000]).build();
    gateway.upstream().push("a", "x", &image);
    for layer in image.layers() {
        gateway.upstream().set_faults([Fault::new(Effect::Corrupt { at: 500 }).on(Kind::BlobGet)]);
        // The gateway may detect an error in a small body before it sends the headers. It then answers with an error
        // status.
        let response = gateway.begin(&blob("a", layer.digest())).await;
        let wrong = response.status().is_success() && read(response).await.is_ok();
        assert!(!wrong, "a body of {} bytes ended cleanly", layer.size());
        gateway.upstream().set_faults([]);
        assert_eq!(gateway.get(&blob("a", layer.digest())).await.digest(), layer.digest(), "nothing wrong was stored");
    }
    assert!(gateway.metrics().await.contains("outcome=\"corrupt\""));
}

#[tokio::test]
async fn a_large_body_is_written_to_one_file() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(20).layers(&[9_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let hex = layer.trim_start_matches("sha256:");

    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 8_000_000 }).on(Kind::BlobGet)]);
    let body = gateway.begin(&blob("a", layer)).await;
    // Bytes are readable while the file is being written: the second client reads from it, and no second file is
    // created.
    let mut begun = gateway.send(reqwest::Method::GET, &gateway.url(&blob("a", layer)), &[]).await.unwrap();
    let mut came = 0;
    while came < 7_000_000 {
        came += begun.chunk().await.unwrap().unwrap().len();
    }

    let under_way = gateway.files();
    assert_eq!(under_way.len(), 1, "{under_way:?}");
    assert!(under_way[0].starts_with(hex) && under_way[0].ends_with("#0"), "{under_way:?}");

    gateway.upstream().release();
    assert_eq!(roadstead_synthetic::content::digest_of(&read(body).await.unwrap()), layer);
    gateway.settle(layer).await;

    let mut stored = gateway.files();
    stored.sort();
    assert_eq!(stored.len(), 2, "the object and its checksums: {stored:?}");
    assert!(stored[1] == format!("{}.sums", stored[0]), "{stored:?}");
    let counters = gateway.upstream().counters();
    assert_eq!((counters.blob_gets(layer), gateway.get(&blob("a", layer)).await.digest().as_str()), (1, layer));
}

#[tokio::test]
async fn a_large_body_that_fails_leaves_no_file() {
    let late = Fault::new(Effect::Truncate { after: 7_000_000 }).on(Kind::BlobGet).times(1);
    let corrupt = Fault::new(Effect::Corrupt { at: 6_000_000 }).on(Kind::BlobGet);
    for (seed, faults) in
        [(21, vec![corrupt]), (22, vec![late, Fault::status(404, "BLOB_UNKNOWN").on(Kind::BlobGet).skip(1)])]
    {
        let mut gateway = GatewayFixture::start().await;
        let image = Image::builder(seed).layers(&[9_000_000]).build();
        gateway.upstream().push("a", "x", &image);
        gateway.upstream().set_faults(faults.clone());
        let response = gateway.begin(&blob("a", image.layers()[0].digest())).await;
        assert!(read(response).await.is_err(), "{faults:?}");
        // The drain waits until the download has ended.
        gateway.stop().await;
        assert!(gateway.files().is_empty(), "{faults:?}: {:?}", gateway.files());
    }
}

#[tokio::test]
async fn an_interrupted_body_is_resumed_at_its_offset() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(2).layers(&[8_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let faults = [3_000_000, 1_000_000, 1].map(|after| Fault::new(Effect::Truncate { after }).on(Kind::BlobGet));
    let faults = faults.into_iter().zip(0..).map(|(fault, skip)| fault.skip(skip).times(1));
    gateway.upstream().set_faults(faults);
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    let counters = gateway.upstream().counters();
    assert_eq!(counters.blob_gets(layer), 4);
    assert_eq!(counters.bytes_of(layer), 8_000_000, "what was received is not received again");
}

#[tokio::test]
async fn an_interrupted_body_is_resumed_without_range_support() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(3).layers(&[2_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let broken = Fault::new(Effect::Truncate { after: 900_000 }).on(Kind::BlobGet).times(1);
    gateway.upstream().set_faults([broken, Fault::new(Effect::IgnoreRange)]);
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
}

#[tokio::test]
async fn an_upstream_that_is_down_is_not_a_missing_image() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(4).layers(&[1_000]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.upstream().stop().await;
    for path in [manifest("a", "x"), manifest("a", image.digest()), blob("a", image.layers()[0].digest())] {
        let answer = gateway.get(&path).await;
        assert_eq!(answer.status.as_u16(), 502, "{path}");
        assert!(!answer.header("retry-after").is_empty());
        assert!(!answer.message().contains("127.0.0.1"), "{}", answer.message());
    }
    gateway.upstream().resume().await.unwrap();
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
}

#[tokio::test]
async fn upstream_statuses_are_mapped_to_client_statuses() {
    let gateway = GatewayFixture::start().await;
    for (fault, status) in [
        (Fault::status(429, "TOOMANYREQUESTS"), 429),
        (Fault::status(500, "UNKNOWN"), 502),
        (Fault::bare_status(503, "later"), 502),
        (Fault::bare_status(403, "Your Authorization Token has expired"), 502),
        (Fault::status(403, "DENIED").on_content(), 404),
        // A registry that denies everything to this address says nothing about the image.
        (Fault::status(403, "DENIED"), 502),
    ] {
        gateway.upstream().set_faults([fault.clone()]);
        gateway.clock.advance(std::time::Duration::from_secs(60));
        assert_eq!(gateway.get(&manifest("a", "x")).await.status.as_u16(), status, "{fault:?}");
    }
}

#[tokio::test]
async fn pulls_succeed_during_a_metadata_outage() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(5).layers(&[100_000]).build();
    gateway.upstream().push("a", "warm", &image);
    gateway.get(&manifest("a", "warm")).await;
    gateway.get(&blob("a", image.layers()[0].digest())).await;
    gateway.settle(image.layers()[0].digest()).await;
    let cold = Image::builder(6).layers(&[100_000]).build();
    gateway.upstream().push("a", "cold", &cold);
    gateway.meta.set_outage(true);
    assert_eq!(gateway.get(&manifest("a", "warm")).await.digest(), image.digest());
    assert_eq!(gateway.get(&manifest("a", "cold")).await.digest(), cold.digest());
    let layer = cold.layers()[0].digest();
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer, "a cold pull goes through, unrecorded");
    gateway.meta.set_outage(false);
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    gateway.settle(layer).await;
}

#[tokio::test]
async fn a_manifest_with_a_wrong_digest_is_refused() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(7).layers(&[10]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.upstream().set_faults([Fault::new(Effect::Corrupt { at: 10 }).on(Kind::ManifestGet)]);
    for reference in ["x", image.digest()] {
        assert_eq!(gateway.get(&manifest("a", reference)).await.status.as_u16(), 502, "{reference}");
    }
    gateway.upstream().set_faults([]);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
}

#[tokio::test]
async fn a_dropped_connection_is_retried_once() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(8).layers(&[10_000]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.upstream().set_faults([Fault::new(Effect::Disconnect).on(Kind::BlobGet).times(1)]);
    let layer = image.layers()[0].digest();
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
}

#[tokio::test]
async fn errors_of_a_redirect_target_do_not_mean_that_the_blob_is_missing() {
    for status in [401, 403, 404] {
        let redirecting = registry::Config { redirect: Some(Redirect::default()), ..registry::Config::default() };
        let gateway = GatewayFixture::with(vec![redirecting], |_| {}).await;
        let image = Image::builder(9).layers(&[10_000]).build();
        gateway.upstream().push("a", "x", &image);
        let layer = image.layers()[0].digest();
        gateway.upstream().set_faults([Fault::bare_status(status, "expired").on(Kind::CdnGet).times(1)]);
        assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer, "an expired link is resolved anew: {status}");
        let other = Image::builder(10).layers(&[10_000]).build();
        gateway.upstream().push("a", "y", &other);
        gateway.upstream().set_faults([Fault::bare_status(status, "broken").on(Kind::CdnGet)]);
        let layer = other.layers()[0].digest();
        assert_eq!(gateway.get(&blob("a", layer)).await.status.as_u16(), 502, "a fault, not an absent blob: {status}");
        gateway.upstream().set_faults([]);
        assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer, "and nothing of it is remembered: {status}");
    }
}
