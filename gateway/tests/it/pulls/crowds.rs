//! Many clients request a layer that is not stored yet, and may be redirected.

use std::time::Duration;

use reqwest::{Method, Response, StatusCode};
use roadstead_base::config::{Redirects, Timeouts};
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::support::gateway::{Answer, GatewayFixture, blob, client, eventually};

const WAITS: &str = "roadstead_redirect_waits_running";
/// A wait that no test outlasts.
const ENDLESS: Duration = Duration::from_hours(1);
/// It only ends tests that would hang.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A layer whose download stops shortly before its end, until the upstream is released.
struct ColdLayer {
    gateway: GatewayFixture,
    digest: String,
    path: String,
}

impl ColdLayer {
    async fn new(gateway: GatewayFixture, network: &str, wait: Duration) -> Self {
        let networks = vec![network.parse().unwrap()];
        let rules = Redirects { min_size: 1_000, networks, expiry: Duration::from_secs(90) };
        let timeouts = Timeouts { redirect: wait, takeover: ENDLESS, slow_download: ENDLESS, ..Timeouts::default() };
        let gateway = gateway.redirecting(Some(rules)).await.with_timeouts(timeouts, TIMEOUT).await;

        let image = Image::builder(1).layers(&[600_000]).build();
        gateway.upstream().push("a", "x", &image);
        gateway.upstream().add_fault(Fault::new(Effect::Hang { after: 500_000 }).on(Kind::BlobGet).times(1));
        let digest = image.layers()[0].digest().to_owned();
        Self { gateway, path: blob("a", &digest), digest }
    }

    async fn start() -> Self {
        Self::new(GatewayFixture::start().await, "127.0.0.0/8", ENDLESS).await
    }

    fn url(&self) -> String {
        self.gateway.url(&self.path)
    }

    /// Sends a request that has to wait.
    async fn waiting(&self) -> JoinHandle<Answer> {
        let request = request(&self.url());
        eventually("the request waits", async || self.gateway.counted(WAITS, " 1").await).await;
        request
    }
}

fn request(url: &str) -> JoinHandle<Answer> {
    let sent = client().get(url).send();
    tokio::spawn(async { Answer::of(sent.await.unwrap()).await })
}

/// Sends requests that are streamed to although the download has not ended.
async fn streamed(url: &str, clients: usize) -> Vec<Response> {
    let mut responses = Vec::new();
    for _ in 0..clients {
        let response = timeout(TIMEOUT, client().get(url).send()).await.expect("it does not wait").unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        responses.push(response);
    }
    responses
}

#[tokio::test]
async fn the_first_clients_are_streamed_to_and_later_ones_are_redirected() {
    let layer = ColdLayer::start().await;
    let first = streamed(&layer.url(), 2).await;
    let later = layer.waiting().await;

    layer.gateway.upstream().release();

    let later = later.await.unwrap();
    assert_eq!(later.status, StatusCode::TEMPORARY_REDIRECT);
    assert!(later.header("cache-status").contains("collapsed"));
    for response in first {
        assert_eq!(Answer::of(response).await.digest(), layer.digest);
    }
}

#[tokio::test]
async fn ranges_and_head_requests_do_not_wait() {
    let layer = ColdLayer::start().await;
    let _first = streamed(&layer.url(), 2).await;

    let range = layer.gateway.request(Method::GET, &layer.path, &[("range", "bytes=0-9")]);
    let range = timeout(TIMEOUT, range).await.unwrap();
    let head = timeout(TIMEOUT, layer.gateway.head(&layer.path)).await.unwrap();

    assert_eq!((range.status, head.status), (StatusCode::PARTIAL_CONTENT, StatusCode::OK));
}

#[tokio::test]
async fn a_range_that_covers_the_layer_waits() {
    let layer = ColdLayer::start().await;
    let _first = streamed(&layer.url(), 2).await;
    let request = tokio::spawn(client().get(layer.url()).header("range", "bytes=0-").send());
    eventually("the request waits", async || layer.gateway.counted(WAITS, " 1").await).await;

    layer.gateway.upstream().release();

    assert_eq!(request.await.unwrap().unwrap().status(), StatusCode::TEMPORARY_REDIRECT);
}

#[tokio::test]
async fn nobody_waits_for_a_redirect_that_cannot_happen() {
    let other_network = ColdLayer::new(GatewayFixture::start().await, "10.0.0.0/8", ENDLESS).await;
    streamed(&other_network.url(), 3).await;

    let no_room = ColdLayer::new(GatewayFixture::with_budget(1_000_000).await, "127.0.0.0/8", ENDLESS).await;
    streamed(&no_room.url(), 3).await;

    let mut no_urls = ColdLayer::start().await;
    no_urls.gateway = no_urls.gateway.unsigned().await;
    streamed(&no_urls.url(), 3).await;
}

#[tokio::test]
async fn clients_on_https_do_not_wait_for_a_bucket_on_http() {
    let mut gateway = GatewayFixture::start().await;
    gateway.public_url = Some("https://images.example");
    gateway.bucket_url = "http://bucket.example";

    let layer = ColdLayer::new(gateway, "127.0.0.0/8", ENDLESS).await;

    streamed(&layer.url(), 3).await;
}

#[tokio::test]
async fn a_client_is_streamed_to_when_its_wait_ends() {
    let layer = ColdLayer::new(GatewayFixture::start().await, "127.0.0.0/8", Duration::from_millis(50)).await;

    let late = streamed(&layer.url(), 3).await.remove(2);
    layer.gateway.upstream().release();

    assert_eq!(Answer::of(late).await.digest(), layer.digest);
}

#[tokio::test]
async fn the_crowd_of_a_following_gateway_is_redirected_also_if_the_leader_dies() {
    for is_killed in [false, true] {
        let layer = ColdLayer::start().await;
        let leader = layer.gateway.second_gateway().await;
        let _at_leader = streamed(&leader.url(&layer.path), 1).await;
        // The download has to continue for the waiting client alone.
        drop(streamed(&layer.url(), 2).await);
        let waiting = layer.waiting().await;

        if is_killed {
            leader.kill_and_end_session(&layer.gateway).await;
        } else {
            layer.gateway.upstream().release();
        }

        assert_eq!(waiting.await.unwrap().status, StatusCode::TEMPORARY_REDIRECT, "killed: {is_killed}");
    }
}

#[tokio::test]
async fn a_client_that_loses_its_access_while_it_waits_is_not_redirected() {
    let layer = ColdLayer::start().await;
    let _first = streamed(&layer.url(), 2).await;
    let waiting = layer.waiting().await;

    layer.gateway.meta.propose(Command::DeleteRegistry(RegistryId(1))).await.unwrap();
    eventually("the registry is gone", async || layer.gateway.head(&layer.path).await.status.is_client_error()).await;
    layer.gateway.upstream().release();

    assert!(waiting.await.unwrap().status.is_client_error());
}
