//! Parses manifests: their type and their children. Pure functions that never change the bytes.

use roadstead_proto::cache::entry::{ContentKind, Descriptor};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::{self, MediaType};
use roadstead_proto::limits::DESCRIPTORS_PER_MANIFEST;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::listed_manifests::ListedManifests;
use crate::bounded_list::BoundedList;

/// The maximum number of descriptors that are parsed from one list in a manifest. A 4 MiB manifest could contain
/// 40,000.
const MANIFEST_DESCRIPTORS_MAX: usize = 4096;

/// The most blobs of one manifest that the metadata records. Each takes two rows, and images have at most 127 layers.
const RECORDED_BLOBS_MAX: usize = 500;

/// The fields of OCI and Docker manifests and indexes that the cache needs. Lists may be `null`, since Go writes empty
/// ones so.
#[derive(Deserialize, Default)]
#[serde(default)]
struct ManifestOutline<'a> {
    #[serde(rename = "mediaType")]
    media_type: Option<String>,
    #[serde(borrow)]
    config: Option<&'a RawValue>,
    #[serde(borrow)]
    layers: Option<JsonList<'a>>,
    #[serde(borrow)]
    manifests: Option<JsonList<'a>>,
    #[serde(borrow)]
    blobs: Option<JsonList<'a>>,
    subject: Option<IgnoredAny>,
}

/// The elements are left unparsed, so that one invalid element does not make the others unreadable.
type JsonList<'a> = BoundedList<&'a RawValue, MANIFEST_DESCRIPTORS_MAX>;

#[derive(Deserialize)]
struct ChildDescriptor {
    #[serde(rename = "mediaType", default)]
    media_type: String,
    digest: String,
    size: u64,
}

fn parse_descriptor(text: &RawValue, kind: ContentKind) -> Option<Descriptor> {
    let child: ChildDescriptor = serde_json::from_str(text.get()).ok()?;
    let digest = child.digest.parse().ok()?;
    let media_type = child.media_type.parse().unwrap_or_else(|_| MediaType::octet_stream());
    Some(Descriptor { digest, size: child.size, media_type, kind })
}

/// Returns the descriptors of the manifests and then of the blobs that a manifest refers to, for the metadata store. Invalid
/// descriptors are skipped. At most [`DESCRIPTORS_PER_MANIFEST`] are returned, of which at most half are blobs. Content
/// beyond these limits can still be pulled, but the cache does not know in advance which upstream has it.
pub fn children(bytes: &[u8]) -> Vec<Descriptor> {
    let outline = ManifestOutline::of(bytes);
    let BoundedList(layers) = outline.layers.unwrap_or_default();
    let BoundedList(other_blobs) = outline.blobs.unwrap_or_default();

    let manifests = ListedManifests::of(bytes).manifests.into_iter();
    let blobs = outline.config.into_iter().chain(layers).chain(other_blobs);
    let blobs = blobs.filter_map(|child| parse_descriptor(child, ContentKind::Blob));
    manifests.chain(blobs.take(RECORDED_BLOBS_MAX)).take(DESCRIPTORS_PER_MANIFEST).collect()
}

/// The blobs that clients download from the registry for an image or artifact. Foreign layers (with `urls`) are left
/// out. Blobs whose data is embedded in the manifest are included, because some clients download them anyway.
pub fn remote_blobs(bytes: &[u8]) -> Vec<Descriptor> {
    #[derive(Deserialize)]
    struct Source {
        urls: Option<Vec<IgnoredAny>>,
    }

    let is_remote = |child: &RawValue| {
        serde_json::from_str::<Source>(child.get()).is_ok_and(|Source { urls }| urls.is_none_or(|urls| urls.is_empty()))
    };

    let outline = ManifestOutline::of(bytes);
    let lists = [outline.layers, outline.blobs].into_iter().flatten();
    let blobs = outline.config.into_iter().chain(lists.flat_map(|list| list.0));
    blobs.filter(|child| is_remote(child)).filter_map(|child| parse_descriptor(child, ContentKind::Blob)).collect()
}

