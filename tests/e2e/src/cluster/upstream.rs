//! The upstream of a cluster: the synthetic registry, in its own process.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use reqwest::Client;
use serde_json::{Value, json};

use roadstead_testkit::Process;

/// The path of the first registry, which the trials pull from.
pub(crate) const REGISTRY: &str = "virtual_registries/container/1";

#[derive(Clone, Debug)]
pub(crate) struct TestUpstream {
    process: Arc<Mutex<Process>>,
    /// The address of the registry.
    pub(crate) address: SocketAddr,
    /// The address of the control API, which is reachable while the registry is down.
    control: SocketAddr,
    client: Client,
}

/// An image of the upstream.
#[derive(Clone, Debug)]
pub(crate) struct Image {
    /// Repository and tag.
    pub(crate) name: String,
    /// The digest of its manifest.
    pub(crate) digest: String,
    pub(crate) blobs: Vec<Blob>,
}

#[derive(Clone, Debug)]
pub(crate) struct Blob {
    pub(crate) digest: String,
    pub(crate) size: u64,
}

impl Image {
    /// The name of the image at the registry with this address.
    pub(crate) fn at(&self, address: SocketAddr) -> String {
        format!("http://{address}/{REGISTRY}/{}", self.name)
    }

    /// The URL of one of its blobs at this address.
    pub(crate) fn blob_at(&self, address: SocketAddr, blob: &Blob) -> String {
        let (repository, _) = self.name.split_once(':').expect("the image name has a tag");
        format!("http://{address}/v2/{REGISTRY}/{repository}/blobs/{}", blob.digest)
    }

    pub(crate) fn largest(&self) -> &Blob {
        self.blobs.iter().max_by_key(|blob| blob.size).expect("an image has a configuration")
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.blobs.iter().map(|blob| blob.size).sum()
    }
}

impl TestUpstream {
    pub(crate) fn new(process: Process, address: SocketAddr, control: SocketAddr, client: Client) -> Self {
        Self { process: Arc::new(Mutex::new(process)), address, control, client }
    }

    pub(crate) async fn is_ready(&self) -> bool {
        self.process.lock().assert_running();
        self.client.get(format!("http://{}/v2/", self.address)).send().await.is_ok_and(|answer| answer.status() == 200)
    }

    async fn change(&self, method: reqwest::Method, path: &str, body: &Value) -> Value {
        let url = format!("http://{}/_control/{path}", self.control);
        // Requests without parameters have no body.
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.client.request(method, url).body(body).send().await.unwrap();
        let status = answer.status();
        let text = answer.text().await.unwrap();
        assert!(status.is_success(), "{path}: {status}: {text}");
        serde_json::from_str(&text).unwrap_or(Value::Null)
    }

    /// Creates an image with layers of these sizes. With `tar` they can be unpacked.
    pub(crate) async fn create_image(&self, name: &str, seed: u64, layers: &[u64], tar: bool) -> Image {
        let (repository, tag) = name.split_once(':').unwrap();
        let recipe = json!({"repository": repository, "tag": tag, "seed": seed, "layers": layers, "tar": tar});
        let created = self.change(reqwest::Method::POST, "images", &json!([recipe])).await;
        let blobs = created[0]["blobs"].as_array().unwrap_or_else(|| panic!("{created}")).iter().map(|blob| Blob {
            digest: blob["digest"].as_str().unwrap().to_owned(),
            size: blob["size"].as_u64().unwrap(),
        });
        Image {
            name: name.to_owned(),
            digest: created[0]["digest"].as_str().unwrap().to_owned(),
            blobs: blobs.collect(),
        }
    }

    /// Limits all answers together to this many bytes per second; `None` is unlimited.
    pub(crate) async fn bandwidth(&self, bytes_per_second: Option<u64>) {
        self.change(reqwest::Method::PUT, "bandwidth", &json!({"total": bytes_per_second})).await;
    }

    pub(crate) async fn limit_each_connection(&self, bytes_per_second: u64) {
        self.change(reqwest::Method::PUT, "bandwidth", &json!({"per_connection": bytes_per_second})).await;
    }

    /// Stops the first answer with this blob after this many bytes.
    pub(crate) async fn hang(&self, blob: &Blob, after: u64) {
        let fault =
            json!({"kinds": ["blob_get"], "reference": blob.digest, "times": 1, "effect": {"hang": {"after": after}}});
        self.change(reqwest::Method::PUT, "faults", &json!([fault])).await;
    }

    pub(crate) async fn reset_counters(&self) {
        self.change(reqwest::Method::POST, "counters/reset", &Value::Null).await;
    }

    pub(crate) async fn counters(&self) -> Counters {
        let url = format!("http://{}/_control/counters", self.control);
        let text = self.client.get(url).send().await.unwrap().text().await.unwrap();
        Counters(serde_json::from_str(&text).unwrap())
    }

    /// Takes the registry down: it accepts no more connections.
    pub(crate) async fn take_down(&self) {
        self.change(reqwest::Method::POST, "down", &Value::Null).await;
    }
}

/// The request counters of the upstream.
pub(crate) struct Counters(Value);

impl Counters {
    /// The number of `GET`s for each blob and manifest, by name.
    pub(crate) fn gets(&self) -> Vec<(String, u64)> {
        ["blob_get", "manifest_get"]
            .iter()
            .filter_map(|kind| self.0["requests"][kind].as_object())
            .flatten()
            .map(|(name, count)| (name.clone(), count.as_u64().unwrap()))
            .collect()
    }

    /// The number of `GET`s for a blob.
    pub(crate) fn gets_of(&self, digest: &str) -> u64 {
        self.gets().iter().filter(|(name, _)| name.ends_with(digest)).map(|(_, count)| count).sum()
    }

    /// The number of bytes sent of a blob.
    pub(crate) fn bytes_of(&self, digest: &str) -> u64 {
        self.0["bytes"][digest].as_u64().unwrap_or(0)
    }
}
