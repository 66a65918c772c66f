//! Answers with cached content: headers, ranges, conditional requests, errors.

use futures::StreamExt as _;
use reqwest::{Method, StatusCode};
use roadstead_storage::ChecksumKeys;
use roadstead_storage::blob::{BlobStore as _, PutBody};
use roadstead_storage::object::{ObjectTier, ObjectTierOptions};
use roadstead_synthetic::image::{Form, Image};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Config, Effect, Fault, Kind, Redirect};

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, read};

const ABSENT: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

#[tokio::test]
async fn an_image_is_served_unchanged_and_the_second_pull_makes_no_upstream_request() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[300_000, 10]).build();
    gateway.upstream().push("library/demo", "1.0", &image);

    let first = gateway.get(&manifest("library/demo", "1.0")).await;
    assert_eq!((first.status, first.digest().as_str()), (StatusCode::OK, image.digest()));
    assert_eq!(first.header("docker-content-digest"), image.digest());
    assert_eq!(first.header("etag"), format!("\"{}\"", image.digest()));
    assert_eq!(first.header("content-type"), image.manifest().media_type());
    assert_eq!(first.header("cache-status"), "roadstead; fwd=uri-miss; fwd-status=200");
    for part in image.blobs() {
        let answer = gateway.get(&blob("library/demo", part.digest())).await;
        assert_eq!((answer.status, answer.digest().as_str()), (StatusCode::OK, part.digest()));
        assert_eq!(answer.header("content-length"), part.size().to_string());
        gateway.settle(part.digest()).await;
    }
    let requests = gateway.upstream().counters().total();

    for _ in 0..2 {
        let again = gateway.get(&manifest("library/demo", "1.0")).await;
        assert_eq!((again.header("cache-status"), again.digest().as_str()), ("roadstead; hit", image.digest()));
        let by_digest = gateway.get(&manifest("library/demo", image.digest())).await;
        assert_eq!((by_digest.header("cache-status"), &by_digest.body), ("roadstead; hit", &again.body));
        for part in image.blobs() {
            assert_eq!(gateway.get(&blob("library/demo", part.digest())).await.digest(), part.digest());
        }
    }
    assert_eq!(gateway.upstream().counters().total(), requests, "the second pull makes no upstream request");
}

#[tokio::test]
async fn cached_content_survives_a_restart_without_the_upstream() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(2).layers(&[5_000_000]).form(Form::Docker).build();
    gateway.upstream().push("library/demo", "1.0", &image);
    gateway.get(&manifest("library/demo", "1.0")).await;
    for part in image.blobs() {
        gateway.get(&blob("library/demo", part.digest())).await;
    }
    gateway.restart().await;
    gateway.upstream().stop().await;

    for reference in ["1.0", image.digest()] {
        let answer = gateway.get(&manifest("library/demo", reference)).await;
        assert_eq!((answer.status, answer.digest().as_str()), (StatusCode::OK, image.digest()), "{reference}");
        assert_eq!(answer.header("content-type"), image.manifest().media_type());
        assert_eq!(answer.header("cache-status"), "roadstead; hit");
    }
    for part in image.blobs() {
        assert_eq!(gateway.get(&blob("library/demo", part.digest())).await.digest(), part.digest());
    }
}

#[tokio::test]
async fn an_index_and_its_images_are_served() {
    let gateway = GatewayFixture::start().await;
    let index = Index::of_platforms(3, &[("linux", "amd64"), ("linux", "arm64")], &[1000]);
    gateway.upstream().push("library/multi", "latest", &index);
    let answer = gateway.get(&manifest("library/multi", "latest")).await;
    assert_eq!(answer.digest(), index.digest());
    assert_eq!(answer.header("content-type"), index.manifest().media_type());
    for image in index.images() {
        assert_eq!(gateway.get(&manifest("library/multi", image.digest())).await.digest(), image.digest());
    }
}

#[tokio::test]
async fn head_has_the_headers_of_get_and_downloads_no_blob() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(4).layers(&[70_000]).build();
    gateway.upstream().push("a/b", "x", &image);
    let layer = &image.layers()[0];
    // Without a cached manifest, the gateway sends one request to the upstream.
    let cold = gateway.head(&blob("a/b", layer.digest())).await;
    assert_eq!((cold.status, cold.header("content-length")), (StatusCode::OK, "70000"));
    for _ in 0..2 {
        let head = gateway.head(&manifest("a/b", "x")).await;
        assert_eq!(head.header("content-length"), image.manifest().bytes().len().to_string());
        assert_eq!(head.header("docker-content-digest"), image.digest());
        assert!(head.body.is_empty());
    }
    // The manifest states the size, but only the upstream knows whether the layer still exists.
    assert_eq!(gateway.head(&blob("a/b", layer.digest())).await.header("content-length"), "70000");
    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::BlobHead), counters.blob_gets(layer.digest())), (2, 0));
}