/// An entry of an index: an image, or a further index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexEntry {
    pub digest: Digest,
    pub platform: Option<EntryPlatform>,
    /// If the entry is an attestation, the digest of the entry that it describes.
    pub subject: Option<Digest>,
}

/// The platform that an index states for an entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct EntryPlatform {
    pub os: String,
    pub architecture: String,
    pub variant: Option<String>,
}

/// The entries of an index. Empty for the manifest of a single image.
pub fn index_entries(bytes: &[u8]) -> Vec<IndexEntry> {
    #[derive(Deserialize)]
    struct Entry {
        digest: String,
        platform: Option<EntryPlatform>,
    }

    #[derive(Deserialize)]
    struct Attestation {
        annotations: Annotations,
    }

    #[derive(Deserialize)]
    struct Annotations {
        #[serde(rename = "vnd.docker.reference.digest", alias = "io.containerd.manifest.subject")]
        subject: String,
    }

    let outline = ManifestOutline::of(bytes);
    let entries = outline.manifests.unwrap_or_default().0;
    entries
        .into_iter()
        .filter_map(|entry| {
            let Entry { digest, platform } = serde_json::from_str(entry.get()).ok()?;
            let platform = platform.filter(|platform| *platform != EntryPlatform::default());
            let attestation = serde_json::from_str::<Attestation>(entry.get()).ok();
            let subject = attestation.and_then(|attestation| attestation.annotations.subject.parse().ok());
            Some(IndexEntry { digest: digest.parse().ok()?, platform, subject })
        })
        .collect()
}

/// Prefixes of the media types of layers that describe another image: signatures, attestations and bills of materials.
const STATEMENT_TYPES: [&str; 10] = [
    "application/cose",
    "application/jose",
    "application/spdx",
    "application/vnd.cyclonedx",
    "application/vnd.dev.cosign.",
    "application/vnd.dev.sigstore.",
    "application/vnd.dsse.",
    "application/vnd.in-toto",
    "application/vnd.syft",
    "text/spdx",
];

pub(super) fn is_statement_type(media_type: &str) -> bool {
    STATEMENT_TYPES.iter().any(|start| media_type.starts_with(start))
}

impl<'a> ManifestOutline<'a> {
    /// The outline is empty if `bytes` cannot be parsed.
    fn of(bytes: &'a [u8]) -> Self {
        serde_json::from_slice(bytes).unwrap_or_default()
    }

    fn is_statement(&self) -> bool {
        let has_statement_type = |layer: &&RawValue| {
            let layer = parse_descriptor(layer, ContentKind::Blob);
            layer.is_some_and(|layer| is_statement_type(layer.media_type.as_str()))
        };
        let layers = self.layers.as_ref().map_or(&[][..], |layers| &layers.0);
        self.manifests.is_none() && !layers.is_empty() && layers.iter().all(has_statement_type)
    }
}

/// Whether the manifest describes a single image or another artifact, such as a Helm chart. False for an index, and for
/// signatures, attestations and other referrers, which clients download in addition to an image.
pub fn is_image(bytes: &[u8]) -> bool {
    let outline = ManifestOutline::of(bytes);
    outline.manifests.is_none() && outline.subject.is_none() && !outline.is_statement()
}

/// Records which of the typical manifest fields are present in a JSON object, whatever their values are.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Shape<'a> {
    #[serde(borrow)]
    schema_version: Option<&'a RawValue>,
    media_type: Option<IgnoredAny>,
    config: Option<IgnoredAny>,
    layers: Option<IgnoredAny>,
    manifests: Option<IgnoredAny>,
    fs_layers: Option<IgnoredAny>,
    blobs: Option<IgnoredAny>,
    signatures: Option<IgnoredAny>,
}

