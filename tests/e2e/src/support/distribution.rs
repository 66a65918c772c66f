//! A real registry as the upstream: CNCF distribution, with images that engines can unpack.

use std::cell::{Cell, RefCell};

use roadstead_synthetic::content::digest_of;
use roadstead_testkit::{Process, Sandbox, eventually, http_client};
use serde_json::{Value, json};

pub const ADDRESS: &str = "127.0.0.1:5000";
/// The option that makes it the upstream for Docker Hub.
pub const AS_UPSTREAM: &str = "--upstream docker.io=http://127.0.0.1:5000";

pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub const INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
pub const IN_TOTO: &str = "application/vnd.in-toto+json";
pub const ACCEPT: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
                          application/vnd.docker.distribution.manifest.v2+json";

/// What the last layers leave in `srv/greeting.txt`.
pub const GREETING: &str = "hello from four layers";
/// The commands that fill the layers: a shell; data that does not compress; a whiteout and a replaced file; many small files.
const LAYERS: [&str; 4] = [
    "mkdir bin; cp $(command -v busybox) bin; for applet in sh cat ls; do ln -s busybox bin/$applet; done",
    "mkdir srv; head -c 4M /dev/urandom >srv/data.bin; echo removed >srv/obsolete.txt; echo replaced >srv/greeting.txt",
    "mkdir srv; touch srv/.wh.obsolete.txt; printf 'hello from four layers' >srv/greeting.txt",
    "mkdir -p srv/many; for number in {1..200}; do echo $number >srv/many/$number; done",
];

pub struct Distribution<'a> {
    sandbox: &'a Sandbox,
    process: RefCell<Option<Process>>,
    markers: Cell<u32>,
    client: reqwest::Client,
}

pub fn manifest(config: &Value, layers: &[Value]) -> Value {
    json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers })
}

pub fn index(manifests: &[Value]) -> Value {
    json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": manifests })
}

/// An object with further keys.
pub fn with(object: &Value, more: Value) -> Value {
    let keys = object.as_object().unwrap().iter().chain(more.as_object().unwrap());
    keys.map(|(key, value)| (key.clone(), value.clone())).collect()
}

pub fn digest(descriptor: &Value) -> &str {
    descriptor["digest"].as_str().unwrap()
}

impl<'a> Distribution<'a> {
    pub fn start(sandbox: &'a Sandbox) -> Self {
        let settings = json!({
            "version": "0.1",
            "log": { "level": "warn" },
            "storage": { "filesystem": { "rootdirectory": sandbox.path("registry") } },
            "http": { "addr": ADDRESS, "secret": "not-a-secret" },
        });
        sandbox.write("registry.yml", &settings.to_string());
        let registry = Self { sandbox, process: RefCell::default(), markers: Cell::default(), client: http_client() };
        registry.resume();
        registry
    }

    pub fn stop(&self) {
        self.process.take().unwrap().kill();
    }

    pub fn resume(&self) {
        self.process.replace(Some(self.sandbox.start("registry", "docker-registry serve registry.yml")));
        self.sandbox.until(&format!("curl -fsS http://{ADDRESS}/v2/"));
    }

    /// The method and the path of each request since its last start.
    pub async fn requests(&self) -> Vec<String> {
        // It logs a request after its answer, so a request of our own marks the point up to which the log is complete.
        self.markers.update(|number| number + 1);
        let marker = format!("?marker={}.", self.markers.get());
        self.get(&marker).await;
        let log = || self.process.borrow().as_ref().unwrap().printed_so_far();
        eventually("the registry has logged the marker", async || log().contains(&marker)).await;
        let log = log();
        let requests =
            log.lines().filter_map(|line| line.split('"').nth(1)).filter(|request| !request.contains("marker="));
        requests.map(str::to_owned).collect()
    }

    /// The body at a path below `/v2/`.
    pub async fn get(&self, path: &str) -> Vec<u8> {
        let answer = self.client.get(format!("http://{ADDRESS}/v2/{path}")).header("accept", ACCEPT).send().await;
        answer.unwrap().error_for_status().unwrap().bytes().await.unwrap().into()
    }

    pub async fn get_json(&self, path: &str) -> Value {
        serde_json::from_slice(&self.get(path).await).unwrap()
    }

    /// `REPOSITORY@DIGEST` for `REPOSITORY:TAG`.
    pub async fn by_digest(&self, image: &str) -> String {
        let (repository, tag) = image.split_once(':').unwrap();
        format!("{repository}@{}", digest_of(&self.get(&format!("{repository}/manifests/{tag}")).await))
    }

    /// Returns the descriptor.
    pub async fn push_blob(&self, repository: &str, media_type: &str, content: impl Into<Vec<u8>>) -> Value {
        let content = content.into();
        self.push_blob_as(repository, media_type, &digest_of(&content), content).await
    }

