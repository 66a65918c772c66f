//! Ranges of manifests, and of blobs whose download states no size.

use reqwest::{Method, StatusCode};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, blob, manifest};

#[tokio::test]
async fn a_range_of_a_manifest_is_served_cold_and_warm_by_tag_and_by_digest() {
    let gateway = GatewayFixture::start().await;
    for (seed, is_by_tag) in [(1, true), (2, false)] {
        let image = Image::builder(seed).layers(&[10]).build();
        let tag = seed.to_string();
        gateway.upstream().push("a", &tag, &image);
        let path = manifest("a", if is_by_tag { &tag } else { image.digest() });
        let whole = image.manifest().bytes();
        let size = whole.len();

        // containerd asks for the first range, and fetches in parallel only after a 206.
        for (range, part, is_hit) in [
            ("bytes=0-", 0..size, false),
            ("bytes=0-", 0..size, true),
            ("bytes=10-19", 10..20, true),
            ("bytes=-5", size - 5..size, true),
        ] {
            let answer = gateway.request(Method::GET, &path, &[("range", range)]).await;
            assert_eq!(answer.status, StatusCode::PARTIAL_CONTENT, "{path} {range}");
            assert_eq!(answer.header("cache-status").contains("hit"), is_hit, "{path} {range}");
            assert_eq!(answer.header("content-range"), format!("bytes {}-{}/{size}", part.start, part.end - 1));
            assert_eq!(answer.header("content-type"), image.manifest().media_type());
            assert_eq!(answer.header("docker-content-digest"), image.digest());
            assert!(answer.body == whole[part], "{path} {range}");
        }
    }
}

#[tokio::test]
async fn a_range_of_a_manifest_follows_the_method_and_the_conditions() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[10]).build();
    gateway.upstream().push("a", "x", &image);
    let path = manifest("a", "x");
    let size = image.manifest().bytes().len();
    let beyond = format!("bytes={size}-");

    for round in ["cold", "warm"] {
        let refused = gateway.request(Method::GET, &path, &[("range", &beyond)]).await;
        assert_eq!((refused.status.as_u16(), refused.code().as_str()), (416, "RANGE_INVALID"), "{round}");
        assert_eq!(refused.header("content-range"), format!("bytes */{size}"));
    }

    let etag = format!("\"{}\"", image.digest());
    let weak = format!("W/{etag}");
    for (range, condition, status, length) in [
        ("bytes=0-9", ("if-range", &*etag), 206, 10),
        ("bytes=0-9", ("if-range", "\"the manifest before the tag moved\""), 200, size),
        ("bytes=0-9", ("if-range", &weak), 200, size),
        (&beyond, ("if-range", "Sat, 29 Oct 1994 19:43:31 GMT"), 200, size),
        (&beyond, ("if-none-match", &etag), 304, 0),
        ("bytes=0-1,5-6", ("if-range", &etag), 200, size),
        ("lines=0-9", ("if-range", &etag), 200, size),
    ] {
        let answer = gateway.request(Method::GET, &path, &[("range", range), condition]).await;
        assert_eq!((answer.status.as_u16(), answer.body.len()), (status, length), "{range} {condition:?}");
    }

    // Ranges are defined for GET only.
    let head = gateway.request(Method::HEAD, &path, &[("range", &beyond)]).await;
    assert_eq!((head.status, head.header("content-length")), (StatusCode::OK, &*size.to_string()));
}

#[tokio::test]
async fn a_range_of_a_download_without_a_length_is_served() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[3_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let on_get = |effect| Fault::new(effect).on(Kind::BlobGet);
    gateway.upstream().set_faults([on_get(Effect::Chunked), on_get(Effect::Hang { after: 2_000_000 })]);
    // This gateway has not seen the manifest, which states the size.
    let layer = &image.layers()[0];
    let part = gateway.request(Method::GET, &blob("a", layer.digest()), &[("range", "bytes=1000-1999")]).await;
    assert_eq!((part.status, part.header("content-range")), (StatusCode::PARTIAL_CONTENT, "bytes 1000-1999/3000000"));
    assert!(part.body == layer.content().read(1000, 1000));
    gateway.upstream().release();
}

#[tokio::test]
async fn a_range_may_be_cached_only_after_its_blob_is_verified() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[3_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 2_000_000 }).on(Kind::BlobGet)]);
    let layer = image.layers()[0].digest();
    let cache_control = async |range| {
        gateway.request(Method::GET, &blob("a", layer), &[("range", range)]).await.header("cache-control").to_owned()
    };
    for range in ["bytes=0-9", "bytes=0-9,500-599"] {
        assert_eq!(cache_control(range).await, "no-store", "{range}");
    }
    gateway.upstream().release();
    gateway.settle(layer).await;
    assert!(cache_control("bytes=0-9").await.ends_with("immutable"));
}