impl<'a> Shape<'a> {
    fn of(bytes: &'a [u8]) -> Option<Self> {
        // The check for `{` is needed because serde would also deserialise the struct from a JSON array.
        if !bytes.trim_ascii_start().starts_with(b"{") {
            return None;
        }
        serde_json::from_slice(bytes).ok()
    }

    fn version(&self) -> Option<u64> {
        self.schema_version?.get().parse().ok()
    }

    fn has_list(&self) -> bool {
        [self.layers, self.manifests, self.fs_layers, self.blobs].iter().any(Option::is_some)
    }
}

/// Whether the bytes look like a manifest or index of any type. They must be a JSON object with a schema version, a
/// media type, a config or a list such as `layers`. Valid JSON alone is not enough, because proxies send JSON errors.
pub fn is_document(bytes: &[u8]) -> bool {
    Shape::of(bytes).is_some_and(|shape| {
        shape.schema_version.is_some() || shape.media_type.is_some() || shape.config.is_some() || shape.has_list()
    })
}

/// Whether a blob is a manifest or index. An image configuration is a JSON object too, but has no schema version.
pub fn is_manifest(blob: &[u8]) -> bool {
    Shape::of(blob).is_some_and(|shape| shape.version().is_some() && shape.has_list())
}

/// Whether the bytes are a signed manifest of Docker's schema 1, which contains its own `signatures`.
pub fn is_signed_schema_1(bytes: &[u8]) -> bool {
    Shape::of(bytes).is_some_and(|shape| shape.version() == Some(1) && shape.signatures.is_some())
}

