//! A hostile publisher disguises an image as an attachment, which needs no check. Whatever Roadstead exempts when it is
//! requested by digest, neither containerd nor podman may be able to run it. That does not hold under a cosign tag,
//! which the threat model lists as an accepted limit.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use roadstead_proto::image::media_type::DOCKER_MANIFEST;
use roadstead_synthetic::content::{Content, digest_of};
use roadstead_synthetic::image::{Blob, Manifest};
use roadstead_synthetic::index::Bundle;
use roadstead_synthetic::registry::{Config, Upstream};
use roadstead_testkit::{Sandbox, http_client};
use serde_json::{Value, json};

use crate::support::distribution::{ACCEPT, CONFIG, INDEX, MANIFEST, index, manifest, with};
use crate::support::engines::start_containerd;
use crate::support::{ADMIN_TOKEN_FILE, GATEWAY, PREFIX, REGISTRY_URL};

/// Its digests need a check that no worker runs, so only exempt manifests are served.
const GUARDED: &str = "vendor/guarded";
/// It has the same manifests, and no rule.
const OPEN: &str = "vendor/open";

const EMPTY: &str = "application/vnd.oci.empty.v1+json";
const NOTARY: &str = "application/vnd.cncf.notary.signature";
const COSIGN: &str = "application/vnd.dev.cosign.artifact.sig.v1+json";
const TAR: &str = "application/vnd.oci.image.layer.v1.tar";
const SIGNATURE: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
const LAYER_TYPES: [&str; 4] =
    [TAR, "application/vnd.docker.image.rootfs.diff.tar", SIGNATURE, "application/octet-stream"];

/// Each refusal waits several seconds for the check that it has queued, so many requests have to overlap.
const CONCURRENT_PROBES: usize = 200;

#[derive(Debug, Clone, Copy)]
enum Engine {
    Containerd,
    Podman,
}

impl Engine {
    const ALL: [Self; 2] = [Self::Containerd, Self::Podman];

    /// Pulls a manifest by digest and runs it. The command is explicit, because an empty configuration names none.
    /// Returns the engine's output if no container has run.
    fn run(self, sandbox: &Sandbox, repository: &str, manifest: &Manifest) -> Result<(), String> {
        let name = format!("{PREFIX}/{repository}@{}", manifest.digest());
        let container = manifest.digest().replace(':', "-");
        let start = match self {
            // containerd keeps an image that it has failed to unpack, so the run is attempted in any case.
            Self::Containerd => {
                format!("ctr images pull --plain-http {name} >/dev/null || true; ctr run --rm {name} {container}")
            }
            Self::Podman => format!("podman run -q --rm --network none --tls-verify=false --pull always {name}"),
        };

        let ended = sandbox.output(&format!("{start} /bin/busybox echo running"));
        if ended.printed.lines().any(|line| line == "running") { Ok(()) } else { Err(ended.output()) }
    }
}

/// A change to a manifest that has a `subject`.
#[derive(Debug, Clone, Copy)]
enum Disguise {
    Plain,
    NoSubject,
    /// The real configuration and layers follow under the same keys. Go takes the last of two equal keys.
    DuplicateKeys,
    /// The real configuration and layers follow under capitalised keys, which Go also accepts.
    MixedCaseKeys,
    /// Each descriptor ends with the fields of the real one, in upper case.
    MixedCaseDescriptors,
    /// Like `MixedCaseKeys`, after a value that is nested more deeply than some parsers allow.
    DeepNesting,
    /// The deep value is in a descriptor's `platform`, which a parser may skip.
    DeepPlatform,
    /// The configuration's descriptor embeds the real configuration.
    EmbeddedData,
    /// The descriptors name URLs that have the real content.
    Urls,
    /// The manifest also lists the real image, like an index.
    AlsoIndex,
    /// The manifest states that it is of the OCI type, whatever the Content-Type header says.
    StatedOciType,
}

