//! A working directory, an upstream with one image, and a client.

use std::path::PathBuf;
use std::process::Command;

use reqwest::{Client, Method, RequestBuilder, Response};
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Kind, Upstream};
use tempfile::TempDir;

use roadstead_testkit::{Roadstead, TIMEOUT, command, http_client};

pub(crate) const REPOSITORY: &str = "library/demo";
pub(crate) const TAG: &str = "1";
/// The size of the only layer, several times the part that is held back until its digest is verified.
pub(crate) const LAYER_SIZE: u64 = 1024 * 1024;

/// Allows upstreams on this machine.
pub(crate) const TO_LOOPBACK: [&str; 2] = ["--allow-upstream-network", "127.0.0.0/8"];

pub(crate) struct TestEnv {
    pub(crate) upstream: Upstream,
    pub(crate) image: Image,
    pub(crate) client: Client,
    directory: TempDir,
}

impl TestEnv {
    pub(crate) async fn new() -> Self {
        Self::with(Config::default()).await
    }

    /// An environment whose upstream has this configuration.
    pub(crate) async fn with(config: Config) -> Self {
        let upstream = Upstream::start(config).await.unwrap();
        let image = Image::builder(1).layers(&[LAYER_SIZE]).build();
        upstream.push(REPOSITORY, TAG, &image);
        Self { upstream, image, client: http_client(), directory: tempfile::tempdir().unwrap() }
    }

    /// A path in this environment's directory, which is the working directory of its processes.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The token that the first start created.
    pub(crate) fn admin_token(&self) -> String {
        std::fs::read_to_string(self.data("admin-token")).unwrap().trim().to_owned()
    }

    /// A path in the data directory.
    pub(crate) fn data(&self, name: &str) -> PathBuf {
        self.path("data").join(name)
    }

    /// Writes a file and returns its path as an argument.
    pub(crate) fn write(&self, name: &str, content: &str) -> String {
        std::fs::write(self.path(name), content).unwrap();
        self.path(name).display().to_string()
    }

    /// `NAME=URL` of the upstream.
    pub(crate) fn upstream_arg(&self) -> String {
        format!("local={}", self.upstream.url())
    }

    /// The full name of an image at the upstream, which stands for no host but its own address.
    pub(crate) fn full_name(&self, image: &str) -> String {
        format!("{}/{image}", self.upstream.url().split_once("://").unwrap().1)
    }

    /// `roadstead serve` on free ports with this environment's data directory; upstreams on this machine are allowed.
    pub(crate) fn serve(&self, args: &[&str]) -> Command {
        let mut all = vec!["serve", "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--data-dir", "data"];
        all.extend(TO_LOOPBACK);
        all.extend(args);
        command(self.directory.path(), &all)
    }

    /// Starts the server with the environment's upstream.
    pub(crate) fn start(&self) -> Roadstead {
        Roadstead::start(self.serve(&["--upstream", &self.upstream_arg()]))
    }

    /// A pull request without a token.
    pub(crate) fn request(&self, method: Method, roadstead: &Roadstead, path: &str) -> RequestBuilder {
        let (_, registry) = roadstead.prefix.split_once('/').unwrap();
        self.client.request(method, format!("{}/v2/{registry}{REPOSITORY}/{path}", roadstead.url))
    }

    pub(crate) async fn get(&self, roadstead: &Roadstead, path: &str) -> Response {
        self.request(Method::GET, roadstead, path).send().await.unwrap()
    }

    /// Pulls the whole image by tag or digest and compares every byte.
    pub(crate) async fn pull(&self, roadstead: &Roadstead, reference: &str) {
        let response = self.get(roadstead, &format!("manifests/{reference}")).await;
        assert_eq!(response.status(), 200, "{}", response.text().await.unwrap());
        assert_eq!(response.bytes().await.unwrap(), self.image.manifest().bytes());
        for blob in self.image.blobs() {
            let response = self.get(roadstead, &format!("blobs/{}", blob.digest())).await;
            assert_eq!(response.status(), 200);
            assert_eq!(digest_of(&response.bytes().await.unwrap()), blob.digest());
        }
    }

    /// How many manifests and blobs the upstream has been asked to send.
    pub(crate) fn downloads(&self) -> u64 {
        let counters = self.upstream.counters();
        counters.of(Kind::ManifestGet) + counters.of(Kind::BlobGet)
    }

    /// Waits until everything that was pulled is recorded.
    pub(crate) async fn until_recorded(&self, roadstead: &Roadstead) {
        let recorded = async {
            loop {
                if self.metrics(roadstead).await.lines().any(|line| line == "roadstead_unrecorded 0") {
                    return;
                }
                tokio::time::sleep(roadstead_testkit::POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(TIMEOUT, recorded).await.expect("everything is recorded");
    }

    /// The metrics of the admin listener.
    pub(crate) async fn metrics(&self, roadstead: &Roadstead) -> String {
        let url = format!("{}/metrics", roadstead.admin_url);
        self.client.get(url).send().await.unwrap().text().await.unwrap()
    }

    /// The status of a probe.
    pub(crate) async fn status(&self, url: &str) -> u16 {
        self.client.get(url).send().await.unwrap().status().as_u16()
    }
}
