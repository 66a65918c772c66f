//! Pulls without faults.

use reqwest::Method;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::{Form, Image, Manifest};
use roadstead_synthetic::index::Index;
use serde_json::Value;

use crate::registry_fixture::{REPOSITORY, RegistryFixture, blob_path, header, manifest_path};

async fn json(response: reqwest::Response) -> Value {
    serde_json::from_slice(&response.bytes().await.unwrap()).unwrap()
}

async fn error_code(response: reqwest::Response) -> String {
    json(response).await["errors"][0]["code"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_whole_image_is_pulled_and_every_digest_matches() {
    let registry = RegistryFixture::start().await;
    assert_eq!(registry.get("/v2/").await.status(), 200);

    for reference in ["1", registry.image.digest()] {
        let response = registry.get(&manifest_path(reference)).await;
        assert_eq!(response.status(), 200);
        assert_eq!(header(&response, "content-type"), Some(Form::Oci.manifest()));
        assert_eq!(header(&response, "docker-content-digest"), Some(registry.image.digest()));
        assert_eq!(header(&response, "etag"), Some(format!("\"{}\"", registry.image.digest()).as_str()));
        let bytes = response.bytes().await.unwrap();
        assert_eq!(digest_of(&bytes), registry.image.digest());
        let manifest: Value = serde_json::from_slice(&bytes).unwrap();
        assert_eq!(manifest["config"]["digest"], registry.image.id());
        assert_eq!(manifest["layers"].as_array().unwrap().len(), 2);
    }

    for blob in registry.image.blobs() {
        let response = registry.get(&blob_path(blob.digest())).await;
        assert_eq!(response.content_length(), Some(blob.size()));
        assert_eq!(header(&response, "accept-ranges"), Some("bytes"));
        assert_eq!(digest_of(&response.bytes().await.unwrap()), blob.digest());
    }
}

#[tokio::test]
async fn head_has_the_headers_of_get() {
    let registry = RegistryFixture::start().await;
    let size = registry.image.manifest().bytes().len().to_string();
    let manifest = registry.head(&manifest_path("1")).await;
    assert_eq!(header(&manifest, "content-length"), Some(size.as_str()));
    assert_eq!(header(&manifest, "docker-content-digest"), Some(registry.image.digest()));
    let layer = registry.head(&registry.layer_path()).await;
    assert_eq!(header(&layer, "content-length"), Some("100000"));
    assert!(layer.bytes().await.unwrap().is_empty());
    assert_eq!(registry.upstream.counters().bytes(), 0);
}

#[tokio::test]
async fn ranges_are_served() {
    let registry = RegistryFixture::start().await;
    let whole = registry.layer().content().bytes();
    for (range, part) in [("bytes=0-9", 0..10), ("bytes=99990-", 99_990..100_000), ("bytes=-3", 99_997..100_000)] {
        let response =
            registry.request(Method::GET, &registry.layer_path()).header("range", range).send().await.unwrap();
        assert_eq!(response.status(), 206);
        let expected = format!("bytes {}-{}/100000", part.start, part.end - 1);
        assert_eq!(header(&response, "content-range"), Some(expected.as_str()));
        assert_eq!(response.bytes().await.unwrap(), whole[part]);
    }
    for (range, status) in [("bytes=100000-", 416), ("bytes=0-1,4-5", 400)] {
        let response =
            registry.request(Method::GET, &registry.layer_path()).header("range", range).send().await.unwrap();
        assert_eq!(response.status(), status);
    }
    assert_eq!(registry.upstream.counters().ranged(), 5);
    assert_eq!(registry.upstream.counters().bytes_of(registry.layer().digest()), 10 + 10 + 3);
}

#[tokio::test]
async fn missing_content_is_404_with_an_error_code() {
    let registry = RegistryFixture::start().await;
    let missing = digest_of(b"missing");
    for (path, status, code) in [
        (manifest_path("2"), 404, "MANIFEST_UNKNOWN"),
        (manifest_path(&missing), 404, "MANIFEST_UNKNOWN"),
        (blob_path(&missing), 404, "BLOB_UNKNOWN"),
        ("/v2/no/such/manifests/1".to_owned(), 404, "NAME_UNKNOWN"),
        ("/v2/no/such/tags/list".to_owned(), 404, "NAME_UNKNOWN"),
    ] {
        let response = registry.get(&path).await;
        assert_eq!(response.status(), status, "{path}");
        assert_eq!(error_code(response).await, code, "{path}");
    }
    let push = registry.request(Method::POST, "/v2/library/demo/blobs/uploads/").send().await.unwrap();
    assert_eq!(push.status(), 405);
    assert_eq!(registry.get("/elsewhere").await.status(), 404);
}

#[tokio::test]
async fn a_matching_etag_is_answered_with_304() {
    let registry = RegistryFixture::start().await;
    let etag = format!("\"{}\"", registry.image.digest());
    let get_if_none_match =
        |tag: &str| registry.request(Method::GET, &manifest_path("1")).header("if-none-match", tag).send();
    let response = get_if_none_match(&etag).await.unwrap();
    assert_eq!(response.status(), 304);
    assert_eq!(header(&response, "etag"), Some(etag.as_str()));
    assert_eq!(get_if_none_match("\"other\"").await.unwrap().status(), 200);
}

#[tokio::test]
async fn an_index_leads_to_the_image_of_each_platform() {
    let registry = RegistryFixture::start().await;
    let index = Index::of_platforms(5, &[("linux", "amd64"), ("linux", "arm64")], &[10]);
    registry.upstream.push("multi", "1", &index);
    let response = registry.get("/v2/multi/manifests/1").await;
    assert_eq!(header(&response, "content-type"), Some(Form::Oci.index()));
    let entries = json(response).await["manifests"].clone();
    for (entry, image) in entries.as_array().unwrap().iter().zip(index.images()) {
        assert_eq!(entry["platform"]["architecture"], image.platform().1);
        let digest = entry["digest"].as_str().unwrap();
        assert_eq!(digest, image.digest());
        assert_eq!(registry.get(&format!("/v2/multi/manifests/{digest}")).await.status(), 200);
        for blob in image.blobs() {
            assert_eq!(registry.get(&format!("/v2/multi/blobs/{}", blob.digest())).await.status(), 200);
        }
    }
}

#[tokio::test]
async fn tags_are_moved_and_removed() {
    let registry = RegistryFixture::start().await;
    let next = Image::builder(2).form(Form::Docker).build();
    registry.upstream.push(REPOSITORY, "2", &next);
    assert_eq!(header(&registry.head(&manifest_path("2")).await, "content-type"), Some(Form::Docker.manifest()));
    registry.upstream.retag(REPOSITORY, "1", next.digest());
    assert_eq!(header(&registry.head(&manifest_path("1")).await, "docker-content-digest"), Some(next.digest()));
    registry.upstream.remove(REPOSITORY, "1");
    assert_eq!(registry.get(&manifest_path("1")).await.status(), 404);
    registry.upstream.remove(REPOSITORY, registry.layer().digest());
    assert_eq!(registry.get_layer().await.status(), 404);
    registry.upstream.remove(REPOSITORY, next.digest());
    assert_eq!(registry.get(&manifest_path("2")).await.status(), 404);
}

#[tokio::test]
async fn tags_are_listed_page_by_page() {
    let registry = RegistryFixture::start().await;
    for tag in ["2", "3"] {
        registry.upstream.push(REPOSITORY, tag, &registry.image);
    }
    let all = registry.get("/v2/library/demo/tags/list").await;
    assert_eq!(header(&all, "link"), None);
    assert_eq!(json(all).await["tags"], serde_json::json!(["1", "2", "3"]));
    let page = registry.get("/v2/library/demo/tags/list?n=2").await;
    assert_eq!(header(&page, "link"), Some("</v2/library/demo/tags/list?n=2&last=2>; rel=\"next\""));
    assert_eq!(json(page).await["tags"], serde_json::json!(["1", "2"]));
    let rest = registry.get("/v2/library/demo/tags/list?n=2&last=2").await;
    assert_eq!(header(&rest, "link"), None);
    assert_eq!(json(rest).await["tags"], serde_json::json!(["3"]));
}

#[tokio::test]
async fn referrers_are_found_by_their_subject() {
    let registry = RegistryFixture::start().await;
    let artifact = Image::artifact(9, "application/vnd.example.sbom", registry.image.manifest(), 50);
    registry.upstream.push(REPOSITORY, "sbom", &artifact);
    let list = json(registry.get(&format!("/v2/{REPOSITORY}/referrers/{}", registry.image.digest())).await).await;
    assert_eq!(list["manifests"][0]["digest"], artifact.digest());
    assert_eq!(list["manifests"][0]["artifactType"], "application/vnd.example.sbom");
    let none = json(registry.get(&format!("/v2/{REPOSITORY}/referrers/{}", artifact.digest())).await).await;
    assert_eq!(none["manifests"], serde_json::json!([]));
}

#[tokio::test]
async fn a_raw_manifest_is_served_as_it_is() {
    let registry = RegistryFixture::start().await;
    let raw = Manifest::raw("application/example", "not json at all");
    registry.upstream.push("odd", "1", &raw);
    let response = registry.get("/v2/odd/manifests/1").await;
    assert_eq!(header(&response, "content-type"), Some("application/example"));
    assert_eq!(response.bytes().await.unwrap(), "not json at all");
}
