//! Requests of the distribution API other than plain pulls.

use std::io::ErrorKind;

use reqwest::{Method, StatusCode};
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Config, Effect, Fault, Kind, Redirect};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::gateway::{Answer, GatewayFixture, StoreKind, blob, manifest};

/// A request to virtual registry 1 by an engine that uses the registry's prefix as a mirror.
async fn mirror(gateway: &GatewayFixture, path: &str) -> Answer {
    gateway.get_url(&format!("{}/virtual_registries/container/1/v2/{path}", gateway.base())).await
}

#[tokio::test]
async fn a_manifest_is_not_served_as_a_blob() {
    let mut gateway = GatewayFixture::start().await;
    let index = Index::of_platforms(3, &[("linux", "amd64")], &[1000]);
    gateway.upstream().push("a", "x", &index);
    let child = index.images()[0].digest().to_owned();
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), index.digest());

    // The index refers to its child, which has not been pulled. After a restart only the metadata has that information.
    for round in ["named", "pulled", "recorded"] {
        for digest in [index.digest(), &child] {
            let answer = gateway.get(&blob("a", digest)).await;
            assert_eq!((answer.status, answer.code().as_str()), (StatusCode::NOT_FOUND, "BLOB_UNKNOWN"), "{round}");
            assert_eq!(gateway.head(&blob("a", digest)).await.status, StatusCode::NOT_FOUND, "{round}");
        }
        assert_eq!(gateway.get(&manifest("a", &child)).await.digest(), child);
        gateway.settle(&child).await;
        gateway.settle(index.digest()).await;
        if round == "pulled" {
            gateway.restart().await;
        }
    }

    assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 0);
}

/// containerd sends this request after a lost answer, and stores what it receives.
#[tokio::test]
async fn an_uncached_manifest_is_not_served_as_a_blob() {
    for redirect in [None, Some(Redirect::default())] {
        let gateway = GatewayFixture::with(vec![Config { redirect, ..Config::default() }], |_| {}).await;
        let image = Image::builder(1).layers(&[100]).build();
        gateway.upstream().push("a", "x", &image);
        let path = blob("a", image.digest());
        assert_eq!(gateway.head(&path).await.status, StatusCode::NOT_FOUND);
        assert_eq!(gateway.get(&path).await.code(), "BLOB_UNKNOWN");
        assert_eq!(gateway.get(&manifest("a", image.digest())).await.digest(), image.digest());
        for content in image.blobs() {
            let path = blob("a", content.digest());
            assert_eq!(
                (gateway.head(&path).await.status, gateway.get(&path).await.digest().as_str()),
                (StatusCode::OK, content.digest())
            );
        }
    }
}

#[tokio::test]
async fn a_virtual_registry_can_be_used_as_a_mirror_by_its_prefix() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[1000]).build();
    for tag in ["1", "2", "3"] {
        gateway.upstream().push("library/demo", tag, &image);
    }

    assert_eq!(mirror(&gateway, "").await.status, StatusCode::OK);
    assert_eq!(mirror(&gateway, &manifest("library/demo", "1")).await.digest(), image.digest());
    for part in image.blobs() {
        assert_eq!(mirror(&gateway, &blob("library/demo", part.digest())).await.digest(), part.digest());
    }
    let referrers = mirror(&gateway, &format!("library/demo/referrers/{}", image.digest())).await;
    assert_eq!(referrers.status, StatusCode::OK);

    // The link to the next page also has the prefix.
    let part = mirror(&gateway, "library/demo/tags/list?n=2").await;
    let next = part.header("link").strip_prefix('<').unwrap().split_once('>').unwrap().0.to_owned();
    assert_eq!(next, "/virtual_registries/container/1/v2/library/demo/tags/list?n=2&last=2");
    let rest = gateway.get_url(&format!("{}{next}", gateway.base())).await;
    assert!(String::from_utf8_lossy(&rest.body).contains(r#""tags":["3"]"#));
}

#[tokio::test]
async fn a_mirror_url_with_an_extra_v2_gets_a_hint() {
    let gateway = GatewayFixture::start().await;
    let answer = gateway.get("v2/library/demo/manifests/1").await;
    assert_eq!(answer.status, StatusCode::NOT_FOUND);
    assert!(answer.message().contains("must not contain /v2"), "{}", answer.message());
}

/// The parts of a `multipart/byteranges` body: `Content-Range` and content of each.
fn parts(answer: &Answer) -> Vec<(String, Vec<u8>)> {
    let boundary = answer.header("content-type").strip_prefix("multipart/byteranges; boundary=").unwrap().to_owned();
    let find =
        |bytes: &[u8], pattern: &str| bytes.windows(pattern.len()).position(|window| window == pattern.as_bytes());
    let delimiter = format!("--{boundary}");
    let mut rest = answer.body.strip_prefix(delimiter.as_bytes()).unwrap();
    let mut parts = Vec::new();
    while let Some(part) = rest.strip_prefix(b"\r\n") {
        let head = find(part, "\r\n\r\n").unwrap();
        let (head, body) = part.split_at(head + 4);
        let end = find(body, &format!("\r\n{delimiter}")).unwrap();
        let head = String::from_utf8(head.to_vec()).unwrap();
        let range = head.lines().find_map(|line| line.strip_prefix("Content-Range: ")).unwrap();
        parts.push((range.to_owned(), body[..end].to_vec()));
        rest = &body[end + 2 + delimiter.len()..];
    }
    assert_eq!(rest, b"--\r\n");
    parts
}

#[tokio::test]
async fn several_ranges_get_a_multipart_response() {
    for with_store in [StoreKind::Directory, StoreKind::Signing] {
        let mut gateway = GatewayFixture::start().await.with_store(with_store).await;
        let image = Image::builder(7).layers(&[9_000_000]).build();
        gateway.upstream().push("a", "x", &image);
        let path = blob("a", image.layers()[0].digest());
        let whole = image.layers()[0].content().bytes();
        let ranges = [0..100_usize, 8_999_000..9_000_000, 5_000_000..5_200_000];

        for round in ["cold", "cached", "after a restart"] {
            let header = "bytes=0-99,-1000,5000000-5199999";
            let answer = gateway.request(Method::GET, &path, &[("range", header)]).await;
            assert_eq!(answer.status, StatusCode::PARTIAL_CONTENT, "{round}");
            assert_eq!(answer.header("content-length"), answer.body.len().to_string());
            let expected = ranges
                .clone()
                .map(|part| (format!("bytes {}-{}/9000000", part.start, part.end - 1), whole[part].to_vec()));
            assert!(parts(&answer) == expected, "{round}");
            gateway.settle(image.layers()[0].digest()).await;
            if round == "cached" {
                gateway.restart().await;
            }
        }

        let counters = gateway.upstream().counters();
        assert_eq!((counters.of(Kind::BlobGet), counters.of(Kind::BlobHead)), (1, 0));

        let refused = gateway.request(Method::GET, &path, &[("range", "bytes=0-,0-,0-")]).await;
        assert_eq!((refused.status, refused.code().as_str()), (StatusCode::RANGE_NOT_SATISFIABLE, "RANGE_INVALID"));
        let single_part = gateway.request(Method::GET, &path, &[("range", "bytes=0-9,9000000-")]).await;
        assert_eq!(
            (single_part.header("content-range"), single_part.body.len()),
            ("bytes 0-9/9000000", 10),
            "one part needs no frame"
        );
    }
}

#[tokio::test]
async fn unknown_credentials_do_not_fail_an_anonymous_pull() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[1000]).build();
    gateway.upstream().push("a", "x", &image);
    let docker_hub = "Basic c29tZWJvZHk6cGFzc3dvcmQ=";
    for credentials in ["Bearer QQ==", docker_hub, "Negotiate YIIB", "Bearer eyJhbGciOiJub25lIn0.e30."] {
        let sent = [("authorization", credentials)];
        assert_eq!(gateway.request(Method::GET, &manifest("a", "x"), &sent).await.digest(), image.digest());
        // `docker login` has to receive an error for wrong credentials.
        for api in ["/v2/", "/virtual_registries/container/1/v2/"] {
            let ping = gateway.request_url(Method::GET, &format!("{}{api}", gateway.base()), &sent).await;
            assert_eq!(ping.status, StatusCode::UNAUTHORIZED, "{api} {credentials}");
        }
    }
}

