//! Selects the blobs of a manifest that are worth prefetching. Does no I/O.
//!
//! Only image configurations and image layers are selected: a client that received an image manifest requests these
//! next. An index leads to only one of many manifests, and few clients read attestations, signatures, charts and other
//! artifacts.

use std::collections::HashSet;

use roadstead_proto::image::digest::Digest;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// Maximum number of blobs prefetched per manifest: Docker builds images of at most 127 layers, plus the configuration.
const PREFETCH_BLOBS_PER_MANIFEST_MAX: usize = 128;
/// Maximum number of bytes prefetched per manifest. Images for machine learning have 5 to 15 GiB. A larger one is more
/// likely a dataset, of which a client may need only a part.
const PREFETCH_BYTES_PER_MANIFEST_MAX: u64 = 16 * 1024 * 1024 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PlannedBlob {
    pub(super) digest: Digest,
    /// As stated by the manifest.
    pub(super) size: u64,
}

#[derive(Deserialize)]
struct PlanManifest {
    config: PlanDescriptor,
    layers: Vec<PlanDescriptor>,
}

#[derive(Deserialize)]
struct PlanDescriptor {
    #[serde(rename = "mediaType")]
    media_type: String,
    digest: String,
    size: u64,
    /// External locations of a foreign layer, which clients do not pull from this registry.
    urls: Option<Vec<IgnoredAny>>,
    /// The content itself, embedded in the descriptor.
    data: Option<IgnoredAny>,
}

const CONFIGURATIONS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];
/// Prefixes of the media types of image layers. A compression or encryption suffix may follow. Foreign layers have
/// other prefixes (`…layer.nondistributable…`, `…rootfs.foreign…`).
const LAYERS: [&str; 2] = ["application/vnd.oci.image.layer.v1.tar", "application/vnd.docker.image.rootfs.diff.tar"];

fn essence(media_type: &str) -> &str {
    media_type.split(';').next().unwrap_or_default().trim_end()
}

/// Whether a media type is that of an image's configuration.
pub(crate) fn is_configuration(media_type: &str) -> bool {
    CONFIGURATIONS.contains(&essence(media_type))
}

impl PlanDescriptor {
    fn is_layer(&self) -> bool {
        LAYERS.iter().any(|layer| {
            essence(&self.media_type)
                .strip_prefix(layer)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['+', '.']))
        })
    }

    /// Whether clients pull this blob from the registry.
    fn is_remote(&self) -> bool {
        self.size > 0 && self.data.is_none() && self.urls.as_ref().is_none_or(Vec::is_empty)
    }
}

/// The configuration and the layers of an image, in the order in which clients request them. Empty for any other
/// manifest. Limited in number and bytes: the rest is downloaded when a client requests it.
pub(super) fn plan(manifest: &[u8]) -> Vec<PlannedBlob> {
    let Ok(PlanManifest { config, layers }) = serde_json::from_slice(manifest) else { return Vec::new() };
    // Build attestations use the same config media type as images, so the media types of the layers are checked too.
    if !is_configuration(&config.media_type) || !layers.iter().any(PlanDescriptor::is_layer) {
        return Vec::new();
    }

    let image_layers = layers.iter().filter(|layer| layer.is_layer());
    let remote_blobs = std::iter::once(&config).chain(image_layers).filter(|child| child.is_remote());

    let mut planned = Vec::new();
    let mut seen = HashSet::new();
    let mut bytes = 0u64;
    for child in remote_blobs {
        let Ok(digest) = child.digest.parse::<Digest>() else { continue };
        if !seen.insert(digest) {
            continue;
        }

        bytes = bytes.saturating_add(child.size);
        if planned.len() == PREFETCH_BLOBS_PER_MANIFEST_MAX || bytes > PREFETCH_BYTES_PER_MANIFEST_MAX {
            break;
        }
        planned.push(PlannedBlob { digest, size: child.size });
    }
    planned
}