    /// Pushes a blob under the given digest, which may use any algorithm. Returns the descriptor.
    pub async fn push_blob_as(&self, repository: &str, media_type: &str, digest: &str, content: Vec<u8>) -> Value {
        let descriptor = json!({ "mediaType": media_type, "digest": digest, "size": content.len() });
        let session =
            self.client.post(format!("http://{ADDRESS}/v2/{repository}/blobs/uploads/")).send().await.unwrap();
        let url = format!("{}&digest={digest}", session.headers()["location"].to_str().unwrap());
        self.put(url, "application/octet-stream", content).await;
        descriptor
    }

    /// Pushes it under a tag, or under its digest. Returns the descriptor.
    pub async fn push_manifest(&self, repository: &str, tag: Option<&str>, manifest: &Value) -> Value {
        let content = manifest.to_string().into_bytes();
        let digest = digest_of(&content);
        let media_type = manifest["mediaType"].as_str().unwrap();
        let descriptor = json!({ "mediaType": media_type, "digest": digest, "size": content.len() });
        self.put(format!("http://{ADDRESS}/v2/{repository}/manifests/{}", tag.unwrap_or(&digest)), media_type, content)
            .await;
        descriptor
    }

    async fn put(&self, url: String, media_type: &str, content: Vec<u8>) {
        let answer = self.client.put(url).header("content-type", media_type).body(content).send().await.unwrap();
        assert_eq!(answer.status(), 201, "{}", answer.text().await.unwrap());
    }

    /// Pushes an image under the tag `1`, in the form of Docker's official images: an index that lists a manifest and
    /// its attestation for each architecture. One of its layers is in no other image. Returns the descriptor of the
    /// first manifest.
    pub async fn push_image(&self, repository: &str, architectures: &[&str]) -> Value {
        let mut layers = Vec::new();
        let mut diff_ids = Vec::new();
        for commands in LAYERS {
            self.sandbox.run(&format!(
                "rm -rf layer; mkdir layer; (cd layer; {commands}); \
                 tar --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -C layer -cf layer.tar .; gzip -nfk layer.tar"
            ));
            let read = |name| std::fs::read(self.sandbox.path(name)).unwrap();
            diff_ids.push(digest_of(&read("layer.tar")));
            layers.push(
                self.push_blob(repository, "application/vnd.oci.image.layer.v1.tar+gzip", read("layer.tar.gz")).await,
            );
        }
        let mut manifests = Vec::new();
        for architecture in architectures {
            let platform = json!({ "os": "linux", "architecture": architecture });
            let created = "2024-01-01T00:00:00Z";
            let config = json!({
                "created": created,
                "config": { "Env": ["PATH=/bin"], "Cmd": ["/bin/cat", "/srv/greeting.txt"] },
                "rootfs": { "type": "layers", "diff_ids": diff_ids },
                "history": vec![json!({ "created": created }); LAYERS.len()],
            });
            let config = self.push_blob(repository, CONFIG, with(&platform, config).to_string()).await;
            let pushed = self.push_manifest(repository, None, &manifest(&config, &layers)).await;
            manifests.push(with(&pushed, json!({ "platform": platform })));
            manifests.push(self.push_attestation(repository, digest(&pushed)).await);
        }
        self.push_manifest(repository, Some("1"), &index(&manifests)).await;
        manifests.swap_remove(0)
    }

    /// Pushes the SBOM and the provenance of a manifest as BuildKit does. Returns their entry for the index.
    async fn push_attestation(&self, repository: &str, subject: &str) -> Value {
        let mut layers = Vec::new();
        for predicate_type in ["https://spdx.dev/Document", "https://slsa.dev/provenance/v0.2"] {
            let statement = json!({
                "_type": "https://in-toto.io/Statement/v0.1",
                "predicateType": predicate_type,
                "subject": [{ "name": repository, "digest": { "sha256": subject.strip_prefix("sha256:") } }],
                "predicate": {},
            });
            let layer = self.push_blob(repository, IN_TOTO, statement.to_string()).await;
            layers.push(with(&layer, json!({ "annotations": { "in-toto.io/predicate-type": predicate_type } })));
        }

        let platform = json!({ "os": "unknown", "architecture": "unknown" });
        let diff_ids: Vec<_> = layers.iter().map(digest).collect();
        let config = with(&platform, json!({ "config": {}, "rootfs": { "type": "layers", "diff_ids": diff_ids } }));
        let config = self.push_blob(repository, CONFIG, config.to_string()).await;
        let pushed = self.push_manifest(repository, None, &manifest(&config, &layers)).await;

        let annotations =
            json!({ "vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": subject });
        with(&pushed, json!({ "platform": platform, "annotations": annotations }))
    }
}
