//! A gateway holds a lease and has no line to the upstream. The other gateways have theirs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::StreamExt as _;
use reqwest::Method;
use roadstead_base::config::Timeouts;
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::configuration::upstream::UpstreamUrl;
use roadstead_storage::testing::gate::Gate;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, OtherGateway, blob, eventually, manifest, read};
use crate::support::lease_connection::LeaseConnection;

const SIZE: u64 = 1_000_000;
const TAKEOVER: Duration = Duration::from_millis(300);
/// Only ends tests that would hang. No request of these tests times out before.
const TIMEOUT: Duration = Duration::from_secs(30);

/// What happens to the requests of one gateway.
#[derive(Clone)]
enum Line {
    /// Each request waits at the gate, and then its connection is refused.
    Refused(Gate),
    /// Each request waits at the gate. Its response was sent before.
    Slow(Gate),
    /// The first bytes of a blob arrive, and nothing after them.
    CutInTheBody,
}

struct Exchange(Arc<dyn HttpExchange>, Line);

#[async_trait]
impl HttpExchange for Exchange {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        match &self.1 {
            Line::Refused(gate) => {
                gate.pass().await;
                Err(ExchangeError::Connection("connection refused".into()))
            }
            Line::Slow(gate) => {
                let response = self.0.send(request).await;
                gate.pass().await;
                response
            }
            Line::CutInTheBody => {
                let response = self.0.send(request).await?;
                Ok(HttpResponse { body: response.body.take(1).chain(futures::stream::pending()).boxed(), ..response })
            }
        }
    }

    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.0.check_address(url).await
    }
}

async fn start(takeover: Duration) -> (GatewayFixture, Image) {
    let timeouts =
        Timeouts { takeover, headers: takeover / 3, answer: 2 * TIMEOUT, stale: 2 * TIMEOUT, ..Timeouts::default() };
    let gateway = GatewayFixture::with_timeouts_and_settings(vec![Default::default()], timeouts, |_| {}).await;
    let image = Image::builder(1).layers(&[SIZE]).build();
    gateway.upstream().push("a", "x", &image);
    (gateway, image)
}

async fn gateway_on(gateway: &GatewayFixture, line: Line) -> OtherGateway {
    let (config, mut components) = gateway.parts("cut off", Telemetry::new().unwrap());
    components.exchange = Arc::new(Exchange(components.exchange, line));
    OtherGateway::start("cut off", config, components).await
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work).await.expect("the clients wait for the gateway without a line")
}

#[tokio::test]
async fn a_download_that_stalls_at_its_leader_continues_at_a_follower() {
    let (gateway, image) = start(TAKEOVER).await;
    let cut_off = gateway_on(&gateway, Line::CutInTheBody).await;
    let digest = image.layers()[0].digest();
    let leading = gateway.send(Method::GET, &cut_off.url(&blob("a", digest)), &[]).await.unwrap();
    assert_eq!(in_time(gateway.get(&blob("a", digest))).await.digest(), digest);
    assert_eq!(digest_of(&in_time(read(leading)).await.unwrap()), digest, "the former leader follows");
    gateway.settle(digest).await;
}

#[tokio::test]
async fn a_download_without_an_answer_at_its_leader_begins_at_a_follower() {
    // With the size from the manifest, the leader's client has its headers before the blob turns out to be stored.
    for knows_size in [false, true] {
        let (gateway, image) = start(TAKEOVER).await;
        let gate = Gate::default();
        if knows_size {
            gateway.get(&manifest("a", "x")).await;
            gateway.settle(image.digest()).await;
        }
        let cut_off = gateway_on(&gateway, Line::Refused(gate.clone())).await;
        let digest = image.layers()[0].digest();
        let path = blob("a", digest);
        let url = cut_off.url(&blob("a", digest));

        let following = async {
            gate.arrival().await;
            gateway.get(&path).await
        };
        let (leading, following) = in_time(async { tokio::join!(gateway.get_url(&url), following) }).await;

        assert_eq!([leading.digest(), following.digest()], [digest; 2]);
        gateway.settle(digest).await;
    }
}

