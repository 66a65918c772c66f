//! Finds out whether a client could run a manifest. Signatures and other attachments need no check or cooldown of their
//! own, so a hostile publisher will try to make an image look like one.
//!
//! Clients parse JSON in different ways: Go accepts keys in any case, and takes the last of two equal keys. So a manifest
//! is exempt only if it has exactly the fields of the OCI specification, each at most once. Anything else may run.
//!
//! [`ManifestKind::Statements`] rests on the declared types of the layers alone, which podman ignores. Such a manifest
//! may still run, so it is exempt only under a cosign tag. The threat model lists this as an accepted limit.

use std::collections::BTreeMap;

use roadstead_proto::image::digest::{Algorithm, Digest};
use roadstead_proto::image::media_type::{OCI_INDEX, OCI_MANIFEST};
use roadstead_proto::policy::{ManifestKind, ManifestTraits};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::listed_manifests::ListedManifests;
use super::manifest::is_statement_type;

/// `{}` in base64. Tools embed the empty descriptor's content like this.
const EMBEDDED_EMPTY_OBJECT: &str = "e30=";

/// The type of the configuration of a signature that cosign attaches as a referrer, unless it uses a Sigstore bundle.
/// That configuration is not empty, but [`cosign_configuration`].
const COSIGN_SIGNATURE: &str = "application/vnd.dev.cosign.artifact.sig.v1+json";

/// The type of the only layer of such a signature.
const COSIGN_PAYLOAD: &str = "application/vnd.dev.cosign.simplesigning.v1+json";