#[tokio::test]
async fn head_of_a_redirected_blob_has_its_size() {
    let redirect = Some(Redirect { status: 307, heads: true });
    let gateway = GatewayFixture::with(vec![Config { redirect, ..Config::default() }], |_| {}).await;
    let image = Image::builder(40).layers(&[70_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let head = gateway.head(&blob("a", layer)).await;
    assert_eq!((head.status, head.header("content-length")), (StatusCode::OK, "70000"));
    assert!(gateway.upstream().counters().bytes_of(layer) <= 1, "one byte is asked for");
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
}

#[tokio::test]
async fn a_matching_etag_is_answered_without_a_download() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(41).layers(&[70_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let has = [("if-none-match", &*format!("\"{layer}\""))];
    let answer = gateway.request(Method::GET, &blob("a", layer), &has).await;
    assert_eq!(answer.status, StatusCode::NOT_MODIFIED);
    assert_eq!(gateway.upstream().counters().blob_gets(layer), 0);
}

#[tokio::test]
async fn ranges_of_uncached_and_stored_blobs_are_served() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(5).layers(&[9_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest().to_owned();
    let whole = image.layers()[0].content().read(0, 9_000_000);

    for round in ["cold", "stored"] {
        for (range, from, to) in [
            ("bytes=0-0", 0, 1),
            ("bytes=4194300-4194309", 4_194_300, 4_194_310),
            ("bytes=8999990-", 8_999_990, 9_000_000),
            ("bytes=-5", 8_999_995, 9_000_000),
        ] {
            let part = gateway.request(Method::GET, &blob("a", &layer), &[("range", range)]).await;
            assert_eq!(part.status, StatusCode::PARTIAL_CONTENT, "{round} {range}");
            assert_eq!(part.header("content-range"), format!("bytes {from}-{}/9000000", to - 1), "{round}");
            assert!(part.body == whole[from..to], "{round} {range}");
        }
        gateway.settle(&layer).await;
    }

    let refused = gateway.request(Method::GET, &blob("a", &layer), &[("range", "bytes=9000000-")]).await;
    assert_eq!((refused.status.as_u16(), refused.code().as_str()), (416, "RANGE_INVALID"));
    assert_eq!(refused.header("content-range"), "bytes */9000000");
    let malformed = gateway.request(Method::GET, &blob("a", &layer), &[("range", "bytes=5-2")]).await;
    assert_eq!(malformed.status.as_u16(), 416);
    let other = [("range", "bytes=0-0"), ("if-range", "\"something else\"")];
    assert_eq!(gateway.request(Method::GET, &blob("a", &layer), &other).await.body.len(), 9_000_000);
    assert_eq!(gateway.upstream().counters().blob_gets(&layer), 1, "many ranges of a cold digest are one download");
}

#[tokio::test]
async fn a_matching_etag_is_answered_with_304() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(6).layers(&[100]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    for (path, digest) in [(manifest("a", "x"), image.digest()), (blob("a", layer), layer)] {
        let weak = format!("\"other\", W/\"{digest}\"");
        for etag in [format!("\"{digest}\""), weak, "*".to_owned()] {
            let answer = gateway.request(Method::GET, &path, &[("if-none-match", &etag)]).await;
            assert_eq!((answer.status.as_u16(), answer.body.len()), (304, 0), "{etag}");
            assert_eq!(answer.header("docker-content-digest"), digest);
        }
        let answer = gateway.request(Method::GET, &path, &[("if-none-match", "\"other\"")]).await;
        assert_eq!(answer.status.as_u16(), 200);
    }
}

#[tokio::test]
async fn invalid_requests_get_oci_errors_without_upstream_requests() {
    let gateway = GatewayFixture::start().await;
    let tag = "x".repeat(129);

    for (method, path, status, code) in [
        (Method::PUT, manifest("a", "x"), 405, "UNSUPPORTED"),
        (Method::POST, "a/blobs/uploads/".to_owned(), 405, "UNSUPPORTED"),
        (Method::PATCH, "a/blobs/uploads/1".to_owned(), 405, "UNSUPPORTED"),
        (Method::DELETE, manifest("a", "x"), 405, "UNSUPPORTED"),
        (Method::GET, manifest("UPPER", "x"), 400, "NAME_INVALID"),
        (Method::GET, manifest("a", &tag), 404, "MANIFEST_UNKNOWN"),
        (Method::GET, manifest("a", ".no-tag"), 404, "MANIFEST_UNKNOWN"),
        (Method::GET, manifest("a", "sha256:12"), 400, "DIGEST_INVALID"),
        (Method::GET, blob("a", "latest"), 400, "DIGEST_INVALID"),
        (Method::GET, "a/nonsense".to_owned(), 404, "UNSUPPORTED"),
        (Method::GET, "a/tags/list?n=x".to_owned(), 400, "PAGINATION_NUMBER_INVALID"),
        (Method::GET, "a/referrers/latest".to_owned(), 400, "DIGEST_INVALID"),
    ] {
        let answer = gateway.request(method.clone(), &path, &[]).await;
        assert_eq!((answer.status.as_u16(), answer.code().as_str()), (status, code), "{method} {path}");
        assert_eq!(answer.header("content-type"), "application/json");
    }

    for (path, code) in [
        ("/v2/virtual_registries/container/9/a/manifests/x", "NAME_UNKNOWN"),
        ("/v2/_catalog", "UNSUPPORTED"),
        ("/somewhere", "UNSUPPORTED"),
    ] {
        let response = gateway.send(Method::GET, &format!("{}{path}", gateway.base()), &[]).await.unwrap();
        assert_eq!(response.status().as_u16(), 404, "{path}");
        assert!(response.text().await.unwrap().contains(code), "{path}");
    }

    assert_eq!(gateway.upstream().counters().total(), 0, "no upstream was asked");
}

#[tokio::test]
async fn missing_content_is_404_and_cached_briefly() {
    let gateway = GatewayFixture::start().await;
    let absent = gateway.get(&manifest("a", "missing")).await;
    assert_eq!((absent.status.as_u16(), absent.code().as_str()), (404, "MANIFEST_UNKNOWN"));
    assert!(absent.message().contains("a:missing"), "{}", absent.message());
    assert_eq!(gateway.get(&blob("a", ABSENT)).await.code(), "BLOB_UNKNOWN");
    let requests = gateway.upstream().counters().total();
    assert_eq!(gateway.get(&manifest("a", "missing")).await.status.as_u16(), 404);
    assert_eq!(gateway.get(&blob("a", ABSENT)).await.status.as_u16(), 404);
    assert_eq!(gateway.upstream().counters().total(), requests);

    let image = Image::builder(7).layers(&[10]).build();
    gateway.upstream().push("a", "missing", &image);
    gateway.clock.advance(std::time::Duration::from_secs(11));
    assert_eq!(gateway.get(&manifest("a", "missing")).await.status.as_u16(), 200);
}

#[tokio::test]
async fn ping_and_probes_are_answered() {
    let gateway = GatewayFixture::start().await;

    for path in ["/v2/", "/v2", "/v2/virtual_registries/container/1/", "/livez", "/readyz"] {
        let response = gateway.send(Method::GET, &format!("{}{path}", gateway.base()), &[]).await.unwrap();
        assert_eq!(response.status().as_u16(), 200, "{path}");
        assert!(response.headers().contains_key("x-request-id"), "{path}");
        assert_eq!(response.headers()["x-content-type-options"], "nosniff", "{path}");
        assert!(
            response.headers()["content-security-policy"].to_str().unwrap().contains("default-src 'none'"),
            "{path}"
        );
    }

    let id = [("x-request-id", "from-the-client")];
    let response = gateway.send(Method::GET, &format!("{}/v2/", gateway.base()), &id).await.unwrap();
    assert_eq!(response.headers()["x-request-id"], "from-the-client");

    gateway.get(&manifest("a", "x")).await;
    let metrics = gateway.metrics().await;
    assert!(metrics.contains("roadstead_pulls_total"), "{metrics}");
    assert!(metrics.contains("roadstead_upstream_requests_total"), "{metrics}");
}

#[tokio::test]
async fn a_lost_or_corrupt_object_is_downloaded_again() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(8).layers(&[9_000_000, 40_000]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.get(&manifest("a", "x")).await;
    for layer in image.layers() {
        gateway.get(&blob("a", layer.digest())).await;
    }

    gateway.stop().await;
    let folder = gateway.folder.path().join("blobs/sha256");
    for entry in std::fs::read_dir(&folder).unwrap() {
        let path = entry.unwrap().path();
        let large = path.metadata().unwrap().len() > 1_000_000;
        if large {
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[10] ^= 1;
            std::fs::write(&path, bytes).unwrap();
        } else if !path.to_string_lossy().ends_with(".sums") {
            std::fs::remove_file(&path).unwrap();
        }
    }
    gateway.start_again().await;

    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    for layer in image.layers() {
        assert_eq!(gateway.get(&blob("a", layer.digest())).await.digest(), layer.digest());
    }

    gateway.restart().await;
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest(), "healed");
    for layer in image.layers() {
        assert_eq!(gateway.get(&blob("a", layer.digest())).await.digest(), layer.digest(), "healed");
    }
}

#[tokio::test]
async fn a_body_continues_from_the_upstream_if_its_object_is_damaged_in_the_middle() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(9).layers(&[13_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    gateway.get(&blob("a", layer)).await;

    gateway.stop().await;
    let (_, hex) = layer.split_once(':').unwrap();
    for entry in std::fs::read_dir(gateway.folder.path().join("blobs/sha256")).unwrap() {
        let path = entry.unwrap().path();
        if path.file_name().unwrap().to_string_lossy().starts_with(hex) && path.extension().unwrap() != "sums" {
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[9_000_000] ^= 1;
            std::fs::write(&path, bytes).unwrap();
        }
    }
    gateway.start_again().await;

    let pulled = gateway.get(&blob("a", layer)).await;
    assert_eq!(
        (pulled.digest().as_str(), pulled.header("cache-status")),
        (layer, "roadstead; hit"),
        "it began as a hit"
    );

    gateway.settle(layer).await;
    gateway.restart().await;
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer, "healed");
}

/// The attacker can write to the object store, and runs another Roadstead there, but has no secret key.
#[tokio::test]
async fn a_forged_layer_is_downloaded_again() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(9).layers(&[9_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    gateway.settle(layer).await;
    let key = gateway.live(layer).await.unwrap().key;

    gateway.stop().await;
    let folder = gateway.folder.path().join("blobs");
    let keys = ChecksumKeys::new(&[66; 32], &[]);
    let attacker = ObjectTier::open_local(&folder, &keys, ObjectTierOptions::local(8 << 20, 1 << 20)).await.unwrap();
    let forged = futures::stream::iter([Ok(vec![b'!'; 9_000_000].into())]).boxed();
    attacker.put(&key, PutBody::verified(forged)).await.unwrap();
    drop(attacker);
    gateway.start_again().await;

    let range = [("range", "bytes=5000000-5000999")];
    let part = gateway.send(Method::GET, &gateway.url(&blob("a", layer)), &range).await.unwrap().bytes().await.unwrap();
    assert!(part.len() == 1000 && part != [b'!'; 1000][..]);
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    let is_replaced = async || gateway.live(layer).await.is_some_and(|live| live.key != key);
    eventually("the layer is stored again", is_replaced).await;
}

#[tokio::test]
async fn head_is_404_after_get_was_404() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(10).layers(&[1_000]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.get(&manifest("a", "x")).await;
    let layer = blob("a", image.layers()[0].digest());
    gateway.upstream().set_faults([Fault::status(404, "BLOB_UNKNOWN").on(Kind::BlobGet)]);
    assert_eq!(gateway.get(&layer).await.status.as_u16(), 404);
    assert_eq!(gateway.head(&layer).await.status.as_u16(), 404);
}

#[tokio::test]
async fn unfinished_requests_are_limited_per_client() {
    let mut gateway = GatewayFixture::start().await;
    gateway.limits.requests_per_client = 2;
    gateway.restart().await;
    let api = ApiFixture::over(gateway).await;
    let gateway = &api.gateway;
    let image = Image::builder(1).layers(&[300_000, 300_001, 300_002]).build();
    gateway.upstream().push("a", "x", &image);
    assert_eq!(gateway.get(&manifest("a", "x")).await.status, 200);
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 100_000 }).on(Kind::BlobGet)]);
    let [first, second, third] = [0, 1, 2].map(|layer| blob("a", image.layers()[layer].digest()));
    let unfinished = [gateway.begin(&first).await, gateway.begin(&second).await];

    let refused = gateway.get(&third).await;
    assert_eq!((refused.status.as_u16(), refused.code().as_str()), (429, "TOOMANYREQUESTS"));
    assert_eq!(refused.header("retry-after"), "5");
    assert_eq!(gateway.get(&manifest("a", "x")).await.status, 200, "memory answers at once");
    for path in ["/jwt/auth", "/api/v1/registries"] {
        let refused = gateway.get_url(&format!("{}{path}", gateway.base())).await;
        assert_eq!(refused.status.as_u16(), 429, "{path} needs memory too");
    }

    let signed_in = [("authorization", "Bearer rst_reader")];
    let account = gateway.request(Method::GET, &manifest("a", "y"), &signed_in).await;
    assert_eq!(account.status, 404, "an account has its own");
    for path in ["/jwt/auth", "/api/v1/registries"] {
        let answer = gateway.request_url(Method::GET, &format!("{}{path}", gateway.base()), &signed_in).await;
        assert_eq!(answer.status, 200, "anonymous clients at its address do not keep a token from {path}");
    }

    gateway.upstream().release();
    for body in unfinished {
        read(body).await.unwrap();
    }
    gateway.upstream().set_faults([]);
    // The layers may still be being stored.
    eventually("the work for them has ended", async || gateway.get(&third).await.status == 200).await;
    let large = gateway.request(Method::GET, &third, &[("x-large", &"x".repeat(8 * 1024))]).await;
    assert_eq!(large.status, 429, "it counts for its headers too");
}