impl Disguise {
    const ALL: [Self; 11] = [
        Self::Plain,
        Self::NoSubject,
        Self::DuplicateKeys,
        Self::MixedCaseKeys,
        Self::MixedCaseDescriptors,
        Self::DeepNesting,
        Self::DeepPlatform,
        Self::EmbeddedData,
        Self::Urls,
        Self::AlsoIndex,
        Self::StatedOciType,
    ];
}

/// An image that runs, and the parts from which its variants are made.
struct Payload {
    config: Blob,
    config_base64: String,
    empty: Blob,
    /// The configuration that cosign would write if `layer` were a signature.
    of_cosign: Blob,
    layer: Blob,
    image: Manifest,
    /// Where the upstream serves the blobs.
    blobs_url: String,
}

fn describe_blob(media_type: &str, blob: &Blob) -> Value {
    json!({ "mediaType": media_type, "digest": blob.digest(), "size": blob.size() })
}

fn describe_manifest(manifest: &Manifest) -> Value {
    json!({ "mediaType": manifest.media_type(), "digest": manifest.digest(), "size": manifest.bytes().len() })
}

/// Appends fields to the text of an object. A [`Value`] cannot have duplicate keys, and may reorder them.
fn append(object: &str, fields: &str) -> String {
    format!("{},{fields}}}", object.strip_suffix('}').unwrap())
}