/// Parts of the media types that container engines and Helm unpack, or follow to further content.
const RUNNABLE_TYPES: [&str; 8] = ["vnd.docker.", "vnd.oci.image.", "helm", "wasm", ".tar", "-tar", "gzip", "zstd"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StrictManifest {
    schema_version: u8,
    media_type: Option<String>,
    config: Option<StrictDescriptor>,
    layers: Option<Vec<StrictDescriptor>>,
    manifests: Option<Vec<StrictDescriptor>>,
    subject: Option<StrictDescriptor>,
    #[serde(rename = "artifactType")]
    _artifact_type: Option<String>,
    #[serde(rename = "annotations")]
    _annotations: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StrictDescriptor {
    media_type: String,
    digest: String,
    data: Option<String>,
    #[serde(rename = "size")]
    _size: u64,
    #[serde(rename = "artifactType")]
    _artifact_type: Option<String>,
    #[serde(rename = "annotations")]
    _annotations: Option<BTreeMap<String, String>>,
    #[serde(rename = "platform")]
    _platform: Option<IgnoredAny>,
}

impl StrictDescriptor {
    fn embeds_content(&self) -> bool {
        self.data.as_deref().is_some_and(|data| data != EMBEDDED_EMPTY_OBJECT)
    }

    fn has_runnable_type(&self) -> bool {
        let media_type = self.media_type.to_ascii_lowercase();
        media_type.is_empty() || RUNNABLE_TYPES.iter().any(|part| media_type.contains(part))
    }

    fn is_empty(&self) -> bool {
        let digest = self.digest.parse::<Digest>();
        digest.is_ok_and(|digest| digest == Digest::sha256(b"{}") || digest == Digest::sha256(b""))
    }
}

/// The configuration that cosign writes for a signature with this layer. It has neither a platform nor a command.
fn cosign_configuration(layer: &Digest) -> String {
    const NEVER: &str = r#""created":"0001-01-01T00:00:00Z""#;
    let rootfs = format!(r#"{{"type":"layers","diff_ids":["{layer}"]}}"#);
    format!(r#"{{"architecture":"",{NEVER},"history":[{{{NEVER}}}],"os":"","rootfs":{rootfs},"config":{{}}}}"#)
}

impl StrictManifest {
    /// Whether this is a signature exactly as cosign attaches it. The type of the configuration proves nothing, because
    /// containerd and Docker run the command in a configuration of any type. Its digest proves that it has no command.
    fn is_cosign_signature(&self) -> bool {
        let (Some(config), Some([layer])) = (&self.config, self.layers.as_deref()) else { return false };
        let Ok(layer_digest) = layer.digest.parse::<Digest>() else { return false };

        // Engines heed the type of a configuration only in a manifest that cannot be taken for one of Docker's.
        self.media_type.is_some()
            && config.media_type == COSIGN_SIGNATURE
            && layer.media_type == COSIGN_PAYLOAD
            && config.digest.parse() == Ok(Digest::sha256(cosign_configuration(&layer_digest).as_bytes()))
    }

    fn kind(&self) -> ManifestKind {
        let lists = self.layers.iter().chain(&self.manifests).flatten();
        if self.schema_version != 2 || lists.chain(&self.config).any(StrictDescriptor::embeds_content) {
            return ManifestKind::MayRun;
        }

        let has_type = |expected| self.media_type.as_deref().is_none_or(|stated| stated == expected);
        match (&self.manifests, &self.config) {
            (Some(_), None) if self.layers.is_none() && has_type(OCI_INDEX) => ManifestKind::PureIndex,
            (None, Some(config)) => {
                let layers = self.layers.as_deref().unwrap_or_default();
                let is_inert = (config.is_empty() || self.is_cosign_signature())
                    && !config.has_runnable_type()
                    && !layers.iter().any(StrictDescriptor::has_runnable_type);
                if self.subject.is_some() && is_inert && has_type(OCI_MANIFEST) {
                    ManifestKind::Attachment
                } else if !layers.is_empty() && layers.iter().all(|layer| is_statement_type(&layer.media_type)) {
                    ManifestKind::Statements
                } else {
                    ManifestKind::MayRun
                }
            }
            _ => ManifestKind::MayRun,
        }
    }
}

fn kind(bytes: &[u8]) -> ManifestKind {
    // serde would also read a struct from a JSON array.
    if !bytes.trim_ascii_start().starts_with(b"{") {
        return ManifestKind::MayRun;
    }
    serde_json::from_slice::<StrictManifest>(bytes).map_or(ManifestKind::MayRun, |manifest| manifest.kind())
}

/// Examines the manifest that has this digest and these bytes.
pub fn of(digest: &Digest, bytes: &[u8]) -> ManifestTraits {
    let other_algorithm = match digest.algorithm() {
        Algorithm::Sha256 => Algorithm::Sha512,
        Algorithm::Sha512 => Algorithm::Sha256,
    };
    let listed = ListedManifests::of(bytes);
    ManifestTraits {
        kind: kind(bytes),
        platforms: listed.manifests.iter().map(|entry| entry.digest).collect(),
        inner_indexes: listed.indexes,
        is_truncated: listed.is_truncated,
        alias: Some(Digest::of(other_algorithm, bytes)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const EMPTY: &str = "application/vnd.oci.empty.v1+json";
    const IMAGE_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
    const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
    const SIGNATURE: &str = "application/vnd.dev.cosign.simplesigning.v1+json";

    fn descriptor(media_type: &str, content: &str) -> Value {
        json!({ "mediaType": media_type, "digest": Digest::sha256(content.as_bytes()).to_string(), "size": content.len() })
    }

    fn attachment() -> Value {
        json!({
            "schemaVersion": 2, "mediaType": OCI_MANIFEST, "artifactType": "application/vnd.openvex+json",
            "config": descriptor(EMPTY, "{}"), "layers": [descriptor("application/vnd.openvex+json", "vex")],
            "subject": descriptor(OCI_MANIFEST, "image"), "annotations": { "created": "today" },
        })
    }

    fn with(mut manifest: Value, pointer: &str, key: &str, value: Value) -> Value {
        manifest.pointer_mut(pointer).unwrap()[key] = value;
        manifest
    }

    fn kind_of(manifest: &Value) -> ManifestKind {
        kind(manifest.to_string().as_bytes())
    }

    #[test]
    fn attachments_signatures_and_referrer_lists_are_recognised() {
        let notary = descriptor("application/vnd.cncf.notary.signature", "{}");
        assert_eq!(kind_of(&attachment()), ManifestKind::Attachment);
        assert_eq!(kind_of(&with(attachment(), "", "config", notary)), ManifestKind::Attachment);
        assert_eq!(kind_of(&with(attachment(), "/config", "data", json!("e30="))), ManifestKind::Attachment);

        let (config, layer) = (descriptor(IMAGE_CONFIG, "config"), descriptor(SIGNATURE, "signature"));
        let cosign = json!({ "schemaVersion": 2, "config": config, "layers": [layer] });
        assert_eq!(kind_of(&cosign), ManifestKind::Statements);

        let list = json!({ "schemaVersion": 2, "manifests": [descriptor(OCI_MANIFEST, "signature")] });
        assert_eq!(kind_of(&list), ManifestKind::PureIndex);
        assert_eq!(kind_of(&with(list.clone(), "/manifests/0", "data", json!("eyJ9"))), ManifestKind::MayRun);
        assert_eq!(kind_of(&with(list, "", "layers", json!([]))), ManifestKind::MayRun);
    }

    #[test]
    fn only_the_configuration_that_cosign_writes_makes_a_signature_an_attachment() {
        let layer = descriptor(SIGNATURE, "signature");
        let configuration = cosign_configuration(&Digest::sha256(b"signature"));
        let signature = with(attachment(), "", "config", descriptor(COSIGN_SIGNATURE, &configuration));
        let signature = with(signature, "", "layers", json!([layer]));
        assert_eq!(kind_of(&signature), ManifestKind::Attachment);

        let with_command = configuration.replace(r#""config":{}"#, r#""config":{"Cmd":["sh"]}"#);
        for (key, value) in [
            ("config", descriptor(COSIGN_SIGNATURE, &with_command)),
            ("layers", json!([descriptor(SIGNATURE, "another layer")])),
            ("layers", json!([descriptor("application/octet-stream", "signature")])),
            ("layers", json!([layer, layer])),
            ("mediaType", Value::Null),
        ] {
            let forged = with(signature.clone(), "", key, value);
            assert_ne!(kind_of(&forged), ManifestKind::Attachment, "{forged}");
        }
    }

    #[test]
    fn an_attachment_with_any_part_of_an_image_may_run() {
        for (pointer, key, value) in [
            ("", "subject", Value::Null),
            ("", "config", descriptor(IMAGE_CONFIG, "{}")),
            ("", "config", descriptor(EMPTY, r#"{"rootfs":{}}"#)),
            ("", "layers", json!([descriptor(LAYER, "files")])),
            ("", "layers", json!([descriptor(OCI_MANIFEST, "image")])),
            ("", "Layers", json!([descriptor(LAYER, "files")])),
            ("", "manifests", json!([])),
            ("", "mediaType", json!("application/vnd.docker.distribution.manifest.v2+json")),
            ("", "schemaVersion", json!(1)),
            ("/layers/0", "mediatype", json!(LAYER)),
            ("/layers/0", "urls", json!(["https://example.com/layer"])),
            ("/config", "data", json!("eyJyb290ZnMiOnt9fQ==")),
        ] {
            let manifest = with(attachment(), pointer, key, value);
            assert_eq!(kind_of(&manifest), ManifestKind::MayRun, "{manifest}");
        }
    }

    #[test]
    fn what_cannot_be_parsed_strictly_may_run() {
        let text = attachment().to_string();
        let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
        for extra in [r#""layers":[]"#.to_owned(), r#""\u006cayers":[]"#.to_owned(), format!(r#""x":{deep}"#)] {
            let odd = format!("{{{extra},{}", &text[1..]);
            assert_eq!(kind(odd.as_bytes()), ManifestKind::MayRun, "{extra}");
        }
        assert_eq!(kind(format!("{text}{{}}").as_bytes()), ManifestKind::MayRun);
    }
}
