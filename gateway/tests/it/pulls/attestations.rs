//! Docker 29 pulls an image's attestation and its referrers with the image, and fails if it cannot get them.

use std::time::Duration;

use roadstead_synthetic::image::{Image, Manifest};
use roadstead_synthetic::registry::{Fault, Kind};
use serde_json::{Value, json};

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, blob, manifest};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// One platform of an official image.
struct AttestedImage {
    image: Image,
    attestation: Image,
}

impl AttestedImage {
    fn entries(&self, architecture: &str) -> [Value; 2] {
        let entry = |image: &Image, os, architecture| {
            let descriptor = image.manifest().descriptor();
            let platform = json!({ "os": os, "architecture": architecture });
            json!({ "mediaType": descriptor.media_type, "digest": descriptor.digest, "size": descriptor.size, "platform": platform })
        };

        let mut attestation = entry(&self.attestation, "unknown", "unknown");
        attestation["annotations"] = json!({
            "vnd.docker.reference.type": "attestation-manifest",
            "vnd.docker.reference.digest": self.image.digest(),
        });
        [entry(&self.image, "linux", architecture), attestation]
    }

    /// The statuses of the requests that Docker 29 adds to a pull.
    async fn pull_attestation(&self, gateway: &GatewayFixture) -> Vec<u16> {
        let digest = self.attestation.digest();
        let mut paths = vec![manifest("a", digest)];
        paths.extend(self.attestation.blobs().map(|part| blob("a", part.digest())));
        paths.push(manifest("a", &digest.replace(':', "-")));

        let mut statuses = Vec::new();
        for path in paths {
            statuses.push(gateway.get(&path).await.status.as_u16());
        }
        statuses
    }
}

/// Pushes `a:x` for amd64 and arm64.
fn push_official(gateway: &GatewayFixture) -> [AttestedImage; 2] {
    let part = |seed: u64| {
        let image = Image::builder(seed).layers(&[100]).build();
        gateway.upstream().push("a", &format!("part{seed}"), &image);
        image
    };
    let [amd64, arm64] = [1, 3].map(|seed| AttestedImage { image: part(seed), attestation: part(seed + 1) });

    let entries = [amd64.entries("amd64"), arm64.entries("arm64")].concat();
    let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": entries });
    gateway.upstream().push("a", "x", &Manifest::raw(INDEX, index.to_string()));
    [amd64, arm64]
}

/// Warms `a:x`, and returns the last line of its progress.
async fn warm(api: &ApiFixture) -> Value {
    let lines = api.maintainer().post("/api/v1/registries/1/warm_up", json!({ "images": ["a:x"] })).await.body;
    lines.as_array().unwrap().iter().rfind(|line| line["image"] == "a:x").unwrap().clone()
}

async fn restart_in_an_outage(gateway: &mut GatewayFixture) {
    gateway.restart().await;
    gateway.upstream().stop().await;
    gateway.clock.advance(Duration::from_hours(30 * 24));
}

#[tokio::test]
async fn a_warm_up_stores_the_attestations_of_its_platforms_and_their_referrers() {
    let mut api = ApiFixture::open().await;
    let [amd64, arm64] = push_official(&api.gateway);
    let signature = Image::artifact(5, "application/x-bundle", amd64.attestation.manifest(), 50);
    api.gateway.upstream().push("a", "signature", &signature);

    assert_eq!(warm(&api).await["is_complete"], true);
    restart_in_an_outage(&mut api.gateway).await;

    let gateway = &api.gateway;
    assert_eq!(amd64.pull_attestation(gateway).await, [200, 200, 200, 404]);
    assert_eq!(arm64.pull_attestation(gateway).await, [502; 4]);

    let referrers = gateway.get(&format!("a/referrers/{}", amd64.attestation.digest())).await;
    assert!(String::from_utf8_lossy(&referrers.body).contains(signature.digest()), "{referrers:?}");
    assert_eq!(gateway.get(&blob("a", signature.layers()[0].digest())).await.status, 200);
}

#[tokio::test]
async fn a_pull_stores_an_attestation_only_if_the_client_requests_it() {
    let mut gateway = GatewayFixture::start().await.prefetching(4).await;
    let [amd64, arm64] = push_official(&gateway);

    gateway.get(&manifest("a", "x")).await;
    for platform in [&amd64, &arm64] {
        gateway.get(&manifest("a", platform.image.digest())).await;
    }
    assert_eq!(amd64.pull_attestation(&gateway).await, [200, 200, 200, 404]);
    for part in amd64.attestation.blobs() {
        gateway.settle(part.digest()).await;
    }
    restart_in_an_outage(&mut gateway).await;

    assert_eq!(amd64.pull_attestation(&gateway).await, [200, 200, 200, 404]);
    assert_eq!(arm64.pull_attestation(&gateway).await, [502; 4], "what was never fetched does not look absent");
}

#[tokio::test]
async fn another_warm_up_does_not_request_an_attestation_or_its_referrers_again() {
    let api = ApiFixture::open().await;
    push_official(&api.gateway);
    let lookups = || api.gateway.upstream().counters().of(Kind::Referrers);

    warm(&api).await;
    assert_eq!(lookups(), 3, "for the index, the platform and the attestation");

    warm(&api).await;
    assert_eq!(lookups(), 5);
}

#[tokio::test]
async fn a_warm_up_is_incomplete_if_the_attestation_fails_but_not_if_the_upstream_lacks_it() {
    let api = ApiFixture::open().await;
    let [amd64, _] = push_official(&api.gateway);
    let attestation = amd64.attestation.digest();

    api.gateway.upstream().set_faults([Fault::bare_status(403, "blocked").of(attestation)]);
    let failed = warm(&api).await;
    assert!(failed["is_complete"] == false && failed.to_string().contains("its attestation"), "{failed}");

    api.gateway.upstream().set_faults([]);
    api.gateway.upstream().remove("a", attestation);
    api.gateway.clock.advance(Duration::from_mins(1));
    assert_eq!(warm(&api).await["is_complete"], true);
}

#[tokio::test]
async fn a_second_warm_up_completes_the_signatures_of_an_attestation() {
    let mut api = ApiFixture::open().await;
    let [amd64, _] = push_official(&api.gateway);
    let signature = Image::artifact(5, "application/x-bundle", amd64.attestation.manifest(), 50);
    api.gateway.upstream().push("a", "signature", &signature);

    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE").of(signature.digest())]);
    assert_eq!(warm(&api).await["is_complete"], false);
    api.gateway.upstream().set_faults([]);
    api.gateway.clock.advance(Duration::from_mins(1));
    assert_eq!(warm(&api).await["is_complete"], true);

    restart_in_an_outage(&mut api.gateway).await;
    assert_eq!(api.gateway.get(&manifest("a", signature.digest())).await.status, 200);
}