/// Sends a request over HTTP/1.0 and reads until the connection ends. Returns the bytes, and whether the connection was
/// closed cleanly.
async fn over_http_1_0(gateway: &GatewayFixture, path: &str) -> (Vec<u8>, bool) {
    let mut connection = TcpStream::connect(gateway.base().trim_start_matches("http://")).await.unwrap();
    let request = format!("GET /v2/virtual_registries/container/1/{path} HTTP/1.0\r\nHost: cache\r\n\r\n");
    connection.write_all(request.as_bytes()).await.unwrap();
    let mut received = Vec::new();
    match connection.read_to_end(&mut received).await {
        Ok(_) => (received, true),
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::ConnectionReset);
            (received, false)
        }
    }
}

#[tokio::test]
async fn an_interrupted_body_is_reset_over_http_1_0() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(5).layers(&[300_000]).build();
    gateway.upstream().push("a", "x", &image);
    let path = blob("a", image.layers()[0].digest());
    let chunked = Fault::new(Effect::Chunked).on(Kind::BlobGet);
    gateway.upstream().set_faults([chunked.clone(), Fault::new(Effect::Corrupt { at: 299_999 }).on(Kind::BlobGet)]);
    let (_, in_good_order) = over_http_1_0(&gateway, &path).await;
    assert!(!in_good_order, "a body without a length ends with a reset");
    // With a manifest the size is known, so the answer has a `Content-Length` and the client can check it.
    gateway.upstream().set_faults([chunked]);
    gateway.get(&manifest("a", "x")).await;
    let (answer, in_good_order) = over_http_1_0(&gateway, &path).await;
    let head = String::from_utf8_lossy(&answer[..1000]).to_lowercase();
    assert!(in_good_order && head.contains("content-length: 300000"), "{head}");
    assert_eq!(digest_of(&answer[answer.len() - 300_000..]), image.layers()[0].digest());
}

#[tokio::test]
async fn a_blob_response_has_a_location_header() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(5).layers(&[1000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let first = gateway
        .get(&format!("{}?ns={}", blob("a", layer), gateway.upstream().url().trim_start_matches("http://")))
        .await;
    assert_eq!((first.status, first.digest().as_str()), (StatusCode::OK, layer));
    let location = format!("{}{}", gateway.base(), first.header("location"));
    let part = gateway.request_url(Method::GET, &location, &[("range", "bytes=0-9")]).await;
    assert_eq!((part.status, &part.body[..]), (StatusCode::PARTIAL_CONTENT, &first.body[..10]));
}

#[tokio::test]
async fn an_error_contains_the_request_id() {
    let gateway = GatewayFixture::start().await;
    let answer = gateway.request(Method::GET, &manifest("a", "missing"), &[("x-request-id", "ci-4711")]).await;
    assert_eq!(answer.header("x-request-id"), "ci-4711");
    assert!(answer.message().contains("a:missing"), "{}", answer.message());
}