/// The media type of a manifest that an upstream sent without one: as stated in the manifest, otherwise derived from
/// its fields.
pub fn media_type(bytes: &[u8]) -> MediaType {
    let outline = ManifestOutline::of(bytes);
    let stated = outline.media_type.and_then(|text| text.parse().ok());

    let is_index = outline.manifests.is_some_and(|BoundedList(entries)| !entries.is_empty());
    let derived = if is_index {
        media_type::OCI_INDEX.parse().ok()
    } else if outline.config.is_some() {
        media_type::OCI_MANIFEST.parse().ok()
    } else {
        None
    };

    stated.or(derived).unwrap_or_else(MediaType::octet_stream)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DIGEST: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    #[test]
    fn indexes_signatures_and_attestations_are_not_images() {
        let with_layer = |kind| format!(r#"{{"layers":[{{"mediaType":"{kind}","digest":"{DIGEST}","size":1}}]}}"#);
        for (manifest, expected) in [
            (with_layer("application/vnd.oci.image.layer.v1.tar+gzip"), true),
            (with_layer("application/vnd.cncf.helm.chart.content.v1.tar+gzip"), true),
            (r#"{"layers":[],"subject":null}"#.to_owned(), true),
            (with_layer("application/vnd.in-toto+json"), false),
            (with_layer("application/vnd.dev.cosign.simplesigning.v1+json"), false),
            (r#"{"layers":[],"subject":{}}"#.to_owned(), false),
            (r#"{"manifests":[]}"#.to_owned(), false),
        ] {
            assert_eq!(is_image(manifest.as_bytes()), expected, "{manifest}");
        }
    }

    #[test]
    fn children_of_a_manifest_and_of_an_index() {
        let manifest = format!(
            r#"{{"config":{{"mediaType":"a/b","digest":"{DIGEST}","size":1}},"layers":[{{"digest":"{DIGEST}","size":2}}]}}"#
        );
        let kinds: Vec<_> = children(manifest.as_bytes()).iter().map(|child| (child.kind, child.size)).collect();
        assert_eq!(kinds, [(ContentKind::Blob, 1), (ContentKind::Blob, 2)]);
        let index = format!(r#"{{"manifests":[{{"mediaType":"m/n","digest":"{DIGEST}","size":3,"platform":{{}}}}]}}"#);
        assert_eq!(children(index.as_bytes())[0].kind, ContentKind::Manifest);
        assert_eq!(media_type(index.as_bytes()).as_str(), media_type::OCI_INDEX);
        assert_eq!(media_type(manifest.as_bytes()).as_str(), media_type::OCI_MANIFEST);
        assert_eq!(media_type(br#"{"mediaType":"x/y"}"#).as_str(), "x/y");
        assert_eq!(media_type(b"no json").as_str(), media_type::OCTET_STREAM);
    }

    #[test]
    fn invalid_children_are_left_out() {
        let manifest = format!(r#"{{"layers":[{{"digest":"md5:00","size":1}},{{"digest":"{DIGEST}","size":2}}]}}"#);
        assert_eq!(children(manifest.as_bytes()).len(), 1);
        let odd = format!(
            r#"{{"manifests":null,"layers":[{{"digest":"{DIGEST}","size":-1}},7,null,{{}},{{"digest":"{DIGEST}","size":2}}]}}"#
        );
        assert_eq!(children(odd.as_bytes()).len(), 1);
        for text in ["", "[]", "{", r#"{"layers":7}"#, r#"{"layers":[{"digest":"x","size":-1}]}"#] {
            assert!(children(text.as_bytes()).is_empty(), "{text}");
        }
    }

    #[test]
    fn the_platforms_of_an_index_and_the_blobs_of_an_image() {
        let index = format!(
            r#"{{"manifests":[{{"digest":"{DIGEST}","size":1,"platform":{{"os":"linux","architecture":"arm","variant":"v7"}}}},{{"digest":"{DIGEST}","size":1}}]}}"#
        );
        let platforms: Vec<_> = index_entries(index.as_bytes()).into_iter().map(|entry| entry.platform).collect();
        let arm = EntryPlatform { os: "linux".into(), architecture: "arm".into(), variant: Some("v7".into()) };
        assert_eq!(platforms, [Some(arm), None]);
        let image = format!(
            r#"{{"config":{{"digest":"{DIGEST}","size":1}},"layers":[{{"digest":"{DIGEST}","size":2,"urls":["http://x"]}},{{"digest":"{DIGEST}","size":3,"urls":[]}},{{"digest":"{DIGEST}","size":4,"data":"e30="}}]}}"#
        );
        assert!(index_entries(image.as_bytes()).is_empty());
        assert_eq!(remote_blobs(image.as_bytes()).iter().map(|blob| blob.size).collect::<Vec<_>>(), [1, 3, 4]);
    }

    #[test]
    fn signed_schema_1_manifests_are_recognised() {
        for (text, expected) in [
            (r#"{"schemaVersion":1,"fsLayers":[],"signatures":[{"protected":"e30"}]}"#, true),
            (r#"{"schemaVersion":1,"fsLayers":[]}"#, false),
            (r#"{"schemaVersion":2,"signatures":[]}"#, false),
            ("no json", false),
        ] {
            assert_eq!(is_signed_schema_1(text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn manifests_are_distinguished_from_configurations() {
        for (text, expected) in [
            (r#"{"schemaVersion":2,"config":{},"layers":[]}"#, true),
            (r#" {"manifests":[],"schemaVersion":2}"#, true),
            (r#"{"architecture":"amd64","config":{},"rootfs":{"type":"layers"}}"#, false),
            (r#"{"schemaVersion":2,"reports":[]}"#, false),
            (r#"[{"schemaVersion":2,"layers":[]}]"#, false),
            ("", false),
        ] {
            assert_eq!(is_manifest(text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn web_pages_and_errors_are_no_manifests() {
        for text in ["{\"layers\":[]}", "{\"mediaType\":\"x/y\"}", " {\"schemaVersion\":1,\"fsLayers\":[]}\n"] {
            assert!(is_document(text.as_bytes()), "{text}");
        }
        for text in [
            "",
            "{}",
            "{\"errors\":[{\"code\":\"UNKNOWN\"}]}",
            "<!doctype html>",
            "[]",
            "7",
            "{",
            "{}x",
            "\u{1f}\u{8b}{}",
        ] {
            assert!(!is_document(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn long_lists_are_truncated_without_parsing_the_rest() {
        let many =
            format!(r#"{{"layers":[{}]}}"#, vec![format!(r#"{{"digest":"{DIGEST}","size":2}}"#); 5000].join(","));
        assert_eq!(children(many.as_bytes()).len(), RECORDED_BLOBS_MAX);
        assert_eq!(remote_blobs(many.as_bytes()).len(), MANIFEST_DESCRIPTORS_MAX);
        let deep = format!(r#"{{"layers":{}}}"#, "[".repeat(1_000_000));
        assert!(children(deep.as_bytes()).is_empty());
        let nothing = format!(r#"{{"layers":[0{}]}}"#, ",0".repeat(1_000_000));
        assert!(children(nothing.as_bytes()).is_empty());
    }

    /// A child as JSON text, with the byte of its digest and its size, or `None` if it is invalid.
    fn child() -> impl Strategy<Value = (String, Option<(u8, u64)>)> {
        let valid =
            (any::<u8>(), any::<u64>(), "(,\"annotations\":\\{\"digest\":\"x\"\\}|,\"size2\":-1)?", any::<bool>())
                .prop_map(|(byte, size, more, swapped)| {
                    let digest = format!(r#""digest":"{}""#, Digest::Sha256([byte; 32]));
                    let size_text = format!(r#""size":{size}"#);
                    let (one, other) = if swapped { (size_text, digest) } else { (digest, size_text) };
                    (format!("{{{one} , {other}{more}}}"), Some((byte, size)))
                });
        let invalid = prop::sample::select(vec![
            "null",
            "7",
            "{}",
            "[]",
            r#""sha256:00""#,
            r#"{"digest":"md5:00","size":1}"#,
            r#"{"size":1}"#,
            r#"{"digest":"sha256:00","size":1}"#,
            r#"{"digest":7,"size":1}"#,
        ]);
        prop_oneof![3 => valid, 1 => invalid.prop_map(|text| (text.to_owned(), None))]
    }

    proptest! {
        /// Every valid child is found, whatever other elements and fields there are.
        #[test]
        fn every_valid_child_is_found(
            config in prop::option::of(child()),
            layers in prop::collection::vec(child(), 0..5),
            manifests in prop::collection::vec(child(), 0..5),
            other_fields in "(,\"later\":\\[\\{\\}\\]|,\"subject\":null|,\"blobs\":null)?",
        ) {
            let list = |children: &[(String, Option<(u8, u64)>)]| {
                children.iter().map(|(text, _)| text.clone()).collect::<Vec<_>>().join(",")
            };
            let of_config = config.as_ref().map_or("null", |(text, _)| text);
            let text = format!(
                r#"{{"config":{of_config},"layers":[{}],"manifests":[{}]{other_fields}}}"#, list(&layers), list(&manifests),
            );
            let expected: Vec<(u8, u64)> =
                manifests.into_iter().chain(config).chain(layers).filter_map(|(_, expected)| expected).collect();
            let found: Vec<(u8, u64)> =
                children(text.as_bytes()).iter().map(|child| (child.digest.hash()[0], child.size)).collect();
            prop_assert_eq!(found, expected, "{}", text);
        }

        /// A damaged manifest is invalid, or has no more children than before.
        #[test]
        fn a_damaged_manifest_has_no_additional_children(layers in prop::collection::vec(child(), 1..5), at: prop::sample::Index, byte: u8) {
            let text = format!(r#"{{"layers":[{}]}}"#, layers.iter().map(|(text, _)| text.clone()).collect::<Vec<_>>().join(","));
            let mut bytes = text.into_bytes();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            prop_assert!(children(&bytes).len() <= layers.len());
            media_type(&bytes);
        }

        #[test]
        fn never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            children(&bytes);
            media_type(&bytes);
        }
    }
}
