//! Shutdown: graceful after one signal, immediate after two.

use std::io::Write as _;
use std::net::TcpStream;

use reqwest::Response;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::registry::{Effect, Fault, Kind};

use crate::test_env::{LAYER_SIZE, TAG, TestEnv};
use roadstead_testkit::{Roadstead, Signal, http_client};

/// How much of the layer arrives before the upstream stops sending.
const ARRIVED: u64 = LAYER_SIZE / 2;

/// A pull that hangs in the middle of the layer, and the bytes received so far.
async fn slow_pull(env: &TestEnv, roadstead: &Roadstead) -> (Response, Vec<u8>) {
    // Set before the manifest is pulled, because that starts to prefetch the layer.
    env.upstream.add_fault(Fault::new(Effect::Hang { after: ARRIVED }).on(Kind::BlobGet));
    let manifest = env.get(roadstead, &format!("manifests/{TAG}")).await;
    assert_eq!(manifest.status(), 200);
    let layer = format!("blobs/{}", env.image.layers()[0].digest());
    let mut response = env.get(roadstead, &layer).await;
    assert_eq!(response.status(), 200);
    let first = response.chunk().await.unwrap().unwrap().to_vec();
    (response, first)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_accepts_pulls_until_the_running_ones_have_ended() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let (mut response, mut received) = slow_pull(&env, &roadstead).await;

    roadstead.signal(Signal::TERM);
    roadstead.logged("shutting down");
    roadstead.logged("draining");
    // Each new client opens a connection of its own.
    for path in ["readyz", "livez", "v2/"] {
        let response = http_client().get(format!("{}/{path}", roadstead.url)).send().await.unwrap();
        assert_eq!(response.status(), 200, "{path}");
    }
    assert_eq!(env.get(&roadstead, &format!("manifests/{TAG}")).await.status(), 200);

    env.upstream.release();
    while let Some(chunk) = response.chunk().await.unwrap() {
        received.extend_from_slice(&chunk);
    }
    assert_eq!(digest_of(&received), env.image.layers()[0].digest());
    drop(response);
    assert_eq!(roadstead.ended().code, Some(0));

    // A download that was completed during the drain is also stored.
    env.upstream.stop().await;
    let again = env.start();
    let layer = env.get(&again, &format!("blobs/{}", env.image.layers()[0].digest())).await;
    assert_eq!(digest_of(&layer.bytes().await.unwrap()), env.image.layers()[0].digest());
    again.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_process_exits_on_sigterm_and_sigint() {
    let env = TestEnv::new().await;
    for signal in [Signal::TERM, Signal::INT] {
        let roadstead = env.start();
        assert_eq!(env.status(&format!("{}/readyz", roadstead.url)).await, 200);
        roadstead.signal(signal);
        let ended = roadstead.ended();
        assert_eq!(ended.code, Some(0), "{}", ended.logged);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_signal_exits_at_once() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let (_response, _) = slow_pull(&env, &roadstead).await;
    roadstead.signal(Signal::TERM);
    roadstead.logged("send a second signal to exit immediately");
    roadstead.signal(Signal::INT);
    let ended = roadstead.ended();
    assert_eq!(ended.code, Some(130), "{}", ended.logged);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_drain_has_a_timeout() {
    let env = TestEnv::new().await;
    let file = env.write("serve.toml", "drain_timeout = '100ms'");
    let roadstead = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--config", &file]));
    let (_response, _) = slow_pull(&env, &roadstead).await;
    roadstead.signal(Signal::TERM);
    let ended = roadstead.ended();
    assert_eq!(ended.code, Some(0), "{}", ended.logged);
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_without_a_request_do_not_hold_up_the_shutdown() {
    let env = TestEnv::new().await;
    // If the shutdown waited for these connections, it would not end.
    let roadstead = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--drain-timeout", "24h"]));
    let mut connections = Vec::new();
    for url in [&roadstead.url, &roadstead.admin_url] {
        for sent in ["", "GET /livez HTTP/1.1\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
            let mut connection = TcpStream::connect(url.strip_prefix("http://").unwrap()).unwrap();
            connection.write_all(sent.as_bytes()).unwrap();
            connections.push(connection);
        }
        // This leaves an idle connection, and shows that the earlier ones have been accepted.
        assert_eq!(env.status(&format!("{url}/livez")).await, 200);
    }

    roadstead.stop();
}
