//! What several end-to-end tests share.

pub mod api;
pub mod distribution;
pub mod engines;
pub mod public_registries;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use roadstead_synthetic::image::{Blob, Image};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Config, Upstream};
use roadstead_testkit::{Roadstead, Sandbox, eventually};
use serde_json::Value;

/// The default address of `roadstead serve`.
pub const GATEWAY: &str = "127.0.0.1:8080";
/// The prefix of its first registry.
pub const PREFIX: &str = "127.0.0.1:8080/virtual_registries/container/1";
/// The URL of that registry in the distribution API.
pub const REGISTRY_URL: &str = "http://127.0.0.1:8080/v2/virtual_registries/container/1";
/// The file with the token of the first start, in the default data directory.
pub const ADMIN_TOKEN_FILE: &str = "roadstead-data/admin-token";

/// Whether the long run is wanted, which uses a release build.
pub fn is_long() -> bool {
    std::env::var_os("ROADSTEAD_TEST_LONG").is_some()
}

/// The amount of work in a test.
pub fn in_short_and_long(short: u64, long: u64) -> u64 {
    if is_long() { long } else { short }
}

/// Starts a synthetic upstream with the image `library/demo:1`, whose layers have these sizes.
pub async fn upstream_with(config: Config, layers: &[u64]) -> (Upstream, Image) {
    let upstream = Upstream::start(config).await.unwrap();
    let image = Image::builder(1).layers(layers).build();
    upstream.push("library/demo", "1", &image);
    (upstream, image)
}

/// Pushes an image that engines can unpack, with an attestation as Docker's official images have. Returns its digest.
pub fn push_attested(upstream: &Upstream, repository: &str, tag: &str, seed: u64) -> String {
    let index = Index::attested(Image::builder(seed).layers(&[10 << 10]).tar().build());
    upstream.push(repository, tag, &index);
    index.digest().to_owned()
}

/// Downloads a blob of `library/demo` with curl, and checks its digest.
#[track_caller]
pub fn pull_blob(sandbox: &Sandbox, blob: &Blob) {
    let sum = sandbox.run(&format!("curl -fsSL {REGISTRY_URL}/library/demo/blobs/{} | sha256sum", blob.digest()));
    assert_eq!(format!("sha256:{}", &sum[..64]), blob.digest());
}

/// Waits until all downloads and prefetches have ended and are recorded.
pub async fn until_idle(roadstead: &Roadstead) {
    let is_idle = async || {
        let mut running = 0.0;
        for name in ["roadstead_downloads_running", "roadstead_prefetches_running", "roadstead_unrecorded"] {
            running += roadstead.metric(name).await;
        }
        running == 0.0
    };
    let received = async || roadstead.metric("roadstead_upstream_bytes_total").await;
    eventually("the gateway is idle", async || {
        let before = received().await;
        // Queued prefetches are in no metric, but start within a second.
        is_idle().await && {
            tokio::time::sleep(Duration::from_secs(1)).await;
            is_idle().await && received().await == before
        }
    })
    .await;
}

/// Starts a server that accepts all messages. Returns its address, and the messages that it has got.
pub async fn start_webhook_receiver() -> (String, Arc<Mutex<Vec<Value>>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}/hook", listener.local_addr().unwrap());
    let messages = Arc::<Mutex<Vec<Value>>>::default();
    let inbox = Arc::clone(&messages);
    let accept = async move |body: String| inbox.lock().unwrap().push(serde_json::from_str(&body).unwrap());
    tokio::spawn(async { axum::serve(listener, axum::Router::new().fallback(accept)).await });
    (address, messages)
}