/// Whether a manifest is that of an image, all of whose layers a client needs.
pub(crate) fn has_image_layers(manifest: &[u8]) -> bool {
    !plan(manifest).is_empty()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    const OCI_CONFIG: &str = CONFIGURATIONS[0];
    const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

    /// A digest that encodes `number`.
    fn digest(number: u64) -> String {
        format!("sha256:{number:064x}")
    }

    fn child(media_type: &str, number: u64) -> Value {
        json!({ "mediaType": media_type, "digest": digest(number), "size": number })
    }

    fn with(mut child: Value, key: &str, value: Value) -> Value {
        child[key] = value;
        child
    }

    fn image(config: Value, layers: &[Value]) -> Vec<u8> {
        json!({ "schemaVersion": 2, "config": config, "layers": layers }).to_string().into_bytes()
    }

    /// The numbers encoded in the planned digests. Checks the sizes as well.
    fn planned(manifest: &[u8]) -> Vec<u64> {
        let plan = plan(manifest);
        for planned in plan.iter() {
            assert_eq!(planned.digest.to_string(), digest(planned.size));
        }
        plan.iter().map(|planned| planned.size).collect()
    }

    #[test]
    fn the_configuration_first_and_the_layers_in_order() {
        for (config, layer) in [
            (OCI_CONFIG, "application/vnd.oci.image.layer.v1.tar"),
            (OCI_CONFIG, "application/vnd.oci.image.layer.v1.tar+zstd"),
            (OCI_CONFIG, "application/vnd.oci.image.layer.v1.tar+gzip+encrypted"),
            (OCI_CONFIG, "application/vnd.oci.image.layer.v1.tar+gzip; charset=binary"),
            (CONFIGURATIONS[1], "application/vnd.docker.image.rootfs.diff.tar.gzip"),
            (CONFIGURATIONS[1], "application/vnd.docker.image.rootfs.diff.tar"),
        ] {
            let manifest =
                image(child(config, 9), &[child(layer, 3), child(layer, 1), child(layer, 3), child(layer, 2)]);
            assert_eq!(planned(&manifest), [9, 3, 1, 2], "{layer}");
        }
    }

    #[test]
    fn foreign_inlined_empty_and_unreadable_ones_are_left_out() {
        let layers = [
            child(OCI_LAYER, 1),
            child("application/vnd.oci.image.layer.nondistributable.v1.tar+gzip", 2),
            child("application/vnd.docker.image.rootfs.foreign.diff.tar.gzip", 3),
            with(child(OCI_LAYER, 4), "urls", json!(["https://elsewhere.example/layer"])),
            with(child(OCI_LAYER, 5), "data", json!("e30=")),
            child(OCI_LAYER, 0),
            with(child(OCI_LAYER, 6), "digest", json!("md5:00")),
            child("application/vnd.in-toto+json", 7),
            with(child(OCI_LAYER, 8), "urls", json!([])),
        ];
        assert_eq!(planned(&image(child(OCI_CONFIG, 9), &layers)), [9, 1, 8]);
        let inlined = with(child(OCI_CONFIG, 9), "data", json!("e30="));
        assert_eq!(planned(&image(inlined, &layers[..1])), [1]);
    }

    #[test]
    fn nothing_of_what_is_no_image() {
        let index =
            json!({ "schemaVersion": 2, "manifests": [child("application/vnd.oci.image.manifest.v1+json", 1)] });
        for (what, manifest) in [
            ("an index", index.to_string().into_bytes()),
            ("an attestation", image(child(OCI_CONFIG, 1), &[child("application/vnd.in-toto+json", 2)])),
            ("an artifact", image(child("application/vnd.oci.empty.v1+json", 2), &[child(OCI_LAYER, 3)])),
            ("a chart", image(child("application/vnd.cncf.helm.config.v1+json", 1), &[child("application/x-tar", 2)])),
            ("an image of nothing", image(child(OCI_CONFIG, 1), &[])),
            (
                "no layer of ours",
                image(child(OCI_CONFIG, 1), &[child("application/vnd.oci.image.layer.v1.tarball", 2)]),
            ),
            ("no manifest", b"[]".to_vec()),
        ] {
            assert_eq!(plan(&manifest), [], "{what}");
        }
    }

    #[test]
    fn what_would_be_too_many_or_too_much_is_left_to_who_asks() {
        let most = PREFETCH_BLOBS_PER_MANIFEST_MAX;
        let layers: Vec<_> = (1..=most as u64 + 7).map(|number| child(OCI_LAYER, number)).collect();
        assert_eq!(planned(&image(child(OCI_CONFIG, 500), &layers)).len(), most);
        let half = PREFETCH_BYTES_PER_MANIFEST_MAX / 2;
        let layers = [child(OCI_LAYER, half), child(OCI_LAYER, half + 1), child(OCI_LAYER, 3)];
        assert_eq!(planned(&image(child(OCI_CONFIG, 1), &layers)), [1, half]);
        let endless = [child(OCI_LAYER, 3), child(OCI_LAYER, u64::MAX)];
        assert_eq!(planned(&image(child(OCI_CONFIG, 1), &endless)), [1, 3]);
    }

    proptest! {
        #[test]
        fn never_panics_and_stays_in_bounds(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(plan(&bytes).len() <= PREFETCH_BLOBS_PER_MANIFEST_MAX);
        }
    }
}
