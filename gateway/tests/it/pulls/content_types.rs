//! All kinds of content are served unchanged: nested indexes, attestations, signatures under tags, artifacts, SHA-512.

use reqwest::StatusCode;
use roadstead_synthetic::image::{Image, Manifest};
use roadstead_synthetic::registry::Kind;

use crate::support::gateway::{GatewayFixture, blob, manifest};

const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

fn index_of(entries: &[(&Manifest, &str)]) -> Manifest {
    let entries: Vec<String> = entries
        .iter()
        .map(|(manifest, rest)| {
            let of = manifest.descriptor();
            format!(r#"{{"mediaType":"{}","digest":"{}","size":{}{rest}}}"#, of.media_type, of.digest, of.size)
        })
        .collect();
    // Unusual spaces and order: the gateway must not serialize the manifest again.
    Manifest::raw(OCI_INDEX, format!("{{ \"manifests\": [ {} ],\n  \"schemaVersion\":2 }}\n", entries.join(" , ")))
}

#[tokio::test]
async fn a_nested_index_with_attestations_is_served() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[1000]).build();
    let attestation = Image::builder(2).layers(&[500]).platform("unknown", "unknown").build();
    let inner = index_of(&[
        (image.manifest(), r#","platform":{"os":"linux","architecture":"amd64"}"#),
        (
            attestation.manifest(),
            r#","platform":{"os":"unknown","architecture":"unknown"},"annotations":{"vnd.docker.reference.type":"attestation-manifest"}"#,
        ),
    ]);
    let outer = index_of(&[(&inner, "")]);
    for pushed in [&image, &attestation] {
        gateway.upstream().push("a", "parts", pushed);
    }
    gateway.upstream().push("a", "inner", &inner);
    gateway.upstream().push("a", "outer", &outer);

    let top = gateway.get(&manifest("a", "outer")).await;
    assert_eq!((&top.body, top.header("content-type")), (outer.bytes(), OCI_INDEX));
    let middle = gateway.get(&manifest("a", inner.digest())).await;
    assert_eq!((&middle.body, middle.header("content-type")), (inner.bytes(), OCI_INDEX));
    for pushed in [&image, &attestation] {
        assert_eq!(&gateway.get(&manifest("a", pushed.digest())).await.body, pushed.manifest().bytes());
        for part in pushed.blobs() {
            assert_eq!(gateway.get(&blob("a", part.digest())).await.digest(), part.digest());
        }
    }
}

#[tokio::test]
async fn signatures_and_artifacts_are_served() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(3).layers(&[10]).build();
    let signature = Image::builder(4).layers(&[20]).build();
    let artifact = Image::artifact(5, "application/vnd.example.config", image.manifest(), 0);
    let tag = format!("{}.sig", image.digest().replace(':', "-"));
    gateway.upstream().push("a", &tag, &signature);
    gateway.upstream().push("a", "artifact", &artifact);
    assert_eq!(&gateway.get(&manifest("a", &tag)).await.body, signature.manifest().bytes());
    let answer = gateway.get(&manifest("a", "artifact")).await;
    assert_eq!((&answer.body, answer.header("content-type")), (artifact.manifest().bytes(), OCI_MANIFEST));
    // An empty blob is served like any other.
    let empty = gateway.get(&blob("a", artifact.layers()[0].digest())).await;
    assert_eq!((empty.status, empty.header("content-length"), empty.body.len()), (StatusCode::OK, "0", 0));
}

#[tokio::test]
async fn content_with_sha512_digests_is_served() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(6).layers(&[5_000_000, 10]).sha512().build();
    assert!(image.digest().starts_with("sha512:"));
    gateway.upstream().push("a", "1", &image);

    for round in ["cold", "warm", "after a restart"] {
        for reference in ["1", image.digest()] {
            let answer = gateway.get(&manifest("a", reference)).await;
            assert_eq!(
                (answer.status, &answer.body),
                (StatusCode::OK, image.manifest().bytes()),
                "{round} {reference}"
            );
            assert_eq!(answer.header("docker-content-digest"), image.digest(), "{round} {reference}");
            assert_eq!(answer.header("etag"), format!("\"{}\"", image.digest()), "{round} {reference}");
        }

        for part in image.blobs() {
            let answer = gateway.get(&blob("a", part.digest())).await;
            assert_eq!((answer.status, answer.header("docker-content-digest")), (StatusCode::OK, part.digest()));
            assert!(answer.body == part.content().bytes(), "{round}");
            gateway.settle(part.digest()).await;
        }

        if round == "warm" {
            gateway.restart().await;
        }
    }

    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::ManifestGet), counters.of(Kind::BlobGet)), (1, 3));

    // A revalidation compares the digest that the upstream uses.
    gateway.clock.advance(std::time::Duration::from_secs(25 * 3600));
    let answer = gateway.get(&manifest("a", "1")).await;
    assert_eq!(answer.header("cache-status"), "roadstead; fwd=stale; fwd-status=200; detail=revalidated");
}
