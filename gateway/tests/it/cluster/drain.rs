//! The timing of a gateway's shutdown, tested over in-memory connections with paused time.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use roadstead_base::http_server::Listener;
use roadstead_base::telemetry::Telemetry;
use roadstead_gateway::Gateway;
use roadstead_rpc::Connection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::support::gateway::GatewayFixture;

/// The listener of the gateway.
struct TestListener(UnboundedReceiver<DuplexStream>);

#[async_trait]
impl Listener for TestListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, SocketAddr)> {
        match self.0.recv().await {
            Some(stream) => Ok((Box::new(stream), SocketAddr::from(([127, 0, 0, 1], 1)))),
            None => pending().await,
        }
    }
}

/// Sends a request over a new connection and returns the status.
async fn status(connections: &UnboundedSender<DuplexStream>, path: &str) -> u16 {
    let (mut local, remote) = duplex(1 << 16);
    connections.send(remote).expect("connections are taken");
    let request = format!("GET {path} HTTP/1.1\r\nhost: gateway\r\nconnection: close\r\n\r\n");
    local.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    local.read_to_string(&mut answer).await.unwrap();
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn during_the_drain_delay_connections_are_accepted_and_readiness_fails() {
    const DELAY: Duration = Duration::from_secs(5);
    const MOMENT: Duration = Duration::from_millis(2);
    let gateway = GatewayFixture::start().await;
    let (mut config, components) = gateway.parts("draining", Telemetry::new().unwrap());
    config.drain_delay = DELAY;
    let running = Gateway::start(config, components).await.unwrap();
    let (connections, public) = unbounded_channel();
    let (_admin_connections, admin) = unbounded_channel();
    let stop = CancellationToken::new();
    let served = tokio::spawn(running.serve(TestListener(public), TestListener(admin), stop.clone()));
    assert_eq!(status(&connections, "/readyz").await, 200);

    let began = Instant::now();
    stop.cancel();
    for at in [began + MOMENT, began + DELAY - MOMENT] {
        tokio::time::sleep_until(at).await;
        assert_eq!((status(&connections, "/readyz").await, status(&connections, "/v2/").await), (503, 200));
    }
    connections.closed().await;
    assert!((DELAY..DELAY + MOMENT).contains(&began.elapsed()), "{:?}", began.elapsed());
    served.await.unwrap();
}