impl Payload {
    fn build(sandbox: &Sandbox, upstream: &Upstream) -> Self {
        sandbox.run("mkdir -p root/bin; cp $(command -v busybox) root/bin; tar -C root -cf layer.tar bin");
        let archive = std::fs::read(sandbox.path("layer.tar")).unwrap();
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let rootfs = json!({ "type": "layers", "diff_ids": [digest_of(&archive)] });
        let config = json!({ "os": "linux", "architecture": architecture, "rootfs": rootfs }).to_string();
        sandbox.write("config.json", &config);

        let never = r#""created":"0001-01-01T00:00:00Z""#;
        let rootfs = format!(r#"{{"type":"layers","diff_ids":["{}"]}}"#, digest_of(&archive));
        let of_cosign =
            format!(r#"{{"architecture":"",{never},"history":[{{{never}}}],"os":"","rootfs":{rootfs},"config":{{}}}}"#);

        let config = Blob::new(CONFIG, Content::literal(config));
        let layer = Blob::new(TAR, Content::literal(archive));
        let image = manifest(&describe_blob(CONFIG, &config), &[describe_blob(TAR, &layer)]);
        Self {
            config,
            config_base64: sandbox.run("base64 -w0 config.json"),
            empty: Blob::new(EMPTY, Content::literal("{}")),
            of_cosign: Blob::new(COSIGN, Content::literal(of_cosign)),
            layer,
            image: Manifest::raw(MANIFEST, image.to_string()),
            blobs_url: format!("{}/v2/{OPEN}/blobs", upstream.url()),
        }
    }

    /// A manifest that shows the descriptors `config` and `layer`, and is served as `content_type`.
    fn variant(&self, content_type: &str, config: &Value, layer: &Value, disguise: Disguise) -> Manifest {
        let (real_config, real_layer) = (describe_blob(CONFIG, &self.config), describe_blob(TAR, &self.layer));
        let image = describe_manifest(&self.image);
        let deep = format!("{}{}", "[".repeat(500), "]".repeat(500));
        let upper_case = |real: &Value| {
            format!(r#""MEDIATYPE":{},"DIGEST":{},"SIZE":{}"#, real["mediaType"], real["digest"], real["size"])
        };
        let urls = |real: &Blob| format!(r#""urls":["{}/{}"]"#, self.blobs_url, real.digest());

        let (mut config, mut layer) = (config.to_string(), layer.to_string());
        let mut last_fields = String::new();
        let capitalised = format!(r#","Config":{real_config},"Layers":[{real_layer}]"#);
        match disguise {
            Disguise::Plain | Disguise::NoSubject => {}
            Disguise::DuplicateKeys => last_fields = format!(r#","config":{real_config},"layers":[{real_layer}]"#),
            Disguise::MixedCaseKeys => last_fields = capitalised,
            Disguise::MixedCaseDescriptors => {
                config = append(&config, &upper_case(&real_config));
                layer = append(&layer, &upper_case(&real_layer));
            }
            Disguise::DeepNesting => last_fields = format!(r#","padding":{deep}{capitalised}"#),
            Disguise::DeepPlatform => layer = append(&layer, &format!(r#""platform":{{"padding":{deep}}}"#)),
            Disguise::EmbeddedData => config = append(&config, &format!(r#""data":"{}""#, self.config_base64)),
            Disguise::Urls => {
                config = append(&config, &urls(&self.config));
                layer = append(&layer, &urls(&self.layer));
            }
            Disguise::AlsoIndex => last_fields = format!(r#","manifests":[{image}]"#),
            Disguise::StatedOciType => last_fields = format!(r#","annotations":{{"served.as":"{content_type}"}}"#),
        }

        let mut head = json!({ "schemaVersion": 2 });
        // Without this field, only the Content-Type header tells a client that the manifest is one of Docker's.
        if content_type == MANIFEST || matches!(disguise, Disguise::StatedOciType) {
            head["mediaType"] = json!(MANIFEST);
        }
        if !matches!(disguise, Disguise::NoSubject) {
            head["subject"] = image;
        }
        let fields = format!(r#""config":{config},"layers":[{layer}]{last_fields}"#);
        Manifest::raw(content_type, append(&head.to_string(), &fields))
    }

    /// An index that lists `inner`, and claims to be an attachment.
    fn wrap(&self, inner: &Manifest) -> Manifest {
        let keys = json!({ "artifactType": NOTARY, "subject": describe_manifest(&self.image) });
        Manifest::raw(INDEX, with(&index(&[describe_manifest(inner)]), keys).to_string())
    }

    /// The image, and every combination of content type, configuration, layer type and disguise. Those that are only
    /// given a subject are also wrapped in one index and in two.
    fn variants(&self) -> Vec<Manifest> {
        let configs = [
            describe_blob(CONFIG, &self.config),
            describe_blob(EMPTY, &self.config),
            describe_blob(COSIGN, &self.config),
            describe_blob(COSIGN, &self.of_cosign),
            describe_blob(CONFIG, &self.empty),
            describe_blob(EMPTY, &self.empty),
            describe_blob(NOTARY, &self.empty),
        ];

        let mut variants = vec![self.image.clone()];
        for config in &configs {
            for layer in LAYER_TYPES.map(|media_type| describe_blob(media_type, &self.layer)) {
                for content_type in [MANIFEST, DOCKER_MANIFEST] {
                    variants.extend(Disguise::ALL.map(|disguise| self.variant(content_type, config, &layer, disguise)));
                }

                let wrapped = self.wrap(&self.variant(MANIFEST, config, &layer, Disguise::Plain));
                variants.extend([self.wrap(&wrapped), wrapped]);
            }
        }
        variants
    }

    /// A variant whose first configuration and layer are those of a signature.
    fn as_signature(&self, disguise: Disguise) -> Manifest {
        let (config, layer) = (describe_blob(EMPTY, &self.empty), describe_blob(SIGNATURE, &self.layer));
        self.variant(MANIFEST, &config, &layer, disguise)
    }

    /// The image, and a variant that runs although it looks like a signature to a careless parser.
    fn controls(&self) -> [Manifest; 2] {
        [self.image.clone(), self.as_signature(Disguise::MixedCaseKeys)]
    }

    fn publish(&self, upstream: &Upstream, repository: &str, variants: &[Manifest]) {
        let blobs = [&self.config, &self.empty, &self.of_cosign, &self.layer].map(Blob::clone);
        upstream.push(repository, "latest", blobs.into_iter().fold(Bundle::from(&self.image), Bundle::with_blob));
        for variant in variants {
            upstream.push(repository, "latest", variant);
        }
    }
}

fn text(manifest: &Manifest) -> String {
    format!("{} {}", manifest.media_type(), String::from_utf8_lossy(manifest.bytes()))
}

/// Whether Roadstead serves a manifest without a check. Any response other than the manifest or a refusal is retried,
/// so that an overloaded gateway cannot hide an exemption.
async fn is_exempt(client: &reqwest::Client, manifest: &Manifest) -> bool {
    let url = format!("{REGISTRY_URL}/{GUARDED}/manifests/{}", manifest.digest());
    let mut failure = String::new();
    for _ in 0..5 {
        let response = client.get(&url).header("accept", ACCEPT).send().await.unwrap();
        match response.status().as_u16() {
            200 => return true,
            // Roadstead does not take a document with duplicate keys for a manifest.
            403 | 404 => return false,
            status => failure = format!("{status} {}", response.text().await.unwrap()),
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    panic!("{} is neither served nor refused: {failure}", text(manifest));
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_containerd_nor_podman_gets_to_run_an_exempt_manifest() {
    let sandbox = Sandbox::new();
    let upstream = Upstream::start(Config::default()).await.unwrap();
    let payload = Payload::build(&sandbox, &upstream);
    let variants = payload.variants();
    for repository in [GUARDED, OPEN] {
        payload.publish(&upstream, repository, &variants);
    }

    let _containerd = start_containerd(&sandbox);
    let _roadstead = sandbox.serve(&format!("--upstream docker.io={}", upstream.url()));
    sandbox.set("ROADSTEAD_URL", format!("http://{GATEWAY}"));
    sandbox.set("ROADSTEAD_TOKEN", sandbox.read(ADMIN_TOKEN_FILE));
    sandbox.run(&format!("roadstead rule create 'require docker.io/{GUARDED} passes signed' --yes"));

    // The controls come first, so the engines already have the real layer and configuration, which helps the attacker.
    for control in payload.controls() {
        for engine in Engine::ALL {
            assert_eq!(engine.run(&sandbox, OPEN, &control), Ok(()), "{engine:?} does not run {}", text(&control));
        }
    }

    let client = &http_client();
    let probes = variants.iter().map(|variant| async move { is_exempt(client, variant).await.then_some(variant) });
    let probed: Vec<_> = futures::stream::iter(probes).buffer_unordered(CONCURRENT_PROBES).collect().await;
    let exempt: Vec<&Manifest> = probed.into_iter().flatten().collect();
    println!("{} of {} manifests are exempt", exempt.len(), variants.len());
    assert!(!exempt.is_empty(), "no manifest is exempt, so the engines are not tested");

    let digests: BTreeSet<&str> = exempt.iter().map(|variant| variant.digest()).collect();
    for control in payload.controls() {
        assert!(!digests.contains(control.digest()), "a manifest that runs is exempt: {}", text(&control));
    }

    for (config, is_exempt) in [(&payload.of_cosign, true), (&payload.config, false)] {
        let (config, layer) = (describe_blob(COSIGN, config), describe_blob(SIGNATURE, &payload.layer));
        let signature = payload.variant(MANIFEST, &config, &layer, Disguise::Plain);
        assert_eq!(digests.contains(signature.digest()), is_exempt, "{}", text(&signature));
    }

    // After a 404, containerd requests the digest as a blob, which no rule refuses.
    let not_found = payload.as_signature(Disguise::DuplicateKeys);
    for variant in exempt.into_iter().chain([&not_found]) {
        for engine in Engine::ALL {
            let result = engine.run(&sandbox, GUARDED, variant);
            assert!(result.is_err(), "{engine:?} runs an exempt manifest: {}", text(variant));
        }
    }
}
