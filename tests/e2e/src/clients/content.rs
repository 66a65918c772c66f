//! The content of the upstream. The manifests of artifacts are made here, because no installed client can make all of them.

use roadstead_synthetic::content::Content;
use roadstead_testkit::Sandbox;
use serde_json::json;

use crate::support::distribution::{ADDRESS, CONFIG, Distribution, IN_TOTO, digest, index, manifest, with};

/// An index of two platforms and their attestations.
pub const MULTI: &str = "library/multi:1";
/// An image in both families of media types, and an index over an image with other layers.
pub const IMAGES: [&str; 3] = ["library/tiny:1", "library/tiny:docker", MULTI];
pub const NESTED_INDEX: &str = "library/tiny:nested";
pub const WITH_SHA512_LAYER: &str = "library/tiny:sha512";
/// Two files that the ORAS client has pushed.
pub const FILES: &str = "library/artifact:1";

pub const SBOM_TYPE: &str = "application/spdx+json";

const TINY: &str = "library/tiny";

/// Starts the registry with the images and artifacts that the constants of this module name. Also returns the names of
/// the referrers and the signature of `library/tiny:1`.
pub async fn start_registry(sandbox: &Sandbox) -> (Distribution<'_>, [String; 3]) {
    let registry = Distribution::start(sandbox);
    let image = registry.push_image(TINY, &["amd64"]).await;
    // The index moves into another index, and the tag to the plain manifest.
    let inner = registry.push_manifest(TINY, None, &registry.get_json("library/tiny/manifests/1").await).await;
    registry.push_manifest(TINY, Some("nested"), &index(&[inner])).await;
    let plain = registry.get_json(&format!("{TINY}/manifests/{}", digest(&image))).await;
    registry.push_manifest(TINY, Some("1"), &plain).await;

    registry.push_image("library/multi", &["amd64", "arm64"]).await;
    sandbox.run(&format!(
        "skopeo copy -q --src-tls-verify=false --dest-tls-verify=false --format v2s2 docker://{ADDRESS}/{TINY}:1 docker://{ADDRESS}/{TINY}:docker"
    ));
    sandbox.run(&format!(
        "echo 'one file' >one.txt; echo '<another/>' >another.xml; python3 -c \"from oras.client import OrasClient; \
         OrasClient(insecure=True).push(target='{ADDRESS}/{FILES}', files=['one.txt:text/plain', 'another.xml:application/xml'])\""
    ));
    let blob = async |media_type: &str, content: &str| registry.push_blob(TINY, media_type, content).await;
    let empty = blob("application/vnd.oci.empty.v1+json", "{}").await;

    // Referrers, and their list under the fallback tag of registries without the referrers API.
    let subject = json!({ "mediaType": image["mediaType"], "digest": image["digest"], "size": image["size"] });
    let mut referrers = Vec::new();
    for (tag, artifact_type) in [(Some("sbom"), SBOM_TYPE), (None, IN_TOTO)] {
        let keys = json!({ "artifactType": artifact_type, "annotations": { "org.example.note": "made here" } });
        let artifact =
            with(&manifest(&empty, &[blob(artifact_type, artifact_type).await]), json!({ "subject": subject }));
        referrers.push(with(&registry.push_manifest(TINY, tag, &with(&artifact, keys.clone())).await, keys));
    }
    let fallback_tag = digest(&image).replace(':', "-");
    registry.push_manifest(TINY, Some(&fallback_tag), &index(&referrers)).await;

    // A signature as cosign stores it.
    let config =
        blob(CONFIG, r#"{"architecture":"unknown","os":"unknown","rootfs":{"type":"layers","diff_ids":[]}}"#).await;
    let signature = blob("application/vnd.dev.cosign.simplesigning.v1+json", r#"{"critical":{}}"#).await;
    let signature = with(&signature, json!({ "annotations": { "dev.cosignproject.cosign/signature": "MEUCIQ==" } }));
    registry.push_manifest(TINY, Some(&format!("{fallback_tag}.sig")), &manifest(&config, &[signature])).await;

    let content = Content::literal("addressed by another algorithm");
    let layer =
        registry.push_blob_as(TINY, "application/octet-stream", &content.sha512(), content.bytes().into()).await;
    let artifact = with(&manifest(&empty, &[layer]), json!({ "artifactType": "application/octet-stream" }));
    registry.push_manifest(TINY, Some("sha512"), &artifact).await;

    (
        registry,
        ["sbom".to_owned(), fallback_tag.clone(), format!("{fallback_tag}.sig")].map(|tag| format!("{TINY}:{tag}")),
    )
}