#[tokio::test]
async fn a_follower_asks_the_upstream_itself_after_a_refused_connection_of_its_leader() {
    let (gateway, image) = start(2 * TIMEOUT).await;
    let gate = Gate::default();
    let cut_off = gateway_on(&gateway, Line::Refused(gate.clone())).await;
    let digest = image.layers()[0].digest();
    let path = blob("a", digest);
    let url = cut_off.url(&blob("a", digest));
    let following = async {
        gate.arrival().await;
        gateway.get(&path).await
    };
    let refusal = async {
        eventually("it follows", async || gateway.counted("roadstead_downloads_followed_total", "began").await).await;
        gate.open();
    };
    let (leading, following, ()) = tokio::join!(gateway.get_url(&url), following, refusal);
    assert_eq!((leading.status.as_u16(), following.digest().as_str()), (502, digest));
}

#[tokio::test]
async fn a_download_that_stalls_at_all_gateways_changes_its_leader_twice() {
    let (gateway, image) = start(TAKEOVER).await;
    let second = gateway.second_gateway().await;
    let digest = image.layers()[0].digest();
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet)]);
    let path = blob("a", digest);
    let url = second.url(&blob("a", digest));
    let changes = async || {
        let of_second = gateway.get_url(&format!("{}/metrics", second.admin())).await.body;
        let metrics = gateway.metrics().await + str::from_utf8(&of_second).unwrap();
        let stalls =
            metrics.lines().filter(|line| line.starts_with("roadstead_downloads_total") && line.contains("stalled"));
        stalls.map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap()).sum::<u32>()
    };

    let answer = async {
        eventually("the leader changes twice", async || changes().await >= 2).await;
        // The time in which a further change would happen.
        tokio::time::sleep(4 * TAKEOVER).await;
        assert_eq!(changes().await, 2);
        gateway.upstream().release();
    };
    let (one, other, ()) = in_time(async { tokio::join!(gateway.get(&path), gateway.get_url(&url), answer) }).await;

    assert_eq!([one.digest(), other.digest()], [digest; 2]);
}

#[tokio::test]
async fn a_manifest_is_fetched_beside_a_gateway_that_gets_no_answer() {
    for by_tag in [true, false] {
        let (gateway, image) = start(TAKEOVER).await;
        let gate = Gate::default();
        let cut_off = gateway_on(&gateway, Line::Refused(gate.clone())).await;
        let path = manifest("a", if by_tag { "x" } else { image.digest() });
        let url = cut_off.url(&path);
        let beside = async {
            gate.arrival().await;
            let answer = in_time(gateway.get(&path)).await;
            gate.open();
            answer
        };
        let (_, beside) = tokio::join!(gateway.get_url(&url), beside);
        assert_eq!(beside.digest(), image.digest());
    }
}

#[tokio::test]
async fn a_slow_response_of_the_metadata_does_not_shorten_the_wait_for_a_manifest() {
    let takeover = Duration::from_secs(1);
    let election = takeover;
    let (gateway, image) = start(takeover).await;
    let gate = Gate::default();
    let holder = gateway_on(&gateway, Line::Slow(gate.clone())).await;
    let connection = LeaseConnection::of(&gateway);
    let follower = gateway.peer_over(&connection, "follower").await;
    connection.delay_next_request(election);

    let path = manifest("a", "x");
    let url = holder.url(&path);
    let following = async {
        gate.arrival().await;
        let began = Instant::now();
        let answer = in_time(gateway.get_url(&follower.url(&path))).await;
        gate.open();
        (answer, began.elapsed())
    };
    let (_, (answer, waited)) = tokio::join!(gateway.get_url(&url), following);

    assert_eq!(answer.digest(), image.digest());
    assert!(waited >= election + takeover, "the follower asked the upstream after only {waited:?}");
}

#[tokio::test]
async fn gateways_agree_on_a_tag_that_moved_while_both_asked_for_it() {
    let (gateway, old) = start(TAKEOVER).await;
    let gate = Gate::default();
    let slow = gateway_on(&gateway, Line::Slow(gate.clone())).await;
    let path = manifest("a", "x");
    gateway.get(&path).await;
    gateway.settle(old.digest()).await;
    gateway.clock.advance(Duration::from_secs(25 * 3600));

    let new = Image::builder(2).build();
    let url = slow.url(&path);
    let beside = async {
        gate.arrival().await;
        gateway.upstream().push("a", "x", &new);
        assert_eq!(in_time(gateway.get(&path)).await.digest(), new.digest());
        gateway.clock.advance(Duration::from_secs(1));
        gate.open();
    };
    tokio::join!(gateway.get_url(&url), beside);
    gateway.tag_recorded("a", "x").await;

    let agree = async || gateway.get(&path).await.digest() == gateway.get_url(&url).await.digest();
    eventually("both serve the same image", agree).await;
}
